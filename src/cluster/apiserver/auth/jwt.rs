//! Service account tokens: JSON Web Tokens (RFC 7519) signed with ES256 (RFC 7518), with Kubernetes' claims.
//!
//! This module does no I/O. A token identifies its bound objects by UID, and `authenticator` checks that they
//! still exist. The first key of the key ring signs, and all keys verify.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{DecodingKey, EncodingKey};
use orc_base::id::{hex, random_bytes};
use orc_base::{Error, Result, Time};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde::{Deserialize, Serialize};

use crate::auth::jws;

/// The `iss` claim, and the default audience.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The minimum token lifetime, as in Kubernetes.
pub const MIN_LIFETIME: Duration = Duration::from_secs(600);
/// The maximum, as in Kubernetes: about 136 years.
pub const MAX_LIFETIME: Duration = Duration::from_secs(1 << 32);
/// The lifetime that a pod's default token asks for. Its node renews it accordingly, but as in Kubernetes it stays
/// valid for [`EXTENDED_LIFETIME`], because some programs read it only once.
pub(crate) const POD_LIFETIME: Duration = Duration::from_secs(3607);
pub(crate) const EXTENDED_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
pub const DEFAULT_LIFETIME: Duration = Duration::from_secs(3600);
const MAX_TOKEN_BYTES: usize = 8 << 10;
/// Tolerated clock skew between managers.
const LEEWAY_S: i64 = 60;

/// A reference to an object that a token is bound to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundObject {
    pub name: String,
    pub uid: String,
}

impl From<&orc_kube::Object> for BoundObject {
    fn from(object: &orc_kube::Object) -> Self {
        Self {
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
        }
    }
}

/// The `kubernetes.io` private claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The namespace of the service account, pod and secret.
    pub namespace: String,
    pub serviceaccount: BoundObject,
    /// The token becomes invalid when this pod is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<BoundObject>,
    /// The token becomes invalid when this secret is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<BoundObject>,
    /// With a pod, its node, for information. Without one, the token becomes invalid when this node is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<BoundObject>,
}

/// The certificate of a [credential](orc_kube::credentials) with which a token was requested, directly or through
/// other tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub subject: String,
    pub issued: Time,
    pub expires: Time,
}

/// The claims of a token. Times are Unix timestamps in seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    pub iss: String,
    /// The service account's user name.
    pub sub: String,
    pub aud: Vec<String>,
    pub exp: i64,
    pub nbf: i64,
    pub iat: i64,
    pub jti: String,
    #[serde(rename = "kubernetes.io")]
    pub binding: Binding,
    /// The token becomes invalid when this credential is revoked.
    #[serde(rename = "orc.dev", default, skip_serializing_if = "Option::is_none")]
    pub requester: Option<Requester>,
}

impl Claims {
    /// Claims for a service account, valid from `now`. An empty `audiences` means the API server itself.
    pub fn new(binding: Binding, audiences: &[String], now: Time, lifetime: Duration) -> Self {
        let (namespace, account) = (&binding.namespace, &binding.serviceaccount.name);
        let aud = match audiences {
            [] => vec![ISSUER.to_owned()],
            some => some.to_vec(),
        };
        Self {
            iss: ISSUER.to_owned(),
            sub: format!("system:serviceaccount:{namespace}:{account}"),
            aud,
            exp: now.plus(lifetime.clamp(MIN_LIFETIME, MAX_LIFETIME)).secs(),
            nbf: now.secs(),
            iat: now.secs(),
            jti: hex(&random_bytes::<16>()),
            binding,
            requester: None,
        }
    }

    /// Makes the token end with the credential of `requester`.
    pub(crate) fn limit_to(&mut self, requester: Requester) {
        self.exp = self.exp.min(requester.expires.secs());
        self.requester = Some(requester);
    }
}

/// The signing key ring. Clones share it, and it can be set only once.
#[derive(Clone, Default)]
pub struct Keys(Arc<OnceLock<Arc<Vec<Key>>>>);

struct Key {
    id: String,
    private: EncodingKey,
    public: DecodingKey,
}

