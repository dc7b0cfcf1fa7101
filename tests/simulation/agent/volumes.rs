//! Tests of the volumes of a pod, and of what a node reports about itself.

use std::time::Duration;

use orc_host::Containers as _;
use orc_host::container::Mount;
use orc_kube::kinds::{CONFIG_MAP, NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM};
use orc_kube::{DeleteOptions, Object, Objects as _, Quantity, Target};
use serde_json::{Value, json};

use super::harness::{Harness, NODE_NAME, has_condition, sleep_container};

/// Creates the pod `one`, which mounts each volume at its name.
async fn create_pod(harness: &Harness, volumes: &[Value]) -> Object {
    let mut web = sleep_container("web");
    let mount = |volume: &Value| json!({ "name": volume["name"], "mountPath": volume["name"] });
    web["volumeMounts"] = volumes.iter().map(mount).collect();
    harness
        .create_pod("one", json!({ "containers": [web], "volumes": volumes }))
        .await
}

async fn wait_until_ready(harness: &Harness) {
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
}

async fn ready_node(harness: &Harness) -> Object {
    let ready = |node: Option<&Object>| node.is_some_and(|node| has_condition(node, "Ready"));
    harness
        .wait_for_object(&NODE, "", NODE_NAME, ready)
        .await
        .unwrap()
}

/// The groups of the pod's container, and the mount options of its first volume.
async fn groups_and_options(harness: &Harness) -> (Vec<String>, String) {
    wait_until_ready(harness).await;
    let spec = harness
        .host
        .inspect_container(&harness.container("one"))
        .await
        .unwrap()
        .spec;
    let Mount::Volume { options, .. } = &spec.mounts[0] else {
        panic!("{:?}", spec.mounts);
    };
    (spec.groups.clone(), options["o"].clone())
}

#[tokio::test(start_paused = true)]
async fn missing_source_holds_up_only_its_own_volume() {
    let harness = Harness::new().await;
    let map = |name: &str| json!({ "metadata": { "name": name }, "data": { "file": "1" } });
    harness.create(&CONFIG_MAP, "default", map("b")).await;
    let volumes = ["a", "b"].map(|name| json!({ "name": name, "configMap": { "name": name } }));
    let pod = create_pod(&harness, &volumes).await;
    harness
        .wait_for_event("Warning FailedMount MountVolume.SetUp failed for volume \"a\" : configmap \"a\" not found")
        .await;
    assert!(!has_condition(&harness.get("one").await.unwrap(), "Ready"));
    harness.create(&CONFIG_MAP, "default", map("a")).await;
    wait_until_ready(&harness).await;

    let first = Target::new(&CONFIG_MAP, "default", "a");
    harness
        .objects
        .delete(&first, &DeleteOptions::default())
        .await
        .unwrap();
    harness
        .patch(
            &CONFIG_MAP,
            "default",
            "b",
            json!({ "data": { "file": "2" } }),
        )
        .await;
    tokio::time::sleep(Duration::from_secs(40)).await;
    let file = |volume: &str| {
        harness
            .host
            .volume_file(&format!("k8s_{}_{volume}", pod.uid()), "file")
    };
    assert_eq!(file("a").unwrap(), b"1");
    assert_eq!(file("b").unwrap(), b"2");
}

#[tokio::test(start_paused = true)]
async fn memory_volume_has_the_allocatable_size() {
    let harness = Harness::new().await;
    let node = ready_node(&harness).await;
    let allocatable = Quantity::from_json(node.get(&["status", "allocatable", "memory"])).unwrap();
    create_pod(
        &harness,
        &[json!({ "name": "v", "emptyDir": { "medium": "Memory" } })],
    )
    .await;
    let (_, options) = groups_and_options(&harness).await;
    assert!(
        options.ends_with(&format!(",size={}", allocatable.value())),
        "{options}"
    );
}

#[tokio::test(start_paused = true)]
async fn persistent_volume_adds_its_group_and_mount_options() {
    let harness = Harness::new().await;
    let (modes, size) = (["ReadWriteMany"], json!({ "storage": "1" }));
    let claim = json!({ "metadata": { "name": "data" }, "spec": {
        "accessModes": modes, "resources": { "requests": size }, "storageClassName": "", "volumeName": "share",
    } });
    let claim = harness
        .create(&PERSISTENT_VOLUME_CLAIM, "default", claim)
        .await;
    let volume = json!({
        "metadata": { "name": "share", "annotations": { "pv.beta.kubernetes.io/gid": "777" } },
        "spec": {
            "accessModes": modes, "capacity": size, "mountOptions": ["hard", "nfsvers=4.1"],
            "nfs": { "server": "192.0.2.7", "path": "/" },
            "claimRef": { "namespace": "default", "name": "data", "uid": claim.uid() },
        },
    });
    harness.create(&PERSISTENT_VOLUME, "", volume).await;
    create_pod(
        &harness,
        &[json!({ "name": "v", "persistentVolumeClaim": { "claimName": "data" } })],
    )
    .await;
    let (groups, options) = groups_and_options(&harness).await;
    assert_eq!(groups, ["777"]);
    assert!(options.ends_with(",hard,nfsvers=4.1"), "{options}");
}

#[tokio::test(start_paused = true)]
async fn node_status_is_complete_and_stable() {
    let harness = Harness::new().await;
    let node = ready_node(&harness).await;
    assert!(node.flag(&["status", "features", "supplementalGroupsPolicy"]));
    assert_eq!(
        node.list(&["status", "runtimeHandlers"])[0],
        json!({ "name": "", "features": { "recursiveReadOnlyMounts": true, "userNamespaces": true } })
    );
    assert_eq!(node.text(&["status", "nodeInfo", "kubeProxyVersion"]), "");
    assert_eq!(node.get(&["status", "nodeInfo"]).get("swap"), None);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(
        ready_node(&harness).await.get(&["status"]),
        node.get(&["status"])
    );
}

#[tokio::test(start_paused = true)]
async fn node_records_its_transitions() {
    let harness = Harness::new().await;
    ready_node(&harness).await;
    for (is_cordoned, reason) in [(true, "NodeNotSchedulable"), (false, "NodeSchedulable")] {
        harness
            .patch(
                &NODE,
                "",
                NODE_NAME,
                json!({ "spec": { "unschedulable": is_cordoned } }),
            )
            .await;
        harness
            .wait_for_event(&format!("Normal {reason} Node n1 status is now: {reason}"))
            .await;
    }
    let conditions =
        ["Ready", "MemoryPressure"].map(|kind| json!({ "type": kind, "status": "Unknown" }));
    let before_boot =
        json!({ "status": { "conditions": conditions, "nodeInfo": { "bootID": "earlier" } } });
    harness
        .patch_status(&NODE, "", NODE_NAME, before_boot)
        .await;
    for event in [
        "Normal NodeReady",
        "Normal NodeHasSufficientMemory",
        "Warning Rebooted",
    ] {
        harness.wait_for_event(event).await;
    }
}
