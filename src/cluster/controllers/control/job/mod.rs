//! The Job controller: runs pods until enough of them have succeeded.
//!
//! A finalizer holds each finished pod until it is counted. The status update and the removal of the
//! finalizer are one transaction, so no pod is counted twice, and none is missed when a user deletes it.
//!
//! ```text
//! pending ─start─▶ running ─enough succeeded─▶ Complete ─ttl─▶ deleted
//!                     └─too many failed, deadline─▶ Failed ─ttl─▶ deleted
//! ```

mod backoff;
mod count;
mod indexes;
mod manage;
mod outcome;
mod policy;
mod scheduled;
mod state;
mod status;

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::operation::{Action, Decision, DeletionPropagation, Preconditions};
use orc_reconcile::reference::{Kind, Ref};

use crate::control::Controller;
use crate::control::job::state::{JobState, TRACKING_FINALIZER};
use crate::control::ownership::claim_with_finalizer;
use crate::control::replica_set::owners_of;
use crate::control::workload::delete_pod;

/// The Job controller.
#[derive(Debug, Default)]
pub struct JobController;

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let kind = Kind::of::<Job>();
        match change.target.kind {
            changed if changed == kind => vec![change.target.clone()],
            pod if pod == Kind::of::<Pod>() => {
                let mut jobs = owners_of(change, kind);
                let namespace = &change.target.namespace;
                if let Some(orphan) = change
                    .after
                    .as_deref()
                    .filter(|pod| pod.controller().is_none())
                {
                    let adopting = cache
                        .jobs
                        .in_namespace(namespace)
                        .filter(|job| count::adopts(job, orphan));
                    jobs.extend(adopting.map(|job| Ref::new::<Job>(namespace, job.name())));
                    // Reconciling the empty Job name removes the finalizer from pods that no Job owns.
                    jobs.extend(
                        orphan
                            .has_finalizer(TRACKING_FINALIZER)
                            .then(|| Ref::new::<Job>(namespace, "")),
                    );
                }
                jobs
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let job = cache.jobs.get(&object_ref.namespace, &object_ref.name);
        let uid = job.map(|job| job.uid());
        count::release_orphans(cache, object_ref, uid, &mut decision);
        let Some((job, spec)) = job.and_then(|job| Some((job, job.spec.as_ref()?))) else {
            return decision;
        };
        let is_finished = count::is_finished(job);
        if count::is_managed_elsewhere(job) {
            let state = JobState::new(cache, object_ref, job, spec, now);
            if is_finished && !job.is_terminating() {
                state.clean_up(&mut decision);
            }
            return decision;
        }
        if let Some(selector) = spec.selector.as_ref().filter(|_| !is_finished) {
            let before = decision.operations.len();
            claim_with_finalizer(
                object_ref,
                &**job,
                selector,
                cache.owned_or_orphan_pods(job.uid(), &object_ref.namespace),
                Some(TRACKING_FINALIZER),
                &mut decision,
            );
            if decision.operations.len() > before {
                return decision;
            }
        }
        let state = JobState::new(cache, object_ref, job, spec, now);
        if job.is_terminating() {
            state.remove_all_finalizers(&mut decision);
        } else if let Some(schedule) = scheduled::schedule(job) {
            state.remove_all_finalizers(&mut decision);
            scheduled::decide(cache, &state, &schedule, &mut decision);
        } else if is_finished {
            state.clean_up(&mut decision);
        } else {
            state.advance(cache, &mut decision);
        }
        decision
    }
}

impl JobState<'_> {
    /// Counts finished pods, and either finishes the Job or creates and deletes pods.
    fn advance(&self, cache: &Cache, decision: &mut Decision) {
        let mut counts = count::PodCounts::from_state(self);
        let Some(outcome) = self.outcome(&counts, decision) else {
            if counts.counted.is_empty() {
                manage::sync_pods(cache, self, &counts, decision);
            }
            return self.write_status(&counts, None, decision);
        };
        counts.count_remaining(self, outcome.is_success);
        self.write_status(&counts, Some(&outcome), decision);
        // A pod that is deleted with its finalizer would count by its result.
        if counts.counted.len() == self.tracked.len() {
            for pod in &self.active {
                delete_pod(self.job_ref, self.job, pod, &outcome.reason, decision);
            }
        }
    }

    /// Removes the remaining finalizers of a finished Job's pods, and deletes the Job when its TTL expires.
    fn clean_up(&self, decision: &mut Decision) {
        self.remove_all_finalizers(decision);
        let Some(ttl) = self.spec.ttl_seconds_after_finished else {
            return;
        };
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        let expires_at = self.finished_at().plus(ttl);
        if self.now < expires_at {
            decision.schedule_requeue(expires_at);
            return;
        }
        let action = Action::Delete {
            target: self.job_ref.clone(),
            preconditions: Preconditions::unchanged(self.job),
            grace_seconds: None,
            propagation: DeletionPropagation::Foreground,
            disruption: None,
            absent_owners: Vec::new(),
        };
        decision.push(action, "ttlSecondsAfterFinished expired");
    }

    fn finished_at(&self) -> Time {
        let conditions = self.status.conditions.iter().flatten();
        let times = conditions
            .filter(|c| matches!(c.type_.as_str(), "Complete" | "Failed") && c.status == "True")
            .filter_map(|c| c.last_transition_time.as_ref().map(from_kube));
        times.max().unwrap_or(self.now)
    }

    fn remove_all_finalizers(&self, decision: &mut Decision) {
        for pod in &self.tracked {
            decision.push(count::remove_finalizer(pod), "job finished");
        }
    }
}
