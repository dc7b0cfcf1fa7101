//! Plans the commands that act on a project's existing cluster services. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::swarm::{Service, ServiceSpec, TaskState};

use crate::model::Project;
use crate::plan::cluster_action::ClusterAction;
use crate::plan::{self, Down, Goal, Kill, Plan, Remove, Restart, Start, Stop, graph};
use crate::stack::steps::{ClusterPlanner, started_spec};
use crate::state::deployed::{Deployed, has_canary, is_stopped};
use crate::state::observe::Observed;
use crate::state::task_containers;

/// Plans `start`: stopped services get their replicas back, and tasks that have exited run again.
pub fn start(project: &Project, deployed: &Deployed, options: &Start) -> Result<Plan> {
    let scope = project.with_dependencies(&selected(project, deployed, &options.services)?);
    if deployed.services.is_empty() {
        return Err(Error::not_found(format!(
            "project {} has no services to start: create them with `orc up --cluster`",
            project.name
        )));
    }
    start_all(project, deployed, &scope, options)
}

/// A completed job runs again only if `options` names it.
fn start_all(
    project: &Project,
    deployed: &Deployed,
    scope: &BTreeSet<String>,
    options: &Start,
) -> Result<Plan> {
    let mut steps = ClusterPlanner::new(project, deployed, options.wait_timeout);
    let scope = scope
        .iter()
        .map(|key| steps.workload_of(key).to_owned())
        .collect();
    let order = steps.order(&scope)?;
    for key in &order {
        let is_named = options.services.contains(key);
        let Some(service) = deployed
            .service(&deployed.qualified_name(key))
            .filter(|item| item.parent_service().is_none())
        else {
            if is_named
                && project
                    .service(key)
                    .is_none_or(|item| item.provider.is_none())
            {
                steps.plan.warn(format!(
                    "service \"{key}\" has no container to start: create it with `orc up`"
                ));
            }
            continue;
        };
        let has_exited = deployed
            .replicas(service)
            .iter()
            .any(|task| match task.state {
                TaskState::Complete => is_named || !service.spec.mode.is_job(),
                state => state > TaskState::Complete,
            });
        if (has_exited && !service.spec.is_scheduled()) || is_stopped(service) {
            let mut spec = started_spec(&service.spec);
            spec.task.force_update += u64::from(!is_stopped(service));
            let after = steps.dependencies(key)?;
            steps.change(key, ClusterAction::Start(spec), "start", after);
        }
    }
    steps.wait_for_all(&order, options.wait);
    Ok(steps.plan)
}

/// Plans `stop`. A finished job keeps its result.
pub fn stop(project: &Project, deployed: &Deployed, options: &Stop) -> Result<Plan> {
    let scope = selected(project, deployed, &options.services)?;
    plan_in_reverse_order(project, deployed, &scope, |steps, service, after| {
        let is_down =
            is_stopped(service) || (service.spec.mode.is_job() && !service.spec.is_scheduled());
        let needs_stop = !is_down || deployed.active_tasks(service).next().is_some();
        needs_stop.then(|| steps.stop(service, options.timeout, true, "stop", after))
    })
}

/// Plans `restart`: running containers restart in place, and the other services are started.
pub fn restart(project: &Project, deployed: &Deployed, options: &Restart) -> Result<Plan> {
    let scope = selected(project, deployed, &options.services)?;
    let start = Start {
        services: Vec::from_iter(scope.clone()),
        ..Start::default()
    };
    let mut starts = start_all(project, deployed, &scope, &start)?;
    starts.warnings.clear();
    Ok(plan_for_containers(project, deployed, &Goal::Restart(options.clone()))?.then(starts))
}

/// Plans `kill`. As on one host, a service stays down after SIGKILL.
pub fn kill(project: &Project, deployed: &Deployed, options: &Kill) -> Result<Plan> {
    let signal = options
        .signal
        .as_deref()
        .unwrap_or("KILL")
        .to_ascii_uppercase();
    if matches!(signal.as_str(), "KILL" | "SIGKILL" | "9") {
        stop(
            project,
            deployed,
            &Stop {
                services: options.services.clone(),
                timeout: Some(Duration::ZERO),
            },
        )
    } else {
        plan_for_containers(project, deployed, &Goal::Kill(options.clone()))
    }
}

