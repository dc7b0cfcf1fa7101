//! Token services on another origin, as self-managed GitLab has: trusted on login or first use.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_base::{Kind, Result};
use orc_host::image::Credentials;

use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::logins::{
    BASIC, basic_credentials, bearer_challenge, token_registry, token_reply,
};
use crate::transfer::tests::scripted::{Reply, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry};
use orc_registry::client::session::Session;

/// A registry whose challenge names one of two token services.
struct GitLab {
    registry: Server,
    services: [Server; 2],
    active_service: Arc<AtomicUsize>,
}

impl GitLab {
    /// Callers without credentials get the reply `anonymous`.
    async fn start(anonymous: Reply) -> Self {
        let service = || {
            let anonymous = anonymous.clone();
            Server::start(move |request, _| match request.header("authorization") {
                Some(BASIC) => token_reply("good"),
                Some(_) => Reply::new(401, ""),
                None => anonymous.clone(),
            })
        };
        let services = [service().await, service().await];
        let realms = services
            .each_ref()
            .map(|server| format!("http://{}/jwt/auth", server.host()));
        let active_service = Arc::new(AtomicUsize::new(0));
        let index = Arc::clone(&active_service);
        let fixture = Fixture::new(1);
        let registry = faulty_registry(&fixture, move |request, _, reply| {
            match request.header("authorization") {
                Some("Bearer good") => reply,
                _ => bearer_challenge(request, Some(&realms[index.load(Ordering::Relaxed)])),
            }
        });
        Self {
            registry: registry.await,
            services,
            active_service,
        }
    }

    /// Pulls through the first token service, switches the registry to the second, and restarts the daemon.
    async fn change_realm(&self) -> TestHost {
        let test_host = TestHost::new();
        test_host
            .pull_as(&self.registry, basic_credentials())
            .await
            .unwrap();
        self.active_service.store(1, Ordering::Relaxed);
        test_host.restarted(|_| {})
    }

    async fn log_in(&self, test_host: &TestHost, password: &str) -> Result<Option<String>> {
        let (host, credentials) = (self.registry.host(), Credentials::basic("ann", password));
        let session = Session::with_registry(&test_host.http, &host, credentials).await?;
        session.check_login().await
    }
}

fn refresh_token() -> Option<Credentials> {
    Some(Credentials {
        identity_token: "r3fresh".into(),
        ..Credentials::default()
    })
}

#[tokio::test]
async fn changed_realm_gets_no_credentials_until_next_login() {
    for anonymous in [token_reply("powerless"), Reply::new(403, "")] {
        let gitlab = GitLab::start(anonymous).await;
        let test_host = gitlab.change_realm().await;
        let realm = format!("http://{}", gitlab.services[1].host());
        let error = test_host
            .pull_as(&gitlab.registry, basic_credentials())
            .await
            .unwrap_err();
        for text in [realm.as_str(), "orc login", "tokenHosts"] {
            assert_error(&error, Kind::Denied, text);
        }
        assert_eq!(gitlab.services[1].authorizations(), [""; 0]);

        let error = gitlab.log_in(&test_host, "wr0ng").await.unwrap_err();
        assert_error(&error, Kind::Denied, "check the username and password");
        test_host
            .pull_as(&gitlab.registry, basic_credentials())
            .await
            .unwrap_err();
        assert_eq!(
            gitlab.log_in(&test_host, "s3cr3t").await.unwrap(),
            Some(realm)
        );
        test_host
            .pull_as(&gitlab.registry, basic_credentials())
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_changed_realm_still_serves_public_images() {
    let gitlab = GitLab::start(token_reply("good")).await;
    let test_host = gitlab.change_realm().await;
    for credentials in [basic_credentials(), refresh_token()] {
        test_host
            .pull_as(&gitlab.registry, credentials)
            .await
            .unwrap();
    }
    assert_eq!(gitlab.services[1].count("GET", "/jwt/auth"), 2);
    assert_eq!(gitlab.services[1].count("POST", "/"), 0);
    assert_eq!(gitlab.services[1].authorizations(), [""; 0]);
}

#[tokio::test]
async fn token_hosts_allow_a_changed_realm() {
    let gitlab = GitLab::start(token_reply("powerless")).await;
    let pair = (gitlab.registry.host(), gitlab.services[1].host());
    let test_host = gitlab.change_realm().await;
    let test_host = test_host.restarted(|config| config.token_hosts = vec![pair]);
    test_host
        .pull_as(&gitlab.registry, basic_credentials())
        .await
        .unwrap();
}

#[tokio::test]
async fn a_refresh_token_follows_no_redirect() {
    let other = Server::start(|_, _| token_reply("good")).await;
    let target = format!("http://{}/token", other.host());
    let server = token_registry(move |_, _| Reply::redirect(307, target.clone())).await;
    TestHost::new()
        .pull_as(&server, refresh_token())
        .await
        .unwrap_err();
    assert!(other.requests().is_empty());
}

#[tokio::test]
async fn a_registry_token_is_sent_without_asking_the_realm() {
    let server = token_registry(|_, _| Reply::new(401, "")).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    let text = serde_json::json!({"auths": {server.host(): {"registrytoken": "good"}}});
    std::fs::write(&file, text.to_string()).unwrap();
    let test_host = TestHost::with_config(|config| config.credentials_file = Some(file));
    test_host.pull(&server).await.unwrap();
    assert_eq!(server.count("GET", "/token"), 0);
}
