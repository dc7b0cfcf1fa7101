//! Updates of services: watches new tasks, and stops or goes back when too many fail.
//!
//! ```text
//! Updating ─all well for a while─▶ Completed
//!    ├─too many failed─▶ Paused
//!    └─too many failed─▶ RollbackStarted ─▶ RollbackCompleted | RollbackPaused
//! ```
//!
//! Where an update is stands on the workload. Replacing tasks is the business of deployments and daemon
//! sets; this rule only judges how it goes.

mod judge;

use std::time::Duration;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use orc_base::{Result, Time};
use orc_host::ingress::settings::CANARY;
use orc_host::swarm::{FailureAction, UpdatePolicy, UpdateState, UpdateStatus};
use orc_kube::Object;
use serde_json::{Value, json};

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::replica_set::owners_of;
use crate::control::update::judge::{Course, Verdict};
use crate::object::Facts;
use crate::operation::{Action, Decision, EventSpec, Operation};
use crate::reference::{Kind, Ref};
use crate::swarm::applied::{Applied, changes};
use crate::swarm::revise::change;
use crate::swarm::turn::{Turn, mark, paced};
use crate::swarm::view::{leads_to, update};
use orc_swarm::id;
use orc_swarm::keys::{APPLIED, PREVIOUS, UPDATE};
use orc_swarm::lower::strategy::usual;

/// Precedes the cause while a failed update waits for its rollback.
const UPDATE_FAILED: &str = "update failed ";
/// The cause that stays in the message once the rollback is complete.
const CANARY_FAILED: &str = "because the canary failed: ";

/// How long the failed task of a Compose service stays before the rollback, so that `up` can read its log.
const DIAGNOSIS_TIME: Duration = Duration::from_secs(3);

/// The rule.
#[derive(Debug, Default)]
pub struct Updates;

impl Controller for Updates {
    fn name(&self) -> &'static str {
        "update-controller"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let (deployment, set) = (Kind::of::<Deployment>(), Kind::of::<DaemonSet>());
        let found = match change.target.kind {
            own if own == deployment || own == set => vec![change.target.clone()],
            own if own == Kind::of::<ReplicaSet>() => owners_of(change, deployment),
            own if own == Kind::of::<Pod>() => {
                let sets = owners_of(change, Kind::of::<ReplicaSet>());
                let above = sets.iter().filter_map(|set| {
                    let owner = cache.seen(set)?.controller()?.clone();
                    Some(Ref::to::<Deployment>(&set.namespace, &owner.name))
                });
                above.chain(owners_of(change, set)).collect()
            }
            _ => Vec::new(),
        };
        let updated = |target: &Ref| {
            let seen = cache.seen(target);
            seen.is_some_and(|seen| seen.annotations().contains_key(UPDATE))
        };
        found.into_iter().filter(updated).collect()
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(workload) = workload(cache, me) else {
            return decision;
        };
        let (Some(status), Some(applied)) = (update(&workload), Applied::of(&workload, APPLIED))
        else {
            return decision;
        };
        let back = match status.state {
            UpdateState::Updating => false,
            UpdateState::RollbackStarted => true,
            _ => return decision,
        };
        let own = if back {
            &applied.spec.rollback
        } else {
            &applied.spec.update
        };
        let mut policy = own.clone().unwrap_or_else(usual);
        if !back && workload.annotation(CANARY).is_some() {
            (policy.on_failure, policy.max_failure_ratio) = (FailureAction::Rollback, 0.0);
        }
        let affair = Affair {
            me,
            workload: &workload,
            applied: &applied,
            status: &status,
            policy: &policy,
            back,
            now,
        };
        if let (Some(failed), Some(cause)) =
            (status.completed, status.message.strip_prefix(UPDATE_FAILED))
        {
            match failed.plus(DIAGNOSIS_TIME) {
                due if due > now => decision.look_again(due),
                _ => affair.fail(cache, cause, &mut decision),
            }
            return decision;
        }
        // As on one host, a service without an update policy may take any time to become healthy.
        let needs_health = own.is_some() || policy.on_failure == FailureAction::Rollback;
        match judge::judge(&Course::of(cache, me), &policy, needs_health, now) {
            Verdict::Goes { again } => {
                if let Some(again) = again {
                    decision.look_again(again);
                }
            }
            Verdict::Done => affair.say(&affair.done(), false, &mut decision),
            Verdict::Failed { task } => {
                let cause = format!(
                    "due to failure or early termination of task {}",
                    id::of(&task)
                );
                if applied.spec.is_compose() && policy.on_failure == FailureAction::Rollback {
                    let failed = UpdateStatus {
                        completed: Some(now),
                        message: format!("{UPDATE_FAILED}{cause}"),
                        ..status.clone()
                    };
                    affair.say(&failed, true, &mut decision);
                } else {
                    affair.fail(cache, &cause, &mut decision);
                }
            }
            Verdict::CanaryFailed(reason) => {
                affair.fail(cache, &format!("{CANARY_FAILED}{reason}"), &mut decision);
            }
        }
        decision
    }
}

