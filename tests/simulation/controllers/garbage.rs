//! Garbage collection, taint eviction and the deletion of namespaces.

use orc_kube::kinds::{self, CONFIG_MAP, NODE, POD, SECRET};

use super::{Cluster, condition, owned_by, yaml};

#[tokio::test]
async fn an_owner_in_another_namespace_is_reported() {
    let mut cluster = Cluster::new().await;
    let owner = cluster
        .create(&CONFIG_MAP, "owner, namespace: default", "")
        .await;
    let references = owned_by(&owner);
    cluster
        .create(&SECRET, &format!("near, {references}"), "")
        .await;
    cluster
        .create(&kinds::CLUSTER_ROLE, &format!("wide, {references}"), "")
        .await;
    cluster.settle().await;
    assert!(!cluster.exists(&SECRET, "near").await);
    assert!(cluster.exists(&kinds::CLUSTER_ROLE, "wide").await);
    for name in ["near", "wide"] {
        assert_eq!(
            cluster.events(name).await,
            "Warning OwnerRefInvalidNamespace"
        );
    }
}

#[tokio::test]
async fn a_dependent_that_was_just_orphaned_is_not_collected() {
    let mut cluster = Cluster::new().await;
    let owner = cluster.create(&CONFIG_MAP, "owner", "").await;
    cluster
        .create(&SECRET, &format!("kept, {}", owned_by(&owner)), "")
        .await;
    cluster.settle().await;
    cluster.delete(&CONFIG_MAP, "owner").await;
    assert!(cluster.driver.apply_pending().await.unwrap());
    let patch = "{metadata: {ownerReferences: null}}";
    cluster.patch(&SECRET, "kept", patch).await.unwrap();
    // The collector decides before it sees the patch.
    for _ in 0..20 {
        cluster.driver.work().await;
    }
    cluster.advance(1).await;
    assert!(cluster.exists(&SECRET, "kept").await);
}

#[tokio::test]
async fn a_pod_of_an_unknown_node_fails_after_a_quarantine() {
    let mut cluster = Cluster::new().await;
    cluster
        .pod("p, finalizers: [a.test/hold]", "nodeName: unknown", "{}")
        .await;
    cluster.advance(39).await;
    assert!(!cluster.get(&POD, "p").await.is_being_deleted());
    cluster.advance(1).await;
    let pod = cluster.get(&POD, "p").await;
    assert!(pod.is_being_deleted());
    assert_eq!(pod.text(&["status", "phase"]), "Failed");
    assert_eq!(condition(&pod, "DisruptionTarget"), "True DeletionByPodGC");
}

#[tokio::test]
async fn a_toleration_runs_from_the_taint_or_the_arrival_of_the_pod() {
    let mut cluster = Cluster::new().await;
    cluster.create(&NODE, "n1", "").await;
    let spec = |more: &str| {
        format!(
            "nodeName: n1, tolerations: [{{key: node.kubernetes.io/unreachable, operator: Exists}}, {more}\
             {{key: repair, operator: Exists, effect: NoExecute, tolerationSeconds: 60}}]"
        )
    };
    cluster.pod("early", &spec(""), "{}").await;
    cluster
        .pod("patient", &spec("{key: repair, operator: Exists}, "), "{}")
        .await;
    cluster.advance(100).await;
    let taint = "{spec: {taints: [{key: repair, effect: NoExecute}]}}";
    cluster.patch(&NODE, "n1", taint).await.unwrap();
    cluster.settle().await;
    cluster.advance(30).await;
    cluster.pod("late", &spec(""), "{}").await;
    for (seconds, expected) in [(29, ""), (1, "early"), (29, "early"), (1, "early late")] {
        cluster.advance(seconds).await;
        let pods = cluster.list(&POD).await;
        let evicted = pods.iter().filter(|pod| pod.is_being_deleted());
        assert_eq!(
            Vec::from_iter(evicted.map(|pod| pod.name())).join(" "),
            expected
        );
    }
    let pod = cluster.get(&POD, "early").await;
    assert_eq!(
        condition(&pod, "DisruptionTarget"),
        "True DeletionByTaintManager"
    );
    assert_eq!(cluster.events("early").await, "Normal TaintManagerEviction");
}