impl Keys {
    /// Generates a private key in PKCS #8 form. The caller must store it as a secret.
    pub fn generate() -> Result<Vec<u8>> {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new())
            .map_err(|_| Error::internal("failed to generate a token signing key"))?;
        Ok(key.as_ref().to_vec())
    }

    /// Loads keys from [`Keys::generate`]; the first one signs. Fails with `Invalid` if a key is malformed or
    /// there are none.
    pub fn load<'k>(keys: impl IntoIterator<Item = &'k [u8]>) -> Result<Self> {
        let keys = keys
            .into_iter()
            .map(|bytes| {
                let pair = jws::key_pair(bytes)
                    .map_err(|_| Error::invalid("invalid token signing key"))?;
                let id = URL_SAFE_NO_PAD.encode(digest(&SHA256, pair.public_key().as_ref()));
                Ok(Key {
                    id,
                    private: EncodingKey::from_ec_der(bytes),
                    public: DecodingKey::from_ec_der(pair.public_key().as_ref()),
                })
            })
            .collect::<Result<Vec<_>>>()?;
        if keys.is_empty() {
            return Err(Error::invalid("no token signing key found"));
        }
        let ring = Self::default();
        let _ = ring.0.set(Arc::new(keys));
        Ok(ring)
    }

    /// Adopts the keys of `other`, unless this ring is already set.
    pub fn init_from(&self, other: &Self) {
        if let Some(keys) = other.0.get() {
            let _ = self.0.set(keys.clone());
        }
    }

    /// The public keys, as a JSON Web Key Set.
    pub fn jwks(&self) -> Result<serde_json::Value> {
        let key = |key: &Key| {
            let point = key
                .public
                .try_get_as_bytes()
                .expect("the signing key is an EC key");
            let (x, y) = point[1..].split_at(32);
            let [x, y] = [x, y].map(|half| URL_SAFE_NO_PAD.encode(half));
            serde_json::json!({ "use": "sig", "kty": "EC", "crv": "P-256", "alg": "ES256", "kid": key.id, "x": x, "y": y })
        };
        Ok(serde_json::json!({ "keys": self.loaded()?.iter().map(key).collect::<Vec<_>>() }))
    }

    fn loaded(&self) -> Result<&[Key]> {
        let keys = self.0.get().map(|keys| keys.as_slice());
        keys.ok_or_else(|| Error::unavailable("the token signing keys are not loaded yet"))
    }

    pub fn sign(&self, claims: &Claims) -> Result<String> {
        let key = &self.loaded()?[0];
        jws::sign(claims, &key.id, &key.private)
            .map_err(|error| Error::internal(format!("sign the token: {error}")))
    }

    /// Returns the claims if this cluster signed the token, it is valid at `now`, and it is for one of
    /// `audiences`. Otherwise fails with `Denied`; the message never includes any part of the token.
    pub fn verify(&self, token: &str, audiences: &[String], now: Time) -> Result<Claims> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Error::denied("the token is too long"));
        }
        let keys = self.loaded()?.iter().map(|key| &key.public);
        let default_audience = [ISSUER.to_owned()];
        let audiences = if audiences.is_empty() {
            &default_audience
        } else {
            audiences
        };
        let claims: Claims = jws::verify(token, keys, ISSUER, audiences)
            .ok_or_else(|| Error::denied("the token was not issued by this cluster"))??;
        let now = now.secs();
        if now >= claims.exp {
            return Err(Error::denied("the token has expired"));
        }
        if now + LEEWAY_S < claims.nbf {
            return Err(Error::denied("the token is not valid yet"));
        }
        Ok(claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requester_is_stored() {
        let text = include_str!("../../../../tests/fixtures/optional-members/token-requester.json");
        let claims: Claims = serde_json::from_str(text).unwrap();
        assert_eq!(
            claims.requester.as_ref().unwrap().subject,
            "ci#3f9c2a71b0de"
        );
        let stored: serde_json::Value = text.parse().unwrap();
        assert_eq!(serde_json::to_value(claims).unwrap(), stored);
    }

    fn noon() -> Time {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn binding() -> Binding {
        let bound = |name: &str| BoundObject {
            name: name.to_owned(),
            uid: format!("uid-{name}"),
        };
        Binding {
            namespace: "default".to_owned(),
            serviceaccount: bound("robot"),
            pod: Some(bound("web")),
            secret: None,
            node: None,
        }
    }

    fn keys() -> Keys {
        Keys::load([Keys::generate().unwrap().as_slice()]).unwrap()
    }

    #[test]
    fn round_trips_and_expires() {
        let keys = keys();
        let claims = Claims::new(binding(), &[], noon(), DEFAULT_LIFETIME);
        let token = keys.sign(&claims).unwrap();
        assert_eq!(keys.verify(&token, &[], noon()).unwrap(), claims);
        assert_eq!(claims.sub, "system:serviceaccount:default:robot");
        let late = noon().plus(DEFAULT_LIFETIME);
        let error = keys.verify(&token, &[], late).unwrap_err();
        assert_eq!(error.to_string(), "the token has expired");
    }

    #[test]
    fn rejects_other_audiences() {
        let keys = keys();
        let vault = ["vault".to_owned()];
        let token = keys
            .sign(&Claims::new(binding(), &vault, noon(), DEFAULT_LIFETIME))
            .unwrap();
        assert!(keys.verify(&token, &vault, noon()).is_ok());
        let error = keys.verify(&token, &[], noon()).unwrap_err();
        assert_eq!(error.to_string(), "invalid token issuer or audience");
    }

    #[test]
    fn rejects_foreign_and_tampered_tokens() {
        let own_keys = keys();
        let claims = Claims::new(binding(), &[], noon(), DEFAULT_LIFETIME);
        let token = own_keys.sign(&claims).unwrap();
        let foreign = keys().sign(&claims).unwrap();
        let (head, rest) = token.split_once('.').unwrap();
        let none = URL_SAFE_NO_PAD.encode(br#"{"alg":"none","kid":""}"#);
        let mut tampered = token.clone().into_bytes();
        let middle = head.len() + 20;
        tampered[middle] = if tampered[middle] == b'A' { b'B' } else { b'A' };
        for bad in [
            "",
            "a.b.c",
            &foreign,
            &format!("{none}.{rest}"),
            &token[..token.len() - 4],
            std::str::from_utf8(&tampered).unwrap(),
            &"x".repeat(10_000),
        ] {
            let error = own_keys.verify(bad, &[], noon()).unwrap_err();
            assert_eq!(error.kind(), orc_base::Kind::Denied);
        }
    }

    #[test]
    fn old_keys_verify_after_rotation() {
        let (old, new) = (Keys::generate().unwrap(), Keys::generate().unwrap());
        let claims = Claims::new(binding(), &[], noon(), DEFAULT_LIFETIME);
        let token = Keys::load([&old[..]]).unwrap().sign(&claims).unwrap();
        let ring = Keys::load([&new[..], &old[..]]).unwrap();
        assert!(ring.verify(&token, &[], noon()).is_ok());
        assert!(Keys::load([]).is_err());
    }
}
