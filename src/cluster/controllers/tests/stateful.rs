//! Tests of StatefulSets and their volumes. The expected steps follow the Kubernetes documentation.

use orc_reconcile::fake::{cache, reference};
use orc_reconcile::operation::{Action, PatchSubresource};
use orc_scheduler::volume::placement::pod_info_with_volumes;

use super::now;
use crate::control::Controller;
use crate::control::binding::PersistentVolumeController;
use crate::control::stateful_set::StatefulSetController;

/// The writes in the form `create db-0`, excluding those to ControllerRevisions and to the StatefulSet
/// itself.
pub(super) fn steps(controller: &dyn Controller, subject: &str, state: &str) -> String {
    let decision = controller.decide(&cache(state), &reference(subject), now());
    let actions = decision
        .operations
        .iter()
        .flat_map(|operation| &operation.actions);
    let steps = actions.filter_map(|action| {
        let verb = match action {
            _ if matches!(
                action.target().kind.name,
                "ControllerRevision" | "StatefulSet"
            ) =>
            {
                return None;
            }
            Action::Create { .. } => "create",
            Action::Delete { .. } => "delete",
            Action::Patch {
                subresource: PatchSubresource::Status,
                ..
            }
            | Action::IfOwnersAbsent { .. } => "status",
            _ => "patch",
        };
        Some(format!("{verb} {}", action.target().name))
    });
    steps.collect::<Vec<_>>().join(", ")
}

#[test]
fn pods_are_created_and_deleted_in_order() {
    let parallel = "spec:podManagementPolicy=Parallel";
    let rolling = "spec:updateStrategy.type=RollingUpdate";
    let partition = "spec:updateStrategy.rollingUpdate.partition";
    // One letter per ordinal: `r` is ready, `s` starting, `t` terminating, `f` failed, and `-` no pod. All
    // pods have an old revision.
    for (set, pods, expected) in [
        ("replicas=3".to_owned(), "", "create db-0"),
        ("replicas=3".to_owned(), "s", ""),
        ("replicas=3".to_owned(), "r-r", "create db-1"),
        ("replicas=3".to_owned(), "rt", ""),
        ("replicas=2".to_owned(), "fr", "delete db-0"),
        (
            format!("replicas=3 {parallel}"),
            "s",
            "create db-1, create db-2",
        ),
        (
            "replicas=1 spec:ordinals.start=5".to_owned(),
            "r",
            "create db-5",
        ),
        ("replicas=1".to_owned(), "rrr", "delete db-2"),
        ("replicas=1".to_owned(), "rrt", ""),
        ("replicas=1".to_owned(), "srr", ""),
        (
            format!("replicas=1 {parallel}"),
            "rrr",
            "delete db-2, delete db-1",
        ),
        (format!("replicas=3 {rolling}"), "rrr", "delete db-2"),
        (
            format!("replicas=3 {rolling} spec:minReadySeconds=60"),
            "rrr",
            "",
        ),
        (format!("replicas=3 {rolling} {partition}=3"), "rrr", ""),
        (
            format!("replicas=3 {rolling} spec:updateStrategy.rollingUpdate.maxUnavailable=2"),
            "rrr",
            "delete db-2, delete db-1",
        ),
        (
            format!("replicas=2 {rolling} {parallel}"),
            "rs",
            "delete db-1",
        ),
        (
            "replicas=3 spec:updateStrategy.type=OnDelete".to_owned(),
            "rrr",
            "",
        ),
    ] {
        let mut state = format!("node n1\nsts default/db {set}");
        for (ordinal, letter) in pods.char_indices().filter(|(_, letter)| *letter != '-') {
            let status = match letter {
                'r' => "phase=Running ready",
                't' => "phase=Running ready leaving",
                'f' => "phase=Failed",
                _ => "phase=Pending",
            };
            let name = format!("label:statefulset.kubernetes.io/pod-name=db-{ordinal}");
            state +=
                &format!("\npod default/db-{ordinal} owner=sts/db label:app=db {name} {status}");
        }
        assert_eq!(
            steps(&StatefulSetController, "sts default/db", &state),
            expected,
            "{set} {pods}"
        );
    }
}

const CONSUMER_POD: &str =
    r#"pod default/p spec:volumes=[{"name":"v","persistentVolumeClaim":{"claimName":"c"}}]"#;
const LOCAL: &str =
    "node n1\nnode n2\nsc local.orc.dev\npvc default/c spec:storageClassName=local.orc.dev";

#[test]
fn local_volume_waits_for_first_consumer() {
    let claim = |state: &str| steps(&PersistentVolumeController, "pvc default/c", state);
    assert_eq!(claim(&format!("{LOCAL}\n{CONSUMER_POD}")), "");
    assert_eq!(
        claim(&format!("{LOCAL}\n{CONSUMER_POD} node=n2")),
        "create pvc-pvc-c, patch c"
    );
    let nodes = |state: &str| {
        let cache = cache(&format!("{state}\n{CONSUMER_POD}"));
        let pod_info = pod_info_with_volumes(&cache, cache.pods.get("default", "p").unwrap());
        pod_info.map(|pod_info| {
            pod_info
                .volumes
                .into_iter()
                .flat_map(|(_, nodes)| nodes)
                .collect::<Vec<_>>()
                .join(" ")
        })
    };
    assert_eq!(nodes(LOCAL), Ok(String::new()));
    let on_n2 = r#"{"nodeSelectorTerms":[{"matchFields":[{"key":"metadata.name","operator":"In","values":["n2"]}]}]}"#;
    let bound =
        format!("{LOCAL} spec:volumeName=v phase=Bound\npv v spec:nodeAffinity.required={on_n2}");
    assert_eq!(nodes(&bound), Ok("n2".to_owned()));
    assert!(nodes("node n1").unwrap_err().contains("not found"));
    assert!(
        nodes(&format!(r#"{LOCAL} spec:accessModes=["ReadWriteMany"]"#))
            .unwrap_err()
            .contains("cannot be provisioned")
    );
}

#[test]
fn volume_is_deleted_after_its_claim_and_data() {
    let volume = r#"node n1
        pv v label:orc.dev/node=n1 finalizer=kubernetes.io/pv-protection spec:claimRef={"namespace":"default","name":"c","uid":"pvc-c"} spec:persistentVolumeReclaimPolicy=Delete"#;
    for (rest, expected) in [
        ("phase=Bound leaving\npvc default/c", ""),
        ("phase=Bound\npvc default/c uid=another", "status v"),
        ("phase=Released", ""),
        ("phase=Released leaving", ""),
        ("phase=Released status:reason=DataDeleted", "delete v"),
        (
            "phase=Released status:reason=DataDeleted leaving",
            "patch v",
        ),
        (
            "phase=Released leaving spec:persistentVolumeReclaimPolicy=Retain",
            "patch v",
        ),
    ] {
        assert_eq!(
            steps(
                &PersistentVolumeController,
                "pv v",
                &format!("{volume} {rest}")
            ),
            expected,
            "{rest}"
        );
    }
}
