//! Plans `start`, `stop`, `restart`, `kill` and `rm`, which act on existing containers without recreating
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::container::Container;

use crate::model::Project;
use crate::model::service::Dependency;
use crate::plan::compare::{has_completed, is_up, needs_start, replicas, stays_exited_on_success};
use crate::plan::early::{self, EarlyProbes};
use crate::plan::hooks;
use crate::plan::host::{orphans, warn_about_orphans};
use crate::plan::pre_start::{PendingStart, PreStartSteps};
use crate::plan::removal::{self, RemovalOptions, add_in_reverse_order, remove_container};
use crate::plan::{
    Action, Kill, Plan, Remove, Restart, Start, Stop, WaitCondition, graph, providers,
};
use crate::provider::metadata::Verb;
use crate::state::labels;
use crate::state::observe::{Observed, is_one_off, label, number};

/// Orders the starts of existing containers by the conditions of their dependencies.
struct StartOrder<'a> {
    project: &'a Project,
    observed: &'a Observed,
    timeout: Option<Duration>,
    /// The last steps that start each service.
    steps: BTreeMap<String, Vec<usize>>,
    waits: BTreeMap<(String, u8, bool), usize>,
}

impl<'a> StartOrder<'a> {
    fn new(project: &'a Project, observed: &'a Observed, timeout: Option<Duration>) -> Self {
        Self {
            project,
            observed,
            timeout,
            steps: BTreeMap::new(),
            waits: BTreeMap::new(),
        }
    }

    /// Returns the steps after which `other` meets the condition that `dependent` requires.
    fn dependency_steps(
        &mut self,
        plan: &mut Plan,
        dependent: &str,
        other: &str,
        dependency: &Dependency,
    ) -> Result<Vec<usize>> {
        let mut after = self.steps.get(other).cloned().unwrap_or_default();
        if let Some(until) = WaitCondition::from_depends_on(dependency.condition) {
            let cause = format!("{dependent} depends on it");
            after.extend(self.wait(plan, other, until, dependency.required, &cause)?);
        }
        Ok(after)
    }

    /// Adds a step that waits for a service, unless it already meets the condition.
    fn wait(
        &mut self,
        plan: &mut Plan,
        service: &str,
        until: WaitCondition,
        required: bool,
        cause: &str,
    ) -> Result<Option<usize>> {
        let containers = replicas(self.observed, service);
        if containers.is_empty() && required && has_replicas(self.project, service) {
            return Err(no_container_error(service).within(format!("{service} ({cause})")));
        }
        let started = self.steps.get(service).cloned().unwrap_or_default();
        let is_replacement = started.is_empty()
            && containers
                .iter()
                .any(|container| early::is_replacement(container));
        let early = EarlyProbes::allow(self.project, service, until, is_replacement);
        // A dependant may have to wait for containers that this plan has yet to start.
        let accepts_early = early.is_some() && until == WaitCondition::Ready;
        if started.is_empty()
            && containers
                .iter()
                .all(|container| early::passes(container, until, accepts_early))
        {
            for container in containers {
                plan.report_reached(&container.name, until);
            }
            return Ok(None);
        }
        let key = (service.to_owned(), until as u8, required);
        let action = Action::Wait {
            service: service.to_owned(),
            containers: names(&containers),
            until,
            required,
            timeout: self.timeout,
            early,
        };
        let step = self.waits.entry(key);
        Ok(Some(*step.or_insert_with(|| {
            plan.add(Some(service), action, cause, started)
        })))
    }
}

/// Whether an active service should have containers.
fn has_replicas(project: &Project, service: &str) -> bool {
    let service = project.services.get(service);
    service.is_some_and(|service| service.provider.is_none() && service.replicas() > 0)
}

fn no_container_error(service: &str) -> Error {
    Error::not_found(format!(
        "service \"{service}\" has no container to start: create it with `orc up`"
    ))
}

