//! Decisions about replica sets.

use super::{cache, check, decide, reference};
use crate::control::Controller;
use crate::control::replica_set::ReplicaSets;
use crate::operation::Action;

const SETTLED: &str = "status:replicas=2 status:fullyLabeledReplicas=2 status:readyReplicas=2 \
    status:availableReplicas=2 status:observedGeneration=1";

#[test]
fn makes_what_is_missing_under_names_that_follow_from_the_set() {
    let state = "
        rs default/web replicas=3
        pod default/web-a owner=rs/web label:app=web phase=Running ready
        pod default/web-b owner=rs/web label:app=web phase=Failed
        pod default/other label:app=other";
    let expected = r#"
        create Pod default/web-f2gtz  (2 of 3 missing)
        create Pod default/web-svhwz  (2 of 3 missing)
        patch ReplicaSet default/web status {"availableReplicas":1,"fullyLabeledReplicas":1,"observedGeneration":1,"readyReplicas":1,"replicas":1}  (pods changed)"#;
    check(&ReplicaSets::RULE, "rs default/web", state, expected);
}

#[test]
fn replication_controllers_are_the_same() {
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
        &ReplicaSets::OF_CONTROLLERS,
        "rc default/web",
        state,
        expected,
    );
}

/// F26: whoever decided is killed, or half of it was done; nobody makes anything twice.
#[test]
fn decides_the_same_again_and_only_what_is_still_missing() {
    let state = "rs default/web replicas=3";
    assert_eq!(
        decide(&ReplicaSets::RULE, "rs default/web", state),
        decide(&ReplicaSets::RULE, "rs default/web", state)
    );
    let decision =
        ReplicaSets::RULE.decide(&cache(state), &reference("rs default/web"), super::now());
    let names: Vec<String> = decision
        .operations
        .iter()
        .map(|o| o.actions[0].target().name.clone())
        .collect();
    let [first, second, third, ..] = &names[..] else {
        panic!("three pods")
    };
    let half = format!("{state}\n pod default/{second} owner=rs/web label:app=web");
    let again = decide(&ReplicaSets::RULE, "rs default/web", &half);
    assert!(
        again.contains(first) && again.contains(third) && !again.contains(second),
        "{again}"
    );
    let made = decision
        .operations
        .iter()
        .filter(|o| matches!(o.actions[0], Action::Create { .. }));
    assert_eq!(made.count(), 3);
}

#[test]
fn deletes_what_can_be_spared_most() {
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
        patch ReplicaSet default/web status {"availableReplicas":3,"fullyLabeledReplicas":5,"observedGeneration":1,"readyReplicas":3,"replicas":5}  (pods changed)"#;
    check(&ReplicaSets::RULE, "rs default/web", state, expected);
}

#[test]
fn has_nothing_to_do_when_all_is_well() {
    let state = format!(
        "rs default/web replicas=2 {SETTLED}
         pod default/a owner=rs/web label:app=web phase=Running ready
         pod default/b owner=rs/web label:app=web phase=Running ready"
    );
    check(&ReplicaSets::RULE, "rs default/web", &state, "");
    check(&ReplicaSets::RULE, "rs default/gone", &state, "");
}

#[test]
fn adopts_what_it_picks_and_lets_go_what_it_does_not() {
    let state = "
        rs default/web replicas=1
        pod default/stray label:app=web phase=Running ready
        pod default/lost owner=rs/web label:app=another phase=Running ready
        pod default/theirs owner=rs/other label:app=web phase=Running ready";
    let expected = r#"
        patch Pod default/lost {"ownerReferences":[]}  (no longer matches the selector of ReplicaSet default/web)
        patch Pod default/stray {"ownerReferences":[{"apiVersion":"apps/v1","blockOwnerDeletion":true,"controller":true,"kind":"ReplicaSet","name":"web","uid":"rs-web"}]}  (matches the selector of ReplicaSet default/web)
        patch ReplicaSet default/web status {"availableReplicas":1,"fullyLabeledReplicas":1,"observedGeneration":1,"readyReplicas":1,"replicas":1}  (pods changed)"#;
    check(&ReplicaSets::RULE, "rs default/web", state, expected);
}

#[test]
fn makes_nothing_while_it_leaves_and_waits_for_readiness_to_last() {
    let state = "
        rs default/web replicas=3 leaving finalizer=foregroundDeletion
        pod default/a owner=rs/web label:app=web phase=Running leaving";
    let expected = r#"patch ReplicaSet default/web status {"observedGeneration":1,"terminatingReplicas":1}  (pods changed)"#;
    check(&ReplicaSets::RULE, "rs default/web", state, expected);
    let state = "
        rs default/web replicas=1 spec:minReadySeconds=40
        pod default/a owner=rs/web label:app=web phase=Running ready=30";
    let expected = r#"
        patch ReplicaSet default/web status {"fullyLabeledReplicas":1,"observedGeneration":1,"readyReplicas":1,"replicas":1}  (pods changed)
        look again in 10 s"#;
    check(&ReplicaSets::RULE, "rs default/web", state, expected);
}
