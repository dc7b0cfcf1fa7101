//! Registry authentication: which server receives which credentials, and how often.

use orc_base::Kind;
use orc_host::image::Credentials;

use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{Reply, Request, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry};

/// `ann:s3cr3t`.
pub(super) const BASIC: &str = "Basic YW5uOnMzY3IzdA==";

pub(super) fn basic_credentials() -> Option<Credentials> {
    Some(Credentials::basic("ann", "s3cr3t"))
}

pub(super) fn token_reply(token: &str) -> Reply {
    Reply::new(200, format!(r#"{{"token": "{token}"}}"#))
}

/// A Bearer challenge for `realm`, which defaults to the registry's own `/token`.
pub(super) fn bearer_challenge(request: &Request, realm: Option<&str>) -> Reply {
    let default_realm = format!("http://{}/token", request.header("host").unwrap());
    let realm = realm.unwrap_or(&default_realm);
    Reply::challenge(format!(
        "Bearer realm=\"{realm}\",service=\"test\",scope=\"repository:test/app:pull\""
    ))
}

/// A registry that requires `Bearer good` and is its own token service. `issue` handles the token requests.
pub(super) async fn token_registry(
    issue: impl Fn(&Request, usize) -> Reply + Send + Sync + 'static,
) -> Server {
    faulty_registry(&Fixture::new(2), move |request, nth, reply| {
        match request.header("authorization") {
            _ if request.path.starts_with("/token") => issue(request, nth),
            Some("Bearer good") => reply,
            _ => bearer_challenge(request, None),
        }
    })
    .await
}

#[tokio::test]
async fn public_image_fetches_one_anonymous_token() {
    let server = token_registry(|_, _| token_reply("good")).await;
    TestHost::new().pull(&server).await.unwrap();
    assert_eq!(server.count("GET", "/token"), 1);
    let requests = server.requests();
    let post = requests
        .iter()
        .find(|request| request.path.starts_with("/token"))
        .unwrap();
    assert_eq!(
        post.path,
        "/token?service=test&scope=repository%3Atest%2Fapp%3Apull"
    );
    assert_eq!(post.header("authorization"), None);
}

#[tokio::test]
async fn same_origin_token_service_receives_password() {
    let server = token_registry(|request, _| match request.header("authorization") {
        Some(BASIC) => Reply::new(200, r#"{"access_token": "good", "expires_in": 60}"#),
        _ => Reply::new(401, ""),
    })
    .await;
    TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap();
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(
        &error,
        Kind::Denied,
        "requires authentication for test/app (401)",
    );
    assert_error(&error, Kind::Denied, "run `orc login 127.0.0.1:");
}

#[tokio::test]
async fn token_service_redirect_drops_password() {
    let other = Server::start(|_, _| token_reply("good")).await;
    let target = format!("http://{}/token", other.host());
    let server = token_registry(move |_, _| Reply::redirect(307, target.clone())).await;
    TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap();
    assert_eq!(other.authorizations(), [""; 0]);
    assert!(server.authorizations().iter().any(|value| value == BASIC));
}

#[tokio::test]
async fn rejects_unsafe_realms() {
    for (realm, text) in [
        ("file:///etc/shadow", "not an HTTP or HTTPS URL"),
        (
            "http://[fe80::1]/token",
            "is a loopback or link-local address",
        ),
        (
            "http://issuer.example/token",
            "uses plain HTTP and is not listed",
        ),
        ("token", "invalid token service URL"),
        ("http://u:p@127.0.0.1/token", "the URL contains credentials"),
    ] {
        let server = Server::start(move |request, _| bearer_challenge(request, Some(realm))).await;
        let error = TestHost::new()
            .pull_as(&server, basic_credentials())
            .await
            .unwrap_err();
        assert_error(&error, Kind::Invalid, text);
        assert_eq!(server.requests().len(), 1, "{realm}");
    }
}

#[tokio::test]
async fn wrong_password_is_not_retried() {
    let server = Server::start(|request, _| match request.path.as_str() {
        "/v2/" => Reply::new(200, ""),
        _ => Reply::challenge("Basic realm=\"test\""),
    })
    .await;
    let error = TestHost::new()
        .pull_as(&server, basic_credentials())
        .await
        .unwrap_err();
    let text = format!(
        "registry {0} rejected the credentials for test/app (401): run `orc login {0}`",
        server.host()
    );
    assert_error(&error, Kind::Denied, &text);
    assert_eq!(server.requests().len(), 2);
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(
        &error,
        Kind::Denied,
        "requires authentication for test/app (401)",
    );
    assert_eq!(server.requests().len(), 3);
}

#[tokio::test]
async fn repeated_token_challenges_are_bounded() {
    let server = token_registry(|_, nth| token_reply(&format!("bad{nth}"))).await;
    for credentials in [None, basic_credentials()] {
        let before = server.requests().len();
        let error = TestHost::new()
            .pull_as(&server, credentials)
            .await
            .unwrap_err();
        assert_eq!(error.kind(), Kind::Denied, "{error}");
        assert!(server.requests().len() - before <= 5);
    }
}

#[tokio::test]
async fn unsupported_challenges_fail_without_retry() {
    let challenges = [
        Reply::new(401, ""),
        Reply::challenge("Negotiate"),
        Reply::challenge("Bearer service=\"no realm\""),
        Reply::challenge("x".repeat(20_000)),
    ];
    for challenge in challenges {
        let server = Server::start(move |request, _| match request.path.as_str() {
            "/v2/" => Reply::new(200, ""),
            _ => challenge.clone(),
        })
        .await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_eq!(error.kind(), Kind::Denied, "{error}");
        assert_eq!(server.requests().len(), 1);
    }
}

#[tokio::test]
async fn rejects_invalid_token_responses() {
    for (body, text) in [
        ("", "returned no token"),
        ("{}", "returned no token"),
        ("null", "returned no token"),
        (r#"{"token": ""}"#, "returned no token"),
        (r#"{"token": 7}"#, "returned no token"),
        ("<html>s3cr3t</html>", "returned no token"),
        (
            r#"{"token": "s3cr3t\r\nX-Evil: 1"}"#,
            "is not allowed in the",
        ),
    ] {
        let server = token_registry(move |_, _| Reply::new(200, body)).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Invalid, text);
        assert!(!error.to_string().contains("s3cr3t"));
    }
}

#[tokio::test]
async fn retries_failing_token_service() {
    let server = token_registry(|_, nth| match nth {
        0 | 1 => Reply::new(503, "").header("Retry-After", "0"),
        _ => token_reply("good"),
    })
    .await;
    TestHost::new().pull(&server).await.unwrap();
    let server = token_registry(|_, _| Reply::new(500, "")).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Unavailable, "server error (500");
    assert_eq!(server.count("GET", "/token"), 3);
}

#[tokio::test]
async fn refresh_token_is_sent_in_post_body() {
    let server = token_registry(|request, _| {
        let form = String::from_utf8(request.body.clone()).unwrap();
        match form.contains("grant_type=refresh_token") && form.contains("refresh_token=r3fresh") {
            true => Reply::new(200, r#"{"access_token": "good"}"#),
            false => Reply::new(400, ""),
        }
    })
    .await;
    let credentials = Credentials {
        identity_token: "r3fresh".into(),
        ..Credentials::default()
    };
    TestHost::new()
        .pull_as(&server, Some(credentials))
        .await
        .unwrap();
    let post = server.requests();
    let post = post
        .iter()
        .find(|request| request.method == "POST")
        .unwrap();
    assert!(!post.path.contains("r3fresh"));
    assert_eq!(post.header("authorization"), None);
    assert_eq!(
        post.header("content-type"),
        Some("application/x-www-form-urlencoded")
    );
}

#[tokio::test]
async fn token_that_expires_mid_pull_is_renewed() {
    let fixture = Fixture::new(4);
    let server = faulty_registry(&fixture, |request, nth, reply| {
        let manifest = request.path.contains("/manifests/");
        match request.header("authorization") {
            _ if request.path == "/v2/" => reply,
            _ if request.path.starts_with("/token") => token_reply(["first", "second"][nth.min(1)]),
            Some("Bearer first") if manifest => reply,
            Some("Bearer second") => reply,
            _ => bearer_challenge(request, None),
        }
    })
    .await;
    TestHost::new().pull(&server).await.unwrap();
    // Four layers hit the expired token concurrently and share one renewal.
    assert_eq!(server.count("GET", "/token"), 2);
}

#[tokio::test]
async fn credentials_file_is_read_only_on_challenge() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    let private = Server::start({
        let fixture = Fixture::new(1);
        move |request, _| match request.header("authorization") {
            Some(BASIC) => fixture.respond(request),
            _ => Reply::challenge("Basic realm=\"test\""),
        }
    })
    .await;
    let public = faulty_registry(&Fixture::new(1), |_, _, reply| reply).await;
    let host = || TestHost::with_config(|config| config.credentials_file = Some(file.clone()));

    let error = host().pull_fails(&private).await;
    assert_error(&error, Kind::Denied, "requires authentication");

    let text = format!(
        r#"{{"auths": {{"{}": {{"auth": "YW5uOnMzY3IzdA=="}}}}}}"#,
        private.host()
    );
    std::fs::write(&file, text).unwrap();
    host().pull(&private).await.unwrap();

    std::fs::write(&file, r#"{"credsStore": "nobody-has-this"}"#).unwrap();
    host().pull(&public).await.unwrap();
    let error = host().pull_fails(&private).await;
    assert_error(
        &error,
        Kind::Unsupported,
        "`docker-credential-nobody-has-this` not found in",
    );

    std::fs::write(&file, "{").unwrap();
    host().pull(&public).await.unwrap();
    let error = host().pull_fails(&private).await;
    assert_error(&error, Kind::Invalid, "config.json");
}
