//! The binding, protection and expansion of PersistentVolumeClaims.

use orc_kube::kinds::{
    NODE, PERSISTENT_VOLUME as VOLUME, PERSISTENT_VOLUME_CLAIM as CLAIM, POD, RESOURCE_QUOTA,
    STORAGE_CLASS,
};
use orc_kube::{ObjectKind, Result};

use super::{Cluster, yaml};

const USES_CLAIM: &str = "volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]";
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// A flow mapping with the fields of `defaults`, as far as `fields` does not replace them.
fn spec(defaults: &str, fields: &str) -> String {
    let mut spec = yaml(&format!("{{accessModes: [ReadWriteOnce], {defaults}}}"));
    for (name, value) in yaml(&format!("{{{fields}}}")).as_object().unwrap() {
        spec[name] = value.clone();
    }
    format!("spec: {spec}")
}

impl Cluster {
    pub(super) async fn try_claim(&self, name: &str, fields: &str) -> Result<orc_kube::Object> {
        let spec = spec("resources: {requests: {storage: 2Gi}}", fields);
        self.try_create(&CLAIM, name, &spec).await
    }

    async fn claim(&mut self, name: &str, fields: &str) {
        self.try_claim(name, fields).await.unwrap();
        self.settle().await;
    }

    async fn volume(&mut self, metadata: &str, fields: &str) {
        let spec = spec("capacity: {storage: 2Gi}, hostPath: {path: /v}", fields);
        self.create(&VOLUME, metadata, &spec).await;
        self.settle().await;
    }

    async fn with_classes() -> Self {
        let cluster = Self::new().await;
        for (name, provisioner) in [
            ("local", "local.orc.dev"),
            ("external", "example.com/disk"),
            ("growing", "example.com/disk, allowVolumeExpansion: true"),
            (
                "late",
                "example.com/disk, volumeBindingMode: WaitForFirstConsumer",
            ),
            ("static", "kubernetes.io/no-provisioner"),
        ] {
            cluster
                .create(&STORAGE_CLASS, name, &format!("provisioner: {provisioner}"))
                .await;
        }
        cluster
    }

    async fn phase(&self, kind: &'static ObjectKind, name: &str) -> String {
        self.get(kind, name)
            .await
            .text(&["status", "phase"])
            .to_owned()
    }

    pub(super) async fn resize(&self, size: &str) -> Result<orc_kube::Object> {
        let patch = format!("{{spec: {{resources: {{requests: {{storage: {size}}}}}}}}}");
        self.patch(&CLAIM, "c", &patch).await
    }
}

#[tokio::test]
async fn an_unbound_claim_says_why() {
    let mut cluster = Cluster::with_classes().await;
    cluster.volume("small", "capacity: {storage: 1Gi}").await;
    cluster
        .volume("taken", "claimRef: {namespace: a, name: other}")
        .await;
    let cases = [
        ("storageClassName: typo", "Warning ProvisioningFailed"),
        ("storageClassName: static", "Warning ProvisioningFailed"),
        (
            "storageClassName: local, accessModes: [ReadWriteMany]",
            "Warning ProvisioningFailed",
        ),
        (
            "storageClassName: local, volumeMode: Block",
            "Warning ProvisioningFailed",
        ),
        ("storageClassName: local", "Normal WaitForFirstConsumer"),
        ("storageClassName: late", "Normal WaitForFirstConsumer"),
        ("storageClassName: external", "Normal ExternalProvisioning"),
        ("storageClassName: ''", "Normal FailedBinding"),
        ("volumeName: small", "Warning VolumeMismatch"),
        ("volumeName: taken", "Warning FailedBinding"),
        ("volumeName: absent", ""),
    ];
    for (number, (fields, expected)) in cases.into_iter().enumerate() {
        let name = format!("c{number}");
        cluster.claim(&name, fields).await;
        assert_eq!(cluster.events(&name).await, expected, "{fields}");
        assert_eq!(cluster.phase(&CLAIM, &name).await, "Pending");
    }
    let external = cluster.get(&CLAIM, "c6").await;
    let provisioner = external.annotation("volume.kubernetes.io/storage-provisioner");
    assert_eq!(provisioner, Some("example.com/disk"));
}

#[tokio::test]
async fn a_claim_gets_a_default_class_that_appears_later() {
    let mut cluster = Cluster::new().await;
    cluster.claim("c", "").await;
    cluster.claim("none", "storageClassName: ''").await;
    let metadata = "new, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}";
    cluster
        .create(&STORAGE_CLASS, metadata, "provisioner: example.com/disk")
        .await;
    cluster.settle().await;
    for (name, class) in [("c", "new"), ("none", "")] {
        assert_eq!(
            cluster
                .get(&CLAIM, name)
                .await
                .text(&["spec", "storageClassName"]),
            class
        );
    }
}

