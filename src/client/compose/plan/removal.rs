//! Plans stopping and removing containers, dependents first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_host::container::Container;

use crate::events::{Status, container_id};
use crate::model::Project;
use crate::plan::compare::is_up;
use crate::plan::graph::dependents;
use crate::plan::hooks::add_pre_stop;
use crate::plan::{Action, Plan};
use crate::state::labels;
use crate::state::observe::label;

#[derive(Debug, Clone, Copy)]
pub(crate) struct RemovalOptions<'a> {
    pub(crate) cause: &'a str,
    pub(crate) timeout: Option<Duration>,
    /// Also remove anonymous volumes.
    pub(crate) volumes: bool,
}

/// Stops a container if it is running, then removes it. Returns the last step.
pub(crate) fn remove_container(
    plan: &mut Plan,
    project: &Project,
    container: &Container,
    removal: &RemovalOptions<'_>,
    after: &[usize],
) -> usize {
    let (cause, timeout) = (removal.cause, removal.timeout);
    let after = match stop(plan, project, container, cause, timeout, after) {
        Some(step) => vec![step],
        None => after.to_vec(),
    };
    remove_stopped(plan, container, removal, after)
}

/// Removes a container that is stopped once the steps in `after` are done.
pub(crate) fn remove_stopped(
    plan: &mut Plan,
    container: &Container,
    removal: &RemovalOptions<'_>,
    after: Vec<usize>,
) -> usize {
    let service = label(container, labels::SERVICE);
    let action = Action::RemoveContainer {
        name: container.name.clone(),
        volumes: removal.volumes,
    };
    plan.add(service, action, removal.cause, after)
}

/// Stops a container if it is running, after its `pre_stop` hooks.
pub(crate) fn stop(
    plan: &mut Plan,
    project: &Project,
    container: &Container,
    cause: &str,
    timeout: Option<Duration>,
    after: &[usize],
) -> Option<usize> {
    if !is_up(container) && container.state.pid().is_none() {
        let id = container_id(&container.name);
        plan.report(&id, Status::Working, "Stopping");
        plan.report(&id, Status::Done, "Stopped");
        return None;
    }
    let action = Action::StopContainer {
        name: container.name.clone(),
        timeout,
    };
    let service = label(container, labels::SERVICE);
    let after = add_pre_stop(plan, project, container, after);
    Some(plan.add(service, action, cause, after))
}

/// Adds the steps for one container after the given steps, and returns the last one, if any.
type AddContainerStep<'f> = dyn Fn(&mut Plan, &Container, &[usize]) -> Option<usize> + 'f;

/// Adds the step for a service's provider after the given steps.
type AddProviderStep<'f> = dyn Fn(&mut Plan, &str, &[usize]) -> Option<usize> + 'f;

/// Visits the services of `order` in reverse and adds the steps for their containers and providers, each
/// after the last steps of the service's dependents. Returns all last steps.
pub(crate) fn add_in_reverse_order<'a>(
    plan: &mut Plan,
    project: &Project,
    order: &[String],
    containers: &dyn Fn(&str) -> Vec<&'a Container>,
    add_container_step: &AddContainerStep<'_>,
    add_provider_step: &AddProviderStep<'_>,
) -> Vec<usize> {
    let scope: BTreeSet<String> = order.iter().cloned().collect();
    let mut last_steps: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for name in order.iter().rev() {
        let after: Vec<usize> = dependents(project, &scope, name)
            .filter_map(|other| last_steps.get(other))
            .flatten()
            .copied()
            .collect();
        let mut steps: Vec<usize> = containers(name)
            .into_iter()
            .filter_map(|container| add_container_step(plan, container, &after))
            .collect();
        steps.extend(add_provider_step(plan, name, &after));
        if steps.is_empty() {
            // Preserve the ordering across a service that has no containers.
            steps = after;
        }
        last_steps.insert(name, steps);
    }
    let mut all: Vec<usize> = last_steps.into_values().flatten().collect();
    all.sort_unstable();
    all.dedup();
    all
}
