//! Rolls back the canaries of a project on one host, after Ctrl-C.

use std::collections::BTreeMap;

use orc_base::{Kind, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::state::names;
use orc_compose::state::observe::observe;
use orc_host::container::Container;
use orc_host::container::stop::StopOptions;
use orc_host::ingress::{CanaryState, replacement};

use crate::context::ProjectContext;

/// Removes the canaries that have not been promoted. The caller holds the project's lock.
pub(crate) async fn abort(context: &ProjectContext<'_>) -> Result<()> {
    let (host, project) = (&*context.world.host, &context.project.name);
    let observed = observe(host, project).await?;
    let mut pending = BTreeMap::<&str, Vec<&Container>>::new();
    for container in observed
        .containers
        .iter()
        .filter(|container| replacement::is_pending(container))
    {
        pending
            .entry(names::service(container))
            .or_default()
            .push(container);
    }
    for (service, replacements) in pending {
        // After promotion, a stable replica may already be stopping.
        let has_passed = match observed
            .routes
            .get(service)
            .and_then(|routed| routed.canary.as_ref())
        {
            Some(state) => *state == CanaryState::Promoted,
            None => replacements
                .iter()
                .any(|container| container.state.is_active()),
        };
        if has_passed {
            context.notice(Notice::CanaryPassed(service.into()));
            continue;
        }
        context.notice(Notice::CanaryAborted(service.into()));
        for container in replacements {
            match host
                .stop_container(&container.id, &StopOptions::default())
                .await
            {
                Err(error) if matches!(error.kind(), Kind::Unchanged | Kind::NotFound) => {}
                stopped => stopped?,
            }
            replacement::discard(host, &container.id).await?;
        }
    }
    Ok(())
}
