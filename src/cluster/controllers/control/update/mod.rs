//! Monitors Swarm service updates, and pauses or rolls back an update when too many new tasks fail.
//!
//! ```text
//! Updating ─healthy for the monitor period─▶ Completed
//!     ├─too many failed─▶ Paused
//!     └─too many failed─▶ RollbackStarted ─▶ RollbackCompleted | RollbackPaused
//! ```
//!
//! The update status is stored in an annotation of the workload. The Deployment and DaemonSet controllers
//! replace the tasks; this controller only evaluates the result.

mod progress;

use std::time::Duration;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use orc_base::{Result, Time};
use orc_host::ingress::settings::CANARY;
use orc_host::swarm::{FailureAction, UpdatePolicy, UpdateState, UpdateStatus};
use orc_kube::Object;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec, Operation};
use orc_reconcile::reference::{Kind, Ref};
use orc_swarm::id;
use orc_swarm::keys::{APPLIED, PREVIOUS, UPDATE};
use orc_swarm::lower::strategy::default_policy;
use orc_swarm_api::applied::{Applied, change_count};
use orc_swarm_api::plan::patch_if_changed;
use orc_swarm_api::transition::{Transition, set_annotation, with_update_policy};
use orc_swarm_api::view::{selects, update_status};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::replica_set::owners_of;
use crate::control::update::progress::{Evaluation, UpdateProgress};

/// Precedes the cause while a failed update waits for its rollback.
const UPDATE_FAILED: &str = "update failed ";
/// The cause that stays in the message once the rollback is complete.
const CANARY_FAILED: &str = "because the canary failed: ";

/// How long the failed task of a Compose service stays before the rollback, so that `up` can read its log.
const ROLLBACK_DELAY: Duration = Duration::from_secs(3);

/// The service update controller.
#[derive(Debug, Default)]
pub struct ServiceUpdateController;

impl Controller for ServiceUpdateController {
    fn name(&self) -> &'static str {
        "update-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let (deployment, set) = (Kind::of::<Deployment>(), Kind::of::<DaemonSet>());
        let found = match change.target.kind {
            kind if kind == deployment || kind == set => vec![change.target.clone()],
            kind if kind == Kind::of::<ReplicaSet>() => owners_of(change, deployment),
            kind if kind == Kind::of::<Pod>() => {
                let sets = owners_of(change, Kind::of::<ReplicaSet>());
                let deployments = sets.iter().filter_map(|set| {
                    let owner = cache.metadata(set)?.controller()?.clone();
                    Some(Ref::new::<Deployment>(&set.namespace, &owner.name))
                });
                deployments.chain(owners_of(change, set)).collect()
            }
            _ => Vec::new(),
        };
        let updated = |target: &Ref| {
            let metadata = cache.metadata(target);
            metadata.is_some_and(|metadata| metadata.annotations().contains_key(UPDATE.name))
        };
        found.into_iter().filter(updated).collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(workload) = workload(cache, object_ref) else {
            return decision;
        };
        let (Some(status), Some(applied)) = (
            update_status(&workload),
            or_warn(Applied::from_annotation(&workload, APPLIED)),
        ) else {
            return decision;
        };
        let is_rollback = match status.state {
            UpdateState::Updating => false,
            UpdateState::RollbackStarted => true,
            _ => return decision,
        };
        let configured = if is_rollback {
            &applied.spec.rollback
        } else {
            &applied.spec.update
        };
        let mut policy = configured.clone().unwrap_or_else(default_policy);
        if !is_rollback && workload.annotation(CANARY).is_some() {
            (policy.on_failure, policy.max_failure_ratio) = (FailureAction::Rollback, 0.0);
        }
        let active = ActiveUpdate {
            object_ref,
            workload: &workload,
            applied: &applied,
            status: &status,
            policy: &policy,
            is_rollback,
            now,
        };
        if let (Some(failed), Some(cause)) =
            (status.completed, status.message.strip_prefix(UPDATE_FAILED))
        {
            match failed.plus(ROLLBACK_DELAY) {
                due if due > now => decision.schedule_requeue(due),
                _ => active.fail(cache, cause, &mut decision),
            }
            return decision;
        }
        // As on one host, a service without an update policy may take any time to become healthy.
        let needs_health = configured.is_some() || policy.on_failure == FailureAction::Rollback;
        match progress::evaluate(
            &UpdateProgress::new(cache, object_ref),
            &policy,
            needs_health,
            now,
        ) {
            Evaluation::InProgress { requeue_at } => {
                if let Some(requeue_at) = requeue_at {
                    decision.schedule_requeue(requeue_at);
                }
            }
            Evaluation::Complete => {
                active.write_status(&active.completed_status(), false, &mut decision);
            }
            Evaluation::Failed { task } => {
                let cause = format!(
                    "due to failure or early termination of task {}",
                    id::from_uid(&task)
                );
                if applied.spec.is_compose() && policy.on_failure == FailureAction::Rollback {
                    let failed = UpdateStatus {
                        completed: Some(now),
                        message: format!("{UPDATE_FAILED}{cause}"),
                        ..status.clone()
                    };
                    active.write_status(&failed, true, &mut decision);
                } else {
                    active.fail(cache, &cause, &mut decision);
                }
            }
            Evaluation::CanaryFailed(reason) => {
                active.fail(cache, &format!("{CANARY_FAILED}{reason}"), &mut decision);
            }
        }
        decision
    }
}

