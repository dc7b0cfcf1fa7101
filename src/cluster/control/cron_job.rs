//! Starts the Jobs of CronJobs, and deletes old ones.
//!
//! A Job is created in one transaction with `lastScheduleTime`, so a change of leader neither loses nor repeats a run.
//! Of the runs that were missed, only the latest is started.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job};
use orc_base::Time;
use orc_base::schedule::Schedule;
use serde_json::{Value, json};

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::claim::reference;
use crate::control::conditions::{Conditions, difference};
use crate::control::replica_set::owners_of;
use crate::object::{Facts, from_kube, to_kube};
use crate::operation::{Action, Decision, EventSpec, Operation};
use crate::reference::{Kind, Ref};

/// The controller.
#[derive(Debug, Default)]
pub struct CronJobs;

impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn concerns(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            own if own == Kind::of::<CronJob>() => vec![change.target.clone()],
            job if job == Kind::of::<Job>() => owners_of(change, Kind::of::<CronJob>()),
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(cron) = cache
            .cron_jobs
            .get(&me.namespace, &me.name)
            .filter(|cron| !cron.is_leaving())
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
        jobs.retain(|job| job.is_governed_by(cron.uid()) && !job.is_leaving());
        jobs.sort_by_key(|job| std::cmp::Reverse((job.created(), job.name().to_owned())));
        let active: Vec<&Arc<Job>> = jobs
            .iter()
            .copied()
            .filter(|job| !is(job, "Complete") && !is(job, "Failed"))
            .collect();
        let old = cron.status.clone().unwrap_or_default();
        let successes = jobs
            .iter()
            .filter_map(|job| job.status.as_ref()?.completion_time.as_ref());
        let mut status = json!({
            "active": (!active.is_empty()).then(|| active.iter().map(|job| object_reference(job)).collect::<Value>()),
            "lastSuccessfulTime": successes.chain(&old.last_successful_time).max(),
        });
        let due = due(cron, spec, now, &mut decision);
        if let Some(time) = due
            .filter(|_| active.is_empty() || spec.concurrency_policy.as_deref() != Some("Forbid"))
        {
            status["lastScheduleTime"] = json!(to_kube(time));
            let replaced = active
                .iter()
                .filter(|_| spec.concurrency_policy.as_deref() == Some("Replace"));
            let mut actions: Vec<Action> = replaced.map(|job| delete(job)).collect();
            let target =
                Ref::to::<Job>(&me.namespace, &format!("{}-{}", me.name, time.secs() / 60));
            let note = EventSpec::normal(
                me,
                &**cron,
                "SuccessfulCreate",
                format!("Created job {}", target.name),
            );
            let is_new = cache.seen(&target).is_none();
            actions.extend(is_new.then(|| Action::Create {
                object: job(me, cron, spec, &target, time),
                target,
            }));
            actions.push(Action::status(me.clone(), &**cron, status));
            decision.operations.push(Operation {
                actions,
                cause: format!("scheduled for {time}"),
                note: is_new.then_some(note),
            });
        } else if let Some(status) = difference(&old, status) {
            decision.push(Action::status(me.clone(), &**cron, status), "jobs changed");
        }
        for (condition, limit) in [
            ("Complete", spec.successful_jobs_history_limit),
            ("Failed", spec.failed_jobs_history_limit),
        ] {
            let kept = limit
                .and_then(|limit| usize::try_from(limit).ok())
                .unwrap_or(usize::MAX);
            for job in jobs.iter().filter(|job| is(job, condition)).skip(kept) {
                decision.push(delete(job), "history limit reached");
            }
        }
        decision
    }
}

/// The time of the run to start now, if there is one.
fn due(cron: &CronJob, spec: &CronJobSpec, now: Time, decision: &mut Decision) -> Option<Time> {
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
        decision.look_again(next);
    }
    let deadline = spec
        .starting_deadline_seconds
        .map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
    latest.filter(|time| deadline.is_none_or(|deadline| now.since(*time) <= deadline))
}

fn is(job: &Job, condition: &str) -> bool {
    Conditions::of(
        job.status
            .as_ref()
            .and_then(|status| status.conditions.as_ref()),
    )
    .is_true(condition)
}

fn delete(job: &Job) -> Action {
    Action::delete(Ref::to::<Job>(job.namespace(), job.name()), job)
}

fn object_reference(job: &Job) -> Value {
    json!({ "apiVersion": "batch/v1", "kind": "Job", "namespace": job.namespace(), "name": job.name(), "uid": job.uid() })
}

fn job(me: &Ref, cron: &CronJob, spec: &CronJobSpec, target: &Ref, time: Time) -> Value {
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
            "ownerReferences": [reference(me, cron)],
        },
        "spec": spec.job_template.spec,
    })
}
