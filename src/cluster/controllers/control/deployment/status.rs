//! Computes a Deployment's status: the replica counts and conditions that `kubectl rollout status` reads.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{DeploymentStatus, ReplicaSet};
use orc_base::Time;
use orc_kube::json::text;
use orc_reconcile::conditions::{ConditionUpdate, Conditions};
use orc_reconcile::object::{ResourceExt, to_kube};
use orc_reconcile::operation::{Action, Decision};
use serde_json::json;

use crate::control::deployment::sets::{REVISION_HISTORY, Rollout};
use crate::control::replica_set::desired_replicas;
use crate::control::workload::status_patch;

const PROGRESSING: &str = "Progressing";
// The reasons of that condition which later decisions depend on.
const COMPLETE: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";
const RESUMED: &str = "DeploymentResumed";
const CREATE_ERROR: &str = "ReplicaSetCreateError";

/// Writes the status if it has changed. `refusal` says why the new ReplicaSet could not be created.
pub(crate) fn sync_status(
    rollout: &Rollout<'_>,
    refusal: Option<&str>,
    now: Time,
    decision: &mut Decision,
) {
    let empty = DeploymentStatus::default();
    let old = rollout.deployment.status.as_ref().unwrap_or(&empty);
    let counts = Counts::from_rollout(rollout);
    let mut conditions = Conditions::new(old.conditions.as_ref());
    set_available(rollout, &counts, &mut conditions, now);
    set_replica_failure(rollout, &mut conditions, now);
    match (
        rollout.spec.progress_deadline_seconds.unwrap_or(600),
        refusal,
    ) {
        (i32::MAX, _) => conditions.remove(PROGRESSING),
        (_, Some(message)) => set_progress(&mut conditions, "False", CREATE_ERROR, message, now),
        (seconds, None) => {
            record_progress(rollout, old, &counts, &mut conditions, now);
            let allowed = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
            enforce_deadline(rollout, allowed, &mut conditions, now, decision);
        }
    }
    let desired = json!({
        "observedGeneration": rollout.deployment.generation(),
        "replicas": counts.replicas,
        "updatedReplicas": counts.updated,
        "readyReplicas": counts.ready,
        "availableReplicas": counts.available,
        "unavailableReplicas": counts.unavailable,
        "terminatingReplicas": counts.terminating,
        "conditions": conditions.to_json(),
    });
    if let Some(status) = status_patch(old, desired, &["terminatingReplicas"]) {
        let action = Action::status(rollout.object_ref.clone(), rollout.deployment, status);
        decision.push(action, "replica sets changed");
    }
}

struct Counts {
    replicas: i32,
    updated: i32,
    ready: i32,
    available: i32,
    unavailable: i32,
    terminating: i32,
}

impl Counts {
    fn from_rollout(rollout: &Rollout<'_>) -> Self {
        let sum = |count: fn(&ReplicaSet) -> i32| rollout.all().map(|set| count(set)).sum::<i32>();
        let available = sum(|set| status_count(set, |s| s.available_replicas.unwrap_or(0)));
        Self {
            replicas: sum(|set| status_count(set, |s| s.replicas)),
            updated: rollout
                .new
                .map_or(0, |set| status_count(set, |s| s.replicas)),
            ready: sum(|set| status_count(set, |s| s.ready_replicas.unwrap_or(0))),
            available,
            unavailable: (sum(desired_replicas) - available).max(0),
            terminating: sum(|set| status_count(set, |s| s.terminating_replicas.unwrap_or(0))),
        }
    }
}

fn status_count(
    set: &ReplicaSet,
    count: fn(&k8s_openapi::api::apps::v1::ReplicaSetStatus) -> i32,
) -> i32 {
    set.status.as_ref().map_or(0, count)
}

fn set_available(rollout: &Rollout<'_>, counts: &Counts, conditions: &mut Conditions, now: Time) {
    let enough = counts.available >= rollout.replicas() - rollout.bounds().1;
    let (status, reason, message) = match enough {
        true => (
            "True",
            "MinimumReplicasAvailable",
            "Deployment has minimum availability.",
        ),
        false => (
            "False",
            "MinimumReplicasUnavailable",
            "Deployment does not have minimum availability.",
        ),
    };
    let kind = "Available";
    set_condition(
        conditions,
        ConditionUpdate {
            kind,
            status,
            reason,
            message,
        },
        now,
    );
}

/// Copies a ReplicaSet's `ReplicaFailure` condition to the Deployment.
fn set_replica_failure(rollout: &Rollout<'_>, conditions: &mut Conditions, now: Time) {
    let failure_of = |set: &ReplicaSet| {
        let status = set.status.as_ref()?;
        let all = status.conditions.as_ref()?;
        all.iter()
            .find(|c| c.type_ == "ReplicaFailure" && c.status == "True")
            .cloned()
    };
    let sets = rollout.new.into_iter().chain(rollout.old.iter().copied());
    match sets.into_iter().find_map(|set| failure_of(set)) {
        Some(found) => set_condition(
            conditions,
            ConditionUpdate {
                kind: "ReplicaFailure",
                status: "True",
                reason: found.reason.as_deref().unwrap_or_default(),
                message: found.message.as_deref().unwrap_or_default(),
            },
            now,
        ),
        None => conditions.remove("ReplicaFailure"),
    }
}

