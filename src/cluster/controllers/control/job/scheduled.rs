//! The Job of a scheduled service. It never completes, and gets one pod per index at each scheduled time.
//!
//! A run is created in the same transaction that records its time, so a change of leader neither loses nor
//! repeats it. Missed runs result in one catch-up run. A run is skipped while an earlier one is active.

use std::cmp::Reverse;
use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_base::schedule::Schedule;
use orc_host::container::SCHEDULE_LABEL;
use orc_kube::annotation::Key;
use orc_reconcile::cache::Cache;
use orc_reconcile::conditions::diff_patch;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, Operation};
use orc_reconcile::reference::Ref;
use orc_reconcile::{names, pods};
use orc_swarm::keys::SERVICE;
use serde_json::json;

use crate::control::job::indexes::{Failures, index};
use crate::control::job::manage;
use crate::control::job::state::JobState;

/// The annotation with the time at which the last run was started or skipped.
const LAST_RUN: Key<orc_base::Time> = Key::text("orc.dev/last-schedule-time");
/// How many pods are kept per index, for their status and logs.
const HISTORY_LIMIT: usize = 5;
/// The time before a failed run is retried, and between checks for the pods of a replaced Job.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) fn schedule(job: &Job) -> Option<Schedule> {
    job.annotations().get(SCHEDULE_LABEL)?.parse().ok()
}

pub(super) fn decide(
    cache: &Cache,
    state: &JobState<'_>,
    schedule: &Schedule,
    decision: &mut Decision,
) {
    let JobState {
        job_ref: object_ref,
        job,
        now,
        ..
    } = *state;
    let service = job.labels().get(SERVICE);
    // An update replaces the Job, and the last run of the old one may still be stopping.
    let (mut owned, replaced): (Vec<&Pod>, Vec<&Pod>) = cache
        .pods
        .in_namespace(&object_ref.namespace)
        .map(|pod| &**pod)
        .filter(|pod| {
            pod.is_controlled_by(job.uid())
                || (service.is_some() && pod.labels().get(SERVICE) == service)
        })
        .partition(|pod| pod.is_controlled_by(job.uid()));
    if !replaced.into_iter().all(pods::is_terminated) {
        return decision.schedule_requeue(now.plus(RETRY_DELAY));
    }
    owned.sort_by_key(|pod| (pod.created().is_far_ahead_of(now), Reverse(pod.created())));
    let last = match LAST_RUN.get(job) {
        Ok(last) => last,
        Err(error) => {
            // Counting from the Job's creation would repeat the last run.
            let patch = json!({ "metadata": { "annotations": { LAST_RUN: now.to_string() } } });
            tracing::warn!("{error}");
            return decision.push(
                Action::patch(object_ref.clone(), job, patch),
                "last run is unknown",
            );
        }
    };
    let completions = state.spec.completions.unwrap_or(0);
    let next = schedule
        .next(schedule.origin(last.unwrap_or(job.created()), now))
        .filter(|_| completions > 0);
    let is_due = next.is_some_and(|next| next <= now);
    let (mut actions, mut succeeded) = (Vec::new(), 0);
    for slot in 0..completions {
        let runs: Vec<&Pod> = owned
            .iter()
            .copied()
            .filter(|pod| index(pod) == Some(slot))
            .collect();
        for pod in runs
            .iter()
            .skip(HISTORY_LIMIT)
            .filter(|pod| !pod.is_terminating())
        {
            decision.push(
                Action::delete(Ref::new::<Pod>(pod.namespace(), pod.name()), *pod),
                "history limit reached",
            );
        }
        succeeded += i32::from(
            runs.first()
                .is_some_and(|pod| pods::phase(pod) == "Succeeded"),
        );
        if let Some(counted) = next_attempt(state, &runs, is_due, decision) {
            let name = format!(
                "{}-{slot}-{}",
                names::truncate(&object_ref.name, 45),
                now.secs()
            );
            actions.push(manage::create_pod(
                state,
                &name,
                Some((
                    slot,
                    Failures {
                        counted,
                        ignored: 0,
                    },
                )),
            ));
        }
    }
    if is_due || !actions.is_empty() {
        let cause = if actions.is_empty() {
            "skipping a run: the previous one has not ended"
        } else {
            "a run is due"
        };
        let event = actions
            .is_empty()
            .then(|| state.event("JobAlreadyActive", cause.to_owned()));
        actions.push(Action::patch(
            object_ref.clone(),
            job,
            json!({ "metadata": { "annotations": { LAST_RUN: now.to_string() } } }),
        ));
        decision.operations.push(Operation {
            actions,
            cause: cause.to_owned(),
            event,
        });
        return;
    }
    if let Some(status) = diff_patch(
        &state.status,
        json!({ "active": state.active.len(), "succeeded": succeeded }),
    ) {
        decision.push(
            Action::status(object_ref.clone(), job, status),
            "pods changed",
        );
    }
    if let Some(next) = next {
        decision.schedule_requeue(next);
    }
}

/// If the index needs a pod now, returns the failure count of its current run. `runs` are its pods, newest
/// first.
fn next_attempt(
    state: &JobState<'_>,
    runs: &[&Pod],
    is_due: bool,
    decision: &mut Decision,
) -> Option<i32> {
    if !runs.iter().all(|pod| pods::is_terminated(pod)) {
        return None;
    }
    let limit = state.spec.backoff_limit_per_index.unwrap_or(0);
    let failure_count = |pod: &Pod| Failures::after(pod, false).counted;
    let Some(failed) = runs
        .first()
        .filter(|pod| pods::phase(pod) == "Failed" && failure_count(pod) <= limit)
    else {
        return is_due.then_some(0);
    };
    let failures = failure_count(failed);
    let retry = pods::finished_at(failed).plus(
        RETRY_DELAY
            .saturating_mul(failures.unsigned_abs())
            .min(MAX_RETRY_DELAY),
    );
    if retry > state.now {
        decision.schedule_requeue(retry);
        return None;
    }
    Some(failures)
}
