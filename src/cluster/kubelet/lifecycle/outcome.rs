//! Determines whether a pod is still active, and otherwise how it finished.
//!
//! Both the lifecycle decisions and the reported phase use this result, so they always agree.

use std::time::Duration;

use orc_base::Time;

use crate::desired::{DesiredPod, PodContainer, Role, duration_from_secs};
use crate::pod_state::PodState;
use crate::restart::{self, RestartDecision};

/// Keeps a pod whose rule matches at every start from restarting in a tight loop.
const RESTART_ALL_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodOutcome {
    /// Containers are running or will start.
    Active,
    /// All main containers exited successfully.
    Succeeded,
    /// A container failed and will not restart.
    Failed,
    /// The pod exceeded `activeDeadlineSeconds`.
    DeadlineExceeded,
    /// The phase in the API is already `Succeeded` or `Failed`.
    AlreadyTerminal,
}

pub(crate) fn outcome(state: &PodState, desired: &DesiredPod, now: Time) -> PodOutcome {
    if matches!(desired.phase(), "Succeeded" | "Failed") {
        return PodOutcome::AlreadyTerminal;
    }
    if deadline(desired).is_some_and(|end| end <= now) {
        return PodOutcome::DeadlineExceeded;
    }
    let failed = |container| {
        matches!(
            restart_decision(state, desired, container),
            RestartDecision::Finished { succeeded: false }
        )
    };
    if desired.with_role(Role::Init).any(failed) {
        return PodOutcome::Failed;
    }
    let mut all_succeeded = true;
    for container in desired.with_role(Role::Main) {
        match restart_decision(state, desired, container) {
            RestartDecision::Finished { succeeded } => all_succeeded &= succeeded,
            RestartDecision::Running | RestartDecision::Start { .. } => return PodOutcome::Active,
        }
    }
    match all_succeeded {
        true => PodOutcome::Succeeded,
        false => PodOutcome::Failed,
    }
}

/// When `activeDeadlineSeconds` expires, if it is set.
pub(crate) fn deadline(desired: &DesiredPod) -> Option<Time> {
    let limit = duration_from_secs(desired.spec().active_deadline_seconds?);
    Some(desired.start_time()?.plus(limit))
}

pub(crate) fn restart_decision(
    state: &PodState,
    desired: &DesiredPod,
    container: &PodContainer,
) -> RestartDecision {
    let last = state.last_attempt(container.name());
    if let Some(last) = last.filter(|last| state.transient.discarded.contains(&last.id))
        && let Some(exit) = last.exit()
    {
        return RestartDecision::Start {
            at: exit.finished_at.plus(RESTART_ALL_DELAY),
            restart_count: last.meta.restart_count + 1,
            backoff: Duration::ZERO,
        };
    }
    let is_forced = last.is_some_and(|last| state.transient.forced_restarts.contains(&last.id));
    restart::decide(container, desired.restart_policy(), last, is_forced)
}
