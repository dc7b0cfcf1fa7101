//! Plans `pre_start` hooks: containers that run to completion, in sequence, before a service starts.
//!
//! Each is created, started, awaited and removed. A failed one is kept for inspection, and the next attempt
//! removes it first. Run-once hooks precede the first replica that is started, unless another replica keeps
//! running; `per_replica` hooks precede every replica.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;

use crate::lower::{self, ReplicaContext, hooks};
use crate::model::Project;
use crate::model::service::{PreStart, Service};
use crate::plan::removal::{RemovalOptions, remove_container};
use crate::plan::{Action, Plan, WaitCondition};
use crate::state::observe::Observed;

/// The `pre_start` steps planned so far.
#[derive(Debug, Default)]
pub(super) struct PreStartSteps {
    /// The last step of the run-once hooks, by service.
    once: BTreeMap<String, usize>,
    /// The services with a replica that keeps running.
    running: BTreeSet<String>,
}

/// A container that is about to be started.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingStart<'a> {
    pub(super) project: &'a Project,
    pub(super) observed: &'a Observed,
    pub(super) service: &'a Service,
    pub(super) replica: u64,
    /// The first container of each service.
    pub(super) first_container: &'a BTreeMap<String, String>,
}

impl PreStartSteps {
    /// Skips the run-once hooks, because a running replica may be using the data that they prepare.
    pub(super) fn set_running(&mut self, service: &Service) {
        self.running.insert(service.name.clone());
    }

    /// Adds the hooks after the given steps. Returns the steps that the container's start must wait for.
    pub(super) fn add_hooks(
        &mut self,
        plan: &mut Plan,
        start: &PendingStart<'_>,
        mut after: Vec<usize>,
    ) -> Result<Vec<usize>> {
        let service = start.service;
        let numbered = || (1_usize..).zip(&service.pre_start);
        if let Some(step) = self.once.get(&service.name) {
            after.push(*step);
        } else if !self.running.contains(&service.name) {
            let mut last = None;
            for (number, hook) in numbered().filter(|(_, hook)| !hook.per_replica) {
                let name = format!("{}-{}-pre_start-{number}", start.project.name, service.name);
                let step = add_hook_container(plan, start, hook, number, name, after)?;
                after = vec![step];
                last = Some(step);
            }
            if let Some(step) = last {
                self.once.insert(service.name.clone(), step);
            }
        }
        for (number, hook) in numbered().filter(|(_, hook)| hook.per_replica) {
            let name = format!(
                "{}-{}-{}-pre_start-{number}",
                start.project.name, service.name, start.replica
            );
            after = vec![add_hook_container(plan, start, hook, number, name, after)?];
        }
        Ok(after)
    }
}

/// Adds the steps of one hook container. Returns the step that waits for its successful exit.
fn add_hook_container(
    plan: &mut Plan,
    start: &PendingStart<'_>,
    hook: &PreStart,
    number: usize,
    name: String,
    mut after: Vec<usize>,
) -> Result<usize> {
    let (project, service) = (start.project, start.service);
    let cause = format!("pre_start {number} of {}", service.name);
    let mut leftover = start.observed.containers.iter();
    if let Some(leftover) = leftover.find(|container| container.name == name) {
        let removal = RemovalOptions {
            cause: "left over from an earlier attempt",
            timeout: None,
            volumes: true,
        };
        after.push(remove_container(plan, project, leftover, &removal, &[]));
    }
    let base = lower::container(
        project,
        service,
        &ReplicaContext {
            name: &name,
            number: start.replica,
            image_id: None,
            first_container: start.first_container,
        },
    )?;
    let spec = Box::new(hooks::pre_start_container(project, hook, base));
    let mut add = |action, after| plan.add(Some(&service.name), action, cause.as_str(), after);
    let create = Action::CreateContainer {
        name: name.clone(),
        spec,
    };
    let created = add(create, after);
    let started = add(Action::StartContainer { name: name.clone() }, vec![created]);
    let wait = Action::Wait {
        service: service.name.clone(),
        containers: vec![name.clone()],
        until: WaitCondition::Completed,
        required: true,
        timeout: None,
        early: None,
    };
    let completed = add(wait, vec![started]);
    let remove = Action::RemoveContainer {
        name,
        volumes: true,
    };
    add(remove, vec![completed]);
    Ok(completed)
}
