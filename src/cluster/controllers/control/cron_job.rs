//! Starts the Jobs of CronJobs, and deletes old ones.
//!
//! A Job is created in one transaction with `lastScheduleTime`, so a change of leader neither loses nor repeats a run.
//! Of the runs that were missed, only the latest is started. Only the Jobs that the controller started are active:
//! the concurrency policy does not apply to one from `kubectl create job --from`.

use std::time::Duration;

use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use orc_base::Time;
use orc_base::schedule::Schedule;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{Conditions, diff_patch};
use orc_reconcile::object::{ResourceExt, from_kube, to_kube};
use orc_reconcile::operation::{Action, Decision, EventSpec, Operation};
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::ownership::controller_reference;
use crate::control::replica_set::owners_of;
use crate::control::workload::record;

/// The annotation with the time for which a Job was started.
const SCHEDULED_TIME: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// More missed runs than this cause a warning.
const MAX_MISSED: u64 = 100;

/// The CronJob controller.
#[derive(Debug, Default)]
pub struct CronJobController;

impl Controller for CronJobController {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn affected(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            kind if kind == Kind::of::<CronJob>() => vec![change.target.clone()],
            job if job == Kind::of::<Job>() => owners_of(change, Kind::of::<CronJob>()),
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(cron) = cache
            .cron_jobs
            .get(&object_ref.namespace, &object_ref.name)
            .filter(|cron| !cron.is_terminating())
        else {
            return decision;
        };
        let jobs = cache
            .dependents(cron.uid())
            .filter(|target| target.kind == Kind::of::<Job>())
            .filter_map(|target| cache.jobs.get(&target.namespace, &target.name))
            .map(|job| &**job);
        let mut jobs = Vec::from_iter(jobs.filter(|job| job.is_controlled_by(cron.uid())));
        jobs.sort_by_key(|job| (job.created(), job.name()));
        let state = CronJobState {
            cache,
            object_ref,
            cron,
            status: cron.status.clone().unwrap_or_default(),
            jobs,
        };
        // The status goes first, because a Job that is pruned may be the last successful one.
        let has_changed = state.sync_status(&mut decision);
        state.prune_history(&mut decision);
        // The write causes another reconciliation.
        if !has_changed {
            state.report_unexpected_jobs(&mut decision);
            if let Some(time) = state.due_run(now, &mut decision) {
                state.start(time, &mut decision);
            }
        }
        decision
    }
}

struct CronJobState<'w> {
    cache: &'w Cache,
    object_ref: &'w Ref,
    cron: &'w CronJob,
    status: CronJobStatus,
    /// The Jobs that it controls, oldest first.
    jobs: Vec<&'w Job>,
}

impl<'w> CronJobState<'w> {
    fn job_ref(&self, time: Time) -> Ref {
        let name = format!("{}-{}", self.object_ref.name, time.secs() / 60);
        Ref::new::<Job>(&self.object_ref.namespace, &name)
    }

    fn is_scheduled(&self, job: &Job) -> bool {
        let time = job
            .annotations()
            .get(SCHEDULED_TIME)
            .and_then(|text| text.parse().ok());
        time.is_some_and(|time| self.job_ref(time).name == job.name())
    }

