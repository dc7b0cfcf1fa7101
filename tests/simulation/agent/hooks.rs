//! Lifecycle hooks, and the order in which a pod's containers stop.

use std::time::Duration;

use orc_kube::kinds::POD;
use serde_json::{Value, json};

use super::harness::{
    Harness, container, container_with, has_condition, is_waiting, sleep_container, web_with,
};

fn pre_stop_sleep(seconds: u32) -> Value {
    json!({ "lifecycle": { "preStop": { "sleep": { "seconds": seconds } } } })
}

fn sidecar(name: &str, mut fields: Value) -> Value {
    fields["restartPolicy"] = "Always".into();
    container_with(name, fields)
}

/// The seconds from now until the pod is gone.
async fn time_to_deletion(harness: &Harness) -> u64 {
    let start = harness.clock.now();
    harness.wait_for_deletion("one").await;
    harness.clock.now().since(start).as_secs()
}

#[tokio::test(start_paused = true)]
async fn http_hook_fails_only_without_a_response() {
    for (scheme, port, restarts, event) in [
        ("HTTP", 80, false, "spec.containers{web} Normal Started"),
        (
            "HTTPS",
            80,
            false,
            "Warning LifecycleHTTPFallback request to HTTPS lifecycle hook 172.30.",
        ),
        (
            "HTTP",
            81,
            true,
            "spec.containers{web} Warning FailedPostStartHook",
        ),
    ] {
        let harness = Harness::new().await;
        let hook = json!({ "postStart": { "httpGet": { "port": port, "scheme": scheme } } });
        let mut spec = web_with(json!({ "lifecycle": hook }));
        spec["initContainers"] = json!([sleep_container("gate")]);
        harness.create_pod("one", spec).await;
        harness.pod_after("one", 3).await;
        let _server = harness
            .serve("one", 80, "HTTP/1.1 404 Not Found\r\n\r\n")
            .await;
        harness.exit("one", "gate", 0).await;
        let pod = harness.pod_after("one", 5).await;
        assert_eq!(
            container(&pod, "web")["restartCount"] != 0,
            restarts,
            "{scheme} {port}"
        );
        harness.wait_for_event(event).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_post_start_stops_the_container_gracefully() {
    let harness = Harness::new().await;
    let failing = json!({ "exec": { "command": ["false"] } });
    let mut spec = web_with(json!({ "lifecycle": { "postStart": failing, "preStop": failing } }));
    spec["restartPolicy"] = "Never".into();
    harness.create_pod("one", spec).await;
    harness.wait_for_phase("one", "Failed").await;
    assert_eq!(harness.calls_of("stop", "one"), ["web#0"]);
    harness
        .wait_for_event("Normal Killing FailedPostStartHook")
        .await;
    harness
        .wait_for_event("spec.containers{web} Warning FailedPreStopHook")
        .await;
}

#[tokio::test(start_paused = true)]
async fn post_start_holds_back_the_pod_but_not_its_deletion() {
    let harness = Harness::new().await;
    let slow = container_with(
        "slow",
        json!({ "lifecycle": { "postStart": { "sleep": { "seconds": 25 } } } }),
    );
    harness
        .create_pod(
            "two",
            json!({ "containers": [slow, sleep_container("next")] }),
        )
        .await;
    harness
        .create_pod("one", json!({ "containers": [slow] }))
        .await;
    let pod = harness.pod_after("one", 5).await;
    assert_eq!(pod.text(&["status", "phase"]), "Pending");
    assert!(is_waiting(&pod, "slow", "ContainerCreating"));
    assert_eq!(harness.calls_of("start", "two"), ["slow#0"]);
    harness.delete("one", None).await;
    assert_eq!(time_to_deletion(&harness).await, 0);
    assert_eq!(harness.calls_of("stop", "one"), ["slow#0"]);
    assert!(has_condition(&harness.pod_after("two", 25).await, "Ready"));
}

#[tokio::test(start_paused = true)]
async fn pre_stop_sleep_ends_with_the_container() {
    let harness = Harness::new().await;
    harness.run_pod("one", web_with(pre_stop_sleep(25))).await;
    harness.delete("one", None).await;
    harness.pod_after("one", 5).await;
    harness.exit("one", "web", 0).await;
    assert_eq!(time_to_deletion(&harness).await, 0);
}

#[tokio::test(start_paused = true)]
async fn all_hooks_start_at_once_and_sidecars_stop_in_reverse_order() {
    let harness = Harness::new().await;
    let failing = json!({ "lifecycle": { "preStop": { "exec": { "command": ["false"] } } } });
    let mut spec = web_with(pre_stop_sleep(15));
    spec["initContainers"] = json!([
        sidecar("first", failing),
        sidecar("second", pre_stop_sleep(20))
    ]);
    harness.run_pod("one", spec).await;
    harness.delete("one", None).await;
    harness
        .wait_for_event("spec.initContainers{first} Warning FailedPreStopHook")
        .await;
    harness
        .wait_for_event("spec.initContainers{second} Normal Killing Stopping container second")
        .await;
    assert!(harness.calls_of("stop", "one").is_empty());
    assert_eq!(time_to_deletion(&harness).await, 19);
    assert_eq!(
        harness.calls_of("stop", "one"),
        ["web#0", "second#0", "first#0"]
    );
}

#[tokio::test(start_paused = true)]
async fn grace_period_bounds_hooks_and_sidecars_still_get_their_signal() {
    let harness = Harness::new().await;
    let mut spec = web_with(pre_stop_sleep(25));
    spec["initContainers"] = json!([sidecar("proxy", json!({}))]);
    harness.run_pod("one", spec).await;
    harness.delete("one", Some(5)).await;
    assert_eq!(time_to_deletion(&harness).await, 5);
    assert_eq!(harness.calls_of("stop", "one").len(), 2);
    assert!(harness.calls_of("kill", "one").is_empty());
}

#[tokio::test(start_paused = true)]
async fn evicted_pod_gets_no_grace_period() {
    let harness = Harness::new().await;
    harness.run_pod("one", web_with(pre_stop_sleep(25))).await;
    let evicted = json!({ "status": { "phase": "Failed", "reason": "Evicted" } });
    harness.patch_status(&POD, "default", "one", evicted).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(harness.calls_of("stop", "one"), ["web#0"]);
}

#[tokio::test(start_paused = true)]
async fn deleted_pod_reports_a_terminal_phase() {
    for (image, reason) in [
        ("busybox:1", "Error"),
        ("missing:1", "ContainerStatusUnknown"),
    ] {
        let harness = Harness::new().await;
        harness
            .create_pod("one", web_with(json!({ "image": image })))
            .await;
        let held = json!({ "metadata": { "finalizers": ["example.com/hold"] } });
        harness.patch(&POD, "default", "one", held).await;
        harness.pod_after("one", 3).await;
        harness.delete("one", None).await;
        let pod = harness.wait_for_phase("one", "Failed").await;
        assert_eq!(
            container(&pod, "web")["state"]["terminated"]["reason"],
            reason
        );
    }
}
