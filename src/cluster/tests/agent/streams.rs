//! Reaching into pods.

use futures_util::StreamExt as _;
use orc_base::Kind;
use orc_kube::streams::{ContainerTarget, LogOptions, NodeStreams as _, Terminal};
use serde_json::json;
use tokio::sync::mpsc;

use super::bench::{Bench, holds, shell, sleeps};

fn target(pod: &orc_kube::Object) -> ContainerTarget {
    ContainerTarget {
        pod: pod.clone(),
        container: "web".into(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_runs_beside() {
    let bench = Bench::new().await;
    bench
        .pod("one", json!({ "containers": [sleeps("web")] }))
        .await;
    let pod = bench.until("one", |pod| holds(pod, "Ready")).await;
    let (stdout, mut said) = mpsc::channel(8);
    let (_, sizes) = mpsc::channel(1);
    let terminal = Terminal {
        stdin: None,
        stdout: Some(stdout),
        stderr: None,
        sizes,
        tty: false,
    };
    let program = ["sh", "-c", "echo hi; exit 3"].map(String::from);
    let code = bench.agent().exec(&target(&pod), &program, terminal).await;
    assert_eq!(code.unwrap(), 3);
    assert_eq!(&said.recv().await.unwrap()[..], b"hi\n");
    let mut other = target(&pod);
    other.container = "nope".into();
    let refused = bench.agent().logs(&other, &LogOptions::default()).await;
    assert_eq!(refused.map(drop).unwrap_err().kind(), Kind::Invalid);
}

#[tokio::test(start_paused = true)]
async fn a_log_goes_on_after_a_restart() {
    let bench = Bench::new().await;
    let web = shell("web", "echo up; exit 1");
    let spec = json!({ "restartPolicy": "OnFailure", "containers": [web] });
    bench.pod("one", spec).await;
    let again = |pod: &orc_kube::Object| {
        let mut statuses = pod.list(&["status", "containerStatuses"]).iter();
        statuses.any(|status| status["restartCount"].as_i64() >= Some(1))
    };
    let pod = bench.until("one", again).await;
    let options = LogOptions {
        follow: true,
        ..LogOptions::default()
    };
    let mut log = bench.agent().logs(&target(&pod), &options).await.unwrap();
    for _ in 0..3 {
        assert_eq!(&log.next().await.unwrap().unwrap()[..], b"up\n");
    }
    let options = LogOptions {
        previous: true,
        timestamps: true,
        ..LogOptions::default()
    };
    let log = bench.agent().logs(&target(&pod), &options).await.unwrap();
    let lines: Vec<_> = log.collect().await;
    let line = String::from_utf8(lines[0].as_ref().unwrap().to_vec()).unwrap();
    assert!(
        line.starts_with("2026-01-01T00:0") && line.ends_with("Z up\n"),
        "{line}"
    );
    bench.delete("one", None).await;
}
