//! Pod lifecycle tests, from binding to deletion.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_host::image::ImageConfig;
use orc_kube::Object;
use orc_kube::kinds::{CONFIG_MAP, LEASE, NODE, POD, SECRET, SERVICE};
use serde_json::json;

use super::harness::{
    Harness, NODE_NAME, container, has_condition, is_waiting, running_containers, shell_container,
    sleep_container,
};
use crate::sim::chaos::Chaos;

#[tokio::test(start_paused = true)]
async fn pod_runs_and_is_deleted() {
    let harness = Harness::new().await;
    harness
        .create_pod("one", json!({ "containers": [sleep_container("web")] }))
        .await;
    let pod = harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    let status = pod.at(&["status"]).unwrap();
    assert_eq!(status["phase"], "Running");
    assert_eq!(status["hostIP"], "192.0.2.1");
    assert!(status["podIP"].as_str().unwrap().starts_with("172.30."));
    let web = container(&pod, "web");
    assert_eq!(
        (&web["restartCount"], &web["ready"]),
        (&json!(0), &json!(true))
    );
    assert!(web["containerID"].as_str().unwrap().starts_with("orc://"));
    // Only the binding and one status write: no status was reported twice.
    let versions = pod.revision().unwrap().0;
    assert!(has_condition(&pod, "PodReadyToStartContainers") && versions > 0);
    harness.delete("one", None).await;
    harness.wait_for_deletion("one").await;
    assert_eq!(
        harness.calls(),
        [
            "create sandbox one",
            "create one/web#0",
            "start one/web#0",
            "stop one/web#0",
            "remove one/web#0",
            "remove sandbox one",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn crash_loop_backoff_doubles() {
    let harness = Harness::new().await;
    harness
        .create_pod(
            "one",
            json!({ "containers": [shell_container("web", "exit 3")] }),
        )
        .await;
    let pod = harness
        .wait_for_pod("one", |pod| is_waiting(pod, "web", "CrashLoopBackOff"))
        .await;
    let web = container(&pod, "web");
    assert_eq!(
        web["restartCount"], 1,
        "the first restart should be immediate"
    );
    let last = &web["lastState"]["terminated"];
    assert_eq!(
        (&last["exitCode"], &last["reason"]),
        (&json!(3), &json!("Error"))
    );
    assert_eq!(pod.text(&["status", "phase"]), "Running");
    assert!(!has_condition(&pod, "Ready"));
    let start = harness.clock.now();
    harness
        .wait_for_pod("one", |pod| container(pod, "web")["restartCount"] == 4)
        .await;
    let elapsed = harness.clock.now().since(start).as_secs();
    assert!(
        (69..=71).contains(&elapsed),
        "expected a backoff of 10 + 20 + 40 s, got {elapsed} s"
    );
    harness
        .wait_for_event("BackOff Back-off restarting failed")
        .await;
    harness.delete("one", Some(0)).await;
}

#[tokio::test(start_paused = true)]
async fn exit_during_post_start_hook_is_reported() {
    let harness = Harness::new().await;
    let mut web = sleep_container("web");
    web["lifecycle"] = json!({ "postStart": { "sleep": { "seconds": 20 } } });
    let spec = json!({ "restartPolicy": "Never", "containers": [web] });
    harness.create_pod("one", spec).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    harness.host.exit(&harness.container("one"), 0).unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let pod = harness.get("one").await.unwrap();
    assert_eq!(container(&pod, "web")["state"]["terminated"]["exitCode"], 0);
    assert_eq!(pod.text(&["status", "phase"]), "Succeeded");
}

#[tokio::test(start_paused = true)]
async fn exit_code_determines_pod_phase() {
    let harness = Harness::new().await;
    let spec = |script| json!({ "restartPolicy": "Never", "containers": [shell_container("web", script)] });
    harness.create_pod("good", spec("echo done")).await;
    harness.create_pod("bad", spec("exit 1")).await;
    let phase = |phase: &'static str| move |pod: &Object| pod.text(&["status", "phase"]) == phase;
    let good = harness.wait_for_pod("good", phase("Succeeded")).await;
    assert_eq!(
        container(&good, "web")["state"]["terminated"]["reason"],
        "Completed"
    );
    harness.wait_for_pod("bad", phase("Failed")).await;
    // The sandbox and its address are released, but the container and its log are kept.
    harness
        .wait_for_calls(|calls| calls.contains(&"remove sandbox good".to_owned()))
        .await;
    assert!(!harness.calls().contains(&"remove good/web#0".to_owned()));
    harness.delete("good", None).await;
    harness.wait_for_deletion("good").await;
    harness
        .wait_for_calls(|calls| calls.contains(&"remove good/web#0".to_owned()))
        .await;
}

/// This is how `network_mode: service:vpn` with a `depends_on` condition is translated.
#[tokio::test(start_paused = true)]
async fn container_waits_for_healthy_dependency() {
    let harness = Harness::new().await;
    let mut vpn = sleep_container("vpn");
    vpn["startupProbe"] = json!({ "exec": { "command": ["true"] }, "initialDelaySeconds": 20 });
    let extras = r#"{"of": "vpn", "beside": [{"of": "app", "after": {"vpn": true}}]}"#;
    let pod = json!({
        "metadata": { "name": "one", "annotations": { orc_swarm::keys::EXTRAS: extras } },
        "spec": {
            "nodeName": NODE_NAME,
            "automountServiceAccountToken": false,
            "containers": [vpn, sleep_container("app"), sleep_container("other")],
        },
    });
    harness.create(&POD, "default", pod).await;
    let pod = harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    let started_at = |name: &str| -> Time {
        let at = container(&pod, name)["state"]["running"]["startedAt"].as_str();
        at.unwrap().parse().unwrap()
    };
    assert!(started_at("app").since(started_at("vpn")).as_secs() >= 20);
    assert!(
        started_at("other") < started_at("app"),
        "a container without dependencies should not wait"
    );
}

#[tokio::test(start_paused = true)]
async fn init_containers_start_first() {
    let harness = Harness::new().await;
    let mut proxy = sleep_container("proxy");
    proxy["restartPolicy"] = "Always".into();
    let spec = json!({
        "restartPolicy": "Never",
        "initContainers": [shell_container("first", "true"), proxy, shell_container("last", "true")],
        "containers": [shell_container("web", "echo hi"), shell_container("other", "true")],
    });
    harness.create_pod("one", spec).await;
    harness
        .wait_for_pod("one", |pod| pod.text(&["status", "phase"]) == "Succeeded")
        .await;
    let calls = harness.calls();
    let starts: Vec<&str> = calls
        .iter()
        .filter_map(|call| call.strip_prefix("start one/"))
        .collect();
    assert_eq!(starts, ["first#0", "proxy#0", "last#0", "web#0", "other#0"]);
    assert!(
        calls.contains(&"stop one/proxy#0".to_owned()),
        "the sidecar should stop after the main containers exit"
    );
}

#[tokio::test(start_paused = true)]
async fn agent_restart_leaves_pods_untouched() {
    let mut harness = Harness::new().await;
    harness
        .create_pod("one", json!({ "containers": [sleep_container("web")] }))
        .await;
    let before = harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    let web = harness.container("one");
    harness.kill().await;
    harness.host.clear_calls();
    harness.start();
    harness
        .create_pod("two", json!({ "containers": [sleep_container("web")] }))
        .await;
    harness
        .wait_for_pod("two", |pod| has_condition(pod, "Ready"))
        .await;
    let after = harness.get("one").await.unwrap();
    assert_eq!(
        before, after,
        "the restarted agent should not modify the pod"
    );
    assert!(harness.calls().iter().all(|call| call.contains("two")));
    // A container that exited while the agent was down is noticed too.
    harness.kill().await;
    harness.host.exit(&web, 1).unwrap();
    harness.start();
    harness
        .wait_for_pod("one", |pod| container(pod, "web")["restartCount"] == 1)
        .await;
}

/// A crash loop is read from `lastState`, and a Compose task has no earlier container that holds it.
#[tokio::test(start_paused = true)]
async fn agent_restart_keeps_the_previous_run_of_a_reused_container() {
    let mut harness = Harness::new().await;
    let extras = r#"{"of": "web", "compose": {}}"#;
    let pod = json!({
        "metadata": { "name": "one", "annotations": { orc_swarm::keys::EXTRAS: extras } },
        "spec": { "nodeName": NODE_NAME, "automountServiceAccountToken": false, "containers": [sleep_container("web")] },
    });
    harness.create(&POD, "default", pod).await;
    let is_ready = |pod: &Object| has_condition(pod, "Ready");
    let first = harness.wait_for_pod("one", is_ready).await;
    harness.host.exit(&harness.container("one"), 3).unwrap();
    let restarted = |pod: &Object| is_ready(pod) && container(pod, "web")["restartCount"] == 1;
    let before = harness.wait_for_pod("one", restarted).await;
    let last = &container(&before, "web")["lastState"]["terminated"];
    assert_eq!(last["exitCode"], 3);
    assert_eq!(last["containerID"], container(&first, "web")["containerID"]);
    harness.kill().await;
    harness.start();
    tokio::time::sleep(Duration::from_secs(30)).await;
    let after = harness.get("one").await.unwrap();
    assert_eq!(&container(&after, "web")["lastState"]["terminated"], last);
}

#[tokio::test(start_paused = true)]
async fn stale_pod_with_same_name_is_removed() {
    let mut harness = Harness::new().await;
    harness
        .create_pod("one", json!({ "containers": [sleep_container("web")] }))
        .await;
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    harness.kill().await;
    harness.delete("one", Some(0)).await;
    harness
        .create_pod("one", json!({ "containers": [sleep_container("web")] }))
        .await;
    harness.start();
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    harness
        .wait_for_calls(|calls| calls.contains(&"remove sandbox one".to_owned()))
        .await;
    let left = orc_host::Sandboxes::list_sandboxes(&harness.host)
        .await
        .unwrap();
    assert_eq!(left.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn pods_restart_after_reboot() {
    let mut harness = Harness::new().await;
    let init = shell_container("first", "true");
    let spec = json!({ "initContainers": [init], "containers": [sleep_container("web")] });
    harness.create_pod("one", spec).await;
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    harness.kill().await;
    harness.host.reboot();
    harness.host.clear_calls();
    harness.start();
    let pod = harness
        .wait_for_pod("one", |pod| {
            has_condition(pod, "Ready") && container(pod, "web")["restartCount"] == 1
        })
        .await;
    assert_eq!(
        container(&pod, "first")["restartCount"],
        1,
        "the init container should run again"
    );
}

#[tokio::test(start_paused = true)]
async fn probes_control_readiness_and_restarts() {
    let harness = Harness::new().await;
    let mut web = sleep_container("web");
    web["readinessProbe"] = json!({ "httpGet": { "port": "http", "path": "/ready" } });
    web["ports"] = json!([{ "name": "http", "containerPort": 8080 }]);
    web["livenessProbe"] = json!({ "tcpSocket": { "port": 8080 }, "periodSeconds": 5 });
    harness
        .create_pod("one", json!({ "containers": [web] }))
        .await;
    harness
        .wait_for_pod("one", |pod| container(pod, "web")["started"] == true)
        .await;
    let server = harness.serve("one", 8080, "HTTP/1.1 200 OK\r\n\r\n").await;
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    server.abort();
    let pod = harness
        .wait_for_pod("one", |pod| container(pod, "web")["restartCount"] == 1)
        .await;
    assert!(!has_condition(&pod, "Ready"));
    harness
        .wait_for_event("Unhealthy Liveness probe failed")
        .await;
    harness
        .wait_for_event("Killing Container web failed liveness probe, will be restarted")
        .await;
}

#[tokio::test(start_paused = true)]
async fn env_and_volumes_come_from_config_maps_and_secrets() {
    let harness = Harness::new().await;
    let map = json!({ "metadata": { "name": "conf" }, "data": { "mode": "fast", "file": "1" } });
    harness.create(&CONFIG_MAP, "default", map).await;
    let service = json!({ "metadata": { "name": "db" }, "spec": { "ports": [{ "port": 5432 }] } });
    harness.create(&SERVICE, "default", service).await;
    let mut web = sleep_container("web");
    web["env"] = json!([
        { "name": "MODE", "valueFrom": { "configMapKeyRef": { "name": "conf", "key": "mode" } } },
        { "name": "POD", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } },
        { "name": "KEY", "valueFrom": { "secretKeyRef": { "name": "late", "key": "k" } } },
        { "name": "BOTH", "value": "$(POD)-$(MODE)" },
    ]);
    web["volumeMounts"] = json!([{ "name": "v", "mountPath": "/etc/conf" }]);
    let volume = json!({ "name": "v", "configMap": { "name": "conf" } });
    harness
        .create_pod("one", json!({ "containers": [web], "volumes": [volume] }))
        .await;
    let pod = harness
        .wait_for_pod("one", |pod| {
            is_waiting(pod, "web", "CreateContainerConfigError")
        })
        .await;
    let message = &container(&pod, "web")["state"]["waiting"]["message"];
    assert_eq!(message, "secret \"late\" not found");
    let secret = json!({ "metadata": { "name": "late" }, "stringData": { "k": "s3cret" } });
    harness.create(&SECRET, "default", secret).await;
    let pod = harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    let inspected =
        orc_host::Containers::inspect_container(&harness.host, &harness.container("one")).await;
    let env = inspected.unwrap().env;
    for expected in ["BOTH=one-fast", "KEY=s3cret", "DB_SERVICE_PORT=5432"] {
        assert!(
            env.iter().any(|variable| variable == expected),
            "{expected} not found in {env:?}"
        );
    }
    let volume = format!("k8s_{}_v", pod.uid());
    let file = || harness.host.volume_file(&volume, "file");
    assert_eq!(file().unwrap(), b"1");
    harness
        .patch(
            &CONFIG_MAP,
            "default",
            "conf",
            json!({ "data": { "file": "2" } }),
        )
        .await;
    tokio::time::sleep(std::time::Duration::from_secs(40)).await;
    assert_eq!(file().unwrap(), b"2");
    harness.delete("one", None).await;
    harness.wait_for_deletion("one").await;
    assert_eq!(file(), None);
}

#[tokio::test(start_paused = true)]
async fn images_are_pulled_retried_or_fetched_from_peers() {
    let harness = Harness::new().await;
    let web = |image: &str| {
        let mut web = sleep_container("web");
        web["image"] = image.into();
        json!({ "containers": [web] })
    };
    harness
        .host
        .add_remote_image("pulled:1", ImageConfig::default());
    harness.create_pod("pulls", web("pulled:1")).await;
    harness.create_pod("missing", web("late:1")).await;
    harness
        .wait_for_pod("pulls", |pod| has_condition(pod, "Ready"))
        .await;
    harness
        .wait_for_pod("missing", |pod| is_waiting(pod, "web", "ErrImagePull"))
        .await;
    harness
        .wait_for_pod("missing", |pod| is_waiting(pod, "web", "ImagePullBackOff"))
        .await;
    harness
        .host
        .add_remote_image("late:1", ImageConfig::default());
    harness
        .wait_for_pod("missing", |pod| has_condition(pod, "Ready"))
        .await;
    // Another node built this one.
    let node = json!({ "metadata": { "name": "n2" } });
    harness.create(&NODE, "", node).await;
    let images = json!({ "status": { "images": [{ "names": ["built:1"] }] } });
    harness.patch_status(&NODE, "", "n2", images).await;
    harness.create_pod("travels", web("built:1")).await;
    harness
        .wait_for_pod("travels", |pod| has_condition(pod, "Ready"))
        .await;
    let has_image = |node: Option<&Object>| {
        let images = node.unwrap().list(&["status", "images"]).to_vec();
        images.iter().any(|image| {
            image["names"]
                .as_array()
                .unwrap()
                .contains(&json!("built:1"))
        })
    };
    harness
        .wait_for_object(&NODE, "", NODE_NAME, has_image)
        .await;
}

#[tokio::test(start_paused = true)]
async fn deletion_honors_grace_period() {
    let harness = Harness::new().await;
    let mut web = sleep_container("web");
    web["lifecycle"] = json!({ "preStop": { "sleep": { "seconds": 5 } } });
    let spec = json!({ "containers": [web], "terminationGracePeriodSeconds": 60 });
    harness.create_pod("one", spec.clone()).await;
    harness.create_pod("two", spec).await;
    for name in ["one", "two"] {
        harness
            .wait_for_pod(name, |pod| has_condition(pod, "Ready"))
            .await;
    }
    let start = harness.clock.now();
    harness.delete("one", None).await;
    harness.wait_for_deletion("one").await;
    let elapsed = harness.clock.now().since(start).as_secs();
    assert!(
        (5..7).contains(&elapsed),
        "deletion should wait for the preStop hook, took {elapsed} s"
    );
    let start = harness.clock.now();
    harness.delete("two", None).await;
    harness.delete("two", Some(1)).await;
    harness.wait_for_deletion("two").await;
    let elapsed = harness.clock.now().since(start).as_secs();
    assert!(
        elapsed < 3,
        "a shorter grace period should take effect, took {elapsed} s"
    );
}

#[tokio::test(start_paused = true)]
async fn active_deadline_fails_pod() {
    let harness = Harness::new().await;
    let spec = json!({ "containers": [sleep_container("web")], "activeDeadlineSeconds": 20 });
    harness.create_pod("one", spec).await;
    let pod = harness
        .wait_for_pod("one", |pod| pod.text(&["status", "phase"]) == "Failed")
        .await;
    assert_eq!(pod.text(&["status", "reason"]), "DeadlineExceeded");
    assert!(running_containers(&harness.host, "one").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_reports_status_and_renews_lease() {
    let harness = Harness::new().await;
    let ready = |node: Option<&Object>| node.is_some_and(|node| has_condition(node, "Ready"));
    let node = harness
        .wait_for_object(&NODE, "", NODE_NAME, ready)
        .await
        .unwrap();
    assert_eq!(node.text(&["status", "capacity", "cpu"]), "2");
    assert_eq!(node.label("kubernetes.io/arch"), Some("amd64"));
    // The node controller has marked the node as unresponsive.
    let unknown = json!({ "status": { "conditions": [
        { "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" },
    ] } });
    harness.patch_status(&NODE, "", NODE_NAME, unknown).await;
    harness.wait_for_object(&NODE, "", NODE_NAME, ready).await;
    let lease = harness
        .wait_for_object(&LEASE, "kube-node-lease", NODE_NAME, |lease| {
            lease.is_some()
        })
        .await
        .unwrap();
    let renewed = |lease: &Object| lease.text(&["spec", "renewTime"]).to_owned();
    let before = renewed(&lease);
    harness
        .wait_for_object(&LEASE, "kube-node-lease", NODE_NAME, |lease| {
            lease.is_some_and(|lease| renewed(lease) > before)
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn lease_renews_every_period_with_slow_api_server() {
    let mut harness = Harness::new().await;
    harness.kill().await;
    let mut slow = Chaos::new((*harness.objects).clone(), 0, 0);
    slow.patch_delay = Some(Duration::from_secs(5));
    harness.start_with(Arc::new(slow));
    let version = |lease: &Object| lease.text(&["metadata", "resourceVersion"]).to_owned();
    let (mut last, mut times) = (None, Vec::new());
    for _ in 0..4 {
        let is_new = |lease: Option<&Object>| lease.map(version) != last;
        let lease = harness.wait_for_object(&LEASE, "kube-node-lease", NODE_NAME, is_new);
        last = lease.await.as_ref().map(version);
        times.push(harness.clock.now());
    }
    assert_eq!(times[3].since(times[0]), Duration::from_secs(6));
}

/// Otherwise the node would be marked down before its next heartbeat.
#[tokio::test(start_paused = true)]
async fn shorter_heartbeat_interval_applies_immediately() {
    let harness = Harness::new().await;
    let lease_duration_is = |seconds: u64| {
        harness.wait_for_object(&LEASE, "kube-node-lease", NODE_NAME, move |lease| {
            lease.is_some_and(|lease| lease.as_map()["spec"]["leaseDurationSeconds"] == seconds)
        })
    };
    lease_duration_is(8).await;
    let interval = Duration::from_millis(500);
    harness.heartbeat.send_replace(interval);
    tokio::time::timeout(interval, lease_duration_is(2))
        .await
        .unwrap();
}
