//! Canary rollouts: holds a rollout at its first pods while the ingress controller tests them.
//!
//! The new ReplicaSet has the annotation [`CANARY_STATE`] until it is promoted. If the canary fails, the
//! annotation holds the reason, and the Deployment reverts to the stable template.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::ReplicaSet;
use orc_host::ingress::settings::{CANARY, Canary};
use orc_host::swarm::UpdateState;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::reference::Ref;
use orc_reconcile::templates::without_hash;
use orc_swarm::keys::{CANARY_STATE, CANARY_TESTING, UPDATE};
use orc_swarm_api::merge::merge_patch;
use serde_json::{Value, json};

use crate::control::deployment::scaling::{available, resize};
use crate::control::deployment::sets::Rollout;
use crate::control::replica_set::desired_replicas;

fn state(set: &ReplicaSet) -> Option<&str> {
    set.annotations().get(CANARY_STATE).map(String::as_str)
}

/// Whether this ReplicaSet runs a canary that is still being tested.
pub(crate) fn is_testing(set: &ReplicaSet) -> bool {
    state(set) == Some(CANARY_TESTING) && desired_replicas(set) > 0
}

/// Why the running canary of this replica set failed.
pub(crate) fn failure(set: &ReplicaSet) -> Option<&str> {
    state(set).filter(|state| *state != CANARY_TESTING && desired_replicas(set) > 0)
}

/// Takes a step and returns `true` while the rollout is held.
pub(super) fn hold(cache: &Cache, rollout: &Rollout<'_>, decision: &mut Decision) -> bool {
    let annotations = rollout.deployment.annotations();
    let update = or_warn(UPDATE.get(rollout.deployment));
    let update = update.map(|update| update.state);
    let (stable, rejected): (Vec<_>, Vec<_>) = rollout
        .old
        .iter()
        .copied()
        .filter(|set| desired_replicas(set) > 0)
        .partition(|set| state(set).is_none());
    let has_started = rollout.new.is_some_and(|new| desired_replicas(new) > 0);
    let applies = !rollout.is_recreate()
        && rollout.replicas() > 0
        && update != Some(UpdateState::RollbackStarted)
        && stable.iter().any(|set| has_started || available(set) > 0);
    let settings = annotations.get(CANARY).filter(|_| applies);
    let settings =
        settings.and_then(|text| Canary::parse(&orc_kube::json::from_yaml(text).ok()?).ok());
    match (
        settings,
        rollout.new,
        rollout.new.and_then(|new| state(new)),
    ) {
        (None, Some(new), Some(_)) => set_state(new, &Value::Null, decision),
        (None, ..) => return false,
        (Some(_), None, _) => rollout.create_new(cache, 0, decision),
        (Some(_), Some(_), None) if has_started => return false,
        (Some(settings), Some(new), Some(CANARY_TESTING)) => {
            rejected
                .iter()
                .for_each(|set| resize(rollout, set, 0, decision));
            if let [only] = stable[..] {
                resize(rollout, only, rollout.replicas(), decision);
            }
            let size = (i64::from(rollout.replicas()) * i64::from(settings.weight.0) + 99) / 100;
            resize(rollout, new, i32::try_from(size).unwrap_or(1), decision);
        }
        // The update controller rolls a Swarm service back.
        (Some(_), Some(_), Some(_)) if has_started && update == Some(UpdateState::Updating) => {}
        (Some(_), Some(_), Some(reason)) if has_started => {
            roll_back(rollout, stable[0], reason, decision);
        }
        (Some(_), Some(new), _) => set_state(new, &CANARY_TESTING.into(), decision),
    }
    true
}

fn set_state(set: &Arc<ReplicaSet>, state: &Value, decision: &mut Decision) {
    let target = Ref::new::<ReplicaSet>(set.namespace(), set.name());
    let patch = json!({ "metadata": { "annotations": { CANARY_STATE: state } } });
    decision.push(Action::patch(target, &**set, patch), "canary");
}

fn roll_back(rollout: &Rollout<'_>, stable: &ReplicaSet, reason: &str, decision: &mut Decision) {
    let template = without_hash(stable.spec.as_ref().and_then(|spec| spec.template.as_ref()));
    let patch = json!({ "spec": { "template": merge_patch(&json!(rollout.spec.template), &json!(template)).unwrap_or(json!({})) } });
    let event = EventSpec {
        warning: true,
        reason: "CanaryFailed".into(),
        ..rollout.scaling_event(format!(
            "Rolled back to replica set {}: {reason}",
            stable.name()
        ))
    };
    decision.push_with_event(
        Action::patch(rollout.object_ref.clone(), rollout.deployment, patch),
        "the canary failed",
        event,
    );
}