    /// The unfinished Jobs that the controller started. One that it replaced is no longer listed while it terminates.
    fn active(&self) -> impl Iterator<Item = &'w Job> {
        let is_listed = |job: &Job| {
            let mut listed = self.status.active.iter().flatten();
            listed.any(|entry| entry.uid.as_deref() == Some(job.uid()))
        };
        self.jobs.iter().copied().filter(move |job| {
            outcome(job).is_none()
                && self.is_scheduled(job)
                && (!job.is_terminating() || is_listed(job))
        })
    }

    /// Returns whether the status needs a write.
    fn sync_status(&self, decision: &mut Decision) -> bool {
        let successes = self
            .jobs
            .iter()
            .filter_map(|job| job.status.as_ref()?.completion_time.as_ref());
        let active = Vec::from_iter(self.active().map(object_reference));
        let status = json!({
            "active": (!active.is_empty()).then_some(active),
            "lastSuccessfulTime": successes.chain(&self.status.last_successful_time).max(),
        });
        let Some(status) = diff_patch(&self.status, status) else {
            return false;
        };
        decision.push(
            Action::status(self.object_ref.clone(), self.cron, status),
            "jobs changed",
        );
        for entry in self.status.active.iter().flatten() {
            let name = entry.name.as_deref().unwrap_or_default();
            let event = match self
                .cache
                .jobs
                .get(&self.object_ref.namespace, name)
                .map(|job| outcome(job))
            {
                None => self.event("MissingJob", format!("Active job went missing: {name}")),
                Some(Some(condition)) => self.event(
                    "SawCompletedJob",
                    format!("Saw completed job: {name}, condition: {condition}"),
                ),
                Some(None) => continue,
            };
            record(event, decision);
        }
        true
    }

    /// Deletes the finished Jobs beyond the history limits, in the order in which they started.
    fn prune_history(&self, decision: &mut Decision) {
        for (condition, limit) in [
            ("Complete", self.cron.spec.successful_jobs_history_limit),
            ("Failed", self.cron.spec.failed_jobs_history_limit),
        ] {
            let mut finished = self.jobs.clone();
            finished.retain(|job| outcome(job) == Some(condition) && !job.is_terminating());
            finished.sort_by_key(|job| {
                let start = job
                    .status
                    .as_ref()
                    .and_then(|status| status.start_time.as_ref());
                (start.is_none(), start.map(from_kube))
            });
            let kept = limit
                .and_then(|limit| usize::try_from(limit).ok())
                .unwrap_or(usize::MAX);
            for job in &finished[..finished.len().saturating_sub(kept)] {
                self.delete(job, "history limit reached", decision);
            }
        }
    }

    fn report_unexpected_jobs(&self, decision: &mut Decision) {
        for job in self
            .jobs
            .iter()
            .filter(|job| outcome(job).is_none() && !self.is_scheduled(job))
        {
            let message = format!(
                "Saw a job that the controller did not create or forgot: {}",
                job.name()
            );
            self.warn("UnexpectedJob", message, decision);
        }
    }

    /// The time of the run to start now, if there is one.
    fn due_run(&self, now: Time, decision: &mut Decision) -> Option<Time> {
        let spec = &self.cron.spec;
        let schedule = Schedule::parse(&spec.schedule, spec.time_zone.as_deref())
            .ok()
            .filter(|_| spec.suspend != Some(true))?;
        let last = self.status.last_schedule_time.as_ref();
        let since = schedule.origin(last.map_or(self.cron.created(), from_kube), now);
        let latest = schedule.latest(since, now);
        let Some(next) = schedule.next(latest.unwrap_or(since)) else {
            let message = format!("invalid schedule: {} : no date matches it", spec.schedule);
            self.warn("InvalidSchedule", message, decision);
            return None;
        };
        if next > now {
            decision.schedule_requeue(next);
        }
        let deadline = spec.starting_deadline_seconds;
        let deadline = deadline.map_or(Duration::MAX, |seconds| {
            Duration::from_secs(seconds.unsigned_abs())
        });
        let latest = latest.filter(|time| now.since(*time) <= deadline)?;
        let missed = now.since(since).min(deadline).as_secs() / next.since(latest).as_secs().max(1);
        if missed > MAX_MISSED {
            let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.warn("TooManyMissedTimes", message.to_owned(), decision);
        }
        Some(latest)
    }

    fn start(&self, time: Time, decision: &mut Decision) {
        let target = self.job_ref(time);
        // Runs within one minute share a name.
        if self.active().any(|job| job.name() == target.name) {
            return;
        }
        let policy = self.cron.spec.concurrency_policy.as_deref();
        if policy == Some("Forbid") && self.active().next().is_some() {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            return record(self.event("JobAlreadyActive", message.to_owned()), decision);
        }
        let mut status = json!({ "lastScheduleTime": to_kube(time) });
        let (mut actions, mut event) = (Vec::new(), None);
        if self.cache.metadata(&target).is_none() {
            if policy == Some("Replace") {
                self.active()
                    .for_each(|job| self.delete(job, "replaced", decision));
                status["active"] = Value::Null;
            }
            event = Some(self.event("SuccessfulCreate", format!("Created job {}", target.name)));
            let object = build_job(self.object_ref, self.cron, &target, time);
            actions.push(Action::Create { target, object });
        } else if self.jobs.iter().all(|job| job.name() != target.name) {
            // Another owner's Job has the name, so this run has not started.
            return;
        }
        actions.push(Action::status(self.object_ref.clone(), self.cron, status));
        decision.operations.push(Operation {
            actions,
            cause: format!("scheduled for {time}"),
            event,
        });
    }

    fn delete(&self, job: &Job, cause: &str, decision: &mut Decision) {
        let action = Action::delete(Ref::new::<Job>(job.namespace(), job.name()), job);
        let event = self.event("SuccessfulDelete", format!("Deleted job {}", job.name()));
        decision.push_with_event(action, cause, event);
    }

    fn event(&self, reason: &str, message: String) -> EventSpec {
        EventSpec::normal(self.object_ref, self.cron, reason, message)
    }

    fn warn(&self, reason: &str, message: String, decision: &mut Decision) {
        record(
            EventSpec::warning(self.object_ref, self.cron, reason, message),
            decision,
        );
    }
}

/// The terminal condition of a Job that has finished.
fn outcome(job: &Job) -> Option<&'static str> {
    let conditions = Conditions::new(
        job.status
            .as_ref()
            .and_then(|status| status.conditions.as_ref()),
    );
    ["Complete", "Failed"]
        .into_iter()
        .find(|kind| conditions.is_true(kind))
}

fn object_reference(job: &Job) -> Value {
    json!({ "apiVersion": "batch/v1", "kind": "Job", "namespace": job.namespace(), "name": job.name(), "uid": job.uid() })
}

fn build_job(object_ref: &Ref, cron: &CronJob, target: &Ref, time: Time) -> Value {
    let spec = &cron.spec;
    let template = spec.job_template.metadata.clone().unwrap_or_default();
    let mut annotations = template.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED_TIME.to_owned(), time.to_string());
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "name": target.name,
            "namespace": target.namespace,
            "labels": template.labels,
            "annotations": annotations,
            "ownerReferences": [controller_reference(object_ref, cron)],
        },
        "spec": spec.job_template.spec,
    })
}
