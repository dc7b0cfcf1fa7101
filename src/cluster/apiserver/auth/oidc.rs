//! Authenticates ID tokens from an OpenID Connect provider, signed with RS256 or ES256.

use std::sync::Arc;

use jsonwebtoken::dangerous::insecure_decode_claims;
use orc_base::{Error, Result, Time};
use orc_kube::json::text;
use orc_kube::user::User;
use serde_json::Value;

use crate::auth::oidc_keys::ProviderKeys;
use crate::outbound::Endpoint;

const LEEWAY_S: f64 = 60.0;

pub(crate) struct Oidc {
    pub(crate) keys: Arc<ProviderKeys>,
    client_id: String,
    /// The claim name, and the prefix added to its values.
    username: (String, String),
    pub(crate) groups: (String, String),
}

/// Iterates over a claim that is a string or a list of strings.
fn values(claim: &Value) -> impl Iterator<Item = &str> {
    claim
        .as_array()
        .map_or(std::slice::from_ref(claim), Vec::as_slice)
        .iter()
        .filter_map(Value::as_str)
}

impl Oidc {
    pub(crate) fn new(issuer: Endpoint, client_id: String) -> Self {
        Self {
            keys: ProviderKeys::new(issuer),
            client_id,
            username: Default::default(),
            groups: Default::default(),
        }
    }

    /// As in kube-apiserver, names other than e-mail addresses get the issuer as a prefix, and `-` turns that off.
    pub(crate) fn set_username_claim(&mut self, claim: Option<String>, prefix: Option<String>) {
        let claim = claim.unwrap_or_else(|| "sub".to_owned());
        let prefix = match prefix {
            Some(prefix) if prefix != "-" => prefix,
            None if claim != "email" => format!("{}#", self.keys.issuer.url),
            _ => String::new(),
        };
        self.username = (claim, prefix);
    }

    /// Returns `None` if the token is from another issuer. Fails with `Denied` if it is from this issuer but
    /// invalid.
    pub(crate) async fn user(&self, token: &str, now: Time) -> Result<Option<User>> {
        if !insecure_decode_claims::<Value>(token)
            .is_ok_and(|claims| claims["iss"] == self.keys.issuer.url)
        {
            return Ok(None);
        }
        let claims = self
            .keys
            .verify(token, std::slice::from_ref(&self.client_id))
            .await?;
        let (now, (claim, prefix)) = (now.secs() as f64, &self.username);
        let reason = if claims["exp"].as_f64().is_none_or(|end| end <= now)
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
        Err(Error::denied(format!("the ID token {reason}")))
    }
}
