//! Tests of streaming calls, including that nothing leaks after they end.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use orc_base::{Error, Kind};
use orc_host::container::ContainerSpec;
use orc_host::event::EventFilter;
use orc_host::image::{ImportSource, ImportTar};
use orc_host::stream::{Begin, Bytes, LogOptions};
use orc_host::{Containers as _, Images as _, System as _};
use tokio::runtime::Handle;

use crate::client::Client;
use crate::tests::support::Server;

async fn start_container(server: &Server, name: &str, change: impl FnOnce(&mut ContainerSpec)) {
    let mut spec = ContainerSpec {
        image: "busybox".into(),
        command: Some(vec![
            "sh".into(),
            "-c".into(),
            "echo here; sleep 1000".into(),
        ]),
        ..ContainerSpec::default()
    };
    change(&mut spec);
    server
        .host
        .create_container(Some(name), &spec)
        .await
        .unwrap();
    server.host.start_container(name).await.unwrap();
}

/// Waits until at most `before` Tokio tasks are alive.
async fn wait_for_task_count(before: usize) {
    for _ in 0..600 {
        if Handle::current().metrics().num_alive_tasks() <= before {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!(
        "{} tasks are alive, expected at most {before}",
        Handle::current().metrics().num_alive_tasks()
    );
}

#[tokio::test]
async fn disconnected_clients_leak_no_tasks() {
    let server = Server::start();
    start_container(&server, "web", |_| {}).await;
    let before = Handle::current().metrics().num_alive_tasks();
    let client = server.client().await;
    for _ in 0..50 {
        drop(client.attach_container("web", Begin::Now).await.unwrap());
        let follow = LogOptions {
            follow: true,
            ..LogOptions::default()
        };
        let mut lines = client.logs("web", &follow).await.unwrap();
        assert!(lines.next().await.unwrap().is_ok());
        drop(lines);
        drop(client.events(EventFilter::default()).await.unwrap());
        let wait = client.wait_container("web", Default::default());
        let _ = tokio::time::timeout(Duration::from_millis(1), wait).await;
    }
    drop(client);
    wait_for_task_count(before).await;
}

#[tokio::test]
async fn tty_logs_are_unframed_except_for_orc_client() {
    let server = Server::start();
    start_container(&server, "tty", |spec| spec.tty = true).await;
    let raw = server.get("/containers/tty/logs?stdout=1").await;
    assert!(raw.contains("application/vnd.docker.raw-stream"), "{raw}");
    assert!(
        raw.contains("\r\nhere\n\r\n"),
        "TTY output must have no frame header: {raw:?}"
    );
    let client = server.client().await;
    let lines: Vec<_> = client
        .logs("tty", &LogOptions::default())
        .await
        .unwrap()
        .collect()
        .await;
    assert_eq!(&lines[0].as_ref().unwrap().bytes[..], b"here\n");
    assert!(
        client
            .attach_container("tty", Begin::Now)
            .await
            .unwrap()
            .terminal
    );
    let none = server.get("/containers/tty/logs").await;
    assert!(
        none.starts_with("HTTP/1.1 400") && none.contains("at least one stream"),
        "{none}"
    );
}

#[tokio::test]
async fn attach_replays_logs() {
    let server = Server::start();
    start_container(&server, "web", |_| {}).await;
    // Without an upgrade the output is the response body, and without `stream` it ends after the existing
    // logs.
    let replayed = server
        .send("POST", "/containers/web/attach?logs=1&stdout=1", "")
        .await;
    assert!(
        replayed.starts_with("HTTP/1.1 200") && replayed.contains("here\n"),
        "{replayed}"
    );
    assert!(
        replayed.contains("application/vnd.docker.multiplexed-stream"),
        "{replayed}"
    );
}

#[tokio::test]
async fn exec_without_upgrade_streams_the_body() {
    let server = Server::start();
    start_container(&server, "web", |_| {}).await;
    let body = r#"{"Cmd":["echo","hi"],"AttachStdout":true}"#;
    let response = server.send("POST", "/containers/web/exec", body).await;
    let id = response.split('"').nth_back(1).unwrap().to_owned();
    let output = server
        .send("POST", &format!("/exec/{id}/start"), "{}")
        .await;
    assert!(
        output.starts_with("HTTP/1.1 200") && output.contains("hi\n"),
        "{output}"
    );
    let found = server.get(&format!("/exec/{id}/json")).await;
    assert!(
        found.contains(r#""ExitCode":0"#) && found.contains(r#""entrypoint":"echo""#),
        "{found}"
    );
}

#[tokio::test]
async fn upload_error_fails_the_load() {
    let server = Server::start();
    let client = server.client().await;
    let items = [
        Ok(Bytes::from_static(b"half")),
        Err(Error::new(Kind::Exhausted, "the disk is gone")),
    ];
    let error = match client.load_images(Box::pin(stream::iter(items))).await {
        Err(error) => error,
        Ok(progress) => progress
            .filter_map(|item| std::future::ready(item.err()))
            .next()
            .await
            .expect("the load reports an error"),
    };
    assert_eq!(error.to_string(), "the disk is gone");
    assert_eq!(server.host.list_images().await.unwrap().len(), 1);
}

#[tokio::test]
async fn save_load_and_import() {
    let server = Server::start();
    let client = server.client().await;
    let saved: Vec<_> = client
        .save_images(&["busybox".into()])
        .await
        .unwrap()
        .collect()
        .await;
    let saved = saved
        .into_iter()
        .map(|bytes| Ok(bytes.unwrap()))
        .collect::<Vec<_>>();
    let loaded: Vec<_> = client
        .load_images(Box::pin(stream::iter(saved)))
        .await
        .unwrap()
        .collect()
        .await;
    assert_eq!(
        loaded[0].as_ref().unwrap().status,
        "Loaded image: busybox:latest"
    );
    let source = ImportSource {
        platform: None,
        tar: ImportTar::Sent(Box::pin(stream::iter([Ok(Bytes::from(vec![0; 1 << 20]))]))),
        reference: Some("made:1".into()),
        changes: vec![r#"CMD ["a b"]"#.into()],
        message: Some("by hand".into()),
    };
    let progress: Vec<_> = client.import_image(source).await.unwrap().collect().await;
    let imported = progress.last().unwrap().as_ref().unwrap().image.clone();
    assert_eq!(
        imported.unwrap(),
        client.inspect_image("made:1").await.unwrap().id
    );
    assert_eq!(
        client
            .save_images(&["nope".into()])
            .await
            .err()
            .unwrap()
            .kind(),
        Kind::NotFound
    );
}

#[tokio::test]
async fn pull_reports_errors_and_progress() {
    let server = Server::start();
    let client = server.client().await;
    let error = match client.pull_image("nope:1", None, None).await {
        Err(error) => error,
        Ok(progress) => progress
            .collect::<Vec<_>>()
            .await
            .pop()
            .unwrap()
            .unwrap_err(),
    };
    assert_eq!(error.kind(), Kind::NotFound);
    server.host.add_remote_image("there:1", Default::default());
    let progress: Vec<_> = client
        .pull_image("there:1", None, None)
        .await
        .unwrap()
        .collect()
        .await;
    assert!(progress.last().unwrap().as_ref().unwrap().image.is_some());
    let response = server
        .send(
            "POST",
            "/images/create?fromImage=docker.io/library/there&tag=1",
            "",
        )
        .await;
    assert!(
        response.contains(r#"{"status":"Status: Downloaded newer image for there:1"}"#),
        "{response}"
    );
}

#[tokio::test]
async fn client_reconnects_after_daemon_restart() {
    let server = Server::start();
    let client = server.client().await;
    client.info().await.unwrap();
    let (socket, host) = (server.socket.clone(), server.host.clone());
    let _directory = server.stop_keeping_directory().await;
    assert_eq!(client.info().await.unwrap_err().kind(), Kind::Unavailable);
    // A new daemon on the same socket: the client must not rely on its stale pooled connections.
    let _restarted = Server::start_at(&socket, host);
    client.info().await.unwrap();
}

#[tokio::test]
async fn missing_and_foreign_daemons_give_different_errors() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("nobody.sock");
    let error = Client::connect(&socket).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Unavailable);
    assert!(error.to_string().contains("nobody.sock"), "{error}");
    let foreign = tokio::net::UnixListener::bind(&socket).unwrap();
    tokio::spawn(async move {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let (mut stream, _) = foreign.accept().await.unwrap();
        let _ = stream.read(&mut [0; 4096]).await;
        let response = b"HTTP/1.1 200 OK\r\nServer: Docker/28\r\nContent-Length: 2\r\n\r\nOK";
        stream.write_all(response).await.unwrap();
    });
    let error = Client::connect(&socket).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Unsupported);
    assert!(error.to_string().contains("Docker/28"), "{error}");
}
