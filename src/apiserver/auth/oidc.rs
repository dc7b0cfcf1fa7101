//! ID tokens of an OpenID Connect provider, signed with RS256 or ES256.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use orc_base::{Error, Result, Time};
use orc_kube::json::{items, text};
use orc_kube::user::User;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::outbound::{Endpoint, Outbound};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Keys are fetched again when they are this old, or that old and none of them fits a token.
const MAX_AGE: Duration = Duration::from_secs(600);
const MIN_AGE: Duration = Duration::from_secs(5);
const LEEWAY_S: f64 = 60.0;

pub(crate) struct Oidc {
    issuer: Endpoint,
    client: String,
    /// A claim, and the prefix for its values.
    username: (String, String),
    pub(crate) groups: (String, String),
    outbound: Outbound,
    keys: Mutex<(Option<Instant>, Vec<Value>)>,
}

fn decode(text: &str) -> Vec<u8> {
    BASE64_URL_SAFE_NO_PAD
        .decode(text.trim_end_matches('='))
        .unwrap_or_default()
}

/// A claim that is a string or a list of strings.
fn values(claim: &Value) -> impl Iterator<Item = &str> {
    claim
        .as_array()
        .map_or(std::slice::from_ref(claim), Vec::as_slice)
        .iter()
        .filter_map(Value::as_str)
}

impl Oidc {
    pub(crate) fn new(issuer: Endpoint, client: String) -> Self {
        Self {
            issuer,
            client,
            username: Default::default(),
            groups: Default::default(),
            outbound: Outbound::default(),
            keys: Mutex::default(),
        }
    }

    /// As in kube-apiserver, names other than e-mail addresses get the issuer as a prefix, and `-` turns that off.
    pub(crate) fn name_users(&mut self, claim: Option<String>, prefix: Option<String>) {
        let claim = claim.unwrap_or_else(|| "sub".to_owned());
        let prefix = match prefix {
            Some(prefix) if prefix != "-" => prefix,
            None if claim != "email" => format!("{}#", self.issuer.url),
            _ => String::new(),
        };
        self.username = (claim, prefix);
    }

    /// `None` if the token is not of this issuer, and `Denied` if it is but is not valid.
    pub(crate) async fn user(&self, token: &str, now: Time) -> Result<Option<User>> {
        let [header, claims, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            return Ok(None);
        };
        let signed = &token[..header.len() + 1 + claims.len()];
        let [header, claims] = [header, claims]
            .map(|part| serde_json::from_slice::<Value>(&decode(part)).unwrap_or_default());
        if claims["iss"] != self.issuer.url {
            return Ok(None);
        }
        let (now, (claim, prefix)) = (now.secs() as f64, &self.username);
        let why = if !self
            .verify(text(&header, "alg"), signed.as_bytes(), &decode(signature))
            .await
        {
            "has no valid signature"
        } else if !values(&claims["aud"]).any(|audience| audience == self.client) {
            "is for another client"
        } else if claims["exp"].as_f64().is_none_or(|end| end <= now)
            || claims["nbf"]
                .as_f64()
                .is_some_and(|start| start > now + LEEWAY_S)
        {
            "has expired or is not valid yet"
        } else if text(&claims, claim).is_empty() {
            "lacks the claim with the user's name"
        } else if claim == "email"
            && claims
                .get("email_verified")
                .is_some_and(|verified| verified != true)
        {
            "has an e-mail address that is not verified"
        } else {
            let groups: Vec<String> = values(&claims[&self.groups.0])
                .map(|group| format!("{}{group}", self.groups.1))
                .collect();
            return Ok(Some(User::new(
                &format!("{prefix}{}", text(&claims, claim)),
                &groups,
            )));
        };
        Err(Error::denied(format!("the ID token {why}")))
    }

    async fn verify(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        let fits = |key: &Value| {
            let part = |name| decode(text(key, name));
            match (algorithm, text(key, "kty")) {
                ("RS256", "RSA") => RsaPublicKeyComponents {
                    n: part("n"),
                    e: part("e"),
                }
                .verify(&RSA_PKCS1_2048_8192_SHA256, signed, signature)
                .is_ok(),
                ("ES256", "EC") => UnparsedPublicKey::new(
                    &ECDSA_P256_SHA256_FIXED,
                    [vec![4], part("x"), part("y")].concat(),
                )
                .verify(signed, signature)
                .is_ok(),
                _ => false,
            }
        };
        let (fetched, keys) = &mut *self.keys.lock().await;
        let is_valid = keys.iter().any(fits);
        if fetched.is_some_and(|at| at.elapsed() < if is_valid { MAX_AGE } else { MIN_AGE }) {
            return is_valid;
        }
        match self.fetch().await {
            Ok(fresh) => *keys = fresh,
            Err(error) => tracing::warn!(%error, "cannot fetch the keys of the OIDC provider"),
        }
        *fetched = Some(Instant::now());
        keys.iter().any(fits)
    }

    async fn fetch(&self) -> Result<Vec<Value>> {
        let at = |url: String| Endpoint::new(url, self.issuer.trust.clone());
        let discovery = at(format!(
            "{}/.well-known/openid-configuration",
            self.issuer.url.trim_end_matches('/')
        ));
        let discovery = self.outbound.json(&discovery, None, TIMEOUT).await?;
        let url = text(&discovery, "jwks_uri");
        if discovery["issuer"] != self.issuer.url || !url.starts_with("https://") {
            return Err(Error::invalid(
                "its discovery document names another issuer, or no https:// URL for the keys",
            ));
        }
        Ok(items(
            &self
                .outbound
                .json(&at(url.to_owned()), None, TIMEOUT)
                .await?,
            "keys",
        )
        .to_vec())
    }
}
