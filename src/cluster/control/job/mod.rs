//! Jobs: pods that run until enough of them have succeeded.
//!
//! A finalizer keeps an ended pod until it is counted, and counting it and letting it go are one
//! transaction with the job's status: no pod counts twice, and none is lost when someone deletes it.
//!
//! ```text
//! waiting ─start─▶ running ─enough succeeded─▶ Complete ─ttl─▶ gone
//!                     └─too many failed, too long─▶ Failed ─ttl─▶ gone
//! ```

mod count;
mod indexes;
mod make;
mod policy;
mod scheduled;
mod view;

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use serde_json::{Value, json};

use crate::cache::{Cache, Change};
use crate::control::claim::claim;
use crate::control::conditions::{Conditions, Says, difference};
use crate::control::job::view::{TRACKING, View};
use crate::control::replica_set::owners_of;
use crate::control::{Controller, pods};
use crate::object::{Facts, from_kube, to_kube};
use crate::operation::{Action, Decision, Dependents, EventSpec, Guard, Operation};
use crate::reference::{Kind, Ref};

/// The reason of a failure by a `FailJob` rule.
const POLICY: &str = "PodFailurePolicy";

/// The rule.
#[derive(Debug, Default)]
pub struct Jobs;

impl Controller for Jobs {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let kind = Kind::of::<Job>();
        match change.target.kind {
            own if own == kind => vec![change.target.clone()],
            pod if pod == Kind::of::<Pod>() => {
                let mut jobs = owners_of(change, kind);
                let namespace = &change.target.namespace;
                if let Some(stray) = change
                    .after
                    .as_deref()
                    .filter(|pod| pod.controller().is_none())
                {
                    let adopting = cache
                        .jobs
                        .inside(namespace)
                        .filter(|job| count::adopts(job, stray));
                    jobs.extend(adopting.map(|job| Ref::to::<Job>(namespace, job.name())));
                    // The job without a name releases the pods that no job has.
                    jobs.extend(
                        stray
                            .has_finalizer(TRACKING)
                            .then(|| Ref::to::<Job>(namespace, "")),
                    );
                }
                jobs
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let job = cache.jobs.get(&me.namespace, &me.name);
        let uid = job.map(|job| job.uid());
        count::let_orphans_go(cache, me, uid, &mut decision);
        let Some((job, spec)) = job.and_then(|job| Some((job, job.spec.as_ref()?))) else {
            return decision;
        };
        if let Some(selector) = &spec.selector {
            let before = decision.operations.len();
            claim(
                me,
                &**job,
                selector,
                cache.pods_around(job.uid(), &me.namespace),
                &mut decision,
            );
            if decision.operations.len() > before {
                return decision;
            }
        }
        let view = View::new(cache, me, job, spec, now);
        if job.is_leaving() {
            view.let_all_go(&mut decision);
        } else if let Some(schedule) = scheduled::schedule(job) {
            view.let_all_go(&mut decision);
            scheduled::decide(cache, &view, &schedule, &mut decision);
        } else if view.is_finished() {
            view.clear_up(&mut decision);
        } else {
            view.advance(cache, &mut decision);
        }
        decision
    }
}

/// How a job ends.
struct End {
    kind: &'static str,
    before: &'static str,
    reason: String,
    message: String,
}

impl View<'_> {
    /// Counts, and then makes or deletes pods, or ends.
    fn advance(&self, cache: &Cache, decision: &mut Decision) {
        let tally = count::Tally::of(self);
        if !self.uncounted.is_empty() {
            self.count(&tally, decision);
            return;
        }
        if let Some(end) = self.end(&tally, decision) {
            self.finish(&tally, end, decision);
            return;
        }
        make::adjust(cache, self, &tally, decision);
        self.report(&tally, None, decision);
    }