/// A workload as the API has it.
fn workload(cache: &Cache, me: &Ref) -> Option<Object> {
    let deployment = cache.deployments.get(&me.namespace, &me.name);
    let set = cache.daemon_sets.get(&me.namespace, &me.name);
    let object = match me.kind == Kind::of::<Deployment>() {
        true => Object::from_typed(&**deployment?),
        false => Object::from_typed(&**set?),
    };
    object.ok().filter(|object| !object.is_being_deleted())
}

/// One update.
struct Affair<'a> {
    me: &'a Ref,
    workload: &'a Object,
    applied: &'a Applied,
    status: &'a UpdateStatus,
    policy: &'a UpdatePolicy,
    /// On the way back.
    back: bool,
    now: Time,
}

impl Affair<'_> {
    fn done(&self) -> UpdateStatus {
        let (state, message) = match self.back {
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

    /// Writes where the update is; `hold` stops it there.
    fn say(&self, status: &UpdateStatus, hold: bool, decision: &mut Decision) {
        let now = Value::Object(self.workload.as_map().clone());
        let mut wanted = now.clone();
        mark(&mut wanted, UPDATE, serde_json::to_string(status).ok());
        if hold {
            match self.workload.kind() {
                "Deployment" => wanted["spec"]["paused"] = json!(true),
                _ => wanted["spec"]["updateStrategy"] = json!({ "type": "OnDelete" }),
            }
        }
        let action = change(self.workload, &now, &wanted);
        self.push(
            action.map(|action| action.into_iter().collect()),
            status,
            decision,
        );
    }

    fn fail(&self, cache: &Cache, cause: &str, decision: &mut Decision) {
        let way = if self.back { "rollback" } else { "update" };
        let previous = Applied::of(self.workload, PREVIOUS);
        match (self.policy.on_failure, previous) {
            (FailureAction::Continue, _) => {}
            (FailureAction::Rollback, Some(previous)) if !self.back => {
                let status = UpdateStatus {
                    state: UpdateState::RollbackStarted,
                    started: Some(self.now),
                    completed: None,
                    message: format!("update rolled back {cause}"),
                };
                let actions = self.go_back(cache, previous, status.clone());
                self.push(actions, &status, decision);
            }
            _ => {
                let state = match self.back {
                    false => UpdateState::Paused,
                    true => UpdateState::RollbackPaused,
                };
                let status = UpdateStatus {
                    state,
                    message: format!("{way} paused {cause}"),
                    ..self.status.clone()
                };
                self.say(&status, true, decision);
            }
        }
    }

    /// Makes the service what it was before.
    fn go_back(
        &self,
        cache: &Cache,
        previous: Applied,
        update: UpdateStatus,
    ) -> Result<Vec<Action>> {
        let way = self.applied.spec.rollback.clone().unwrap_or_else(usual);
        let to = Applied {
            turn: changes(self.workload),
            at: self.now,
            ..paced(previous, &way)
        };
        let turn = Turn {
            from: self.applied,
            to: &to,
            previous: None,
            update: Some(update),
        };
        let services = cache.services.inside(&self.me.namespace);
        let fronts = services.filter_map(|service| Object::from_typed(&**service).ok());
        let fronts: Vec<Object> = fronts.filter(|one| leads_to(one, self.workload)).collect();
        turn.actions(self.workload, &fronts)
    }

    fn push(&self, actions: Result<Vec<Action>>, status: &UpdateStatus, decision: &mut Decision) {
        let actions = match actions {
            Ok(actions) if !actions.is_empty() => actions,
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(service = %self.me, %error, "failed to advance the service update");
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
            note: Some(EventSpec {
                about: self.me.clone(),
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
