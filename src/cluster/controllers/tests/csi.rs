//! Tests of attachment, scheduling and ephemeral claims. The expected steps follow the Kubernetes documentation.

use orc_reconcile::fake::cache;
use orc_scheduler::volume::placement::pod_info_with_volumes;

use super::stateful::steps;
use crate::control::attachment::AttachmentController;
use crate::control::binding::PersistentVolumeController;
use crate::control::pod_claims::PodClaimsController;

const POD: &str =
    r#"pod default/p spec:volumes=[{"name":"v","persistentVolumeClaim":{"claimName":"c"}}]"#;
const BOUND: &str = r#"pvc default/c phase=Bound spec:volumeName=v
    pv v spec:csi={"driver":"d","volumeHandle":"h"} spec:claimRef={"namespace":"default","name":"c","uid":"pvc-c"}"#;
/// `printf hdn1 | sha256sum`
const ON_N1: &str = "csi-8e3bb36fda804646cae96ea9b03b4b77d9b692e45ea0ddda23cccc30a6b1c3fe";

fn attachment() -> String {
    format!("va {ON_N1} spec:attacher=d spec:nodeName=n1 spec:source.persistentVolumeName=v")
}

#[test]
fn a_single_node_volume_has_one_attachment() {
    let attach = |rest: String| steps(&AttachmentController, "pv v", &format!("{BOUND} {rest}"));
    assert_eq!(
        attach(format!("\n{POD} node=n1")),
        format!("create {ON_N1}")
    );
    let elsewhere = format!("\n{POD} node=n2\n{}", attachment());
    assert!(
        attach(format!(r#"spec:accessModes=["ReadWriteMany"]{elsewhere}"#)).starts_with("create")
    );
    for state in [
        format!("{elsewhere} leaving"),
        elsewhere,
        format!("\n{POD}"),
        format!("\n{POD} node=n1 phase=Succeeded"),
        format!("\n{POD} node=n1\ncsidriver d spec:attachRequired=false"),
        format!("spec:claimRef.uid=another\n{POD} node=n1"),
    ] {
        assert_eq!(attach(state.clone()), "", "{state}");
    }
}

#[test]
fn a_mounted_volume_stays_attached() {
    let mounted = r#"node n1 status:volumesInUse=["kubernetes.io/csi/d^h"]"#;
    let since = |status, time| {
        format!(
            r#"{mounted} status:conditions=[{{"type":"Ready","status":"{status}","lastTransitionTime":"2026-01-01T{time}Z"}}]"#
        )
    };
    for (state, detaches) in [
        ("node n1".to_owned(), true),
        (String::new(), true),
        (format!("node n1\n{POD} node=n1 leaving"), false),
        (since("True", "00:00:00"), false),
        (since("Unknown", "00:04:01"), false),
        (since("Unknown", "00:04:00"), true),
        (
            format!("{}\n{POD} node=n1 leaving", since("Unknown", "00:00:00")),
            false,
        ),
        (
            format!("{mounted} taint:node.kubernetes.io/out-of-service:NoExecute"),
            true,
        ),
    ] {
        let steps = steps(
            &AttachmentController,
            "node n1",
            &format!("{BOUND}\n{}\n{state}", attachment()),
        );
        assert_eq!(steps.contains("delete"), detaches, "{state}");
    }
}

#[test]
fn pods_go_where_the_driver_can_serve_them() {
    let nodes = r#"node n0
        node n1 label:zone=a
        node n2 label:zone=b
        csinode n1 spec:drivers=[{"name":"d","nodeID":"1","allocatable":{"count":1}}]
        csinode n2 spec:drivers=[{"name":"d","nodeID":"2"}]"#;
    let new = "pvc default/c spec:storageClassName=d\nsc d :volumeBindingMode=WaitForFirstConsumer";
    let pool = format!(
        "{new}\ncsidriver d spec:storageCapacity=true\ncapacity default/x :storageClassName=d nodeTopology:matchLabels.zone=b"
    );
    let selected = "spec:storageClassName=d annotation:volume.kubernetes.io/selected-node";
    let other = POD.replace("default/p", "default/q");
    for (state, expected) in [
        (BOUND.to_owned(), "n1 n2"),
        (
            format!("{BOUND} spec:csi.driver=e"),
            "needs CSI driver e, which no node has registered",
        ),
        (format!("{BOUND}\n{other} node=n1"), "n1"),
        (format!("{BOUND}\n{other} node=n1 leaving"), "n1 n2"),
        (
            format!("{BOUND}\n{other} node=n1\ncsidriver d spec:attachRequired=false"),
            "n1 n2",
        ),
        (new.to_owned(), "n1 n2"),
        (
            format!("{new} :volumeBindingMode=Immediate"),
            "is not bound",
        ),
        (
            format!(
                r#"{new} :allowedTopologies=[{{"matchLabelExpressions":[{{"key":"zone","values":["a"]}}]}}]"#
            ),
            "n1",
        ),
        (format!("{pool} :capacity=1Gi"), "n2"),
        (
            format!("{pool} :capacity=9Gi :maximumVolumeSize=1G"),
            "exceeds the free storage of every node",
        ),
        (format!("{new}\npvc default/another {selected}=n1"), "n2"),
        (
            format!("{new}\npvc default/c {selected}=n2"),
            "is being provisioned for node n2",
        ),
        (format!("{new}\npvc default/c {selected}=removed"), "n1 n2"),
    ] {
        let cache = cache(&format!("{nodes}\n{POD}\n{state}"));
        let found = pod_info_with_volumes(&cache, cache.pods.get("default", "p").unwrap());
        let found = found.map_or_else(|reason| reason, |info| info.volumes[0].1.join(" "));
        assert_eq!(
            found.trim_start_matches("persistentvolumeclaim \"c\" "),
            expected,
            "{state}"
        );
    }
}

#[test]
fn an_ephemeral_volume_uses_only_its_own_claim() {
    let pod = r#"pod default/p spec:volumes=[{"name":"v","ephemeral":{"volumeClaimTemplate":{"spec":{}}}}]"#;
    let taken = format!("{pod}\npvc default/p-v");
    for (state, expected) in [
        (pod, "create p-v"),
        (&format!("{pod} leaving"), ""),
        (&taken, ""),
    ] {
        assert_eq!(
            steps(&PodClaimsController, "pod default/p", state),
            expected
        );
    }
    let cache = cache(&taken);
    let reason =
        pod_info_with_volumes(&cache, cache.pods.get("default", "p").unwrap()).unwrap_err();
    assert!(reason.ends_with("was not created for this pod"), "{reason}");
}

#[test]
fn a_claim_shows_its_old_size_until_the_node_has_expanded_it() {
    let claim = r#"pvc default/c phase=Bound spec:volumeName=v status:accessModes=["ReadWriteOnce"] status:capacity.storage=1Gi finalizer=kubernetes.io/pvc-protection annotation:pv.kubernetes.io/bind-completed=yes"#;
    let state = format!("{BOUND} spec:capacity.storage=2Gi\n{claim}");
    assert_eq!(
        steps(&PersistentVolumeController, "pvc default/c", &state),
        ""
    );
}
