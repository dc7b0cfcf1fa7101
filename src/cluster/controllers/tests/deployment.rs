//! Deployment controller tests.

use super::{check, decide};
use crate::control::deployment::DeploymentController;

const CONTROLLER: DeploymentController = DeploymentController;
const DEPLOY: &str = "deploy default/web";
/// The ReplicaSet of the first revision, with all its pods available.
const OLD_SET: &str = "rs default/web-old app=web hash=old owner=deploy/web age=500 \
    annotation:deployment.kubernetes.io/revision=1 \
    annotation:deployment.kubernetes.io/desired-replicas=4 annotation:deployment.kubernetes.io/max-replicas=5 \
    status:observedGeneration=1";
const NEW_SET: &str = "rs default/web-new app=web hash=new image=web:2 owner=deploy/web age=20 \
    annotation:deployment.kubernetes.io/revision=2 \
    annotation:deployment.kubernetes.io/desired-replicas=4 annotation:deployment.kubernetes.io/max-replicas=5 \
    status:observedGeneration=1";
const REVISION_2: &str = "annotation:deployment.kubernetes.io/revision=2";

#[test]
fn creates_first_replica_set() {
    check(
        &CONTROLLER,
        DEPLOY,
        "deploy default/web replicas=4 annotation:note=x",
        "?first",
    );
}

#[test]
fn rollout_starts_within_max_surge() {
    let state = format!(
        "
        deploy default/web replicas=4 image=web:2 generation=2
        {OLD_SET} replicas=4 status:replicas=4 status:availableReplicas=4"
    );
    check(&CONTROLLER, DEPLOY, &state, "?starts");
}

#[test]
fn scale_down_respects_max_unavailable() {
    // Four desired, with a surge and an unavailability of one. The new pod is not available yet, so three old
    // ones must stay.
    let state = format!(
        "
        deploy default/web replicas=4 image=web:2 generation=2 {REVISION_2}
        {OLD_SET} replicas=4 status:replicas=4 status:availableReplicas=4
        {NEW_SET} replicas=1 status:replicas=1"
    );
    check(&CONTROLLER, DEPLOY, &state, "?shrinks");
    // The removed replica still counts as available in the ReplicaSet's status, which must not cause another
    // scale-down.
    let state = format!(
        "
        deploy default/web replicas=4 image=web:2 generation=2 {REVISION_2}
        {OLD_SET} replicas=3 status:replicas=4 status:availableReplicas=4
        {NEW_SET} replicas=2 status:replicas=2"
    );
    check(&CONTROLLER, DEPLOY, &state, "?not-again");
    // Unavailable old pods are removed first.
    let state = format!(
        "
        deploy default/web replicas=4 image=web:2 generation=2 {REVISION_2}
        {OLD_SET} replicas=4 status:replicas=4 status:availableReplicas=1
        {NEW_SET} replicas=1 status:replicas=1 status:availableReplicas=1"
    );
    check(&CONTROLLER, DEPLOY, &state, "?broken");
}

