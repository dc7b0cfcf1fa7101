//! Restart policies and rules, of main, init and ephemeral containers.

use orc_host::Containers as _;
use orc_host::container::RemoveOptions;
use orc_host::image::ImageConfig;
use orc_kube::kinds::POD;
use orc_kube::{Object, Subresource};
use serde_json::{Value, json};

use super::harness::{
    Harness, condition, container, container_id, container_with, has_condition, is_waiting,
    shell_container, sleep_container, web_with,
};

fn rule(action: &str, operator: &str, code: i32) -> Value {
    json!({ "action": action, "exitCodes": { "operator": operator, "values": [code] } })
}

fn phase(pod: &Object) -> &str {
    pod.text(&["status", "phase"])
}

#[tokio::test(start_paused = true)]
async fn policy_and_rules_decide_after_an_exit() {
    let (on_42, unless_1) = (rule("Restart", "In", 42), rule("Restart", "NotIn", 1));
    for (list, of_pod, own, rules, code, restarts, expected) in [
        ("containers", "Always", None, vec![], 0, 1, "Running"),
        ("containers", "OnFailure", None, vec![], 0, 0, "Succeeded"),
        ("containers", "OnFailure", None, vec![], 1, 1, "Running"),
        (
            "containers",
            "Always",
            Some("Never"),
            vec![],
            1,
            0,
            "Failed",
        ),
        (
            "containers",
            "Never",
            Some("Always"),
            vec![],
            0,
            1,
            "Running",
        ),
        (
            "containers",
            "Never",
            Some("Never"),
            vec![&on_42],
            42,
            1,
            "Running",
        ),
        (
            "containers",
            "Never",
            Some("Never"),
            vec![&on_42, &unless_1],
            1,
            0,
            "Failed",
        ),
        ("initContainers", "Always", None, vec![], 1, 1, "Pending"),
        ("initContainers", "Never", None, vec![], 1, 0, "Failed"),
        (
            "initContainers",
            "Always",
            Some("Never"),
            vec![],
            1,
            0,
            "Failed",
        ),
        (
            "initContainers",
            "Never",
            Some("Never"),
            vec![&unless_1],
            0,
            0,
            "Running",
        ),
        (
            "initContainers",
            "Never",
            Some("Always"),
            vec![],
            0,
            1,
            "Running",
        ),
    ] {
        let harness = Harness::new().await;
        let mut spec = web_with(json!({}));
        spec["restartPolicy"] = of_pod.into();
        let fields = json!({ "restartPolicy": own, "restartPolicyRules": rules });
        spec[list] = json!([container_with("c", fields)]);
        harness.create_pod("one", spec.clone()).await;
        harness.exit("one", "c", code).await;
        let pod = harness.pod_after("one", 5).await;
        let found = (&container(&pod, "c")["restartCount"], phase(&pod));
        assert_eq!(found, (&json!(restarts), expected), "{code}: {spec}");
    }
}

#[tokio::test(start_paused = true)]
async fn policy_decides_after_a_failed_probe() {
    for (of_pod, own, restarts) in [
        ("Always", Some("Never"), 0),
        ("Never", None, 0),
        ("Never", Some("OnFailure"), 1),
    ] {
        let harness = Harness::new().await;
        let probe = json!({ "exec": { "command": ["false"] }, "failureThreshold": 1 });
        let mut spec = web_with(json!({ "restartPolicy": own, "livenessProbe": probe }));
        spec["restartPolicy"] = of_pod.into();
        harness.run_pod("one", spec).await;
        let pod = harness.pod_after("one", 15).await;
        assert_eq!(
            container(&pod, "web")["restartCount"],
            restarts,
            "{of_pod} {own:?}"
        );
        assert_eq!(phase(&pod) == "Failed", restarts == 0);
    }
}

