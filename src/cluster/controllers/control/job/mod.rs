//! The Job controller: runs pods until enough of them have succeeded.
//!
//! A finalizer holds each finished pod until it is counted. The status update and the removal of the
//! finalizer are one transaction, so no pod is counted twice, and none is missed when a user deletes it.
//!
//! ```text
//! pending ─start─▶ running ─enough succeeded─▶ Complete ─ttl─▶ deleted
//!                     └─too many failed, deadline─▶ Failed ─ttl─▶ deleted
//! ```

mod count;
mod indexes;
mod manage;
mod policy;
mod scheduled;
mod state;

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::{ResourceExt, from_kube, to_kube};
use orc_reconcile::operation::{
    Action, Decision, DeletionPropagation, EventSpec, Operation, Preconditions,
};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::job::state::{JobState, TRACKING_FINALIZER};
use crate::control::ownership::claim_objects;
use crate::control::replica_set::owners_of;

/// The failure reason when a `FailJob` rule matches.
const POD_FAILURE_POLICY_REASON: &str = "PodFailurePolicy";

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
        if spec
            .managed_by
            .as_deref()
            .is_some_and(|name| name != "kubernetes.io/job-controller")
        {
            let state = JobState::new(cache, object_ref, job, spec, now);
            if state.is_finished() && !job.is_terminating() {
                state.clean_up(&mut decision);
            }
            return decision;
        }
        if let Some(selector) = &spec.selector {
            let before = decision.operations.len();
            claim_objects(
                object_ref,
                &**job,
                selector,
                cache.owned_or_orphan_pods(job.uid(), &object_ref.namespace),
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
        } else if state.is_finished() {
            state.clean_up(&mut decision);
        } else {
            state.advance(cache, &mut decision);
        }
        decision
    }
}

/// How a Job finishes: its terminal condition, and the interim condition that precedes it.
struct JobOutcome {
    kind: &'static str,
    interim_kind: &'static str,
    reason: String,
    message: String,
}

