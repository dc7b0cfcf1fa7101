//! Sidecars: on a cluster, a service with `network_mode: service:app` becomes an additional container in the
//! tasks of `app`, so that both share a network namespace on any node. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::ingress::settings::RouteSettings;

use crate::lower::container_name;
use crate::model::Project;
use crate::model::service::{Condition, Dependency, Service};
use crate::stack::model::Stack;
use crate::stack::position::unsupported;

/// Returns the service in whose tasks `service` runs: itself, unless it shares the network of another.
pub fn main<'p>(project: &'p Project, service: &'p Service) -> &'p Service {
    let mut main = service;
    // Containers may name each other in a cycle.
    for _ in 0..project.services.len() {
        let mode = main.network_mode.as_deref().unwrap_or_default();
        match owner(project, mode) {
            Some(other) => main = other,
            None => break,
        }
    }
    main
}

/// The service that a mode names, as `service:NAME` or by the name that one of its containers has on a host.
fn owner<'p>(project: &'p Project, mode: &str) -> Option<&'p Service> {
    match mode.split_once(':')? {
        ("service", name) => project.services.get(name),
        ("container", name) => {
            let number = name.rsplit(['-', '_']).next()?.parse().unwrap_or(1);
            project.services.values().find(|service| {
                container_name(project, service, number) == name
                    && (service.container_name.is_some()
                        || (1..=service.replicas()).contains(&number))
            })
        }
        _ => None,
    }
}

/// Whether a mode such as `service:app` names a service that runs in the same tasks.
pub(super) fn is_in_same_task(project: &Project, service: &Service, mode: &str) -> bool {
    let own = main(project, service);
    let is_cycle = owner(project, own.network_mode.as_deref().unwrap_or_default()).is_some();
    !is_cycle && owner(project, mode).is_some_and(|other| main(project, other).name == own.name)
}

/// A cluster does not serve the routes of a sidecar. Rejects those with access control, and warns about the
/// others.
pub(super) fn check_routes(
    project: &Project,
    service: &Service,
    routes: &[RouteSettings],
    stack: &mut Stack,
) -> Result<()> {
    let main = &main(project, service).name;
    if *main == service.name {
        return Ok(());
    }
    let text = format!("a sidecar has no routes on a cluster: move them to `{main}`");
    if routes
        .iter()
        .any(|route| route.is_protected() || route.allow.is_some())
    {
        return Err(Error::unsupported(format!("x-orc-route: {text}")));
    }
    stack.warn(&service.name, "x-orc-route", &format!("ignored: {text}"));
    Ok(())
}

/// Returns the named services, their dependencies, and all services that run in the same tasks.
pub fn with_sidecars(project: &Project, named: &[String]) -> Result<BTreeSet<String>> {
    let mut all = project.with_dependencies(&project.select(named)?);
    loop {
        let is_new_sidecar = |member: &&Service| {
            !all.contains(&member.name) && all.contains(&main(project, member).name)
        };
        let more: Vec<String> = project
            .services
            .values()
            .filter(is_new_sidecar)
            .map(|member| member.name.clone())
            .collect();
        if more.is_empty() {
            return Ok(all);
        }
        all.extend(project.with_dependencies(&project.select(&more)?));
    }
}

/// The dependencies of a service, split by whether they run in the same tasks.
#[derive(Debug, Default)]
pub(super) struct TaskDependencies<'p> {
    /// By service name; true if it must be healthy.
    pub(super) same_task: BTreeMap<&'p str, bool>,
    /// By the name of the main service of those tasks.
    pub(super) other_tasks: BTreeMap<&'p str, Dependency>,
}

/// Returns the dependencies of one service. Those that are not cluster services, such as providers, are
/// assumed to be ready.
pub(super) fn dependencies<'p>(
    project: &'p Project,
    service: &'p Service,
) -> Result<TaskDependencies<'p>> {
    let mut all = TaskDependencies::default();
    for (name, dependency) in &service.depends_on {
        let other = project.services.get(name);
        let Some(other) = other.filter(|member| member.provider.is_none()) else {
            continue;
        };
        let main = main(project, other);
        let condition = dependency.condition;
        let is_same_task = main.name == self::main(project, service).name;
        let waits_for_completion = condition == Condition::ServiceCompletedSuccessfully;
        if waits_for_completion && (is_same_task || main.name != other.name) {
            return Err(Error::unsupported(format!(
                "depends_on: cannot wait for `{name}` to complete on its own: it runs in the tasks of `{}`",
                main.name
            )));
        }
        if is_same_task {
            let healthy = condition == Condition::ServiceHealthy;
            all.same_task.insert(&other.name, healthy);
        } else {
            all.add_other_task(&main.name, dependency);
        }
    }
    Ok(all)
}

impl<'p> TaskDependencies<'p> {
    fn add_other_task(&mut self, name: &'p str, dependency: &Dependency) {
        let entry = self.other_tasks.entry(name);
        let entry = entry.or_insert_with(|| dependency.clone());
        entry.condition = entry.condition.max(dependency.condition);
        entry.restart |= dependency.restart;
    }
}

/// Returns the combined dependencies of all containers in a service's tasks.
pub(super) fn task_dependencies<'p>(
    project: &'p Project,
    service: &Service,
) -> Result<BTreeMap<&'p str, Dependency>> {
    let mut all = TaskDependencies::default();
    for member in project.services.values() {
        if main(project, member).name == service.name {
            for (name, dependency) in dependencies(project, member)?.other_tasks {
                all.add_other_task(name, &dependency);
            }
        }
    }
    Ok(all.other_tasks)
}

/// Rejects dependency cycles between tasks. They can arise without a cycle between services, because all
/// containers of a task start together.
pub(super) fn check_cycles(project: &Project) -> Result<()> {
    let is_main = |member: &&Service| main(project, member).name == member.name;
    let mut remaining: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in project.services.values().filter(is_main) {
        let dependencies_of_task = task_dependencies(project, service)?;
        remaining.insert(&service.name, dependencies_of_task.into_keys().collect());
    }
    while !remaining.is_empty() {
        let ready: Vec<&str> = remaining
            .iter()
            .filter(|(_, dependencies_of_task)| {
                !dependencies_of_task
                    .iter()
                    .any(|name| remaining.contains_key(name))
            })
            .map(|(name, _)| *name)
            .collect();
        if ready.is_empty() {
            let names: Vec<&str> = remaining.into_keys().collect();
            let text = format!(
                "dependency cycle between the tasks of {}: services with `network_mode: service:…` start together",
                names.join(" and ")
            );
            return Err(unsupported(project, names[0], "depends_on", &text));
        }
        ready.iter().for_each(|name| drop(remaining.remove(name)));
    }
    Ok(())
}