#[tokio::test]
async fn the_root_ca_is_restored() {
    let mut cluster = Cluster::new().await;
    let patch = "{metadata: {annotations: null}, data: {ca.crt: forged, other: x}}";
    cluster
        .patch(&CONFIG_MAP, "kube-root-ca.crt", patch)
        .await
        .unwrap();
    cluster.settle().await;
    let restored = cluster.get(&CONFIG_MAP, "kube-root-ca.crt").await;
    assert_eq!(*restored.get(&["data"]), yaml("{ca.crt: PEM}"));
    assert!(restored.annotation("kubernetes.io/description").is_some());
}

#[tokio::test]
async fn a_terminating_namespace_says_what_remains() {
    let mut cluster = Cluster::new().await;
    for name in ["one", "two"] {
        cluster
            .create(&SECRET, &format!("{name}, finalizers: [a.test/hold]"), "")
            .await;
    }
    cluster.delete(&kinds::NAMESPACE, "a").await;
    cluster.settle().await;
    let namespace = cluster.get(&kinds::NAMESPACE, "a").await;
    for (kind, expected) in [
        (
            "NamespaceDeletionDiscoveryFailure",
            "False ResourcesDiscovered",
        ),
        (
            "NamespaceDeletionGroupVersionParsingFailure",
            "False ParsedGroupVersions",
        ),
        ("NamespaceDeletionContentFailure", "False ContentDeleted"),
        ("NamespaceContentRemaining", "True SomeResourcesRemain"),
        ("NamespaceFinalizersRemaining", "True SomeFinalizersRemain"),
    ] {
        assert_eq!(condition(&namespace, kind), expected);
    }
    let conditions = namespace.list(&["status", "conditions"]);
    assert_eq!(
        conditions[3]["message"],
        "Some resources are remaining: secrets. has 2 resource instances"
    );
    assert_eq!(
        conditions[4]["message"],
        "Some content in the namespace has finalizers remaining: a.test/hold in 2 resource instances"
    );
    for name in ["one", "two"] {
        cluster
            .patch(&SECRET, name, "{metadata: {finalizers: null}}")
            .await
            .unwrap();
    }
    cluster.settle().await;
    assert!(!cluster.exists(&kinds::NAMESPACE, "a").await);
}

#[tokio::test]
async fn a_refused_deletion_holds_up_only_its_object() {
    let mut cluster = Cluster::new().await;
    for name in ["a", "kept", "z"] {
        cluster.create(&SECRET, name, "").await;
    }
    let rules =
        "[{apiGroups: [''], apiVersions: [v1], resources: [secrets], operations: [DELETE]}]";
    let policy = format!(
        "spec: {{matchConstraints: {{resourceRules: {rules}}}, \
         validations: [{{expression: \"oldObject.metadata.name != 'kept'\"}}]}}"
    );
    let binding = &kinds::VALIDATING_BINDING;
    cluster
        .create(&kinds::VALIDATING_POLICY, "keep", &policy)
        .await;
    let spec = "spec: {policyName: keep, validationActions: [Deny]}";
    cluster.create(binding, "keep", spec).await;
    cluster.delete(&kinds::NAMESPACE, "a").await;
    cluster.settle().await;
    cluster.advance(60).await;
    let left = cluster.list(&SECRET).await;
    assert_eq!(Vec::from_iter(left.iter().map(|it| it.name())), ["kept"]);
    let namespace = cluster.get(&kinds::NAMESPACE, "a").await;
    assert_eq!(
        condition(&namespace, "NamespaceDeletionContentFailure"),
        "True ContentDeletionFailed"
    );
    cluster.delete(binding, "keep").await;
    cluster.advance(1000).await;
    assert!(!cluster.exists(&kinds::NAMESPACE, "a").await);
}
