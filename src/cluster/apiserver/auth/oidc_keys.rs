//! The signing keys of an OpenID Connect provider. A token whose key is cached never waits for the provider.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jsonwebtoken::DecodingKey;
use orc_base::{Error, Result};
use orc_kube::json::{items, text};
use reqwest::Proxy;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::Instant;

use crate::auth::jws;
use crate::outbound::{Endpoint, read_json, request_error};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Keys older than this are refreshed in the background.
const MAX_AGE: Duration = Duration::from_secs(600);
/// Tokens with an unknown key cause at most one fetch in this time.
const MIN_AGE: Duration = Duration::from_secs(5);

pub(crate) struct ProviderKeys {
    pub(super) issuer: Endpoint,
    pub(crate) proxy: OnceLock<Proxy>,
    keys: watch::Sender<Vec<DecodingKey>>,
    /// When the last fetch ended. Locked during a fetch.
    fetched: Arc<Mutex<Option<Instant>>>,
}

impl ProviderKeys {
    pub(super) fn new(issuer: Endpoint) -> Arc<Self> {
        Arc::new(Self {
            issuer,
            proxy: OnceLock::new(),
            keys: watch::Sender::default(),
            fetched: Arc::default(),
        })
    }

    /// The claims of a token that the provider signed for one of `audiences`.
    pub(super) async fn verify(
        self: &Arc<Self>,
        token: &str,
        audiences: &[String],
    ) -> Result<Value> {
        let verify = || jws::verify(token, &*self.keys.borrow(), &self.issuer.url, audiences);
        if let Some(result) = verify() {
            if let Ok(fetched) = self.fetched.clone().try_lock_owned() {
                self.refresh(fetched, MAX_AGE);
            }
            return result;
        }
        self.refresh(self.fetched.clone().lock_owned().await, MIN_AGE);
        drop(self.fetched.lock().await);
        verify().unwrap_or_else(|| Err(Error::denied("the ID token has no valid signature")))
    }

    /// Fetches in a task, so that a client that disconnects does not cancel it.
    fn refresh(self: &Arc<Self>, mut fetched: OwnedMutexGuard<Option<Instant>>, age: Duration) {
        if fetched.is_some_and(|fetched_at| fetched_at.elapsed() < age) {
            return;
        }
        let this = self.clone();
        tokio::spawn(async move {
            match this.fetch().await {
                Ok(keys) => drop(this.keys.send_replace(keys)),
                Err(error) => tracing::warn!(%error, "cannot fetch the keys of the OIDC provider"),
            }
            *fetched = Some(Instant::now());
        });
    }

    async fn fetch(&self) -> Result<Vec<DecodingKey>> {
        // Redirects are followed, but only to HTTPS URLs.
        let mut builder = orc_tls::http::client(self.issuer.trust.config()?)
            .redirect(reqwest::redirect::Policy::default())
            .https_only(true)
            .no_proxy();
        if let Some(proxy) = self.proxy.get() {
            builder = builder.proxy(proxy.clone());
        }
        let client = builder.build().map_err(|error| request_error(&error))?;
        let issuer = self.issuer.url.trim_end_matches('/');
        let url = format!("{issuer}/.well-known/openid-configuration");
        let discovery = read_json(client.get(&url), &url, TIMEOUT).await?;
        if discovery["issuer"] != self.issuer.url {
            return Err(Error::invalid(format!("{url} names another issuer")));
        }
        let url = text(&discovery, "jwks_uri");
        let set = read_json(client.get(url), url, TIMEOUT).await?;
        Ok(items(&set, "keys").iter().filter_map(public_key).collect())
    }
}

fn public_key(jwk: &Value) -> Option<DecodingKey> {
    // Some providers pad their base64.
    let part = |name| text(jwk, name).trim_end_matches('=');
    match text(jwk, "kty") {
        "RSA" => DecodingKey::from_rsa_components(part("n"), part("e")).ok(),
        "EC" => DecodingKey::from_ec_components(part("x"), part("y")).ok(),
        _ => None,
    }
}