impl JobState<'_> {
    /// Counts finished pods, and then either finishes the Job or creates and deletes pods.
    fn advance(&self, cache: &Cache, decision: &mut Decision) {
        let counts = count::PodCounts::from_state(self);
        if !self.uncounted.is_empty() {
            self.record_finished_pods(&counts, decision);
            return;
        }
        if let Some(outcome) = self.outcome(&counts, decision) {
            self.finish(&counts, outcome, decision);
            return;
        }
        manage::sync_pods(cache, self, &counts, decision);
        self.update_status(&counts, None, decision);
    }

    /// Writes the new counts and removes the counted pods' finalizers in one transaction.
    fn record_finished_pods(&self, counts: &count::PodCounts, decision: &mut Decision) {
        let mut actions = Vec::new();
        if let Some(status) = self.status_patch(counts, None) {
            actions.push(Action::status(self.job_ref.clone(), self.job, status));
        }
        actions.extend(
            counts
                .counted
                .iter()
                .map(|pod| count::remove_finalizer(pod)),
        );
        decision.operations.push(Operation {
            actions,
            cause: format!("{} pods finished", counts.counted.len()),
            event: None,
        });
    }

    /// The Job's outcome, if it is decided.
    fn outcome(&self, counts: &count::PodCounts, decision: &mut Decision) -> Option<JobOutcome> {
        // Once the interim condition is set, the outcome no longer depends on the pods.
        let conditions = self.conditions();
        for (kind, interim_kind) in [
            ("Failed", "FailureTarget"),
            ("Complete", "SuccessCriteriaMet"),
        ] {
            if conditions.is_true(interim_kind) {
                let [reason, message] = ["reason", "message"].map(|field| {
                    orc_kube::json::text(conditions.get(interim_kind), field).to_owned()
                });
                return Some(JobOutcome {
                    kind,
                    interim_kind,
                    reason,
                    message,
                });
            }
        }
        if self
            .spec
            .max_failed_indexes
            .is_some_and(|max| counts.failed_indexes.len() > max.unsigned_abs() as usize)
        {
            let message =
                "Job has exceeded the specified maximal number of failed indexes".to_owned();
            return Some(JobOutcome::failed("MaxFailedIndexesExceeded", message));
        }
        let limit = self.spec.backoff_limit.unwrap_or(6);
        let restarts: i32 = self.active.iter().map(|pod| pods::restart_count(pod)).sum();
        let template = self.spec.template.spec.as_ref();
        let in_place = template.and_then(|s| s.restart_policy.as_deref()) == Some("OnFailure");
        if counts.failed > limit || in_place && restarts > 0 && restarts + counts.failed > limit {
            let message = "Job has reached the specified backoff limit".to_owned();
            return Some(JobOutcome::failed("BackoffLimitExceeded", message));
        }
        if let (Some(allowed), Some(start)) = (
            self.spec.active_deadline_seconds,
            self.status.start_time.as_ref(),
        ) && !self.is_suspended()
        {
            let allowed = Duration::from_secs(u64::try_from(allowed).unwrap_or(0));
            let deadline = from_kube(start).plus(allowed);
            if self.now >= deadline {
                let message = "Job was active longer than specified deadline".to_owned();
                return Some(JobOutcome::failed("DeadlineExceeded", message));
            }
            decision.schedule_requeue(deadline);
        }
        if !counts.failed_indexes.is_empty()
            && self
                .spec
                .completions
                .is_some_and(|completions| counts.finished_count() >= completions)
        {
            return Some(JobOutcome::failed(
                "FailedIndexes",
                "Job has failed indexes".to_owned(),
            ));
        }
        if let Some(index) = policy::matching_success_rule(self.spec, &counts.completed_indexes) {
            let message = format!("Matched rules at index {index}");
            return Some(JobOutcome {
                kind: "Complete",
                interim_kind: "SuccessCriteriaMet",
                reason: "SuccessPolicy".to_owned(),
                message,
            });
        }
        let enough = match self.spec.completions {
            Some(completions) => counts.succeeded >= completions,
            None => counts.succeeded > 0 && self.active.is_empty(),
        };
        enough.then(|| JobOutcome {
            kind: "Complete",
            interim_kind: "SuccessCriteriaMet",
            reason: "CompletionsReached".to_owned(),
            message: "Reached expected number of succeeded pods".to_owned(),
        })
    }

    /// Sets the interim condition and deletes the active pods. The terminal condition follows once no pod is
    /// running.
    fn finish(&self, counts: &count::PodCounts, outcome: JobOutcome, decision: &mut Decision) {
        if self.active.is_empty() && self.terminating == 0 {
            return self.update_status(counts, Some(&outcome), decision);
        }
        let interim = JobOutcome {
            kind: outcome.interim_kind,
            ..outcome
        };
        self.update_status(counts, Some(&interim), decision);
        for pod in &self.active {
            count::delete_uncounted(pod, &interim.reason, decision);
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

    /// Clients distinguish zero from absent in `ready` and `terminating`, so every patch includes both.
    fn status_patch(
        &self,
        counts: &count::PodCounts,
        outcome: Option<&JobOutcome>,
    ) -> Option<Value> {
        let status = self.desired_status(counts, outcome);
        let mut patch = diff_patch(&self.status, status.clone())?;
        for field in ["ready", "terminating"] {
            patch[field] = status[field].clone();
        }
        Some(patch)
    }

    fn update_status(
        &self,
        counts: &count::PodCounts,
        outcome: Option<&JobOutcome>,
        decision: &mut Decision,
    ) {
        if let Some(status) = self.status_patch(counts, outcome) {
            let action = Action::status(self.job_ref.clone(), self.job, status);
            match outcome.filter(|outcome| outcome.kind != outcome.interim_kind) {
                None => decision.push(action, "pods changed"),
                Some(outcome) => {
                    decision.push_with_event(action, &outcome.reason, self.outcome_event(outcome));
                }
            }
        }
    }

    fn outcome_event(&self, outcome: &JobOutcome) -> EventSpec {
        match outcome.kind {
            "Complete" => self.event("Completed", "Job completed".to_owned()),
            _ => EventSpec {
                warning: true,
                ..self.event(&outcome.reason, outcome.message.clone())
            },
        }
    }

    fn desired_status(&self, counts: &count::PodCounts, outcome: Option<&JobOutcome>) -> Value {
        let mut conditions = self.conditions();
        self.set_suspended(&mut conditions);
        // Recorded along with the counts, because the pod may be gone by the next reconciliation.
        if let Some(message) = &counts.fail_job_message {
            conditions.set(
                ConditionUpdate {
                    kind: "FailureTarget",
                    status: "True",
                    reason: POD_FAILURE_POLICY_REASON,
                    message,
                },
                self.now,
            );
        }
        if let Some(outcome) = outcome {
            for kind in [outcome.interim_kind, outcome.kind] {
                let (reason, message) = (outcome.reason.as_str(), outcome.message.as_str());
                conditions.set(
                    ConditionUpdate {
                        kind,
                        status: "True",
                        reason,
                        message,
                    },
                    self.now,
                );
            }
        }
        let start = match (&self.status.start_time, self.is_suspended()) {
            (_, true) => Value::Null,
            (Some(start), false) => json!(start),
            (None, false) => json!(to_kube(self.now)),
        };
        let is_complete = outcome.is_some_and(|outcome| outcome.kind == "Complete");
        json!({
            "startTime": start,
            "completionTime": if is_complete { json!(to_kube(self.now)) } else { Value::Null },
            "active": self.active.len(),
            "ready": self.active.iter().filter(|pod| pods::is_ready(pod)).count(),
            "terminating": self.terminating,
            "succeeded": counts.succeeded,
            "failed": counts.failed,
            "completedIndexes": match counts.completed_indexes.is_empty() {
                true => Value::Null,
                false => json!(indexes::format(&counts.completed_indexes)),
            },
            "failedIndexes": match counts.failed_indexes.is_empty() {
                true => Value::Null,
                false => json!(indexes::format(&counts.failed_indexes)),
            },
            "conditions": conditions.to_json(),
        })
    }

    fn set_suspended(&self, conditions: &mut Conditions) {
        let kind = "Suspended";
        let was_suspended = conditions.is_true(kind);
        let (status, reason, message) = match self.is_suspended() {
            true => ("True", "JobSuspended", "Job suspended"),
            false if was_suspended => ("False", "JobResumed", "Job resumed"),
            false => return,
        };
        conditions.set(
            ConditionUpdate {
                kind,
                status,
                reason,
                message,
            },
            self.now,
        );
    }
}

impl JobOutcome {
    fn failed(reason: &str, message: String) -> Self {
        Self {
            kind: "Failed",
            interim_kind: "FailureTarget",
            reason: reason.to_owned(),
            message,
        }
    }
}