/// Plans `start`. Services without containers are skipped, unless the whole project has none.
pub(super) fn start(project: &Project, observed: &Observed, options: &Start) -> Result<Plan> {
    let selected = project.select(&options.services)?;
    let scope = project.with_dependencies(&selected);
    if observed.containers.iter().all(is_one_off) {
        if project.files.is_empty() {
            return Err(Error::not_found(format!(
                "project {} has no containers to start",
                project.name
            )));
        }
        if let Some(name) = selected.iter().find(|name| has_replicas(project, name)) {
            return Err(no_container_error(name));
        }
    }
    let mut plan = Plan::default();
    let mut pre_start = PreStartSteps::default();
    let first_container = first_containers(project, observed);
    let mut starts = StartOrder::new(project, observed, options.wait_timeout);
    for name in graph::dependency_order(project, &scope)? {
        let Some(service) = project.service(&name) else {
            continue;
        };
        let containers = replicas(observed, &name);
        let is_named = options.services.contains(&name);
        if containers.is_empty() {
            if is_named {
                plan.warn(no_container_error(&name).to_string());
            }
            continue;
        }
        let mut after = Vec::new();
        for (other, dependency) in &service.depends_on {
            after.extend(starts.dependency_steps(&mut plan, &name, other, dependency)?);
        }
        if containers.iter().any(|container| is_up(container)) {
            pre_start.set_running(service);
        }
        for container in containers {
            let reruns = is_named || project.as_docker;
            if !needs_start(container) || (!reruns && is_finished(project, &name, container)) {
                continue;
            }
            let action = Action::StartContainer {
                name: container.name.clone(),
            };
            let pending = PendingStart {
                project,
                observed,
                service,
                replica: number(container),
                first_container: &first_container,
            };
            let after = pre_start.add_hooks(&mut plan, &pending, after.clone())?;
            let step = plan.add(Some(&name), action, "start", after);
            let step = hooks::add_post_start(&mut plan, project, service, &container.name, step);
            starts.steps.entry(name.clone()).or_default().push(step);
        }
    }
    if options.wait {
        for name in &scope {
            starts.wait(
                &mut plan,
                name,
                WaitCondition::Ready,
                true,
                "wait requested",
            )?;
        }
    }
    Ok(plan)
}

/// The first container of each service.
fn first_containers(project: &Project, observed: &Observed) -> BTreeMap<String, String> {
    let services = project.services.keys().chain(project.disabled.keys());
    services
        .filter_map(|name| {
            Some((
                name.clone(),
                observed.service_containers(name).first()?.name.clone(),
            ))
        })
        .collect()
}

/// Whether this is a one-shot that other services wait for and that has completed successfully.
fn is_finished(project: &Project, service: &str, container: &Container) -> bool {
    let waited_for = project.services.values().any(|other| {
        let dependency = other.depends_on.get(service);
        dependency.is_some_and(|dependency| {
            WaitCondition::from_depends_on(dependency.condition) == Some(WaitCondition::Completed)
        })
    });
    waited_for && has_completed(container) && stays_exited_on_success(container.spec.restart)
}

/// Plans `stop`.
pub(super) fn stop(project: &Project, observed: &Observed, options: &Stop) -> Result<Plan> {
    let mut plan = Plan::default();
    let order = graph::dependency_order(project, &selected(project, &options.services)?)?;
    add_in_reverse_order(
        &mut plan,
        project,
        &order,
        &|service| observed.service_containers(service),
        &|plan, container, after| {
            removal::stop(plan, project, container, "stop", options.timeout, after)
        },
        &|plan, service, after| {
            providers::add_teardown(plan, project, observed, service, Verb::Stop, after)
        },
    );
    Ok(plan)
}

