//! Plans changes to a project's routes. The daemon holds the routes, so changing them recreates no container.

use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::{RouteSettings, SecretUse};
use orc_host::ingress::table::KeyPair;
use orc_host::ingress::{RouteChanges, ServiceRoutes};

use crate::lower::routes::{check_secret, routes};
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::{Action, Plan};
use crate::stack::contents::content;
use crate::state::digest;
use crate::state::observe::Observed;

/// Returns the routes of `services` that differ from the host's. With `orphans`, also removes the routes of
/// unknown services.
pub(super) fn changes(
    project: &Project,
    observed: &Observed,
    services: &[String],
    orphans: bool,
) -> Result<RouteChanges> {
    let mut changes = removals(observed, |name| orphans && project.service(name).is_none());
    for service in services.iter().filter_map(|name| project.service(name)) {
        let desired = lower(project, service).context(|| format!("service {}", service.name))?;
        let current = observed
            .routes
            .get(&service.name)
            .map(|routed| &routed.digest);
        // A project that was rebuilt from labels does not know its routes.
        if desired.as_ref().map(|routes| &routes.digest) != current
            && (desired.is_some() || !project.files.is_empty())
        {
            changes.insert(service.name.clone(), desired);
        }
    }
    Ok(changes)
}

pub(super) fn removals(observed: &Observed, removes: impl Fn(&str) -> bool) -> RouteChanges {
    let names = observed.routes.keys().filter(|name| removes(name));
    names.map(|name| (name.clone(), None)).collect()
}

/// Adds the step, unless nothing changes.
pub(super) fn add(
    plan: &mut Plan,
    project: &Project,
    changes: RouteChanges,
    cause: &str,
) -> Option<usize> {
    let project = project.name.clone();
    (!changes.is_empty()).then(|| {
        plan.add(
            None,
            Action::SetRoutes { project, changes },
            cause,
            Vec::new(),
        )
    })
}

/// Makes all later steps wait for this one, so that a rejected route changes no container.
pub(super) fn make_barrier(plan: &mut Plan, step: usize) {
    for operation in &mut plan.operations[step + 1..] {
        if operation.after.iter().all(|other| *other < step) {
            operation.after.push(step);
        }
    }
}

fn lower(project: &Project, service: &Service) -> Result<Option<ServiceRoutes>> {
    let routes = routes(project, service)?;
    let Some(settings) = service.route.clone().filter(|_| !routes.is_empty()) else {
        return Ok(None);
    };
    let mut lowered = ServiceRoutes {
        settings,
        ..ServiceRoutes::default()
    };
    for (_, name, purpose) in routes.iter().flat_map(RouteSettings::secrets) {
        let source = &project.secrets[name];
        if source.external {
            return Err(Error::unsupported(format!(
                "secret {name}: external secrets need a cluster"
            )));
        }
        let bytes = content(project, source).context(|| format!("secret {name}"))?;
        let text = String::from_utf8_lossy(&bytes);
        check_secret(name, purpose, &text)?;
        if purpose == SecretUse::Certificate {
            lowered
                .certificates
                .insert(name.to_owned(), KeyPair::from_bundle(&text));
        } else {
            lowered.secrets.insert(name.to_owned(), text.into_owned());
        }
    }
    lowered.digest = digest::sha256_hex(&serde_json::to_string(&lowered)?);
    Ok(Some(lowered))
}