/// A pod whose container `trigger` restarts all containers on any failure.
fn restartable_pod(trigger: &str) -> Value {
    let with = |name: &str, policy: &str| {
        let rules =
            Vec::from_iter((name == trigger).then(|| rule("RestartAllContainers", "NotIn", 0)));
        container_with(
            name,
            json!({ "restartPolicy": policy, "restartPolicyRules": rules }),
        )
    };
    json!({
        "restartPolicy": "Never",
        "initContainers": [shell_container("init", "true"), with("proxy", "Always")],
        "containers": [with("web", "Never"), shell_container("done", "true")],
    })
}

#[tokio::test(start_paused = true)]
async fn rule_restarts_all_containers_in_place() {
    for (trigger, is_agent_restarted) in [("web", false), ("proxy", false), ("web", true)] {
        let mut harness = Harness::new().await;
        harness.create_pod("one", restartable_pod(trigger)).await;
        let before = harness.pod_after("one", 5).await;
        assert_eq!(
            condition(&before, "AllContainersRestarting")["status"],
            "False"
        );
        harness.host.clear_calls();
        harness.exit("one", trigger, 3).await;
        let pod = harness
            .wait_for_pod("one", |pod| {
                is_waiting(pod, "web", "RestartingAllContainers")
            })
            .await;
        assert!(has_condition(&pod, "Initialized") && phase(&pod) != "Failed");
        if is_agent_restarted {
            harness.kill().await;
            harness.start();
        }
        let pod = harness.pod_after("one", 10).await;
        assert_eq!(
            harness.calls_of("start", "one"),
            ["init#1", "proxy#1", "web#1", "done#1"],
            "{trigger}"
        );
        let web = container(&pod, "web");
        assert!(web["state"]["running"].is_object());
        assert_eq!(
            web["lastState"]["terminated"]["reason"],
            "RestartingAllContainers"
        );
        assert_eq!(
            pod.get(&["status", "podIP"]),
            before.get(&["status", "podIP"])
        );
        assert!(!has_condition(&pod, "AllContainersRestarting"));
        // The exit code of a sidecar that is stopped with its pod restarts nothing.
        harness.exit("one", "web", 0).await;
        let pod = harness.wait_for_phase("one", "Succeeded").await;
        assert_eq!(
            condition(&pod, "AllContainersRestarting")["reason"],
            "PodCompleted"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn first_matching_rule_wins() {
    let harness = Harness::new().await;
    let rules = [
        rule("Restart", "In", 3),
        rule("RestartAllContainers", "In", 3),
    ];
    let web = container_with(
        "web",
        json!({ "restartPolicy": "Never", "restartPolicyRules": rules }),
    );
    harness
        .run_pod(
            "one",
            json!({ "containers": [web, sleep_container("other")] }),
        )
        .await;
    harness.exit("one", "web", 3).await;
    harness.pod_after("one", 5).await;
    assert_eq!(
        harness.calls_of("start", "one"),
        ["web#0", "other#0", "web#1"]
    );
}

#[tokio::test(start_paused = true)]
async fn new_image_applies_at_once() {
    let crashing = json!({ "command": ["false"] });
    for (policy, fields) in [
        ("Never", json!({})),
        ("Always", crashing),
        ("Always", json!({ "image": "missing:1" })),
    ] {
        let harness = Harness::new().await;
        harness.host.add_image("busybox:2", ImageConfig::default());
        let mut spec = web_with(fields);
        spec["restartPolicy"] = policy.into();
        harness.create_pod("one", spec).await;
        let pod = harness.pod_after("one", 160).await;
        let starts = harness.calls_of("start", "one").len();
        let mut containers = pod.get(&["spec", "containers"]).clone();
        containers[0]["image"] = "busybox:2".into();
        harness
            .patch(
                &POD,
                "default",
                "one",
                json!({ "spec": { "containers": containers } }),
            )
            .await;
        let pod = harness.pod_after("one", 2).await;
        assert_eq!(
            harness.calls_of("start", "one").len(),
            starts + 1,
            "{containers}"
        );
        assert_eq!(container(&pod, "web")["image"], "busybox:2");
    }
}

#[tokio::test(start_paused = true)]
async fn running_init_container_keeps_its_image() {
    let harness = Harness::new().await;
    harness.host.add_image("busybox:2", ImageConfig::default());
    let mut spec = web_with(json!({}));
    spec["initContainers"] = json!([sleep_container("init")]);
    harness.create_pod("one", spec).await;
    let mut containers = harness
        .pod_after("one", 3)
        .await
        .get(&["spec", "initContainers"])
        .clone();
    containers[0]["image"] = "busybox:2".into();
    harness
        .patch(
            &POD,
            "default",
            "one",
            json!({ "spec": { "initContainers": containers } }),
        )
        .await;
    let pod = harness.pod_after("one", 5).await;
    assert_eq!(harness.calls_of("start", "one"), ["init#0"]);
    let init = container(&pod, "init");
    assert_eq!(
        (&init["image"], &init["ready"]),
        (&json!("busybox:1"), &json!(false))
    );
}

#[tokio::test(start_paused = true)]
async fn backoff_message_has_a_go_duration() {
    let harness = Harness::new().await;
    harness
        .create_pod("one", web_with(json!({ "command": ["false"] })))
        .await;
    let pod = harness.pod_after("one", 100).await;
    let message = container(&pod, "web")["state"]["waiting"]["message"]
        .as_str()
        .unwrap();
    assert!(
        message.starts_with("back-off 1m20s restarting failed container=web pod=one_default("),
        "{message}"
    );
    harness
        .wait_for_event("spec.containers{web} Warning BackOff")
        .await;
}

#[tokio::test(start_paused = true)]
async fn removed_container_counts_as_a_run() {
    for (policy, restarts, expected) in [("Always", 1, "Running"), ("Never", 0, "Failed")] {
        let harness = Harness::new().await;
        let mut spec = web_with(json!({}));
        spec["restartPolicy"] = policy.into();
        let pod = harness.run_pod("one", spec).await;
        let force = RemoveOptions {
            force: true,
            volumes: false,
        };
        harness
            .host
            .remove_container(container_id(&pod, "web"), force)
            .await
            .unwrap();
        let pod = harness.pod_after("one", 5).await;
        assert_eq!(
            (&container(&pod, "web")["restartCount"], phase(&pod)),
            (&json!(restarts), expected)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn sidecar_holds_back_later_containers_until_it_has_started() {
    let harness = Harness::new().await;
    let probe = json!({ "exec": { "command": ["true"] }, "initialDelaySeconds": 20 });
    let unready = json!({ "exec": { "command": ["false"] } });
    let mut spec = web_with(json!({}));
    let fields =
        json!({ "restartPolicy": "Always", "startupProbe": probe, "readinessProbe": unready });
    spec["initContainers"] = json!([container_with("proxy", fields)]);
    harness.create_pod("one", spec).await;
    let pod = harness.pod_after("one", 15).await;
    assert!(is_waiting(&pod, "web", "PodInitializing"));
    assert_eq!(
        condition(&pod, "Initialized")["message"],
        "containers with incomplete status: [proxy]"
    );
    let pod = harness.pod_after("one", 10).await;
    assert_eq!(phase(&pod), "Running");
    assert_eq!(
        condition(&pod, "Ready")["message"],
        "containers with unready status: [proxy]"
    );
}

#[tokio::test(start_paused = true)]
async fn ephemeral_container_runs_once_and_is_never_ready() {
    let harness = Harness::new().await;
    harness.run_pod("one", web_with(json!({}))).await;
    let debug = json!({ "spec": { "ephemeralContainers": [sleep_container("debug")] } });
    harness
        .patch_pod("one", Subresource::EphemeralContainers, debug)
        .await;
    assert_eq!(
        container(&harness.pod_after("one", 3).await, "debug")["ready"],
        false
    );
    harness.exit("one", "debug", 1).await;
    let pod = harness.pod_after("one", 30).await;
    assert_eq!(
        container(&pod, "debug")["state"]["terminated"]["exitCode"],
        1
    );
    assert!(has_condition(&pod, "Ready"));
    harness
        .wait_for_event("spec.ephemeralContainers{debug} Normal Started")
        .await;
}
