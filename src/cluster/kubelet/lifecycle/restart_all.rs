//! The rule action `RestartAllContainers`: the pod starts over in its sandbox, beginning with its init containers.
//!
//! ```text
//! a rule matches ──▶ the latest attempts are discarded ──▶ they have exited, and the status says so ──▶ start
//! ```
//!
//! The pod status is the only lasting record of which attempts are discarded, so nothing starts before it is written.

use std::collections::BTreeSet;

use orc_base::Time;

use crate::attempt::strip_runtime_prefix;
use crate::desired::{DesiredPod, Role};
use crate::lifecycle::outcome::{PodOutcome, outcome};
use crate::pod_state::PodState;
use crate::restart::{RESTART_ALL, matching_action};

/// The pod condition that is true while the containers are being stopped.
pub(crate) const CONDITION: &str = "AllContainersRestarting";
/// The reason in the status of a discarded container.
pub(crate) const REASON: &str = "RestartingAllContainers";

/// Whether any container has such a rule.
pub(crate) fn is_possible(desired: &DesiredPod) -> bool {
    let containers = desired.containers.iter();
    let mut rules =
        containers.flat_map(|container| container.spec.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == RESTART_ALL)
}

/// Continues a restart that an earlier agent has begun.
pub(crate) fn restore(state: &mut PodState, desired: &DesiredPod) {
    state.transient.is_restarting_all = desired.is_condition_true(CONDITION);
    state.transient.discarded = reported_as_discarded(desired);
}

/// Begins, continues or ends a restart.
pub(crate) fn advance(state: &mut PodState, desired: &DesiredPod, now: Time) {
    if !is_possible(desired)
        || desired.deletion_grace_period().is_some()
        || outcome(state, desired, now) != PodOutcome::Active
    {
        state.transient.is_restarting_all = false;
        return;
    }
    let containers = desired.containers.iter();
    let containers = containers.filter(|container| container.role != Role::Ephemeral);
    let has_matched = containers.clone().any(|container| {
        let exit = state
            .current_attempt(container.name())
            .and_then(|last| last.exit());
        exit.is_some_and(|exit| matching_action(container, exit.code) == Some(RESTART_ALL))
    });
    if !has_matched && !state.transient.is_restarting_all {
        return;
    }
    let reported = reported_as_discarded(desired);
    let mut is_done = true;
    for container in containers {
        is_done &= !state.is_starting(container);
        let last = state.last_attempt(container.name());
        // A container that was only created is replaced anyway.
        if let Some(last) = last.filter(|last| last.is_running() || last.exit().is_some()) {
            is_done &= reported.contains(&last.id);
            state.transient.discarded.insert(last.id.clone());
        }
    }
    state.transient.is_restarting_all = !is_done;
}

fn reported_as_discarded(desired: &DesiredPod) -> BTreeSet<String> {
    desired
        .container_statuses()
        .filter_map(|status| status.last_state.as_ref()?.terminated.as_ref())
        .filter(|run| run.reason.as_deref() == Some(REASON))
        .map(|run| strip_runtime_prefix(run.container_id.as_deref()).to_owned())
        .collect()
}
