//! Lives of pods from their binding to their end.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_host::image::ImageConfig;
use orc_kube::Object;
use orc_kube::kinds::{CONFIG_MAP, LEASE, NODE, POD, SECRET, SERVICE};
use serde_json::{Value, json};

use super::bench::{Bench, NODE_NAME, holds, runs, shell, sleeps};
use crate::tests::sim::chaos::Chaos;

/// The status of a container.
fn container<'p>(pod: &'p Object, name: &str) -> &'p Value {
    let lists = [
        "initContainerStatuses",
        "containerStatuses",
        "ephemeralContainerStatuses",
    ];
    let mut all = lists.iter().flat_map(|list| pod.list(&["status", list]));
    all.find(|status| status["name"] == name)
        .unwrap_or(&Value::Null)
}

/// Why a container waits.
fn waits(pod: &Object, name: &str, reason: &str) -> bool {
    container(pod, name)["state"]["waiting"]["reason"] == reason
}

#[tokio::test(start_paused = true)]
async fn a_pod_runs_and_is_deleted() {
    let bench = Bench::new().await;
    bench
        .pod("one", json!({ "containers": [sleeps("web")] }))
        .await;
    let pod = bench.until("one", |pod| holds(pod, "Ready")).await;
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
    // The binding and one write of its status: nothing was told twice.
    let versions = pod.revision().unwrap().0;
    assert!(holds(&pod, "PodReadyToStartContainers") && versions > 0);
    bench.delete("one", None).await;
    bench.gone("one").await;
    assert_eq!(
        bench.calls(),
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
async fn what_crashes_waits_longer_each_time() {
    let bench = Bench::new().await;
    bench
        .pod("one", json!({ "containers": [shell("web", "exit 3")] }))
        .await;
    let pod = bench
        .until("one", |pod| waits(pod, "web", "CrashLoopBackOff"))
        .await;
    let web = container(&pod, "web");
    assert_eq!(web["restartCount"], 1, "the first restart is at once");
    let last = &web["lastState"]["terminated"];
    assert_eq!(
        (&last["exitCode"], &last["reason"]),
        (&json!(3), &json!("Error"))
    );
    assert_eq!(pod.text(&["status", "phase"]), "Running");
    assert!(!holds(&pod, "Ready"));
    let begun = bench.clock.now();
    bench
        .until("one", |pod| container(pod, "web")["restartCount"] == 4)
        .await;
    let took = bench.clock.now().since(begun).as_secs();
    assert!((69..=71).contains(&took), "10 + 20 + 40 s, not {took}");
    bench.until_told("BackOff Back-off restarting failed").await;
    bench.delete("one", Some(0)).await;
}

#[tokio::test(start_paused = true)]
async fn an_exit_during_the_start_is_not_forgotten() {
    let bench = Bench::new().await;
    let mut web = sleeps("web");
    web["lifecycle"] = json!({ "postStart": { "sleep": { "seconds": 20 } } });
    let spec = json!({ "restartPolicy": "Never", "containers": [web] });
    bench.pod("one", spec).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    bench.host.exit(&bench.container("one"), 0).unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let pod = bench.get("one").await.unwrap();
    assert_eq!(container(&pod, "web")["state"]["terminated"]["exitCode"], 0);
    assert_eq!(pod.text(&["status", "phase"]), "Succeeded");
}

#[tokio::test(start_paused = true)]
async fn a_task_succeeds_or_fails() {
    let bench = Bench::new().await;
    let spec = |script| json!({ "restartPolicy": "Never", "containers": [shell("web", script)] });
    bench.pod("good", spec("echo done")).await;
    bench.pod("bad", spec("exit 1")).await;
    let phase = |phase: &'static str| move |pod: &Object| pod.text(&["status", "phase"]) == phase;
    let good = bench.until("good", phase("Succeeded")).await;
    assert_eq!(
        container(&good, "web")["state"]["terminated"]["reason"],
        "Completed"
    );
    bench.until("bad", phase("Failed")).await;
    // Their addresses are free, their logs are not.
    bench
        .until_calls(|calls| calls.contains(&"remove sandbox good".to_owned()))
        .await;
    assert!(!bench.calls().contains(&"remove good/web#0".to_owned()));
    bench.delete("good", None).await;
    bench.gone("good").await;
    bench
        .until_calls(|calls| calls.contains(&"remove good/web#0".to_owned()))
        .await;
}

/// What `network_mode: service:vpn` and a condition of `depends_on` come to.
#[tokio::test(start_paused = true)]
async fn a_container_waits_until_another_is_healthy() {
    let bench = Bench::new().await;
    let mut vpn = sleeps("vpn");
    vpn["startupProbe"] = json!({ "exec": { "command": ["true"] }, "initialDelaySeconds": 20 });
    let extras = r#"{"of": "vpn", "beside": [{"of": "app", "after": {"vpn": true}}]}"#;
    let pod = json!({
        "metadata": { "name": "one", "annotations": { orc_swarm::keys::EXTRAS: extras } },
        "spec": {
            "nodeName": NODE_NAME,
            "automountServiceAccountToken": false,
            "containers": [vpn, sleeps("app"), sleeps("other")],
        },
    });
    bench.create(&POD, "default", pod).await;
    let pod = bench.until("one", |pod| holds(pod, "Ready")).await;
    let began = |name: &str| -> Time {
        let at = container(&pod, name)["state"]["running"]["startedAt"].as_str();
        at.unwrap().parse().unwrap()
    };
    assert!(began("app").since(began("vpn")).as_secs() >= 20);
    assert!(
        began("other") < began("app"),
        "who waits for nobody goes on"
    );
}

#[tokio::test(start_paused = true)]
async fn what_initialises_comes_first() {
    let bench = Bench::new().await;
    let mut proxy = sleeps("proxy");
    proxy["restartPolicy"] = "Always".into();
    let spec = json!({
        "restartPolicy": "Never",
        "initContainers": [shell("first", "true"), proxy, shell("last", "true")],
        "containers": [shell("web", "echo hi"), shell("other", "true")],
    });
    bench.pod("one", spec).await;
    bench
        .until("one", |pod| pod.text(&["status", "phase"]) == "Succeeded")
        .await;
    let calls = bench.calls();
    let starts: Vec<&str> = calls
        .iter()
        .filter_map(|call| call.strip_prefix("start one/"))
        .collect();
    assert_eq!(starts, ["first#0", "proxy#0", "last#0", "web#0", "other#0"]);
    assert!(
        calls.contains(&"stop one/proxy#0".to_owned()),
        "it ends after them"
    );
}

#[tokio::test(start_paused = true)]
async fn a_killed_agent_leaves_all_as_it_is() {
    let mut bench = Bench::new().await;
    bench
        .pod("one", json!({ "containers": [sleeps("web")] }))
        .await;
    let before = bench.until("one", |pod| holds(pod, "Ready")).await;
    let web = bench.container("one");
    bench.kill().await;
    bench.host.clear_calls();
    bench.start();
    bench
        .pod("two", json!({ "containers": [sleeps("web")] }))
        .await;
    bench.until("two", |pod| holds(pod, "Ready")).await;
    let after = bench.get("one").await.unwrap();
    assert_eq!(before, after, "nothing was written");
    assert!(bench.calls().iter().all(|call| call.contains("two")));
    // What ended meanwhile is seen, too.
    bench.kill().await;
    bench.host.exit(&web, 1).unwrap();
    bench.start();
    bench
        .until("one", |pod| container(pod, "web")["restartCount"] == 1)
        .await;
}

#[tokio::test(start_paused = true)]
async fn pods_of_another_time_are_cleared_away() {
    let mut bench = Bench::new().await;
    bench
        .pod("one", json!({ "containers": [sleeps("web")] }))
        .await;
    bench.until("one", |pod| holds(pod, "Ready")).await;
    bench.kill().await;
    bench.delete("one", Some(0)).await;
    bench
        .pod("one", json!({ "containers": [sleeps("web")] }))
        .await;
    bench.start();
    bench.until("one", |pod| holds(pod, "Ready")).await;
    bench
        .until_calls(|calls| calls.contains(&"remove sandbox one".to_owned()))
        .await;
    let left = orc_host::Sandboxes::list_sandboxes(&bench.host)
        .await
        .unwrap();
    assert_eq!(left.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_started_anew_runs_its_pods_again() {
    let mut bench = Bench::new().await;
    let init = shell("first", "true");
    let spec = json!({ "initContainers": [init], "containers": [sleeps("web")] });
    bench.pod("one", spec).await;
    bench.until("one", |pod| holds(pod, "Ready")).await;
    bench.kill().await;
    bench.host.reboot();
    bench.host.clear_calls();
    bench.start();
    let pod = bench
        .until("one", |pod| {
            holds(pod, "Ready") && container(pod, "web")["restartCount"] == 1
        })
        .await;
    assert_eq!(
        container(&pod, "first")["restartCount"],
        1,
        "it initialised anew"
    );
}

#[tokio::test(start_paused = true)]
async fn probes_decide() {
    let bench = Bench::new().await;
    let mut web = sleeps("web");
    web["readinessProbe"] = json!({ "httpGet": { "port": "http", "path": "/ready" } });
    web["ports"] = json!([{ "name": "http", "containerPort": 8080 }]);
    web["livenessProbe"] = json!({ "tcpSocket": { "port": 8080 }, "periodSeconds": 5 });
    bench.pod("one", json!({ "containers": [web] })).await;
    bench
        .until("one", |pod| container(pod, "web")["started"] == true)
        .await;
    let server = bench.serve("one", 8080, "HTTP/1.1 200 OK\r\n\r\n").await;
    bench.until("one", |pod| holds(pod, "Ready")).await;
    server.abort();
    let pod = bench
        .until("one", |pod| container(pod, "web")["restartCount"] == 1)
        .await;
    assert!(!holds(&pod, "Ready"));
    bench.until_told("Unhealthy Liveness probe failed").await;
    bench
        .until_told("Killing Container web will be restarted")
        .await;
}

#[tokio::test(start_paused = true)]
async fn settings_come_from_the_cluster() {
    let bench = Bench::new().await;
    let map = json!({ "metadata": { "name": "conf" }, "data": { "mode": "fast", "file": "1" } });
    bench.create(&CONFIG_MAP, "default", map).await;
    let service = json!({ "metadata": { "name": "db" }, "spec": { "ports": [{ "port": 5432 }] } });
    bench.create(&SERVICE, "default", service).await;
    let mut web = sleeps("web");
    web["env"] = json!([
        { "name": "MODE", "valueFrom": { "configMapKeyRef": { "name": "conf", "key": "mode" } } },
        { "name": "POD", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } },
        { "name": "KEY", "valueFrom": { "secretKeyRef": { "name": "late", "key": "k" } } },
        { "name": "BOTH", "value": "$(POD)-$(MODE)" },
    ]);
    web["volumeMounts"] = json!([{ "name": "v", "mountPath": "/etc/conf" }]);
    let volume = json!({ "name": "v", "configMap": { "name": "conf" } });
    bench
        .pod("one", json!({ "containers": [web], "volumes": [volume] }))
        .await;
    let pod = bench
        .until("one", |pod| waits(pod, "web", "CreateContainerConfigError"))
        .await;
    let message = &container(&pod, "web")["state"]["waiting"]["message"];
    assert_eq!(message, "secret \"late\" not found");
    let secret = json!({ "metadata": { "name": "late" }, "stringData": { "k": "s3cret" } });
    bench.create(&SECRET, "default", secret).await;
    let pod = bench.until("one", |pod| holds(pod, "Ready")).await;
    let made = orc_host::Containers::inspect_container(&bench.host, &bench.container("one")).await;
    let env = made.unwrap().env;
    for wanted in ["BOTH=one-fast", "KEY=s3cret", "DB_SERVICE_PORT=5432"] {
        assert!(env.iter().any(|one| one == wanted), "{wanted} in {env:?}");
    }
    let volume = format!("k8s_{}_v", pod.uid());
    let file = || bench.host.volume_file(&volume, "file");
    assert_eq!(file().unwrap(), b"1");
    bench
        .patch(
            &CONFIG_MAP,
            "default",
            "conf",
            json!({ "data": { "file": "2" } }),
        )
        .await;
    tokio::time::sleep(std::time::Duration::from_secs(40)).await;
    assert_eq!(file().unwrap(), b"2");
    bench.delete("one", None).await;
    bench.gone("one").await;
    assert_eq!(file(), None);
}

#[tokio::test(start_paused = true)]
async fn images_are_found_or_waited_for() {
    let bench = Bench::new().await;
    let web = |image: &str| {
        let mut web = sleeps("web");
        web["image"] = image.into();
        json!({ "containers": [web] })
    };
    bench
        .host
        .add_remote_image("pulled:1", ImageConfig::default());
    bench.pod("pulls", web("pulled:1")).await;
    bench.pod("missing", web("late:1")).await;
    bench.until("pulls", |pod| holds(pod, "Ready")).await;
    bench
        .until("missing", |pod| waits(pod, "web", "ErrImagePull"))
        .await;
    bench
        .until("missing", |pod| waits(pod, "web", "ImagePullBackOff"))
        .await;
    bench
        .host
        .add_remote_image("late:1", ImageConfig::default());
    bench.until("missing", |pod| holds(pod, "Ready")).await;
    // Another node built this one.
    let node = json!({ "metadata": { "name": "n2" } });
    bench.create(&NODE, "", node).await;
    let images = json!({ "status": { "images": [{ "names": ["built:1"] }] } });
    bench.patch_status(&NODE, "", "n2", images).await;
    bench.pod("travels", web("built:1")).await;
    bench.until("travels", |pod| holds(pod, "Ready")).await;
    let named = |node: Option<&Object>| {
        let images = node.unwrap().list(&["status", "images"]).to_vec();
        images.iter().any(|image| {
            image["names"]
                .as_array()
                .unwrap()
                .contains(&json!("built:1"))
        })
    };
    bench.see(&NODE, "", NODE_NAME, named).await;
}

#[tokio::test(start_paused = true)]
async fn a_deletion_has_its_time() {
    let bench = Bench::new().await;
    let mut web = sleeps("web");
    web["lifecycle"] = json!({ "preStop": { "sleep": { "seconds": 5 } } });
    let spec = json!({ "containers": [web], "terminationGracePeriodSeconds": 60 });
    bench.pod("one", spec.clone()).await;
    bench.pod("two", spec).await;
    for name in ["one", "two"] {
        bench.until(name, |pod| holds(pod, "Ready")).await;
    }
    let begun = bench.clock.now();
    bench.delete("one", None).await;
    bench.gone("one").await;
    let took = bench.clock.now().since(begun).as_secs();
    assert!((5..7).contains(&took), "the hook has its time: {took}");
    let begun = bench.clock.now();
    bench.delete("two", None).await;
    bench.delete("two", Some(1)).await;
    bench.gone("two").await;
    let took = bench.clock.now().since(begun).as_secs();
    assert!(took < 3, "someone does not want to wait: {took}");
}

#[tokio::test(start_paused = true)]
async fn a_deadline_ends_a_pod() {
    let bench = Bench::new().await;
    let spec = json!({ "containers": [sleeps("web")], "activeDeadlineSeconds": 20 });
    bench.pod("one", spec).await;
    let pod = bench
        .until("one", |pod| pod.text(&["status", "phase"]) == "Failed")
        .await;
    assert_eq!(pod.text(&["status", "reason"]), "DeadlineExceeded");
    assert!(runs(&bench.host, "one").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_says_how_it_is() {
    let bench = Bench::new().await;
    let ready = |node: Option<&Object>| node.is_some_and(|node| holds(node, "Ready"));
    let node = bench.see(&NODE, "", NODE_NAME, ready).await.unwrap();
    assert_eq!(node.text(&["status", "capacity", "cpu"]), "2");
    assert_eq!(node.label("kubernetes.io/arch"), Some("amd64"));
    // Someone held it for dead.
    let silent = json!({ "status": { "conditions": [
        { "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown" },
    ] } });
    bench.patch_status(&NODE, "", NODE_NAME, silent).await;
    bench.see(&NODE, "", NODE_NAME, ready).await;
    let lease = bench
        .see(&LEASE, "kube-node-lease", NODE_NAME, |lease| {
            lease.is_some()
        })
        .await
        .unwrap();
    let renewed = |lease: &Object| lease.text(&["spec", "renewTime"]).to_owned();
    let before = renewed(&lease);
    bench
        .see(&LEASE, "kube-node-lease", NODE_NAME, |lease| {
            lease.is_some_and(|lease| renewed(lease) > before)
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn renews_in_each_period_through_a_slow_api_server() {
    let mut bench = Bench::new().await;
    bench.kill().await;
    let mut slow = Chaos::new((*bench.objects).clone(), 0, 0);
    slow.patch_delay = Some(Duration::from_secs(5));
    bench.start_with(Arc::new(slow));
    let version = |lease: &Object| lease.text(&["metadata", "resourceVersion"]).to_owned();
    let (mut last, mut times) = (None, Vec::new());
    for _ in 0..4 {
        let is_new = |lease: Option<&Object>| lease.map(version) != last;
        let lease = bench.see(&LEASE, "kube-node-lease", NODE_NAME, is_new);
        last = lease.await.as_ref().map(version);
        times.push(bench.clock.now());
    }
    assert_eq!(times[3].since(times[0]), Duration::from_secs(6));
}

/// Else it would be missed before its next word.
#[tokio::test(start_paused = true)]
async fn a_quicker_heartbeat_counts_at_once() {
    let bench = Bench::new().await;
    let lasts = |seconds: u64| {
        bench.see(&LEASE, "kube-node-lease", NODE_NAME, move |lease| {
            lease.is_some_and(|lease| lease.as_map()["spec"]["leaseDurationSeconds"] == seconds)
        })
    };
    lasts(8).await;
    let quicker = Duration::from_millis(500);
    bench.heartbeat.send_replace(quicker);
    tokio::time::timeout(quicker, lasts(2)).await.unwrap();
}
