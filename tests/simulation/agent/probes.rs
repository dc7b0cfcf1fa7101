//! Startup, liveness and readiness probes.

use orc_host::Containers as _;
use serde_json::json;

use super::harness::{Harness, container, container_id, has_condition, web_with};

#[tokio::test(start_paused = true)]
async fn exec_probe_expands_literal_variables() {
    let harness = Harness::new().await;
    let web = web_with(json!({
        "env": [
            { "name": "A", "value": "1" },
            { "name": "A", "value": "2" },
            { "name": "POD", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } },
        ],
        "readinessProbe": { "exec": { "command": ["sh", "-c", "echo $(A) [$(POD)] $$(A) $(NO); exit 1"] } },
    }));
    harness.create_pod("one", web).await;
    harness
        .wait_for_event(
            "spec.containers{web} Warning Unhealthy Readiness probe failed: 2 [] $(A) $(NO)",
        )
        .await;
}

#[tokio::test(start_paused = true)]
async fn http_status_decides_readiness() {
    for (response, is_ready, event) in [
        ("HTTP/1.1 204 No Content\r\n\r\n", true, "Started"),
        (
            "HTTP/1.1 404 Not Found\r\n\r\n",
            false,
            "Unhealthy Readiness probe failed: HTTP probe failed with statuscode: 404",
        ),
        (
            "HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n",
            false,
            "stopped after 10 redirects",
        ),
        (
            "HTTP/1.1 302 Found\r\nLocation: http://a.test/\r\nContent-Length: 4\r\n\r\naway",
            true,
            "Warning ProbeWarning Readiness probe warning: Probe terminated redirects, Response body: away",
        ),
    ] {
        let harness = Harness::new().await;
        let probe = json!({ "readinessProbe": { "httpGet": { "port": 80 }, "periodSeconds": 1 } });
        harness.create_pod("one", web_with(probe)).await;
        harness.wait_for_phase("one", "Running").await;
        let _server = harness.serve("one", 80, response).await;
        let pod = harness.pod_after("one", 3).await;
        assert_eq!(has_condition(&pod, "Ready"), is_ready, "{response}");
        harness.wait_for_event(event).await;
    }
}

#[tokio::test(start_paused = true)]
async fn silent_server_times_out() {
    let harness = Harness::new().await;
    let probe = json!({ "readinessProbe": { "httpGet": { "port": 80 }, "periodSeconds": 3, "timeoutSeconds": 2 } });
    harness.create_pod("one", web_with(probe)).await;
    let pod = harness.wait_for_phase("one", "Running").await;
    let web = harness
        .host
        .inspect_container(container_id(&pod, "web"))
        .await;
    let _unanswered = harness.host.listen(&web.unwrap().spec.sandbox.unwrap(), 80);
    harness
        .wait_for_event("probe failed: timed out after 2s")
        .await;
}

#[tokio::test(start_paused = true)]
async fn probe_that_cannot_run_changes_nothing() {
    let harness = Harness::new().await;
    let probe =
        json!({ "livenessProbe": { "tcpSocket": { "port": "typo" }, "failureThreshold": 1 } });
    harness.run_pod("one", web_with(probe)).await;
    let pod = harness.pod_after("one", 60).await;
    assert_eq!(container(&pod, "web")["restartCount"], 0);
    harness
        .wait_for_event("Unhealthy Liveness probe errored and resulted in unknown state")
        .await;
}

#[tokio::test(start_paused = true)]
async fn failures_count_from_the_first_period() {
    for (kind, threshold, delay, stopped_at) in [
        ("liveness", 1, 0, 10),
        ("liveness", 1, 25, 25),
        ("startup", 3, 0, 30),
    ] {
        let harness = Harness::new().await;
        let probe = json!({ "exec": { "command": ["false"] }, "failureThreshold": threshold, "initialDelaySeconds": delay });
        let web = web_with(json!({ format!("{kind}Probe"): probe }));
        harness.create_pod("one", web).await;
        let pod = harness.wait_for_phase("one", "Running").await;
        assert_eq!(container(&pod, "web")["started"], kind == "liveness");
        let start = harness.clock.now();
        harness
            .wait_for_pod("one", |pod| container(pod, "web")["restartCount"] == 1)
            .await;
        assert_eq!(
            harness.clock.now().since(start).as_secs_f64().round(),
            f64::from(stopped_at)
        );
        let event = format!("Killing Container web failed {kind} probe, will be restarted");
        harness.wait_for_event(&event).await;
    }
}

#[tokio::test(start_paused = true)]
async fn terminating_pod_is_probed_only_for_readiness() {
    let harness = Harness::new().await;
    let probe = json!({ "tcpSocket": { "port": 80 }, "periodSeconds": 2 });
    let web = web_with(json!({
        "readinessProbe": probe,
        "livenessProbe": probe,
        "lifecycle": { "preStop": { "sleep": { "seconds": 25 } } },
    }));
    harness.create_pod("one", web).await;
    harness.wait_for_phase("one", "Running").await;
    let server = harness.serve("one", 80, "").await;
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    harness.delete("one", None).await;
    assert!(has_condition(&harness.pod_after("one", 5).await, "Ready"));
    server.abort();
    assert!(!has_condition(&harness.pod_after("one", 15).await, "Ready"));
    assert!(
        harness
            .events()
            .await
            .iter()
            .all(|event| !event.contains("Liveness"))
    );
}

#[tokio::test(start_paused = true)]
async fn probe_has_its_own_grace_period() {
    let harness = Harness::new().await;
    let web = web_with(json!({
        "livenessProbe": { "exec": { "command": ["false"] }, "failureThreshold": 1, "terminationGracePeriodSeconds": 3 },
        "lifecycle": { "preStop": { "sleep": { "seconds": 25 } } },
    }));
    harness.run_pod("one", web).await;
    assert_eq!(
        container(&harness.pod_after("one", 12).await, "web")["restartCount"],
        0
    );
    assert_eq!(
        container(&harness.pod_after("one", 2).await, "web")["restartCount"],
        1
    );
}
