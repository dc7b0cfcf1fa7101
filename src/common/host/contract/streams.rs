//! Contract tests for logs, attach, stdin and exec.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use orc_base::Kind;
use tokio::io::AsyncWriteExt;

use crate::container::ContainerSpec;
use crate::contract::fixture::{Fixture, collect, expect_error};
use crate::exec::ExecSpec;
use crate::stream::{Begin, LogOptions, Output};

pub(crate) async fn logs_preserve_order(fixture: Fixture) {
    let script = "echo one; echo two; echo bad >&2; echo three";
    let name = fixture
        .start("c", &fixture.spec(&["sh", "-c", script]))
        .await;
    fixture.exit_code(&name).await;
    let stdout = LogOptions {
        only: Some(Output::Stdout),
        ..LogOptions::default()
    };
    let out = |text: &str| (Output::Stdout, format!("{text}\n"));
    assert_eq!(
        fixture.logs(&name, stdout.clone()).await,
        [out("one"), out("two"), out("three")]
    );
    let stderr = LogOptions {
        only: Some(Output::Stderr),
        ..LogOptions::default()
    };
    assert_eq!(
        fixture.logs(&name, stderr).await,
        [(Output::Stderr, "bad\n".into())]
    );
    assert_eq!(fixture.logs(&name, LogOptions::default()).await.len(), 4);
    let last = LogOptions {
        tail: Some(2),
        ..stdout
    };
    assert_eq!(fixture.logs(&name, last).await, [out("two"), out("three")]);
    fixture.remove(&name).await;
}

pub(crate) async fn log_follow_ends_on_exit(fixture: Fixture) {
    let name = fixture
        .start("c", &fixture.spec(&["sh", "-c", "echo here; sleep 1000"]))
        .await;
    let follow = LogOptions {
        follow: true,
        ..LogOptions::default()
    };
    let mut lines = fixture.host.logs(&name, &follow).await.expect("logs");
    let line = lines
        .next()
        .await
        .expect("the log stream ended early")
        .expect("read a log line");
    assert_eq!(&line.bytes[..], b"here\n");
    fixture
        .host
        .kill_container(&name, None)
        .await
        .expect("kill");
    assert!(collect(lines).await.is_empty());
    fixture.remove(&name).await;
}

pub(crate) async fn attach_before_start_gets_all_output(fixture: Fixture) {
    let name = fixture
        .create("c", &fixture.spec(&["sh", "-c", "echo out; echo err >&2"]))
        .await;
    let attached = fixture
        .host
        .attach_container(&name, Begin::Now)
        .await
        .expect("attach");
    assert!(!attached.terminal);
    fixture.host.start_container(&name).await.expect("start");
    let mut seen = BTreeMap::<&str, Vec<u8>>::new();
    for chunk in collect(attached.output).await {
        let output = match chunk.output {
            Output::Stdout => "stdout",
            Output::Stderr => "stderr",
        };
        seen.entry(output)
            .or_default()
            .extend_from_slice(&chunk.bytes);
    }
    assert_eq!(
        seen,
        BTreeMap::from([("stdout", b"out\n".to_vec()), ("stderr", b"err\n".to_vec())])
    );
    fixture.remove(&name).await;
}

pub(crate) async fn stdin_reaches_process(fixture: Fixture) {
    let spec = ContainerSpec {
        open_stdin: true,
        stdin_once: true,
        ..fixture.spec(&["cat"])
    };
    let name = fixture.create("c", &spec).await;
    let attached = fixture
        .host
        .attach_container(&name, Begin::Now)
        .await
        .expect("attach");
    fixture.host.start_container(&name).await.expect("start");
    let mut input = attached.input.expect("stdin should be attached");
    input.write_all(b"hello\0\xff\n").await.expect("write");
    input.shutdown().await.expect("close stdin");
    let output: Vec<u8> = collect(attached.output)
        .await
        .into_iter()
        .flat_map(|chunk| chunk.bytes)
        .collect();
    assert_eq!(output, b"hello\0\xff\n");
    assert_eq!(fixture.exit_code(&name).await, 0);
    fixture.remove(&name).await;
}

pub(crate) async fn exec(fixture: &Fixture, name: &str, command: &[&str]) -> (i32, String) {
    let spec = ExecSpec {
        command: command.iter().map(|arg| (*arg).into()).collect(),
        stdout: true,
        stderr: true,
        ..ExecSpec::default()
    };
    let id = fixture
        .host
        .create_exec(name, &spec)
        .await
        .expect("create exec");
    let attached = fixture
        .host
        .start_exec(&id, false)
        .await
        .expect("start exec");
    let output: Vec<u8> = collect(attached.output)
        .await
        .into_iter()
        .flat_map(|chunk| chunk.bytes)
        .collect();
    let mut code = None;
    for _ in 0..600 {
        code = fixture
            .host
            .inspect_exec(&id)
            .await
            .expect("inspect exec")
            .exit_code;
        if code.is_some() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    (
        code.expect("the exec should have an exit code"),
        String::from_utf8_lossy(&output).into_owned(),
    )
}

pub(crate) async fn exec_runs_in_container(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    assert_eq!(
        exec(&fixture, &name, &["echo", "hi"]).await,
        (0, "hi\n".into())
    );
    assert_eq!(exec(&fixture, &name, &["sh", "-c", "exit 3"]).await.0, 3);
    assert!(fixture.state(&name).await.is_running());
    fixture.remove(&name).await;
}

pub(crate) async fn exec_of_missing_command_exits_127(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    let (code, text) = exec(&fixture, &name, &["/bin/nope"]).await;
    assert_eq!(code, 127);
    assert!(
        text.contains("/bin/nope") && text.contains("no such file or directory"),
        "{text}"
    );
    fixture.remove(&name).await;
}

pub(crate) async fn no_exec_without_a_running_container(fixture: Fixture) {
    let name = fixture.create("c", &fixture.spec(&["true"])).await;
    let spec = ExecSpec {
        command: vec!["true".into()],
        ..ExecSpec::default()
    };
    expect_error(fixture.host.create_exec(&name, &spec).await, Kind::Conflict);
    fixture.remove(&name).await;
}