    /// Writes the count, and lets the counted pods go, at once.
    fn count(&self, tally: &count::Tally, decision: &mut Decision) {
        let mut actions = Vec::new();
        if let Some(status) = self.status_patch(tally, None) {
            actions.push(Action::status(self.me.clone(), self.job, status));
        }
        actions.extend(tally.counted.iter().map(|pod| count::let_go(pod)));
        decision.operations.push(Operation {
            actions,
            cause: format!("{} pods finished", tally.counted.len()),
            note: None,
        });
    }

    /// Why the job is over, if it is.
    fn end(&self, tally: &count::Tally, decision: &mut Decision) -> Option<End> {
        // Once it is announced, the outcome no longer depends on the pods.
        let conditions = self.conditions();
        for (kind, before) in [
            ("Failed", "FailureTarget"),
            ("Complete", "SuccessCriteriaMet"),
        ] {
            if conditions.is_true(before) {
                let [reason, message] = ["reason", "message"]
                    .map(|field| orc_kube::json::text(conditions.get(before), field).to_owned());
                return Some(End {
                    kind,
                    before,
                    reason,
                    message,
                });
            }
        }
        if self
            .spec
            .max_failed_indexes
            .is_some_and(|most| tally.lost.len() > most.unsigned_abs() as usize)
        {
            let message =
                "Job has exceeded the specified maximal number of failed indexes".to_owned();
            return Some(End::failed("MaxFailedIndexesExceeded", message));
        }
        let limit = self.spec.backoff_limit.unwrap_or(6);
        let restarts: i32 = self.active.iter().map(|pod| pods::restarts(pod)).sum();
        let template = self.spec.template.spec.as_ref();
        let in_place = template.and_then(|s| s.restart_policy.as_deref()) == Some("OnFailure");
        if tally.failed > limit || in_place && restarts > 0 && restarts + tally.failed > limit {
            let message = "Job has reached the specified backoff limit".to_owned();
            return Some(End::failed("BackoffLimitExceeded", message));
        }
        if let (Some(allowed), Some(start)) = (
            self.spec.active_deadline_seconds,
            self.status.start_time.as_ref(),
        ) && !self.is_suspended()
        {
            let allowed = Duration::from_secs(u64::try_from(allowed).unwrap_or(0));
            let end = from_kube(start).plus(allowed);
            if self.now >= end {
                let message = "Job was active longer than specified deadline".to_owned();
                return Some(End::failed("DeadlineExceeded", message));
            }
            decision.look_again(end);
        }
        if !tally.lost.is_empty() && self.spec.completions.is_some_and(|all| tally.over() >= all) {
            return Some(End::failed(
                "FailedIndexes",
                "Job has failed indexes".to_owned(),
            ));
        }
        if let Some(index) = policy::met_success(self.spec, &tally.done) {
            let message = format!("Matched rules at index {index}");
            return Some(End {
                kind: "Complete",
                before: "SuccessCriteriaMet",
                reason: "SuccessPolicy".to_owned(),
                message,
            });
        }
        let enough = match self.spec.completions {
            Some(completions) => tally.succeeded >= completions,
            None => tally.succeeded > 0 && self.active.is_empty(),
        };
        enough.then(|| End {
            kind: "Complete",
            before: "SuccessCriteriaMet",
            reason: "CompletionsReached".to_owned(),
            message: "Reached expected number of succeeded pods".to_owned(),
        })
    }

    /// Announces the outcome and ends what still runs. The job is finished when no pod is left running.
    fn finish(&self, tally: &count::Tally, end: End, decision: &mut Decision) {
        if self.active.is_empty() && self.leaving == 0 {
            return self.report(tally, Some(&end), decision);
        }
        let interim = End {
            kind: end.before,
            ..end
        };
        self.report(tally, Some(&interim), decision);
        for pod in &self.active {
            count::give_up(pod, &interim.reason, decision);
        }
    }

    /// After the end: nothing is kept back, and the job goes when its time has come.
    fn clear_up(&self, decision: &mut Decision) {
        self.let_all_go(decision);
        let Some(ttl) = self.spec.ttl_seconds_after_finished else {
            return;
        };
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        let gone = self.finished_at().plus(ttl);
        if self.now < gone {
            decision.look_again(gone);
            return;
        }
        let action = Action::Delete {
            target: self.me.clone(),
            guard: Guard::unchanged(self.job),
            grace_s: None,
            dependents: Dependents::Foreground,
            disruption: None,
            gone: Vec::new(),
        };
        decision.push(action, "ttlSecondsAfterFinished expired");
    }

