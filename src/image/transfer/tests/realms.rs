//! Token services on another origin, as self-managed GitLab has: trusted on login or first use.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_base::{Kind, Result};
use orc_host::image::Credentials;

use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::logins::{BASIC, ann, bearer, registry, token};
use crate::transfer::tests::scripted::{Reply, Server};
use crate::transfer::tests::{Bench, assert_error, spoiled};
use orc_registry::client::session::Session;

/// A registry whose challenge names one of two token services.
struct GitLab {
    registry: Server,
    services: [Server; 2],
    named: Arc<AtomicUsize>,
}

impl GitLab {
    /// Callers without credentials get the reply `anonymous`.
    async fn start(anonymous: Reply) -> Self {
        let service = || {
            let anonymous = anonymous.clone();
            Server::start(move |request, _| match request.header("authorization") {
                Some(BASIC) => token("good"),
                Some(_) => Reply::new(401, ""),
                None => anonymous.clone(),
            })
        };
        let services = [service().await, service().await];
        let realms = services
            .each_ref()
            .map(|one| format!("http://{}/jwt/auth", one.host()));
        let named = Arc::new(AtomicUsize::new(0));
        let index = Arc::clone(&named);
        let fixture = Fixture::new(1);
        let registry = spoiled(&fixture, move |request, _, honest| {
            match request.header("authorization") {
                Some("Bearer good") => honest,
                _ => bearer(request, Some(&realms[index.load(Ordering::Relaxed)])),
            }
        });
        Self {
            registry: registry.await,
            services,
            named,
        }
    }

    /// A restarted daemon that had used the first service before the registry named the second.
    async fn change_realm(&self) -> Bench {
        let bench = Bench::new();
        bench.pull_as(&self.registry, ann()).await.unwrap();
        self.named.store(1, Ordering::Relaxed);
        bench.restarted(|_| {})
    }

    async fn log_in(&self, bench: &Bench, password: &str) -> Result<Option<String>> {
        let (host, account) = (self.registry.host(), Credentials::basic("ann", password));
        let session = Session::with_registry(&bench.http, &host, account).await?;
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
async fn a_changed_realm_gets_no_secret_until_the_next_login() {
    for anonymous in [token("powerless"), Reply::new(403, "")] {
        let gitlab = GitLab::start(anonymous).await;
        let bench = gitlab.change_realm().await;
        let realm = format!("http://{}", gitlab.services[1].host());
        let error = bench.pull_as(&gitlab.registry, ann()).await.unwrap_err();
        for text in [realm.as_str(), "orc login", "tokenHosts"] {
            assert_error(&error, Kind::Denied, text);
        }
        assert_eq!(gitlab.services[1].authorizations(), [""; 0]);

        let error = gitlab.log_in(&bench, "wr0ng").await.unwrap_err();
        assert_error(&error, Kind::Denied, "check the username and password");
        bench.pull_as(&gitlab.registry, ann()).await.unwrap_err();
        assert_eq!(gitlab.log_in(&bench, "s3cr3t").await.unwrap(), Some(realm));
        bench.pull_as(&gitlab.registry, ann()).await.unwrap();
    }
}

#[tokio::test]
async fn a_changed_realm_still_serves_public_images() {
    let gitlab = GitLab::start(token("good")).await;
    let bench = gitlab.change_realm().await;
    for credentials in [ann(), refresh_token()] {
        bench.pull_as(&gitlab.registry, credentials).await.unwrap();
    }
    assert_eq!(gitlab.services[1].count("GET", "/jwt/auth"), 2);
    assert_eq!(gitlab.services[1].count("POST", "/"), 0);
    assert_eq!(gitlab.services[1].authorizations(), [""; 0]);
}

#[tokio::test]
async fn token_hosts_allow_a_changed_realm() {
    let gitlab = GitLab::start(token("powerless")).await;
    let pair = (gitlab.registry.host(), gitlab.services[1].host());
    let bench = gitlab.change_realm().await;
    let bench = bench.restarted(|config| config.token_hosts = vec![pair]);
    bench.pull_as(&gitlab.registry, ann()).await.unwrap();
}

#[tokio::test]
async fn a_refresh_token_follows_no_redirect() {
    let other = Server::start(|_, _| token("good")).await;
    let target = format!("http://{}/token", other.host());
    let server = registry(move |_, _| Reply::redirect(307, target.clone())).await;
    Bench::new()
        .pull_as(&server, refresh_token())
        .await
        .unwrap_err();
    assert!(other.requests().is_empty());
}

#[tokio::test]
async fn a_registry_token_is_sent_without_asking_the_realm() {
    let server = registry(|_, _| Reply::new(401, "")).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    let text = serde_json::json!({"auths": {server.host(): {"registrytoken": "good"}}});
    std::fs::write(&file, text.to_string()).unwrap();
    let bench = Bench::with(|config| config.credentials_file = Some(file));
    bench.pull(&server).await.unwrap();
    assert_eq!(server.count("GET", "/token"), 0);
}
