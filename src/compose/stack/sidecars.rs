//! Services that share their tasks: with `network_mode: service:app` one is a further container of the tasks of
//! `app`, so that both are one machine to each other wherever they run. Pure.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::ingress::settings::RouteSettings;

use crate::model::Project;
use crate::model::service::{Condition, Dependency, Service};
use crate::stack::model::Stack;
use crate::stack::position::refusal;

/// The service that has the tasks in which one runs: itself, unless it shares the network of another.
pub fn main<'p>(project: &'p Project, service: &'p Service) -> &'p Service {
    let mut main = service;
    // Whoever shares in a circle was refused when the files were read.
    for _ in 0..project.services.len() {
        let mode = main.network_mode.as_deref().unwrap_or_default();
        let other = mode.strip_prefix("service:");
        match other.and_then(|name| project.services.get(name)) {
            Some(other) => main = other,
            None => break,
        }
    }
    main
}

/// Whether a mode such as `service:app` names a service of the same tasks.
pub(super) fn is_inside(project: &Project, service: &Service, mode: &str) -> bool {
    let other = mode.strip_prefix("service:");
    let other = other.and_then(|name| project.services.get(name));
    other.is_some_and(|other| main(project, other).name == main(project, service).name)
}

/// A cluster does not serve the routes of a sidecar. Refuses those with access control, and warns about others.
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

/// These services with what they need, and with all that runs in the same tasks.
pub fn with_company(project: &Project, named: &[String]) -> Result<BTreeSet<String>> {
    let mut all = project.with_dependencies(&project.select(named)?);
    loop {
        let joins =
            |one: &&Service| !all.contains(&one.name) && all.contains(&main(project, one).name);
        let more: Vec<String> = project
            .services
            .values()
            .filter(joins)
            .map(|one| one.name.clone())
            .collect();
        if more.is_empty() {
            return Ok(all);
        }
        all.extend(project.with_dependencies(&project.select(&more)?));
    }
}

/// What a service waits for: others of the same tasks, and the tasks of others.
#[derive(Debug, Default)]
pub(super) struct Awaited<'p> {
    /// By name, whether it has to be healthy.
    pub(super) inside: BTreeMap<&'p str, bool>,
    /// By the name of the service that has the tasks.
    pub(super) outside: BTreeMap<&'p str, Dependency>,
}

/// What one service waits for. What is no service of the cluster was there before.
pub(super) fn awaited<'p>(project: &'p Project, service: &'p Service) -> Result<Awaited<'p>> {
    let mut all = Awaited::default();
    for (name, dependency) in &service.depends_on {
        let other = project.services.get(name);
        let Some(other) = other.filter(|one| one.provider.is_none()) else {
            continue;
        };
        let main = main(project, other);
        let condition = dependency.condition;
        let is_inside = main.name == self::main(project, service).name;
        let ends = condition == Condition::ServiceCompletedSuccessfully;
        if ends && (is_inside || main.name != other.name) {
            return Err(Error::unsupported(format!(
                "depends_on: cannot wait for `{name}` to complete on its own: it runs in the tasks of `{}`",
                main.name
            )));
        }
        if is_inside {
            let healthy = condition == Condition::ServiceHealthy;
            all.inside.insert(&other.name, healthy);
        } else {
            all.outside_add(&main.name, dependency);
        }
    }
    Ok(all)
}

impl<'p> Awaited<'p> {
    fn outside_add(&mut self, name: &'p str, dependency: &Dependency) {
        let entry = self.outside.entry(name);
        let entry = entry.or_insert_with(|| dependency.clone());
        entry.condition = entry.condition.max(dependency.condition);
        entry.restart |= dependency.restart;
    }
}

/// What the tasks of a service wait for: all that their containers do.
pub(super) fn awaited_by_tasks<'p>(
    project: &'p Project,
    service: &Service,
) -> Result<BTreeMap<&'p str, Dependency>> {
    let mut all = Awaited::default();
    for one in project.services.values() {
        if main(project, one).name == service.name {
            for (name, dependency) in awaited(project, one)?.outside {
                all.outside_add(name, &dependency);
            }
        }
    }
    Ok(all.outside)
}

/// Refuses tasks that wait for each other, which single services may not do either: those of `app` cannot begin with
/// one of their containers.
pub(super) fn check_order(project: &Project) -> Result<()> {
    let own = |one: &&Service| main(project, one).name == one.name;
    let mut open: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in project.services.values().filter(own) {
        let awaited = awaited_by_tasks(project, service)?;
        open.insert(&service.name, awaited.into_keys().collect());
    }
    while !open.is_empty() {
        let free: Vec<&str> = open
            .iter()
            .filter(|(_, awaited)| !awaited.iter().any(|name| open.contains_key(name)))
            .map(|(name, _)| *name)
            .collect();
        if free.is_empty() {
            let names: Vec<&str> = open.into_keys().collect();
            let text = format!(
                "dependency cycle between the tasks of {}: services with `network_mode: service:…` start together",
                names.join(" and ")
            );
            return Err(refusal(project, names[0], "depends_on", &text));
        }
        free.iter().for_each(|name| drop(open.remove(name)));
    }
    Ok(())
}