#[tokio::test]
async fn a_claim_gets_the_volume_that_fits_best() {
    let reserved = "claimRef: {namespace: a, name: c}";
    let small_and_reserved = format!("{reserved}, capacity: {{storage: 1Gi}}");
    let both_modes = "accessModes: [ReadWriteOnce, ReadWriteMany]";
    let large = "capacity: {storage: 9Gi}";
    for (v1, v2, claim, expected) in [
        (large, "", "", "v2"),
        (both_modes, large, "", "v2"),
        (
            "",
            &*format!("{reserved}, storageClassName: other"),
            "",
            "v2",
        ),
        ("volumeMode: Block", large, "", "v2"),
        ("volumeAttributesClassName: gold", large, "", "v2"),
        (
            "storageClassName: other",
            "accessModes: [ReadOnlyMany]",
            "",
            "",
        ),
        ("", "", "selector: {matchLabels: {a: b}}", "v2"),
        (
            "",
            "",
            "selector: {matchLabels: {a: b}}, volumeName: v1",
            "v1",
        ),
        (&small_and_reserved, "", "", "v2"),
        (&small_and_reserved, "", "volumeName: v1", "v1"),
    ] {
        let mut cluster = Cluster::new().await;
        cluster.volume("v1", v1).await;
        cluster.volume("v2, labels: {a: b}", v2).await;
        cluster.claim("c", claim).await;
        let found = cluster.get(&CLAIM, "c").await;
        assert_eq!(
            found.text(&["spec", "volumeName"]),
            expected,
            "{v1} | {v2} | {claim}"
        );
        assert_eq!(
            found.text(&["status", "phase"]) == "Bound",
            !expected.is_empty()
        );
    }
}

#[tokio::test]
async fn a_binding_is_recorded_protected_and_repaired() {
    let mut cluster = Cluster::new().await;
    cluster.volume("v", "").await;
    let phase_time = ["status", "lastPhaseTransitionTime"];
    assert_eq!(
        cluster.get(&VOLUME, "v").await.text(&phase_time),
        "2026-01-01T00:00:00Z"
    );
    cluster.advance(5).await;
    cluster.claim("c", "").await;
    let (claim, volume) = (
        cluster.get(&CLAIM, "c").await,
        cluster.get(&VOLUME, "v").await,
    );
    assert_eq!(volume.text(&phase_time), "2026-01-01T00:00:05Z");
    assert_eq!(volume.annotation(BOUND_BY_CONTROLLER), Some("yes"));
    assert_eq!(claim.annotation(BOUND_BY_CONTROLLER), Some("yes"));
    assert_eq!(
        claim.annotation("pv.kubernetes.io/bind-completed"),
        Some("yes")
    );
    let status = "{phase: Bound, accessModes: [ReadWriteOnce], capacity: {storage: 2Gi}}";
    assert_eq!(*claim.get(&["status"]), yaml(status));

    cluster
        .patch(&CLAIM, "c", "{metadata: {finalizers: null}}")
        .await
        .unwrap();
    let patch = "{metadata: {finalizers: null}, spec: {claimRef: null}}";
    cluster.patch(&VOLUME, "v", patch).await.unwrap();
    cluster.settle().await;
    let volume = cluster.get(&VOLUME, "v").await;
    assert_eq!(volume.text(&["spec", "claimRef", "uid"]), claim.uid());
    assert_eq!(volume.finalizers(), ["kubernetes.io/pv-protection"]);
    assert_eq!(
        cluster.get(&CLAIM, "c").await.finalizers(),
        ["kubernetes.io/pvc-protection"]
    );
    assert_eq!(cluster.events("c").await, "");

    cluster.delete(&VOLUME, "v").await;
    cluster.settle().await;
    assert_eq!(cluster.phase(&VOLUME, "v").await, "Bound");
    cluster
        .patch(&VOLUME, "v", "{metadata: {finalizers: null}}")
        .await
        .unwrap();
    cluster.settle().await;
    assert_eq!(
        *cluster.get(&CLAIM, "c").await.get(&["status"]),
        yaml("{phase: Lost}")
    );
    assert_eq!(cluster.events("c").await, "Warning ClaimLost");
}

