//! In-place resize: its conditions, Events and restarts.

use orc_host::Sandboxes as _;
use orc_kube::Subresource;
use serde_json::{Value, json};

use super::harness::{Harness, condition, container, web_with};

async fn resize(harness: &Harness, resources: Value) {
    let mut web = json!({ "name": "web" });
    web["resources"] = resources;
    let patch = json!({ "spec": { "containers": [web] } });
    harness.patch_pod("one", Subresource::Resize, patch).await;
}

#[tokio::test(start_paused = true)]
async fn resize_waits_until_the_node_has_room() {
    let mut harness = Harness::new().await;
    let cpu = |amount: &str| json!({ "requests": { "cpu": amount } });
    harness
        .run_pod("one", web_with(json!({ "resources": cpu("100m") })))
        .await;
    harness
        .run_pod("two", web_with(json!({ "resources": cpu("1200m") })))
        .await;
    resize(&harness, cpu("1")).await;
    harness
        .wait_for_event("Warning ResizeDeferred Pod resize Deferred: {")
        .await;
    for _ in 0..2 {
        let pod = harness.pod_after("one", 5).await;
        let pending = condition(&pod, "PodResizePending");
        assert_eq!(
            (&pending["reason"], &pending["observedGeneration"]),
            (&json!("Deferred"), &json!(2))
        );
        assert_eq!(container(&pod, "web")["allocatedResources"]["cpu"], "100m");
        assert!(harness.calls_of("update", "one").is_empty());
        harness.kill().await;
        harness.start();
    }
    harness.delete("two", None).await;
    let pod = harness.pod_after("one", 5).await;
    assert!(condition(&pod, "PodResizePending").is_null());
    assert_eq!(container(&pod, "web")["resources"], cpu("1"));
    assert_eq!(
        pod.get(&["status", "allocatedResources"]),
        &json!({ "cpu": "1" })
    );
    assert_eq!(harness.calls_of("update", "one"), ["web#0"]);
    harness
        .wait_for_event("Normal ResizeStarted Pod resize started: {")
        .await;
    harness
        .wait_for_event("Normal ResizeCompleted Pod resize completed: {")
        .await;
}

#[tokio::test(start_paused = true)]
async fn status_follows_a_new_limit() {
    let harness = Harness::new().await;
    let memory =
        |limit: &str| json!({ "requests": { "memory": "1Mi" }, "limits": { "memory": limit } });
    harness
        .run_pod("one", web_with(json!({ "resources": memory("64Mi") })))
        .await;
    resize(&harness, memory("32Mi")).await;
    let pod = harness.pod_after("one", 2).await;
    assert!(condition(&pod, "PodResizeInProgress").is_null());
    assert_eq!(container(&pod, "web")["resources"], memory("32Mi"));
    assert_eq!(pod.get(&["status", "resources"]), &memory("32Mi"));
}

#[tokio::test(start_paused = true)]
async fn resize_policy_decides_about_a_restart() {
    for (resource, amount, restarts) in [("memory", "32Mi", 1), ("cpu", "200m", 0)] {
        let harness = Harness::new().await;
        let web = web_with(json!({
            "resources": { "requests": { "memory": "16Mi", "cpu": "100m" } },
            "resizePolicy": [{ "resourceName": "memory", "restartPolicy": "RestartContainer" }],
        }));
        harness.run_pod("one", web).await;
        resize(&harness, json!({ "requests": { resource: amount } })).await;
        let pod = harness.pod_after("one", 60).await;
        assert_eq!(container(&pod, "web")["restartCount"], restarts);
        assert_eq!(
            container(&pod, "web")["resources"]["requests"][resource],
            amount
        );
    }
}

#[tokio::test(start_paused = true)]
async fn limit_of_the_pod_is_resized_but_not_below_its_usage() {
    let harness = Harness::new().await;
    let memory =
        |limit: &str| json!({ "requests": { "memory": "1Mi" }, "limits": { "memory": limit } });
    let mut spec = web_with(json!({}));
    spec["resources"] = memory("64Mi");
    harness.run_pod("one", spec).await;
    // A fake container uses 3 MiB.
    for (limit, reason, applied) in [
        ("128Mi", None, 128),
        ("2Mi", Some("Error"), 128),
        ("32Mi", None, 32),
    ] {
        let patch = json!({ "spec": { "resources": memory(limit) } });
        harness.patch_pod("one", Subresource::Resize, patch).await;
        let pod = harness.pod_after("one", 20).await;
        assert_eq!(
            condition(&pod, "PodResizeInProgress")["reason"].as_str(),
            reason
        );
        assert_eq!(
            pod.get(&["status", "resources"]),
            &memory(&format!("{applied}Mi"))
        );
        let sandbox = harness.host.list_sandboxes().await.unwrap().remove(0);
        assert_eq!(
            sandbox.spec.resources.unwrap().memory_bytes,
            Some(applied << 20)
        );
    }
    harness
        .wait_for_event("Warning ResizeError Pod resize error: {")
        .await;
}