/// The Deployment or DaemonSet as an untyped object, unless it is being deleted.
fn workload(cache: &Cache, object_ref: &Ref) -> Option<Object> {
    let deployment = cache
        .deployments
        .get(&object_ref.namespace, &object_ref.name);
    let set = cache
        .daemon_sets
        .get(&object_ref.namespace, &object_ref.name);
    let object = match object_ref.kind == Kind::of::<Deployment>() {
        true => Object::from_typed(&**deployment?),
        false => Object::from_typed(&**set?),
    };
    object.ok().filter(|object| !object.is_being_deleted())
}

/// An update or rollback in progress.
struct ActiveUpdate<'a> {
    object_ref: &'a Ref,
    workload: &'a Object,
    applied: &'a Applied,
    status: &'a UpdateStatus,
    policy: &'a UpdatePolicy,
    is_rollback: bool,
    now: Time,
}

impl ActiveUpdate<'_> {
    fn completed_status(&self) -> UpdateStatus {
        let (state, message) = match self.is_rollback {
            false => (UpdateState::Completed, "update completed"),
            true => (UpdateState::RollbackCompleted, "rollback completed"),
        };
        UpdateStatus {
            state,
            completed: Some(self.now),
            message: match self.status.message.split_once(CANARY_FAILED) {
                Some((_, reason)) => format!("{message} {CANARY_FAILED}{reason}"),
                None => message.to_owned(),
            },
            ..self.status.clone()
        }
    }

    /// Writes the update status. With `pause`, also pauses the rollout.
    fn write_status(&self, status: &UpdateStatus, pause: bool, decision: &mut Decision) {
        let current = Value::Object(self.workload.as_map().clone());
        let mut desired = current.clone();
        set_annotation(
            &mut desired,
            UPDATE.name,
            serde_json::to_string(status).ok(),
        );
        if pause {
            match self.workload.kind() {
                "Deployment" => desired["spec"]["paused"] = json!(true),
                _ => desired["spec"]["updateStrategy"] = json!({ "type": "OnDelete" }),
            }
        }
        let action = patch_if_changed(self.workload, &current, &desired);
        self.push(
            action.map(|action| action.into_iter().collect()),
            status,
            decision,
        );
    }

    fn fail(&self, cache: &Cache, cause: &str, decision: &mut Decision) {
        let operation = if self.is_rollback {
            "rollback"
        } else {
            "update"
        };
        let previous = or_warn(Applied::from_annotation(self.workload, PREVIOUS));
        match (self.policy.on_failure, previous) {
            (FailureAction::Continue, _) => {}
            (FailureAction::Rollback, Some(previous)) if !self.is_rollback => {
                let status = UpdateStatus {
                    state: UpdateState::RollbackStarted,
                    started: Some(self.now),
                    completed: None,
                    message: format!("update rolled back {cause}"),
                };
                let actions = self.rollback_actions(cache, previous, status.clone());
                self.push(actions, &status, decision);
            }
            _ => {
                let state = match self.is_rollback {
                    false => UpdateState::Paused,
                    true => UpdateState::RollbackPaused,
                };
                let status = UpdateStatus {
                    state,
                    message: format!("{operation} paused {cause}"),
                    ..self.status.clone()
                };
                self.write_status(&status, true, decision);
            }
        }
    }

    /// The actions that restore the service's previous spec.
    fn rollback_actions(
        &self,
        cache: &Cache,
        previous: Applied,
        update: UpdateStatus,
    ) -> Result<Vec<Action>> {
        let rollback_policy = self
            .applied
            .spec
            .rollback
            .clone()
            .unwrap_or_else(default_policy);
        let to = Applied {
            revision: change_count(self.workload),
            at: self.now,
            ..with_update_policy(previous, &rollback_policy)
        };
        let transition = Transition {
            from: self.applied,
            to: &to,
            previous: None,
            update: Some(update),
        };
        let services = cache.services.in_namespace(&self.object_ref.namespace);
        let frontends = services.filter_map(|service| Object::from_typed(&**service).ok());
        let frontends: Vec<Object> = frontends
            .filter(|service| selects(service, self.workload))
            .collect();
        transition.actions(self.workload, &frontends)
    }

    fn push(&self, actions: Result<Vec<Action>>, status: &UpdateStatus, decision: &mut Decision) {
        let actions = match actions {
            Ok(actions) if !actions.is_empty() => actions,
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(service = %self.object_ref, %error, "failed to advance the service update");
                return;
            }
        };
        let warning = !matches!(
            status.state,
            UpdateState::Completed | UpdateState::RollbackCompleted
        );
        decision.operations.push(Operation {
            actions,
            cause: status.message.clone(),
            event: Some(EventSpec {
                involved: self.object_ref.clone(),
                uid: self.workload.uid().to_owned(),
                warning,
                reason: if warning {
                    "UpdateFailed"
                } else {
                    "UpdateCompleted"
                }
                .to_owned(),
                message: status.message.clone(),
            }),
        });
    }
}