    fn finished_at(&self) -> Time {
        let conditions = self.status.conditions.iter().flatten();
        let ends = conditions
            .filter(|c| matches!(c.type_.as_str(), "Complete" | "Failed") && c.status == "True")
            .filter_map(|c| c.last_transition_time.as_ref().map(from_kube));
        ends.max().unwrap_or(self.now)
    }

    fn let_all_go(&self, decision: &mut Decision) {
        for pod in &self.tracked {
            decision.push(count::let_go(pod), "job finished");
        }
    }

    /// Clients tell a zero in `ready` and `terminating` from their absence, so each patch has both.
    fn status_patch(&self, tally: &count::Tally, end: Option<&End>) -> Option<Value> {
        let status = self.status_of(tally, end);
        let mut patch = difference(&self.status, status.clone())?;
        for field in ["ready", "terminating"] {
            patch[field] = status[field].clone();
        }
        Some(patch)
    }

    fn report(&self, tally: &count::Tally, end: Option<&End>, decision: &mut Decision) {
        if let Some(status) = self.status_patch(tally, end) {
            let action = Action::status(self.me.clone(), self.job, status);
            match end.filter(|end| end.kind != end.before) {
                None => decision.push(action, "pods changed"),
                Some(end) => decision.push_noted(action, &end.reason, self.told(end)),
            }
        }
    }

    /// The event of an end.
    fn told(&self, end: &End) -> EventSpec {
        match end.kind {
            "Complete" => self.note("Completed", "Job completed".to_owned()),
            _ => EventSpec {
                warning: true,
                ..self.note(&end.reason, end.message.clone())
            },
        }
    }

    fn status_of(&self, tally: &count::Tally, end: Option<&End>) -> Value {
        let mut conditions = self.conditions();
        self.say_suspended(&mut conditions);
        // Recorded with the count, as the pod may be gone by the next decision.
        if let Some(message) = &tally.fatal {
            conditions.set(
                Says {
                    kind: "FailureTarget",
                    status: "True",
                    reason: POLICY,
                    message,
                },
                self.now,
            );
        }
        if let Some(end) = end {
            for kind in [end.before, end.kind] {
                let (reason, message) = (end.reason.as_str(), end.message.as_str());
                conditions.set(
                    Says {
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
        let done = end.is_some_and(|end| end.kind == "Complete");
        json!({
            "startTime": start,
            "completionTime": if done { json!(to_kube(self.now)) } else { Value::Null },
            "active": self.active.len(),
            "ready": self.active.iter().filter(|pod| pods::is_ready(pod)).count(),
            "terminating": self.leaving,
            "succeeded": tally.succeeded,
            "failed": tally.failed,
            "completedIndexes": match tally.done.is_empty() {
                true => Value::Null,
                false => json!(indexes::write(&tally.done)),
            },
            "failedIndexes": match tally.lost.is_empty() {
                true => Value::Null,
                false => json!(indexes::write(&tally.lost)),
            },
            "conditions": conditions.to_json(),
        })
    }

    fn say_suspended(&self, conditions: &mut Conditions) {
        let kind = "Suspended";
        let was = conditions.is_true(kind);
        let (status, reason, message) = match self.is_suspended() {
            true => ("True", "JobSuspended", "Job suspended"),
            false if was => ("False", "JobResumed", "Job resumed"),
            false => return,
        };
        conditions.set(
            Says {
                kind,
                status,
                reason,
                message,
            },
            self.now,
        );
    }
}

impl End {
    fn failed(reason: &str, message: String) -> Self {
        Self {
            kind: "Failed",
            before: "FailureTarget",
            reason: reason.to_owned(),
            message,
        }
    }
}
