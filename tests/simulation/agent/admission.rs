//! The checks of a pod that is bound to the node without the scheduler.

use orc_kube::kinds::NODE;
use serde_json::json;

use super::harness::{Harness, NODE_NAME, has_condition, web_with};

#[tokio::test(start_paused = true)]
async fn rejected_pod_fails_with_only_a_reason() {
    let harness = Harness::new().await;
    let mut spec = web_with(json!({}));
    spec["nodeSelector"] = json!({ "zone": "a" });
    harness.create_pod("one", spec).await;
    let pod = harness.pod_after("one", 30).await;
    let mut status = pod.get(&["status"]).clone();
    assert!(
        status
            .as_object_mut()
            .unwrap()
            .remove("startTime")
            .is_some()
    );
    let message =
        "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
    let expected = json!({
        "phase": "Failed", "reason": "NodeAffinity", "message": format!("Pod was rejected: {message}"),
        "qosClass": "BestEffort", "observedGeneration": 1,
    });
    assert_eq!(status, expected);
    assert!(harness.calls().is_empty());
    harness
        .wait_for_event(&format!("Warning NodeAffinity {message}"))
        .await;
}

#[tokio::test(start_paused = true)]
async fn pods_hold_their_requests_until_they_end() {
    let mut harness = Harness::new().await;
    let mut spec = web_with(json!({ "resources": { "requests": { "cpu": "1200m" } } }));
    spec["restartPolicy"] = "Never".into();
    harness.run_pod("one", spec.clone()).await;
    harness.kill().await;
    harness.start();
    harness.create_pod("two", spec.clone()).await;
    let pod = harness.wait_for_phase("two", "Failed").await;
    assert_eq!(pod.text(&["status", "reason"]), "OutOfcpu");
    assert!(
        pod.text(&["status", "message"])
            .contains("cpu, requested: 1200, used: 1200, capacity: ")
    );
    harness.exit("one", "web", 0).await;
    harness.wait_for_phase("one", "Succeeded").await;
    harness.run_pod("three", spec.clone()).await;
    harness.delete("three", Some(0)).await;
    harness.run_pod("four", spec).await;
}

#[tokio::test(start_paused = true)]
async fn running_pod_is_not_admitted_again() {
    let mut harness = Harness::new().await;
    let label = |zone: &str| json!({ "metadata": { "labels": { "zone": zone } } });
    harness.patch(&NODE, "", NODE_NAME, label("a")).await;
    let mut spec = web_with(json!({}));
    spec["nodeSelector"] = json!({ "zone": "a" });
    harness.run_pod("one", spec).await;
    harness.patch(&NODE, "", NODE_NAME, label("b")).await;
    harness.kill().await;
    harness.start();
    assert!(has_condition(&harness.pod_after("one", 30).await, "Ready"));
}
