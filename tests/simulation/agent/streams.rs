//! Tests of exec and log streaming.

use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::Kind;
use orc_host::Containers as _;
use orc_kube::streams::{ContainerTarget, LogOptions, NodeStreams as _, ProcessIo};
use serde_json::json;
use tokio::sync::mpsc;

use super::harness::{Harness, has_condition, shell_container, sleep_container};

fn target(pod: &orc_kube::Object) -> ContainerTarget {
    ContainerTarget {
        pod: pod.clone(),
        container: "web".into(),
    }
}

#[tokio::test(start_paused = true)]
async fn exec_returns_output_and_exit_code() {
    let harness = Harness::new().await;
    harness
        .create_pod("one", json!({ "containers": [sleep_container("web")] }))
        .await;
    let pod = harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    let (stdout, mut output) = mpsc::channel(8);
    let (_, sizes) = mpsc::channel(1);
    let terminal = ProcessIo {
        stdin: None,
        stdout: Some(stdout),
        stderr: None,
        resizes: sizes,
        tty: false,
    };
    let command = ["sh", "-c", "echo hi; exit 3"].map(String::from);
    let code = harness
        .agent()
        .exec(&target(&pod), &command, terminal)
        .await;
    assert_eq!(code.unwrap(), 3);
    assert_eq!(&output.recv().await.unwrap()[..], b"hi\n");
    let mut other = target(&pod);
    other.container = "nope".into();
    let result = harness.agent().logs(&other, &LogOptions::default()).await;
    assert_eq!(result.map(drop).unwrap_err().kind(), Kind::Invalid);
}

#[tokio::test(start_paused = true)]
async fn followed_service_log_continues_after_restart() {
    let harness = Harness::new().await;
    let web = shell_container("web", "echo up; exit 1");
    let spec = json!({ "restartPolicy": "OnFailure", "containers": [web] });
    harness.create_pod("one", spec).await;
    let has_restarted = |pod: &orc_kube::Object| {
        let mut statuses = pod.list(&["status", "containerStatuses"]).iter();
        statuses.any(|status| status["restartCount"].as_i64() >= Some(1))
    };
    let pod = harness.wait_for_pod("one", has_restarted).await;
    let options = LogOptions {
        follow: true,
        earlier_runs: true,
        ..LogOptions::default()
    };
    let mut log = harness.agent().logs(&target(&pod), &options).await.unwrap();
    for _ in 0..4 {
        assert_eq!(&log.next().await.unwrap().unwrap()[..], b"up\n");
    }
    let options = LogOptions {
        previous: true,
        timestamps: true,
        ..LogOptions::default()
    };
    let log = harness.agent().logs(&target(&pod), &options).await.unwrap();
    let lines: Vec<_> = log.collect().await;
    let line = String::from_utf8(lines[0].as_ref().unwrap().to_vec()).unwrap();
    assert!(
        line.starts_with("2026-01-01T00:0") && line.ends_with("Z up\n"),
        "{line}"
    );
    harness.delete("one", None).await;
}

/// The whole log, or the error.
async fn read_log(harness: &Harness, pod: &orc_kube::Object, options: &LogOptions) -> String {
    match harness.agent().logs(&target(pod), options).await {
        Ok(log) => {
            let chunks: Vec<_> = log.map(Result::unwrap).collect().await;
            String::from_utf8(chunks.concat()).unwrap()
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test(start_paused = true)]
async fn followed_log_ends_with_its_container() {
    let harness = Harness::new().await;
    let web = shell_container("web", "echo up; sleep 1000");
    harness
        .create_pod("one", json!({ "containers": [web] }))
        .await;
    let pod = harness
        .wait_for_pod("one", |pod| has_condition(pod, "Ready"))
        .await;
    let options = LogOptions {
        follow: true,
        ..LogOptions::default()
    };
    let log = harness.agent().logs(&target(&pod), &options).await.unwrap();
    let name = harness.container("one");
    harness.host.kill_container(&name, None).await.unwrap();
    let chunks = log.map(Result::unwrap).collect::<Vec<_>>();
    let chunks = tokio::time::timeout(Duration::from_secs(60), chunks).await;
    assert_eq!(chunks.unwrap().concat(), b"up\n");
}

#[tokio::test(start_paused = true)]
async fn previous_log_of_a_waiting_container_is_its_last_run() {
    let harness = Harness::new().await;
    let web = shell_container("web", "echo up; exit 1");
    harness
        .create_pod("one", json!({ "containers": [web] }))
        .await;
    let is_waiting = |pod: &orc_kube::Object| {
        let mut statuses = pod.list(&["status", "containerStatuses"]).iter();
        statuses.any(|status| {
            status["restartCount"].as_i64() >= Some(2)
                && status["state"]["waiting"]["reason"] == "CrashLoopBackOff"
        })
    };
    let pod = harness.wait_for_pod("one", is_waiting).await;
    let mut options = LogOptions {
        timestamps: true,
        ..LogOptions::default()
    };
    let current = read_log(&harness, &pod, &options).await;
    assert!(current.ends_with("Z up\n"), "{current}");
    options.previous = true;
    assert_eq!(read_log(&harness, &pod, &options).await, current);
}

#[tokio::test(start_paused = true)]
async fn missing_log_is_explained_by_the_status() {
    let harness = Harness::new().await;
    let state = |list: &str, state| json!({ list: [{ "name": "web", "state": state }] });
    let waiting = |list, reason: &str| state(list, json!({ "waiting": { "reason": reason } }));
    for (status, expected) in [
        (json!({}), "waiting to start: ContainerCreating"),
        (json!({ "phase": "Failed" }), "not available"),
        (
            state("containerStatuses", json!({ "terminated": {} })),
            "terminated",
        ),
        (
            waiting("containerStatuses", "PodInitializing"),
            "waiting to start: PodInitializing",
        ),
        (
            waiting("initContainerStatuses", "ErrImagePull"),
            "waiting to start: image can't be pulled",
        ),
        (
            waiting("ephemeralContainerStatuses", "ImagePullBackOff"),
            "waiting to start: trying and failing to pull image",
        ),
    ] {
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "one", "uid": "u" }, "status": status });
        let pod = orc_kube::Object::from_value(pod).unwrap();
        assert_eq!(
            read_log(&harness, &pod, &LogOptions::default()).await,
            format!("container \"web\" in pod \"one\" is {expected}")
        );
    }
}