/// Plans `rm`.
pub fn remove(project: &Project, deployed: &Deployed, options: &Remove) -> Result<Plan> {
    let scope = selected(project, deployed, &options.services)?;
    plan_in_reverse_order(project, deployed, &scope, |steps, service, after| {
        let replicas = deployed.replicas(service);
        let has_exited = !replicas.is_empty()
            && !service.spec.is_scheduled()
            && deployed.active_tasks(service).next().is_none();
        (options.stop || is_stopped(service) || has_exited)
            .then(|| steps.remove(service, None, "rm", after))
    })
}

/// Plans the removal of services for `down`. Without names, all of the project's services are removed.
pub fn down(project: &Project, deployed: &Deployed, options: &Down) -> Result<Plan> {
    let mut scope = selected(project, deployed, &options.services)?;
    if options.services.is_empty() {
        scope.extend(
            deployed
                .services
                .iter()
                .map(|item| deployed.key(&item.spec.name).to_owned()),
        );
    }
    plan_in_reverse_order(project, deployed, &scope, |steps, service, after| {
        Some(steps.remove(service, options.timeout, "down", after))
    })
}

/// Plans the rollback of every canary that has not passed.
pub fn abort_canaries(project: &Project, deployed: &Deployed) -> Plan {
    let mut steps = ClusterPlanner::new(project, deployed, None);
    for service in deployed.workloads().filter(|item| has_canary(item)) {
        steps.abort_canary(deployed.key(&service.spec.name), Vec::new());
    }
    steps.plan
}

/// Updates a service to `spec`, which names the anonymous volumes of its tasks.
pub fn adopt_volumes(project: &Project, deployed: &Deployed, spec: ServiceSpec) -> Plan {
    let (mut steps, key) = (
        ClusterPlanner::new(project, deployed, None),
        deployed.key(&spec.name).to_owned(),
    );
    steps.change(
        &key,
        ClusterAction::Update(spec),
        "keeping its anonymous volumes",
        Vec::new(),
    );
    steps.wait_for_all(&[key], false);
    steps.plan
}

/// Runs the single-host planner on the running task containers.
fn plan_for_containers(project: &Project, deployed: &Deployed, goal: &Goal) -> Result<Plan> {
    let mut containers = task_containers::from_deployed(deployed);
    containers.retain(|item| item.state.is_active());
    let ids = containers
        .iter()
        .map(|item| (item.name.clone(), item.id.clone()))
        .collect();
    let observed = Observed::new(containers, Vec::new(), Vec::new(), Vec::new());
    let mut plan = plan::plan(project, &observed, goal)?;
    plan.container_ids = ids;
    Ok(plan)
}

/// The named services, or all active ones. Without files, those that are deployed.
fn selected(project: &Project, deployed: &Deployed, names: &[String]) -> Result<BTreeSet<String>> {
    if !project.files.is_empty() {
        project.select(names)
    } else if names.is_empty() {
        let services = deployed
            .services
            .iter()
            .filter(|item| deployed.one_off(item).is_none());
        Ok(services
            .map(|item| deployed.key(&item.spec.name).to_owned())
            .collect())
    } else {
        Ok(names.iter().cloned().collect())
    }
}

/// Adds `step` for each deployed service of `scope`, after the steps of its dependents.
fn plan_in_reverse_order(
    project: &Project,
    deployed: &Deployed,
    scope: &BTreeSet<String>,
    step: impl Fn(&mut ClusterPlanner<'_>, &Service, Vec<usize>) -> Option<usize>,
) -> Result<Plan> {
    let mut steps = ClusterPlanner::new(project, deployed, None);
    let mut last_steps: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for key in graph::dependency_order(project, scope)?.into_iter().rev() {
        let dependents =
            graph::dependents(project, scope, &key).filter_map(|other| last_steps.get(other));
        let mut after: Vec<usize> = dependents.flatten().copied().collect();
        if let Some(service) = deployed.service(&deployed.qualified_name(&key)) {
            match service.parent_service().map(|main| deployed.key(main)) {
                Some(main) if scope.contains(main) => {}
                Some(main) => {
                    return Err(Error::unsupported(format!(
                        "on a cluster, service {key} runs in the tasks of {main}: name {main} as well"
                    )));
                }
                None => {
                    after =
                        step(&mut steps, service, after.clone()).map_or(after, |last| vec![last]);
                }
            }
        }
        last_steps.insert(key, after);
    }
    Ok(steps.plan)
}
