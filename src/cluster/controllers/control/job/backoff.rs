//! How long a Job waits after a failure before it creates the next pod. The delays follow from the pods that exist.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::pods;

use crate::control::job::state::JobState;

/// The delay after the first failure. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The end of the whole Job's delay. A pod that succeeds resets it.
pub(super) fn of_job(state: &JobState<'_>) -> Option<Time> {
    let finish_times = |phase: &'static str| {
        // A terminating pod may be one that the controller deleted.
        let ended = state
            .owned
            .iter()
            .filter(move |pod| pods::phase(pod) == phase && !pod.is_terminating());
        ended.map(|pod| pods::finished_at(pod))
    };
    let last_success = finish_times("Succeeded").max();
    let failures = Vec::from_iter(finish_times("Failed").filter(|at| Some(*at) > last_success));
    let mut count = i32::try_from(failures.len()).unwrap_or(i32::MAX);
    if state.status.succeeded.unwrap_or(0) == 0 {
        count = count.max(state.status.failed.unwrap_or(0));
    }
    Some(failures.into_iter().max()?.plus(delay(count)))
}

/// The end of an index's own delay, under `backoffLimitPerIndex`.
pub(super) fn of_index(state: &JobState<'_>, index: i32) -> Option<Time> {
    let (pod, failures) = state.last_failures.get(&index)?;
    Some(failed_at(pod).plus(delay(failures.total())))
}

/// A pod that is still terminating failed when its deletion was requested.
fn failed_at(pod: &Pod) -> Time {
    match &pod.metadata.deletion_timestamp {
        Some(deadline) if !pods::is_terminated(pod) => {
            let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
            Time::from_secs(from_kube(deadline).secs().saturating_sub(grace))
        }
        _ => pods::finished_at(pod),
    }
}

fn delay(failures: i32) -> Duration {
    let doublings = u32::try_from(failures - 1).unwrap_or(0).min(16);
    INITIAL_BACKOFF
        .saturating_mul(1 << doublings)
        .min(MAX_BACKOFF)
}
