//! Tests of exec and log streaming.

use futures_util::StreamExt as _;
use orc_base::Kind;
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
async fn followed_log_continues_after_restart() {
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
        ..LogOptions::default()
    };
    let mut log = harness.agent().logs(&target(&pod), &options).await.unwrap();
    for _ in 0..3 {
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
