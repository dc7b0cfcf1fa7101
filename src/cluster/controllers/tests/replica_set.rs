//! ReplicaSet controller tests.

use orc_reconcile::operation::Action;

use super::{cache, check, decide, reference};
use crate::control::Controller;
use crate::control::replica_set::ReplicaSetController;

const SETTLED: &str = "status:replicas=2 status:fullyLabeledReplicas=2 status:readyReplicas=2 \
    status:availableReplicas=2 status:observedGeneration=1";

#[test]
fn creates_missing_pods_with_deterministic_names() {
    let state = "
        rs default/web replicas=3
        pod default/web-a owner=rs/web label:app=web phase=Running ready
        pod default/web-b owner=rs/web label:app=web phase=Failed
        pod default/other label:app=other";
    let expected = r#"
        create Pod default/web-f2gtz  (2 of 3 missing)
        create Pod default/web-svhwz  (2 of 3 missing)
        patch ReplicaSet default/web status {"availableReplicas":1,"fullyLabeledReplicas":1,"observedGeneration":1,"readyReplicas":1,"replicas":1,"terminatingReplicas":0}  (pods changed)"#;
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        state,
        expected,
    );
}

#[test]
fn replication_controller_behaves_like_replica_set() {
    let state = "
        rc default/web replicas=1
        pod default/web-a owner=rc/web label:app=web phase=Running ready
        pod default/stray label:app=web phase=Running
        pod default/other label:app=other";
    let expected = r#"
        patch Pod default/stray {"ownerReferences":[{"apiVersion":"v1","blockOwnerDeletion":true,"controller":true,"kind":"ReplicationController","name":"web","uid":"rc-web"}]}  (matches the selector of ReplicationController default/web)
        delete Pod default/stray  (2 active, 1 desired)
        patch ReplicationController default/web status {"availableReplicas":1,"fullyLabeledReplicas":2,"observedGeneration":1,"readyReplicas":1,"replicas":2}  (pods changed)"#;
    check(
        &ReplicaSetController::REPLICATION_CONTROLLERS,
        "rc default/web",
        state,
        expected,
    );
}

/// If the controller is killed or its operations are only partly applied, no pod is created twice.
#[test]
fn reconcile_is_idempotent() {
    let state = "rs default/web replicas=3";
    assert_eq!(
        decide(&ReplicaSetController::REPLICA_SETS, "rs default/web", state),
        decide(&ReplicaSetController::REPLICA_SETS, "rs default/web", state)
    );
    let decision = ReplicaSetController::REPLICA_SETS.decide(
        &cache(state),
        &reference("rs default/web"),
        super::now(),
    );
    let names: Vec<String> = decision
        .operations
        .iter()
        .map(|o| o.actions[0].target().name.clone())
        .collect();
    let [first, second, third, ..] = &names[..] else {
        panic!("expected at least three pods to be created")
    };
    let partial = format!("{state}\n pod default/{second} owner=rs/web label:app=web");
    let again = decide(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        &partial,
    );
    assert!(
        again.contains(first) && again.contains(third) && !again.contains(second),
        "{again}"
    );
    let creates = decision
        .operations
        .iter()
        .filter(|o| matches!(o.actions[0], Action::Create { .. }));
    assert_eq!(creates.count(), 3);
}

#[test]
fn scale_down_deletes_least_valuable_pods_first() {
    let state = "
        rs default/web replicas=2
        pod default/a owner=rs/web label:app=web phase=Running ready=30 node=n1
        pod default/b owner=rs/web label:app=web phase=Running node=n1
        pod default/c owner=rs/web label:app=web phase=Pending
        pod default/d owner=rs/web label:app=web phase=Running ready=10 node=n2
        pod default/e owner=rs/web label:app=web phase=Running ready=20 node=n1";
    let expected = r#"
        delete Pod default/c  (5 active, 2 desired)
        delete Pod default/b  (5 active, 2 desired)
        delete Pod default/e  (5 active, 2 desired)
        patch ReplicaSet default/web status {"availableReplicas":3,"fullyLabeledReplicas":5,"observedGeneration":1,"readyReplicas":3,"replicas":5,"terminatingReplicas":0}  (pods changed)"#;
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        state,
        expected,
    );
}

#[test]
fn steady_state_needs_no_operations() {
    let state = format!(
        "rs default/web replicas=2 {SETTLED}
         pod default/a owner=rs/web label:app=web phase=Running ready
         pod default/b owner=rs/web label:app=web phase=Running ready"
    );
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        &state,
        "",
    );
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/gone",
        &state,
        "",
    );
}

#[test]
fn adopts_matching_pods_and_releases_others() {
    let state = "
        rs default/web replicas=1
        pod default/stray label:app=web phase=Running ready
        pod default/lost owner=rs/web label:app=another phase=Running ready
        pod default/theirs owner=rs/other label:app=web phase=Running ready";
    let expected = r#"
        patch Pod default/lost {"ownerReferences":[]}  (no longer matches the selector of ReplicaSet default/web)
        patch Pod default/stray {"ownerReferences":[{"apiVersion":"apps/v1","blockOwnerDeletion":true,"controller":true,"kind":"ReplicaSet","name":"web","uid":"rs-web"}]}  (matches the selector of ReplicaSet default/web)
        patch ReplicaSet default/web status {"availableReplicas":1,"fullyLabeledReplicas":1,"observedGeneration":1,"readyReplicas":1,"replicas":1,"terminatingReplicas":0}  (pods changed)"#;
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        state,
        expected,
    );
}

#[test]
fn creates_nothing_while_terminating_and_honors_min_ready_seconds() {
    let state = "
        rs default/web replicas=3 leaving finalizer=foregroundDeletion
        pod default/a owner=rs/web label:app=web phase=Running leaving";
    let expected = r#"patch ReplicaSet default/web status {"observedGeneration":1,"terminatingReplicas":1}  (pods changed)"#;
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        state,
        expected,
    );
    let state = "
        rs default/web replicas=1 spec:minReadySeconds=40
        pod default/a owner=rs/web label:app=web phase=Running ready=30";
    let expected = r#"
        patch ReplicaSet default/web status {"fullyLabeledReplicas":1,"observedGeneration":1,"readyReplicas":1,"replicas":1,"terminatingReplicas":0}  (pods changed)
        look again in 10 s"#;
    check(
        &ReplicaSetController::REPLICA_SETS,
        "rs default/web",
        state,
        expected,
    );
}
