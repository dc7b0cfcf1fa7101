//! The fields of a pod's status, and the node's Events.

use orc_kube::kinds::{CONFIG_MAP, CORE_EVENT, POD};
use orc_kube::{DeleteOptions, ListOptions, Object, Objects as _, Scope, Subresource, Target};
use serde_json::json;

use super::harness::{
    Harness, NODE_NAME, condition, container, container_id, container_with, has_condition,
    is_waiting, shell_container, sleep_container, web_with,
};

async fn events_with_reason(harness: &Harness, reason: &str) -> Vec<Object> {
    let scope = Scope::namespaced(&CORE_EVENT, "default");
    let all = harness.objects.list(&scope, &ListOptions::default()).await;
    let all = all.unwrap().items.into_iter();
    all.filter(|event| event.text(&["reason"]) == reason)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn conditions_carry_the_observed_generation() {
    let harness = Harness::new().await;
    harness.run_pod("one", web_with(json!({}))).await;
    let change = json!({ "spec": { "activeDeadlineSeconds": 60 } });
    harness.patch(&POD, "default", "one", change).await;
    let pod = harness.pod_after("one", 3).await;
    assert_eq!(pod.get(&["status", "observedGeneration"]), 2);
    for kind in [
        "PodScheduled",
        "PodReadyToStartContainers",
        "Initialized",
        "ContainersReady",
        "Ready",
    ] {
        assert!(has_condition(&pod, kind), "{kind}");
        assert_eq!(condition(&pod, kind)["observedGeneration"], 2, "{kind}");
    }
    let pod = harness.wait_for_phase("one", "Failed").await;
    assert_eq!(condition(&pod, "Ready")["reason"], "PodFailed");
    assert!(!has_condition(&pod, "PodReadyToStartContainers"));
    harness
        .wait_for_event("Normal DeadlineExceeded Pod was active")
        .await;
}

#[tokio::test(start_paused = true)]
async fn readiness_gates_hold_back_readiness() {
    let harness = Harness::new().await;
    let mut spec = web_with(json!({}));
    spec["readinessGates"] = json!([{ "conditionType": "a.test/gate" }]);
    harness.create_pod("one", spec).await;
    let pod = harness.pod_after("one", 3).await;
    let ready = condition(&pod, "Ready");
    assert_eq!(ready["reason"], "ReadinessGatesNotReady");
    assert_eq!(
        ready["message"],
        "corresponding condition of pod readiness gate \"a.test/gate\" does not exist."
    );
    for (status, message) in [
        (
            "False",
            json!("the status of pod readiness gate \"a.test/gate\" is not \"True\", but False"),
        ),
        ("True", json!(null)),
    ] {
        let gate =
            json!({ "status": { "conditions": [{ "type": "a.test/gate", "status": status }] } });
        harness.patch_pod("one", Subresource::Status, gate).await;
        let pod = harness.pod_after("one", 1).await;
        let ready = condition(&pod, "Ready");
        assert_eq!(
            (&ready["status"], &ready["message"]),
            (&json!(status), &message)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn status_lists_mounts_and_waits_for_volumes() {
    let harness = Harness::new().await;
    let mounts = json!([{ "name": "v", "mountPath": "/a" }, { "name": "v", "mountPath": "/b", "readOnly": true }]);
    let mut spec = web_with(json!({ "volumeMounts": mounts }));
    spec["volumes"] = json!([{ "name": "v", "configMap": { "name": "late" } }]);
    harness.create_pod("one", spec).await;
    let pod = harness.pod_after("one", 5).await;
    assert_eq!(
        condition(&pod, "PodReadyToStartContainers")["status"],
        "False"
    );
    assert!(is_waiting(&pod, "web", "ContainerCreating"));
    let mut expected = mounts;
    expected[1]["recursiveReadOnly"] = "Disabled".into();
    assert_eq!(container(&pod, "web")["volumeMounts"], expected);
    harness
        .create(
            &CONFIG_MAP,
            "default",
            json!({ "metadata": { "name": "late" } }),
        )
        .await;
    harness
        .wait_for_pod("one", |pod| has_condition(pod, "PodReadyToStartContainers"))
        .await;
}

#[tokio::test(start_paused = true)]
async fn containers_are_sorted_and_their_resources_summed() {
    let harness = Harness::new().await;
    let limited = json!({ "resources": { "limits": { "cpu": "250m", "memory": "32Mi" } } });
    let other = json!({ "resources": { "limits": { "cpu": "750m" } } });
    let spec = json!({
        "initContainers": [shell_container("z", "true"), shell_container("y", "true")],
        "containers": [container_with("b", limited), container_with("a", other)],
    });
    let pod = harness.run_pod("one", spec).await;
    assert_eq!(
        pod.list(&["status", "initContainerStatuses"])[0]["name"],
        "z"
    );
    assert_eq!(pod.list(&["status", "containerStatuses"])[0]["name"], "a");
    assert_eq!(container(&pod, "z")["ready"], true);
    let requests = json!({ "cpu": "1", "memory": "32Mi" });
    assert_eq!(pod.get(&["status", "allocatedResources"]), &requests);
    assert_eq!(
        pod.get(&["status", "resources"]),
        &json!({ "requests": requests, "limits": { "cpu": "1" } })
    );
    assert_eq!(
        harness.pod_after("one", 60).await,
        pod,
        "the status should be stable"
    );
}

#[tokio::test(start_paused = true)]
async fn host_network_pod_has_the_address_of_its_node() {
    let harness = Harness::new().await;
    let mut spec = web_with(json!({ "image": "missing:1" }));
    spec["hostNetwork"] = true.into();
    harness.create_pod("one", spec).await;
    let pod = harness
        .wait_for_pod("one", |pod| container(pod, "web").is_object())
        .await;
    assert_eq!(
        pod.get(&["status", "podIPs"]),
        &json!([{ "ip": "192.0.2.1" }])
    );
}

#[tokio::test(start_paused = true)]
async fn termination_messages_share_twelve_kibibytes() {
    let harness = Harness::new().await;
    let mut logs = shell_container("logs", "echo why; exit 1");
    logs["terminationMessagePolicy"] = "FallbackToLogsOnError".into();
    let containers = [
        sleep_container("web"),
        logs,
        shell_container("quiet", "echo why; exit 1"),
        shell_container("d", "true"),
    ];
    harness
        .create_pod(
            "one",
            json!({ "restartPolicy": "Never", "containers": containers }),
        )
        .await;
    let pod = harness.pod_after("one", 3).await;
    harness
        .host
        .say_last(container_id(&pod, "web"), &"x".repeat(4000))
        .unwrap();
    harness.exit("one", "web", 0).await;
    let pod = harness.wait_for_phase("one", "Failed").await;
    let message = |name| container(&pod, name)["state"]["terminated"]["message"].as_str();
    assert_eq!(message("web").map(str::len), Some(3072));
    assert_eq!((message("logs"), message("quiet")), (Some("why\n"), None));
}

#[tokio::test(start_paused = true)]
async fn image_failures_have_their_own_reasons() {
    for (image, policy, reason, events) in [
        (
            "Not Valid",
            "IfNotPresent",
            "InvalidImageName",
            &["Warning InspectFailed", "Failed Error: InvalidImageName"][..],
        ),
        (
            "missing:1",
            "Never",
            "ErrImageNeverPull",
            &["Warning ErrImageNeverPull Container image \"missing:1\" is not present"],
        ),
        (
            "missing:1",
            "Always",
            "ImagePullBackOff",
            &[
                "spec.containers{web} Normal Pulling",
                "Warning Failed Failed to pull image \"missing:1\"",
                "Warning Failed Error: ErrImagePull",
                "Normal BackOff Back-off pulling image \"missing:1\"",
                "Warning Failed Error: ImagePullBackOff",
                "Warning FailedToRetrieveImagePullSecret Unable to retrieve some image pull secrets (gone)",
            ],
        ),
    ] {
        let harness = Harness::new().await;
        let mut spec = web_with(json!({ "image": image, "imagePullPolicy": policy }));
        spec["initContainers"] = json!([sleep_container("init")]);
        spec["imagePullSecrets"] = json!([{ "name": "gone" }]);
        harness.create_pod("one", spec).await;
        assert!(is_waiting(
            &harness.pod_after("one", 15).await,
            "web",
            "PodInitializing"
        ));
        harness.exit("one", "init", 0).await;
        assert!(
            is_waiting(&harness.pod_after("one", 2).await, "web", reason),
            "{reason}"
        );
        for event in events {
            harness.wait_for_event(event).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn events_name_their_container_and_node() {
    let harness = Harness::new().await;
    harness
        .run_pod(
            "one",
            json!({ "containers": [sleep_container("a"), sleep_container("b")] }),
        )
        .await;
    for name in ["a", "b"] {
        for event in [
            "Pulled Container image \"busybox:1\" already present on machine",
            "Created Container created",
            "Started Container started",
        ] {
            harness
                .wait_for_event(&format!("spec.containers{{{name}}} Normal {event}"))
                .await;
        }
    }
    let event = &events_with_reason(&harness, "Started").await[0];
    assert_eq!(
        event.get(&["source"]),
        &json!({ "component": "kubelet", "host": NODE_NAME })
    );
    assert_eq!(event.text(&["reportingInstance"]), NODE_NAME);
}

#[tokio::test(start_paused = true)]
async fn expired_event_is_recorded_again() {
    let harness = Harness::new().await;
    let probe = json!({ "readinessProbe": { "exec": { "command": ["false"] } } });
    harness.create_pod("one", web_with(probe)).await;
    harness.wait_for_event("Unhealthy").await;
    let event = &events_with_reason(&harness, "Unhealthy").await[0];
    let target = Target::new(&CORE_EVENT, "default", event.name());
    harness
        .objects
        .delete(&target, &DeleteOptions::default())
        .await
        .unwrap();
    harness.pod_after("one", 25).await;
    assert_eq!(events_with_reason(&harness, "Unhealthy").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn pod_is_pending_while_it_initializes_in_a_new_sandbox() {
    let mut harness = Harness::new().await;
    let mut spec = web_with(json!({}));
    spec["initContainers"] = json!([sleep_container("init")]);
    harness.create_pod("one", spec).await;
    harness.exit("one", "init", 0).await;
    harness.wait_for_phase("one", "Running").await;
    harness.kill().await;
    harness.host.reboot();
    harness.start();
    harness.wait_for_phase("one", "Pending").await;
    harness.wait_for_event("Normal SandboxChanged").await;
}