#[tokio::test]
async fn a_claim_has_only_one_volume() {
    let mut cluster = Cluster::new().await;
    cluster.volume("v", "").await;
    cluster.claim("c", "").await;
    let uid = cluster.get(&CLAIM, "c").await.uid().to_owned();
    let fields = format!(
        "claimRef: {{namespace: a, name: c, uid: '{uid}'}}, persistentVolumeReclaimPolicy: Delete"
    );
    for (name, annotation, phase, claim) in [
        ("manual", "a", "Available", "c"),
        ("automatic", BOUND_BY_CONTROLLER, "Available", ""),
        (
            "provisioned",
            "pv.kubernetes.io/provisioned-by",
            "Released",
            "c",
        ),
    ] {
        cluster
            .volume(
                &format!("{name}, annotations: {{{annotation}: x}}"),
                &fields,
            )
            .await;
        let volume = cluster.get(&VOLUME, name).await;
        assert_eq!(volume.text(&["status", "phase"]), phase, "{name}");
        assert_eq!(volume.text(&["spec", "claimRef", "name"]), claim, "{name}");
    }
    cluster
        .patch(
            &VOLUME,
            "v",
            "{spec: {claimRef: {name: other, uid: other}}}",
        )
        .await
        .unwrap();
    cluster.settle().await;
    assert_eq!(cluster.phase(&CLAIM, "c").await, "Lost");
    assert!(
        cluster
            .events("c")
            .await
            .starts_with("Warning ClaimMisbound")
    );
}

#[tokio::test]
async fn a_released_volume_follows_its_reclaim_policy() {
    for (policy, phase, events) in [
        ("Retain", "Released", ""),
        ("Delete", "Failed", "Warning VolumeFailedDelete"),
        ("Recycle", "Failed", "Warning VolumeFailedRecycle"),
    ] {
        let mut cluster = Cluster::new().await;
        cluster
            .volume("v", &format!("persistentVolumeReclaimPolicy: {policy}"))
            .await;
        cluster.claim("c", "").await;
        cluster.delete(&CLAIM, "c").await;
        cluster.settle().await;
        assert_eq!(cluster.phase(&VOLUME, "v").await, phase);
        assert_eq!(cluster.events("v").await, events);
        cluster
            .patch(&VOLUME, "v", "{spec: {claimRef: null}}")
            .await
            .unwrap();
        cluster.settle().await;
        assert_eq!(cluster.phase(&VOLUME, "v").await, "Available");
    }
}

#[tokio::test]
async fn a_local_claim_is_provisioned_expanded_and_protected() {
    let mut cluster = Cluster::with_classes().await;
    cluster.create(&NODE, "n1", "").await;
    cluster.pod("waiting", USES_CLAIM, "{}").await;
    cluster.claim("c", "storageClassName: local").await;
    assert_eq!(cluster.events("c").await, "Normal WaitForPodScheduled");
    cluster
        .pod("p", &format!("nodeName: n1, {USES_CLAIM}"), "{}")
        .await;
    cluster.settle().await;
    assert!(
        cluster
            .events("c")
            .await
            .starts_with("Normal ProvisioningSucceeded")
    );
    cluster.resize("3Gi").await.unwrap();
    cluster.settle().await;
    assert_eq!(
        cluster
            .get(&CLAIM, "c")
            .await
            .text(&["status", "capacity", "storage"]),
        "3Gi"
    );

    cluster.set_status(&POD, "p", "{phase: Succeeded}").await;
    cluster.delete(&CLAIM, "c").await;
    cluster.settle().await;
    assert!(cluster.exists(&CLAIM, "c").await);
    cluster.delete(&POD, "p").await;
    cluster.settle().await;
    assert!(!cluster.exists(&CLAIM, "c").await);
}

#[tokio::test]
async fn only_a_bound_claim_of_an_expandable_class_grows() {
    for (class, is_bound, code) in [
        ("growing", true, None),
        ("growing", false, Some(422)),
        ("external", true, Some(403)),
        ("''", true, Some(403)),
    ] {
        let mut cluster = Cluster::with_classes().await;
        let class = format!("storageClassName: {class}");
        if is_bound {
            cluster.volume("v", &class).await;
        }
        cluster.claim("c", &class).await;
        let refusal = cluster.resize("3Gi").await.err();
        assert_eq!(refusal.map(|status| status.code()), code, "{class}");
        cluster.settle().await;
        assert_eq!(
            cluster.events("c").await == "Normal ExternalExpanding",
            code.is_none()
        );
    }
}

#[tokio::test]
async fn a_pod_hears_why_it_has_no_ephemeral_claim() {
    let mut cluster = Cluster::new().await;
    cluster.claim("taken-v", "").await;
    cluster
        .create(
            &RESOURCE_QUOTA,
            "q",
            "spec: {hard: {persistentvolumeclaims: 1}}",
        )
        .await;
    let template = spec("resources: {requests: {storage: 1Gi}}", "");
    let volumes =
        format!("volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{{template}}}}}}}]");
    for name in ["taken", "refused"] {
        cluster.pod(name, &volumes, "{}").await;
        cluster.settle().await;
        cluster.advance(1).await;
        assert!(
            cluster
                .events(name)
                .await
                .starts_with("Warning FailedBinding"),
            "{name}"
        );
    }
}
