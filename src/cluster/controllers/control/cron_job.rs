//! Starts the Jobs of CronJobs, and deletes old ones.
//!
//! A Job is created in one transaction with `lastScheduleTime`, so a change of leader neither loses nor repeats a run.
//! Of the runs that were missed, only the latest is started.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job};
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
        let spec = &cron.spec;
        let jobs = cache
            .dependents(cron.uid())
            .filter(|target| target.kind == Kind::of::<Job>());
        let mut jobs: Vec<&Arc<Job>> = jobs
            .filter_map(|target| cache.jobs.get(&target.namespace, &target.name))
            .collect();
        jobs.retain(|job| job.is_controlled_by(cron.uid()) && !job.is_terminating());
        jobs.sort_by_key(|job| std::cmp::Reverse((job.created(), job.name().to_owned())));
        let active: Vec<&Arc<Job>> = jobs
            .iter()
            .copied()
            .filter(|job| !has_condition(job, "Complete") && !has_condition(job, "Failed"))
            .collect();
        let old = cron.status.clone().unwrap_or_default();
        let successes = jobs
            .iter()
            .filter_map(|job| job.status.as_ref()?.completion_time.as_ref());
        let mut status = json!({
            "active": (!active.is_empty()).then(|| active.iter().map(|job| object_reference(job)).collect::<Value>()),
            "lastSuccessfulTime": successes.chain(&old.last_successful_time).max(),
        });
        let due = due_run(cron, spec, now, &mut decision);
        if let Some(time) = due
            .filter(|_| active.is_empty() || spec.concurrency_policy.as_deref() != Some("Forbid"))
        {
            status["lastScheduleTime"] = json!(to_kube(time));
            let replaced = active
                .iter()
                .filter(|_| spec.concurrency_policy.as_deref() == Some("Replace"));
            let mut actions: Vec<Action> = replaced.map(|job| delete(job)).collect();
            let target = Ref::new::<Job>(
                &object_ref.namespace,
                &format!("{}-{}", object_ref.name, time.secs() / 60),
            );
            let event = EventSpec::normal(
                object_ref,
                &**cron,
                "SuccessfulCreate",
                format!("Created job {}", target.name),
            );
            let is_new = cache.metadata(&target).is_none();
            actions.extend(is_new.then(|| Action::Create {
                object: build_job(object_ref, cron, spec, &target, time),
                target,
            }));
            actions.push(Action::status(object_ref.clone(), &**cron, status));
            decision.operations.push(Operation {
                actions,
                cause: format!("scheduled for {time}"),
                event: is_new.then_some(event),
            });
        } else if let Some(status) = diff_patch(&old, status) {
            decision.push(
                Action::status(object_ref.clone(), &**cron, status),
                "jobs changed",
            );
        }
        for (condition, limit) in [
            ("Complete", spec.successful_jobs_history_limit),
            ("Failed", spec.failed_jobs_history_limit),
        ] {
            let kept = limit
                .and_then(|limit| usize::try_from(limit).ok())
                .unwrap_or(usize::MAX);
            for job in jobs
                .iter()
                .filter(|job| has_condition(job, condition))
                .skip(kept)
            {
                decision.push(delete(job), "history limit reached");
            }
        }
        decision
    }
}

/// The time of the run to start now, if there is one.
fn due_run(cron: &CronJob, spec: &CronJobSpec, now: Time, decision: &mut Decision) -> Option<Time> {
    let schedule = Schedule::parse(&spec.schedule, spec.time_zone.as_deref())
        .ok()
        .filter(|_| spec.suspend != Some(true))?;
    let last = cron
        .status
        .as_ref()
        .and_then(|status| status.last_schedule_time.as_ref());
    let since = schedule.origin(last.map_or(cron.created(), from_kube), now);
    let latest = schedule.latest(since, now);
    if let Some(next) = schedule
        .next(latest.unwrap_or(since))
        .filter(|next| *next > now)
    {
        decision.schedule_requeue(next);
    }
    let deadline = spec
        .starting_deadline_seconds
        .map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
    latest.filter(|time| deadline.is_none_or(|deadline| now.since(*time) <= deadline))
}

fn has_condition(job: &Job, condition: &str) -> bool {
    Conditions::new(
        job.status
            .as_ref()
            .and_then(|status| status.conditions.as_ref()),
    )
    .is_true(condition)
}

fn delete(job: &Job) -> Action {
    Action::delete(Ref::new::<Job>(job.namespace(), job.name()), job)
}

fn object_reference(job: &Job) -> Value {
    json!({ "apiVersion": "batch/v1", "kind": "Job", "namespace": job.namespace(), "name": job.name(), "uid": job.uid() })
}

fn build_job(
    object_ref: &Ref,
    cron: &CronJob,
    spec: &CronJobSpec,
    target: &Ref,
    time: Time,
) -> Value {
    let template = spec.job_template.metadata.clone().unwrap_or_default();
    let mut annotations = template.annotations.unwrap_or_default();
    annotations.insert(
        "batch.kubernetes.io/cronjob-scheduled-timestamp".to_owned(),
        time.to_string(),
    );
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