/// Updates the `Progressing` condition if the rollout has begun, advanced or ended, or was paused or resumed.
fn record_progress(
    rollout: &Rollout<'_>,
    old: &DeploymentStatus,
    counts: &Counts,
    conditions: &mut Conditions,
    now: Time,
) {
    let condition = conditions.get(PROGRESSING).clone();
    let [reason, message] = ["reason", "message"].map(|field| text(&condition, field));
    if rollout.is_paused() {
        if reason != TIMED_OUT {
            set_progress(conditions, "Unknown", PAUSED, "Deployment is paused", now);
        }
        return;
    }
    // The condition of a rollout names its ReplicaSet, except around a pause.
    let begun = rollout.new.filter(|new| {
        reason == CREATE_ERROR
            || reason != RESUMED && !message.contains(&format!("\"{}\"", new.name()))
    });
    let all_updated = counts.replicas == counts.updated;
    let is_complete = rollout.new.is_some()
        && all_updated
        && counts.updated == rollout.replicas()
        && counts.available == rollout.replicas()
        && is_settled(rollout);
    let before = (old.replicas.unwrap_or(0), old.updated_replicas.unwrap_or(0));
    let has_progressed = counts.updated > before.1
        || counts.replicas - counts.updated < before.0 - before.1
        || counts.ready > old.ready_replicas.unwrap_or(0)
        || counts.available > old.available_replicas.unwrap_or(0);
    // Scaling, or the replacement of a pod, is no rollout and has no deadline.
    let stays_complete = reason == COMPLETE && all_updated;
    let is_reused = |set: &ReplicaSet| {
        set.annotations().contains_key(REVISION_HISTORY)
            || set.created() < rollout.deployment.created()
    };
    let (status, reason, message) = match begun {
        _ if is_complete => (
            "True",
            COMPLETE,
            describe(rollout, "has successfully progressed."),
        ),
        _ if reason == PAUSED => ("Unknown", RESUMED, "Deployment is resumed".to_owned()),
        Some(new) if !is_reused(new) => {
            let message = format!("Created new replica set \"{}\"", new.name());
            ("True", "NewReplicaSetCreated", message)
        }
        Some(new) if reason.is_empty() => {
            let message = format!("Found new replica set \"{}\"", new.name());
            ("True", "FoundNewReplicaSet", message)
        }
        None if stays_complete || !has_progressed => return,
        _ => (
            "True",
            "ReplicaSetUpdated",
            describe(rollout, "is progressing."),
        ),
    };
    set_progress(conditions, status, reason, &message, now);
    if !is_complete {
        conditions.set_field(PROGRESSING, "lastUpdateTime", json!(to_kube(now)));
    }
}

/// Fails a rollout that has made no progress for the `allowed` time.
fn enforce_deadline(
    rollout: &Rollout<'_>,
    allowed: Duration,
    conditions: &mut Conditions,
    now: Time,
    decision: &mut Decision,
) {
    let condition = conditions.get(PROGRESSING);
    if matches!(
        text(condition, "reason"),
        "" | COMPLETE | TIMED_OUT | PAUSED
    ) {
        return;
    }
    let since: Time = text(condition, "lastUpdateTime").parse().unwrap_or(now);
    let end = since.plus(allowed);
    if now < end {
        return decision.schedule_requeue(end);
    }
    let message = describe(rollout, "has timed out progressing.");
    set_progress(conditions, "False", TIMED_OUT, &message, now);
}

/// A sentence about the new ReplicaSet, or about the Deployment while `Recreate` has not created that yet.
fn describe(rollout: &Rollout<'_>, predicate: &str) -> String {
    match rollout.new {
        Some(new) => format!("ReplicaSet \"{}\" {predicate}", new.name()),
        None => format!("Deployment \"{}\" {predicate}", rollout.object_ref.name),
    }
}

fn set_progress(conditions: &mut Conditions, status: &str, reason: &str, message: &str, now: Time) {
    let update = ConditionUpdate {
        kind: PROGRESSING,
        status,
        reason,
        message,
    };
    set_condition(conditions, update, now);
}

/// Whether every set has observed its current generation and reached its desired size.
fn is_settled(rollout: &Rollout<'_>) -> bool {
    rollout.all().all(|set| {
        let status = set.status.as_ref();
        let observed = status.and_then(|s| s.observed_generation).unwrap_or(0);
        observed >= set.generation() && status_count(set, |s| s.replicas) == desired_replicas(set)
    })
}

/// Sets a condition, and its `lastUpdateTime` if it changed.
fn set_condition(conditions: &mut Conditions, update: ConditionUpdate<'_>, now: Time) {
    if conditions.set(update, now) {
        conditions.set_field(update.kind, "lastUpdateTime", json!(to_kube(now)));
    }
}
