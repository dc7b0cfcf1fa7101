//! Redirects: which targets are followed, and that credentials never reach another host or an error message.

use orc_base::Kind;
use orc_host::image::Credentials;

use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{Reply, Request, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry, faulty_registry_at};

fn basic_credentials() -> Option<Credentials> {
    Some(Credentials::basic("ann", "s3cr3t"))
}

/// `ann:s3cr3t`.
const BASIC: &str = "Basic YW5uOnMzY3IzdA==";

/// Passes `reply` through if the request has the right password; otherwise sends a Basic challenge.
fn require_basic_auth(request: &Request, reply: Reply) -> Reply {
    match request.header("authorization") {
        Some(BASIC) => reply,
        _ => Reply::challenge("Basic realm=\"test\""),
    }
}

#[tokio::test]
async fn cross_host_redirect_drops_credentials() {
    for status in [301, 302, 303, 307, 308] {
        let fixture = Fixture::new(1);
        let storage = fixture.clone();
        let storage = Server::start(move |request, _| storage.respond(request)).await;
        let target = format!("http://{}", storage.host());
        let server = faulty_registry(&fixture, move |request, _, reply| {
            match request.path.contains("/blobs/") && request.header("authorization").is_some() {
                true => Reply::redirect(status, format!("{target}{}", request.path)),
                false => require_basic_auth(request, reply),
            }
        })
        .await;
        TestHost::new()
            .pull_as(&server, basic_credentials())
            .await
            .unwrap();
        assert_eq!(storage.requests().len(), 2, "{status}");
        assert_eq!(storage.authorizations(), [""; 0], "{status}");
        assert!(server.authorizations().iter().all(|value| value == BASIC));
    }
}

#[tokio::test]
async fn same_host_redirect_keeps_credentials() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |request, nth, reply| {
        match request.header("authorization").is_some() && nth == 1 {
            true => Reply::redirect(307, request.path.clone()),
            false => require_basic_auth(request, reply),
        }
    })
    .await;
    TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap();
}

#[tokio::test]
async fn first_request_is_anonymous() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |request, _, reply| {
        require_basic_auth(request, reply)
    })
    .await;
    TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap();
    let first = server.requests()[0].clone();
    assert_eq!(first.header("authorization"), None);
}

#[tokio::test]
async fn rejects_redirect_loops_and_unsafe_targets() {
    for (to, text) in [
        (
            "/v2/test/app/manifests/latest",
            "redirected more than 5 times",
        ),
        (
            "http://[fe80::1]/latest/meta-data",
            "is a loopback or link-local address",
        ),
        (
            "http://storage.example/x",
            "uses plain HTTP and is not listed",
        ),
        ("file:///etc/passwd", "not an HTTP or HTTPS URL"),
        ("unix:///run/orc.sock", "not an HTTP or HTTPS URL"),
        (
            "http://ann:pw@127.0.0.1:1/x",
            "the URL contains credentials",
        ),
        ("http://[", "an invalid URL"),
    ] {
        let fixture = Fixture::new(1);
        let path = Fixture::manifest_path("latest");
        let server =
            faulty_registry_at(&fixture, path, move |_, _, _| Reply::redirect(302, to)).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Invalid, text);
        assert!(server.requests().len() <= 6, "{to}");
    }
}

#[tokio::test]
async fn redirect_without_location_is_an_error() {
    let fixture = Fixture::new(1);
    let path = Fixture::manifest_path("latest");
    let server = faulty_registry_at(&fixture, path, |_, _, _| Reply::new(302, "")).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "(302 Found)");
}

#[tokio::test]
async fn follows_five_redirects() {
    let inner = Fixture::new(1);
    let server = Server::start(move |request, _| match request.path.as_str() {
        "/hop/0" => {
            let mut request = request.clone();
            request.path = Fixture::manifest_path("latest");
            inner.respond(&request)
        }
        path if path.starts_with("/hop/") => {
            let left: usize = path["/hop/".len()..].parse().unwrap();
            Reply::redirect(302, format!("/hop/{}", left - 1))
        }
        path if path == Fixture::manifest_path("latest") => Reply::redirect(302, "/hop/4"),
        _ => inner.respond(request),
    })
    .await;
    TestHost::new().pull(&server).await.unwrap();
}

#[tokio::test]
async fn challenge_from_blob_storage_gets_no_credentials() {
    let fixture = Fixture::new(1);
    let storage = Server::start(|_, _| Reply::challenge("Basic realm=\"give it to me\"")).await;
    let target = format!("http://{}", storage.host());
    let server = faulty_registry(&fixture, move |request, _, reply| {
        match request.path.contains("/blobs/") && request.header("authorization").is_some() {
            true => Reply::redirect(307, format!("{target}{}", request.path)),
            false => require_basic_auth(request, reply),
        }
    })
    .await;
    let error = TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap_err();
    assert_error(&error, Kind::Unavailable, "rejected the request (401");
    assert_eq!(storage.authorizations(), [""; 0]);
}

#[tokio::test]
async fn echoed_credentials_are_redacted() {
    let server = Server::start(|request, _| {
        let sent = request.header("authorization").unwrap_or_default();
        let body =
            format!(r#"{{"errors":[{{"code":"DENIED","message":"not {sent}, not s3cr3t"}}]}}"#);
        match sent {
            "" => Reply::challenge("Basic realm=\"test\""),
            _ => Reply::new(403, body),
        }
    })
    .await;
    let error = TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap_err();
    assert_error(&error, Kind::Denied, "denied: not Basic …, not …");
    let text = format!("{error} {error:?}");
    assert!(!text.contains("s3cr3t") && !text.contains("YW5u"), "{text}");
}
