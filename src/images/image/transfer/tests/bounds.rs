//! Tests that a pull bounds endless or oversized responses from a registry.

use orc_base::Kind;

use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{AfterBody, Reply, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry_at};

fn endless(status: u16) -> Reply {
    Reply::new(status, "{").then(AfterBody::Endless)
}

#[tokio::test]
async fn endless_manifest_is_rejected() {
    let fixture = Fixture::new(1);
    let path = Fixture::manifest_path("latest");
    let server = faulty_registry_at(&fixture, path, |_, _, _| endless(200)).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Exhausted, "exceeds 4194304 bytes");
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn oversized_manifest_is_not_read() {
    let fixture = Fixture::new(1);
    let path = Fixture::manifest_path("latest");
    let server = faulty_registry_at(&fixture, path, |_, _, _| {
        Reply::new(200, "{")
            .content_length(1 << 40)
            .then(AfterBody::Stall)
    })
    .await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Exhausted, "exceeds 4194304 bytes");
}

#[tokio::test]
async fn endless_config_is_rejected() {
    let fixture = Fixture::new(1);
    let path = Fixture::blob_path(&fixture.config);
    let server = faulty_registry_at(&fixture, path, |_, _, _| endless(200)).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Exhausted, "the response from");
}

#[tokio::test]
async fn endless_layer_is_rejected() {
    let fixture = Fixture::new(1);
    let path = Fixture::blob_path(&fixture.layers[0]);
    let server = faulty_registry_at(&fixture, path, |_, _, _| endless(200)).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "exceeds its declared size");
    assert_eq!(server.count("GET", fixture.layers[0].hex()), 1);
}

#[tokio::test]
async fn endless_error_body_keeps_its_status() {
    for (status, kind) in [
        (404, Kind::NotFound),
        (403, Kind::Denied),
        (500, Kind::Unavailable),
        (400, Kind::Invalid),
    ] {
        let server = Server::start(move |request, _| match request.path.as_str() {
            "/v2/" => Reply::new(200, ""),
            _ => endless(status),
        })
        .await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_eq!(error.kind(), kind, "{error}");
    }
}

#[tokio::test]
async fn endless_version_check_body_is_not_read() {
    let fixture = Fixture::new(1);
    let server = faulty_registry_at(&fixture, "/v2/".into(), |_, _, _| endless(200)).await;
    TestHost::new().pull(&server).await.unwrap();
}

#[tokio::test]
async fn endless_token_is_rejected() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let realm = format!("http://{}/token", listener.local_addr().unwrap());
    let server = Server::with_listener(listener, move |request, _| {
        match request.path.starts_with("/token") {
            true => endless(200),
            false => Reply::challenge(format!("Bearer realm=\"{realm}\"")),
        }
    });
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Exhausted, "exceeds 1048576 bytes");
    assert_eq!(server.count("GET", "/token"), 1);
}

#[tokio::test]
async fn endless_headers_are_rejected() {
    let bomb = |line: &str| format!("HTTP/1.1 200 OK\r\n{}", line.repeat(1 << 16));
    for head in [bomb("X-Filler: yes\r\n"), bomb("X-Filler-without-an-end")] {
        let server = Server::start(move |request, _| match request.path.as_str() {
            "/v2/" => Reply::new(200, ""),
            _ => Reply::raw(head.clone()).then(AfterBody::Endless),
        })
        .await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Unavailable, "lost connection to");
    }
}
