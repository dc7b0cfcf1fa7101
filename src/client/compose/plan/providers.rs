//! Plans the runs of provider and model programs.
//!
//! A provider's variables are known only after it has run, and container specs depend on them. Providers
//! therefore run first, in rounds, together with their dependencies. The plan of `up` then knows all
//! variables and can detect outdated containers. A dry run puts everything in one graph and warns that
//! existing containers may be recreated.

use std::collections::BTreeSet;

use orc_base::{Error, Result};

use crate::model::Project;
use crate::model::provider::Provider;
use crate::model::service::Service;
use crate::plan::planner::Planner;
use crate::plan::{Action, Plan, Recreate, Up, graph};
use crate::provider::invocation::{ProgramStatus, invocation};
use crate::provider::metadata::Verb;
use crate::provider::{models, variables};
use crate::state::observe::Observed;

/// Plans one round of [`crate::plan::Goal::RunProviders`]: the providers that do not depend on another
/// pending one. The plan is empty once all variables are known.
pub(super) fn plan_round(project: &Project, observed: &Observed, options: &Up) -> Result<Plan> {
    let selected = project.select(&options.services)?;
    let scope = match options.no_deps {
        true => selected,
        false => project.with_dependencies(&selected),
    };
    // Report dependency cycles here.
    graph::dependency_order(project, &scope)?;
    let pending: BTreeSet<String> = scope
        .iter()
        .filter(|name| is_pending_provider(project, name))
        .cloned()
        .collect();
    let is_ready = |name: &&String| {
        let needed = project.with_dependencies(&[(*name).clone()].into());
        needed.intersection(&pending).count() == 1
    };
    let ready: BTreeSet<String> = pending.iter().filter(is_ready).cloned().collect();
    let needed = match options.no_deps {
        true => ready,
        false => project.with_dependencies(&ready),
    };
    let options = Up {
        recreate: Recreate::Diverged,
        recreate_dependencies: Recreate::Diverged,
        remove_orphans: false,
        wait: false,
        ..options.clone()
    };
    let mut planner = Planner::new(project, observed, &options, needed, None)?;
    for service in scope.iter().filter_map(|name| project.service(name)) {
        planner.prepare_models(service)?;
    }
    planner.plan_images()?;
    planner.ensure_resources()?;
    planner.plan_services()?;
    Ok(match planner.has_provider_or_model_steps() {
        true => planner.plan,
        false => Plan::default(),
    })
}

/// Whether the service has a provider that has not returned its variables yet.
fn is_pending_provider(project: &Project, name: &str) -> bool {
    let service = project.service(name);
    service.is_some_and(|service| service.provider.is_some())
        && !project.provider_outputs.services.contains_key(name)
}

/// Adds the step that calls a service's provider with `down` or `stop`, if it supports that verb. A provider
/// that cannot be called only produces a warning, so that teardown continues.
pub(super) fn add_teardown(
    plan: &mut Plan,
    project: &Project,
    observed: &Observed,
    service: &str,
    verb: Verb,
    after: &[usize],
) -> Option<usize> {
    let service = project.services.get(service)?;
    let provider = service.provider.as_ref()?;
    let program = observed.programs.get(&provider.program);
    match invocation(project, service, provider, verb, program) {
        Ok(call) => {
            let action = Action::RunProvider {
                service: service.name.clone(),
                verb,
                invocation: Box::new(call?),
            };
            Some(plan.add(Some(&service.name), action, verb.as_str(), after.to_vec()))
        }
        Err(error) => {
            plan.warn(format!(
                "skipping the provider of service {}: {error}",
                service.name
            ));
            None
        }
    }
}

impl<'a> Planner<'a> {
    /// Adds the provider's `up` step, after the dependencies of its service.
    pub(super) fn run_provider(&mut self, service: &'a Service, provider: &Provider) -> Result<()> {
        self.containers.insert(service.name.clone(), Vec::new());
        if !is_pending_provider(self.project, &service.name) {
            return Ok(());
        }
        let after = match self.options.start {
            true => self.dependency_steps(service),
            false => Vec::new(),
        };
        let program = self.observed.programs.get(&provider.program);
        let call = invocation(self.project, service, provider, Verb::Up, program)
            .map_err(|error| error.within(format!("service {}", service.name)))?;
        let Some(call) = call else {
            return Ok(());
        };
        let action = Action::RunProvider {
            service: service.name.clone(),
            verb: Verb::Up,
            invocation: Box::new(call),
        };
        let cause = "providers always run";
        let step = self.plan.add(Some(&service.name), action, cause, after);
        self.starts.insert(service.name.clone(), vec![step]);
        Ok(())
    }

    /// Returns the steps after which all variables of a service are known.
    pub(super) fn variable_source_steps(&mut self, service: &'a Service) -> Result<Vec<usize>> {
        let mut steps: Vec<usize> = variables::providers_of(self.project, service)
            .filter_map(|name| self.starts.get(name))
            .flatten()
            .copied()
            .collect();
        steps.extend(self.prepare_models(service)?);
        Ok(steps)
    }

    /// Adds the steps that prepare the models of a service, at most once per model.
    pub(super) fn prepare_models(&mut self, service: &'a Service) -> Result<Vec<usize>> {
        let mut steps = Vec::new();
        for key in service.models.keys() {
            let known = self.project.provider_outputs.endpoints.contains_key(key);
            let Some(model) = self.project.models.get(key).filter(|_| !known) else {
                continue;
            };
            if let Some(step) = self.models.get(key) {
                steps.push(*step);
                continue;
            }
            if self.observed.programs.get(models::PROGRAM) == Some(&ProgramStatus::Missing) {
                return Err(model_plugin_missing(&service.name));
            }
            let action = Action::PrepareModel {
                key: key.clone(),
                model: Box::new(model.clone()),
                invocation: Box::new(models::invocation(self.project, Vec::new())),
            };
            let cause = format!("used by {}", service.name);
            let step = self.plan.add(None, action, cause, Vec::new());
            self.models.insert(key.clone(), step);
            steps.push(step);
        }
        Ok(steps)
    }

    fn has_provider_or_model_steps(&self) -> bool {
        self.plan.operations().iter().any(|step| {
            matches!(
                step.action,
                Action::RunProvider { .. } | Action::PrepareModel { .. }
            )
        })
    }

    /// Warns that a service's variables are unknown because its providers have not run.
    pub(super) fn warn_about_unknown_variables(&mut self, service: &Service) {
        if variables::all_resolved(self.project, service) {
            return;
        }
        let exists = !self.observed.service_containers(&service.name).is_empty();
        let providers_run = variables::providers_of(self.project, service)
            .all(|name| self.replicas.contains_key(name));
        let name = &service.name;
        match (providers_run, exists) {
            (true, true) => self.plan.warn(format!(
                "containers of {name} are recreated if the variables from its providers change, which is only known after the providers run"
            )),
            (true, false) => {}
            (false, true) => self.plan.warn(format!(
                "dependencies of {name} are skipped, including its providers: existing containers of {name} keep their provider variables, and new ones get none"
            )),
            (false, false) => self.plan.warn(format!(
                "dependencies of {name} are skipped, including its providers: containers of {name} get no provider variables"
            )),
        }
    }
}

fn model_plugin_missing(service: &str) -> Error {
    Error::not_found(format!(
        "service {service} uses models, but the Docker plugin `{0}` is not installed: install it, or run a model server as a service and pass its address in `environment`",
        models::PROGRAM
    ))
}
