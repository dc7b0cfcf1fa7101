//! Computes a Deployment's status: the replica counts and conditions that `kubectl rollout status` reads.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{DeploymentStatus, ReplicaSet};
use orc_base::Time;
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::{ResourceExt, to_kube};
use orc_reconcile::operation::{Action, Decision};
use serde_json::json;

use crate::control::deployment::sets::Rollout;
use crate::control::replica_set::desired_replicas;

/// Writes the status if it has changed.
pub(crate) fn sync_status(rollout: &Rollout<'_>, now: Time, decision: &mut Decision) {
    let empty = DeploymentStatus::default();
    let old = rollout.deployment.status.as_ref().unwrap_or(&empty);
    let counts = Counts::from_rollout(rollout);
    let mut conditions = Conditions::new(old.conditions.as_ref());
    set_available(rollout, &counts, &mut conditions, now);
    set_replica_failure(rollout, &mut conditions, now);
    set_progressing(rollout, old, &counts, &mut conditions, now, decision);
    let desired = json!({
        "observedGeneration": rollout.deployment.generation(),
        "replicas": counts.replicas,
        "updatedReplicas": counts.updated,
        "readyReplicas": counts.ready,
        "availableReplicas": counts.available,
        "unavailableReplicas": counts.unavailable,
        "conditions": conditions.to_json(),
    });
    if let Some(status) = diff_patch(old, desired) {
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

fn set_progressing(
    rollout: &Rollout<'_>,
    old: &DeploymentStatus,
    counts: &Counts,
    conditions: &mut Conditions,
    now: Time,
    decision: &mut Decision,
) {
    let deadline = rollout.spec.progress_deadline_seconds.unwrap_or(600);
    if deadline == i32::MAX {
        conditions.remove("Progressing");
        return;
    }
    let kind = "Progressing";
    let reason = conditions.get(kind)["reason"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    if rollout.is_paused() {
        if reason != "ProgressDeadlineExceeded" {
            let (reason, message) = ("DeploymentPaused", "Deployment is paused");
            set_condition(
                conditions,
                ConditionUpdate {
                    kind,
                    status: "Unknown",
                    reason,
                    message,
                },
                now,
            );
        }
        return;
    }
    let Some(new) = rollout.new else { return };
    let describe = |text: &str| format!("ReplicaSet \"{}\" {text}", new.name());
    let all_updated = counts.replicas == counts.updated;
    let is_complete = all_updated
        && counts.updated == rollout.replicas()
        && counts.available == rollout.replicas()
        && is_settled(rollout);
    let before = (old.replicas.unwrap_or(0), old.updated_replicas.unwrap_or(0));
    let has_progressed = counts.updated > before.1
        || counts.replicas - counts.updated < before.0 - before.1
        || counts.ready > old.ready_replicas.unwrap_or(0)
        || counts.available > old.available_replicas.unwrap_or(0);
    if is_complete {
        let message = describe("has successfully progressed.");
        let reason = "NewReplicaSetAvailable";
        set_condition(
            conditions,
            ConditionUpdate {
                kind,
                status: "True",
                reason,
                message: &message,
            },
            now,
        );
    } else if reason.is_empty() {
        let message = format!("Created new replica set \"{}\"", new.name());
        let reason = "NewReplicaSetCreated";
        set_condition(
            conditions,
            ConditionUpdate {
                kind,
                status: "True",
                reason,
                message: &message,
            },
            now,
        );
    } else if reason == "DeploymentPaused" {
        let (reason, message) = ("DeploymentResumed", "Deployment is resumed");
        set_condition(
            conditions,
            ConditionUpdate {
                kind,
                status: "Unknown",
                reason,
                message,
            },
            now,
        );
    } else if has_progressed || is_new_rollout(rollout, &reason, conditions) {
        let message = describe("is progressing.");
        let reason = "ReplicaSetUpdated";
        set_condition(
            conditions,
            ConditionUpdate {
                kind,
                status: "True",
                reason,
                message: &message,
            },
            now,
        );
        conditions.set_field(kind, "lastUpdateTime", json!(to_kube(now)));
    } else if reason != "NewReplicaSetAvailable" && reason != "ProgressDeadlineExceeded" {
        let allowed = Duration::from_secs(u64::try_from(deadline).unwrap_or(0));
        let updated = conditions.get(kind)["lastUpdateTime"].as_str();
        let since: Time = updated.and_then(|text| text.parse().ok()).unwrap_or(now);
        let end = since.plus(allowed);
        if now >= end {
            let message = describe("has timed out progressing.");
            let reason = "ProgressDeadlineExceeded";
            set_condition(
                conditions,
                ConditionUpdate {
                    kind,
                    status: "False",
                    reason,
                    message: &message,
                },
                now,
            );
            return;
        }
    }
    let reason = conditions.get(kind)["reason"].as_str().unwrap_or_default();
    if !matches!(
        reason,
        "NewReplicaSetAvailable" | "ProgressDeadlineExceeded"
    ) {
        let allowed = Duration::from_secs(u64::try_from(deadline).unwrap_or(0));
        let updated = conditions.get(kind)["lastUpdateTime"].as_str();
        let since: Time = updated.and_then(|text| text.parse().ok()).unwrap_or(now);
        decision.schedule_requeue(since.plus(allowed));
    }
}

/// Whether a new rollout has begun after the previous one completed or timed out.
fn is_new_rollout(rollout: &Rollout<'_>, reason: &str, conditions: &Conditions) -> bool {
    let ended = matches!(
        reason,
        "NewReplicaSetAvailable" | "ProgressDeadlineExceeded"
    );
    let message = conditions.get("Progressing")["message"]
        .as_str()
        .unwrap_or_default();
    let names_new_set = rollout
        .new
        .is_some_and(|new| message.contains(&format!("\"{}\"", new.name())));
    ended && !names_new_set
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
