//! The Job of a scheduled service. It never completes, and gets a pod for each index at each time of its schedule.
//!
//! A run is created in one transaction with its time, so a change of leader neither loses nor repeats it. Runs that
//! were missed are made up once. A run is skipped while an earlier one is active.

use std::cmp::Reverse;
use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_base::schedule::Schedule;
use orc_host::container::SCHEDULE_LABEL;
use orc_swarm::keys::SERVICE;
use serde_json::json;

use crate::cache::Cache;
use crate::control::conditions::difference;
use crate::control::job::indexes::{failures_after, index};
use crate::control::job::make;
use crate::control::job::view::View;
use crate::control::{names, pods};
use crate::object::Facts;
use crate::operation::{Action, Decision, Operation};
use crate::reference::Ref;

/// The annotation with the time at which the last run was started or skipped.
const LAST_RUN: &str = "orc.dev/last-schedule-time";
/// The pods that are kept for each index, for their status and logs.
const HISTORY: usize = 5;
/// The time before a failed run is retried, and between checks for the pods of a replaced Job.
const RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_secs(60);

pub(super) fn schedule(job: &Job) -> Option<Schedule> {
    job.annotations().get(SCHEDULE_LABEL)?.parse().ok()
}

pub(super) fn decide(cache: &Cache, view: &View<'_>, schedule: &Schedule, decision: &mut Decision) {
    let View { me, job, now, .. } = *view;
    let service = job.labels().get(SERVICE);
    // An update replaces the Job, and the last run of the old one may still be stopping.
    let (mut own, replaced): (Vec<&Pod>, Vec<&Pod>) = cache
        .pods
        .inside(&me.namespace)
        .map(|pod| &**pod)
        .filter(|pod| {
            pod.is_governed_by(job.uid())
                || (service.is_some() && pod.labels().get(SERVICE) == service)
        })
        .partition(|pod| pod.is_governed_by(job.uid()));
    if !replaced.into_iter().all(pods::has_ended) {
        return decision.look_again(now.plus(RETRY));
    }
    own.sort_by_key(|pod| (pod.created().is_far_ahead_of(now), Reverse(pod.created())));
    let last = job
        .annotations()
        .get(LAST_RUN)
        .and_then(|text| text.parse().ok());
    let completions = view.spec.completions.unwrap_or(0);
    let next = schedule
        .next(schedule.origin(last.unwrap_or(job.created()), now))
        .filter(|_| completions > 0);
    let is_due = next.is_some_and(|next| next <= now);
    let (mut actions, mut succeeded) = (Vec::new(), 0);
    for slot in 0..completions {
        let runs: Vec<&Pod> = own
            .iter()
            .copied()
            .filter(|pod| index(pod) == Some(slot))
            .collect();
        for pod in runs.iter().skip(HISTORY).filter(|pod| !pod.is_leaving()) {
            decision.push(
                Action::delete(Ref::to::<Pod>(pod.namespace(), pod.name()), *pod),
                "history limit reached",
            );
        }
        succeeded += i32::from(
            runs.first()
                .is_some_and(|pod| pods::phase(pod) == "Succeeded"),
        );
        if let Some(failures) = next_attempt(view, &runs, is_due, decision) {
            let name = format!("{}-{slot}-{}", names::cut(&me.name, 45), now.secs());
            actions.push(make::pod(view, &name, Some((slot, failures))));
        }
    }
    if is_due || !actions.is_empty() {
        let cause = if actions.is_empty() {
            "skipping a run: the previous one has not ended"
        } else {
            "a run is due"
        };
        let note = actions
            .is_empty()
            .then(|| view.note("JobAlreadyActive", cause.to_owned()));
        actions.push(Action::patch(
            me.clone(),
            job,
            json!({ "metadata": { "annotations": { LAST_RUN: now.to_string() } } }),
        ));
        decision.operations.push(Operation {
            actions,
            cause: cause.to_owned(),
            note,
        });
        return;
    }
    if let Some(status) = difference(
        &view.status,
        json!({ "active": view.active.len(), "succeeded": succeeded }),
    ) {
        decision.push(Action::status(me.clone(), job, status), "pods changed");
    }
    if let Some(next) = next {
        decision.look_again(next);
    }
}

/// If an index needs a pod now: how often its current run has failed. `runs` are its pods, newest first.
fn next_attempt(
    view: &View<'_>,
    runs: &[&Pod],
    is_due: bool,
    decision: &mut Decision,
) -> Option<i32> {
    if !runs.iter().all(|pod| pods::has_ended(pod)) {
        return None;
    }
    let limit = view.spec.backoff_limit_per_index.unwrap_or(0);
    let Some(failed) = runs
        .first()
        .filter(|pod| pods::phase(pod) == "Failed" && failures_after(pod) <= limit)
    else {
        return is_due.then_some(0);
    };
    let failures = failures_after(failed);
    let retry =
        pods::ended_at(failed).plus(RETRY.saturating_mul(failures.unsigned_abs()).min(MAX_RETRY));
    if retry > view.now {
        decision.look_again(retry);
        return None;
    }
    Some(failures)
}