/// Plans `restart`.
pub(super) fn restart(project: &Project, observed: &Observed, options: &Restart) -> Result<Plan> {
    let mut plan = Plan::default();
    let mut scope = project.select(&options.services)?;
    if !options.no_deps {
        add_restart_dependents(project, &mut scope);
    }
    let mut restarts = StartOrder::new(project, observed, None);
    for name in graph::dependency_order(project, &scope)? {
        let Some(service) = project.service(&name) else {
            continue;
        };
        let mut after = Vec::new();
        for (other, dependency) in &service.depends_on {
            let Some(steps) = restarts.steps.get(other) else {
                continue;
            };
            after.extend(steps);
            if dependency.restart {
                after.extend(restarts.dependency_steps(&mut plan, &name, other, dependency)?);
            }
        }
        for container in replicas(observed, &name) {
            let after = hooks::add_pre_stop(&mut plan, project, container, &after);
            let action = Action::RestartContainer {
                name: container.name.clone(),
                timeout: options.timeout,
            };
            let step = plan.add(Some(&name), action, "restart", after);
            let step = hooks::add_post_start(&mut plan, project, service, &container.name, step);
            restarts.steps.entry(name.clone()).or_default().push(step);
        }
    }
    Ok(plan)
}

/// Adds the transitive dependents that set `depends_on.*.restart`.
fn add_restart_dependents(project: &Project, scope: &mut BTreeSet<String>) {
    loop {
        let more: Vec<String> = project
            .services
            .values()
            .filter(|service| !scope.contains(&service.name))
            .filter(|service| {
                let mut dependencies = service.depends_on.iter();
                dependencies.any(|(other, dependency)| dependency.restart && scope.contains(other))
            })
            .map(|service| service.name.clone())
            .collect();
        if more.is_empty() {
            return;
        }
        scope.extend(more);
    }
}

/// Plans `kill`.
pub(super) fn kill(project: &Project, observed: &Observed, options: &Kill) -> Result<Plan> {
    let mut plan = Plan::default();
    let scope = selected(project, &options.services)?;
    let mut targets: Vec<&Container> = scope
        .iter()
        .flat_map(|name| service_containers(observed, name))
        .collect();
    let orphans = orphans(project, observed);
    if !options.remove_orphans {
        warn_about_orphans(&orphans, project, &mut plan);
    } else if options.services.is_empty() {
        targets = observed
            .containers
            .iter()
            .filter(|container| {
                let service = label(container, labels::SERVICE).unwrap_or_default();
                project.service(service).is_some()
                    || orphans.iter().any(|orphan| orphan.id == container.id)
            })
            .collect();
    }
    for container in targets
        .into_iter()
        .filter(|container| container.state.is_running())
    {
        let action = Action::KillContainer {
            name: container.name.clone(),
            signal: options.signal.clone(),
        };
        let service = label(container, labels::SERVICE);
        plan.add(service, action, "kill", Vec::new());
    }
    Ok(plan)
}

/// Plans `rm`.
pub(super) fn remove(project: &Project, observed: &Observed, options: &Remove) -> Result<Plan> {
    let mut plan = Plan::default();
    let order = graph::dependency_order(project, &selected(project, &options.services)?)?;
    let removal = RemovalOptions {
        cause: "rm",
        timeout: None,
        volumes: options.volumes,
    };
    add_in_reverse_order(
        &mut plan,
        project,
        &order,
        &|service| {
            observed
                .service_containers(service)
                .into_iter()
                .filter(|container| options.stop || !is_up(container))
                .collect()
        },
        &|plan, container, after| Some(remove_container(plan, project, container, &removal, after)),
        &|_, _, _| None,
    );
    if !options.stop {
        plan.stepless.clear();
    }
    Ok(plan)
}

/// Returns the named services, or all enabled ones. Without files any name is accepted, since the service may
/// already be gone.
pub(super) fn selected(project: &Project, names: &[String]) -> Result<BTreeSet<String>> {
    if project.files.is_empty() && !names.is_empty() {
        return Ok(names.iter().cloned().collect());
    }
    project.select(names)
}

/// Returns all containers of a service, including one-offs.
pub(super) fn service_containers<'o>(observed: &'o Observed, service: &str) -> Vec<&'o Container> {
    observed
        .containers
        .iter()
        .filter(|container| label(container, labels::SERVICE) == Some(service))
        .collect()
}

fn names(containers: &[&Container]) -> Vec<String> {
    containers
        .iter()
        .map(|container| container.name.clone())
        .collect()
}