#[test]
fn completes_rollout() {
    let state = format!("
        deploy default/web replicas=4 image=web:2 generation=2 {REVISION_2} status:observedGeneration=2 \
            status:replicas=5 status:updatedReplicas=4 status:readyReplicas=4 status:availableReplicas=4
        {OLD_SET} replicas=0
        {NEW_SET} replicas=4 status:replicas=4 status:readyReplicas=4 status:availableReplicas=4");
    check(&CONTROLLER, DEPLOY, &state, "?ends");
}

#[test]
fn rollback_reuses_existing_replica_set() {
    let state = format!(
        "
        deploy default/web replicas=4 generation=3 {REVISION_2}
        {OLD_SET} replicas=0
        {NEW_SET} replicas=4 status:replicas=4 status:availableReplicas=4"
    );
    check(&CONTROLLER, DEPLOY, &state, "?back");
}

#[test]
fn scales_proportionally_during_rollout() {
    let state = format!(
        "
        deploy default/web replicas=8 image=web:2 generation=3 {REVISION_2}
        {OLD_SET} replicas=3 status:replicas=3 status:availableReplicas=3
        {NEW_SET} replicas=2 status:replicas=2 status:availableReplicas=1"
    );
    check(&CONTROLLER, DEPLOY, &state, "?proportion");
}

#[test]
fn paused_deployment_still_scales() {
    let state = format!("
        deploy default/web replicas=4 image=web:3 generation=3 paused annotation:deployment.kubernetes.io/revision=1
        {OLD_SET} replicas=4 status:replicas=4 status:readyReplicas=4 status:availableReplicas=4");
    check(&CONTROLLER, DEPLOY, &state, "?paused");
    let scaled = state.replace("replicas=4 image", "replicas=6 image");
    check(&CONTROLLER, DEPLOY, &scaled, "?paused-scaled");
}

#[test]
fn recreate_waits_for_old_pods_to_terminate() {
    let state = format!(
        "
        deploy default/web replicas=2 image=web:2 generation=2 spec:strategy.type=Recreate
        node n1
        {OLD_SET} replicas=2 status:replicas=2 status:availableReplicas=2
        pod default/a owner=rs/web-old phase=Running ready"
    )
    .replace("desired-replicas=4", "desired-replicas=2")
    .replace("max-replicas=5", "max-replicas=2");
    check(&CONTROLLER, DEPLOY, &state, "?recreate-down");
    let state = state.replace(
        "replicas=2 status:replicas=2 status:availableReplicas=2",
        "replicas=0",
    );
    let operations = decide(&CONTROLLER, DEPLOY, &state);
    assert!(!operations.contains("create"), "{operations}");
    let state = state.replace("phase=Running", "phase=Succeeded");
    check(&CONTROLLER, DEPLOY, &state, "?recreate-up");
}

#[test]
fn reports_progress_deadline_exceeded() {
    let state = format!("
        deploy default/web replicas=4 image=web:2 generation=2 {REVISION_2} spec:progressDeadlineSeconds=60 \
            status:observedGeneration=2 status:replicas=5 status:updatedReplicas=2 status:availableReplicas=3 status:readyReplicas=3 \
            status:unavailableReplicas=2 \
            status:conditions=[{{\"type\":\"Progressing\",\"status\":\"True\",\"reason\":\"ReplicaSetUpdated\",\"message\":\"ReplicaSet_\\\"web-new\\\"_is_progressing.\",\"lastUpdateTime\":\"2026-01-01T00:09:30Z\",\"lastTransitionTime\":\"2026-01-01T00:09:00Z\"}},{{\"type\":\"Available\",\"status\":\"True\",\"reason\":\"MinimumReplicasAvailable\",\"message\":\"x\"}}]
        {OLD_SET} replicas=3 status:replicas=3 status:availableReplicas=3 status:readyReplicas=3
        {NEW_SET} replicas=2 status:replicas=2");
    let found = decide(&CONTROLLER, DEPLOY, &state);
    assert!(
        found.ends_with("look again in 30 s") && !found.contains("Exceeded"),
        "{found}"
    );
    let late = state.replace("00:09:30Z", "00:08:30Z");
    check(&CONTROLLER, DEPLOY, &late, "?deadline");
}

#[test]
fn prunes_history_beyond_limit() {
    let old_revision = |name: &str, revision: u32| {
        format!(
            "rs default/{name} app=web hash={name} image=web:{name} owner=deploy/web replicas=0 status:observedGeneration=1 \
         status:replicas=0 annotation:deployment.kubernetes.io/revision={revision}"
        )
    };
    let state = format!("
        deploy default/web replicas=4 generation=9 spec:revisionHistoryLimit=1 annotation:deployment.kubernetes.io/revision=5 \
            status:observedGeneration=9 status:replicas=4 status:updatedReplicas=4 status:availableReplicas=4
        {}
        {}
        {}
        {} replicas=4 status:replicas=4 status:availableReplicas=4",
        old_revision("a", 3), old_revision("b", 2), old_revision("c", 4), OLD_SET.replace("revision=1", "revision=5"));
    check(&CONTROLLER, DEPLOY, &state, "?history");
}

#[test]
fn name_collision_changes_hash() {
    let first = decide(&CONTROLLER, DEPLOY, "deploy default/web replicas=1");
    let name = first.split_whitespace().nth(2).unwrap().to_owned();
    let state = format!("deploy default/web replicas=1\n rs {name} app=other");
    check(&CONTROLLER, DEPLOY, &state, "?collision");
    let next = decide(
        &CONTROLLER,
        DEPLOY,
        &state.replace("replicas=1\n", "replicas=1 status:collisionCount=1\n"),
    );
    assert!(
        next.contains("create ReplicaSet") && !next.contains(&name),
        "{next}"
    );
}
