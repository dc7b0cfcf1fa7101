//! Join tokens: `ORCJOIN-1-<digest>-<id>-<secret>`.
//!
//! The digest pins the root CA's public key, so the joining host authenticates the cluster before it sends
//! anything. The secret authenticates the host. The cluster stores only a keyed hash of the secret, compares
//! it in constant time, and refers to a token only by its ID.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Duration;

use orc_base::id::{hex, random_bytes};
use orc_base::{Error, Result, Time};
use ring::{digest, hmac};
use serde::{Deserialize, Serialize};

use crate::pki::identity::Role;

const PREFIX: &str = "ORCJOIN-1-";
/// RFC 4648's alphabet in lower case.
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// The default lifetime of a worker token.
pub const DEFAULT_WORKER_TTL: Duration = Duration::from_secs(24 * 3600);
/// The default lifetime of a manager token.
pub const DEFAULT_MANAGER_TTL: Duration = Duration::from_secs(3600);

/// The SHA-256 of a CA's public key (`SubjectPublicKeyInfo`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Digest([u8; 32]);

impl Digest {
    /// Hashes a DER `SubjectPublicKeyInfo`.
    pub fn from_public_key(public_key_info: &[u8]) -> Self {
        let digest = digest::digest(&digest::SHA256, public_key_info);
        Self(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Hashes the public key of a DER certificate. Fails with `Invalid` if it cannot be parsed.
    pub fn from_certificate(certificate: &[u8]) -> Result<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
            .map_err(|_| Error::invalid("failed to parse the certificate"))?;
        Ok(Self::from_public_key(parsed.public_key().raw))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base32(&self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A parsed join token. `Debug` omits the secret; [`JoinToken::expose_secret`] returns the full text.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Pins the cluster's root CA.
    pub digest: Digest,
    /// Eight hex digits.
    pub id: String,
    secret: [u8; 16],
}

impl JoinToken {
    /// The full token, including its secret.
    pub fn expose_secret(&self) -> String {
        format!(
            "{PREFIX}{}-{}-{}",
            self.digest,
            self.id,
            base32(&self.secret)
        )
    }

    /// The encoded secret, for the join request.
    pub fn secret(&self) -> String {
        base32(&self.secret)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}-{}-…", self.digest, self.id)
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    /// Fails with `Invalid` if the token is malformed. The error never quotes the input.
    fn from_str(text: &str) -> Result<Self> {
        let read = || {
            let mut parts = text.trim().strip_prefix(PREFIX)?.split('-');
            let digest = Digest(decode_base32(parts.next()?)?);
            let id = parts.next()?.to_owned();
            let secret = decode_base32(parts.next()?)?;
            let is_complete = parts.next().is_none() && is_id(&id);
            is_complete.then_some(Self { digest, id, secret })
        };
        read().ok_or_else(|| {
            Error::invalid(
                "invalid join token: expected ORCJOIN-1-<digest>-<id>-<secret>; run `orc swarm join-token worker` to print one",
            )
        })
    }
}

/// What the cluster stores about a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    pub id: String,
    /// The role that a node gets by joining with it.
    pub role: Role,
    /// The keyed hash of the secret, in hex.
    hash: String,
    pub expires: Time,
    /// `None` means unlimited.
    pub uses_left: Option<u32>,
    /// The hosts that it was created for. It works from others too, if they reach a manager.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<Ipv4Addr>,
}

impl TokenRecord {
    /// The hosts that may still join with it.
    pub fn pending(&self, now: Time) -> &[Ipv4Addr] {
        if now < self.expires && self.uses_left != Some(0) {
            &self.from
        } else {
            &[]
        }
    }
}

/// Creates a token for the CA with this digest. `uses` limits how many nodes may join with it.
pub fn create(
    digest: Digest,
    role: Role,
    now: Time,
    ttl: Duration,
    uses: Option<u32>,
) -> (JoinToken, TokenRecord) {
    let id = hex(&random_bytes::<4>());
    let secret = random_bytes::<16>();
    let record = TokenRecord {
        hash: hex(hmac::sign(&hmac_key(&id), base32(&secret).as_bytes()).as_ref()),
        id: id.clone(),
        role,
        expires: now.plus(ttl),
        uses_left: uses,
        from: Vec::new(),
    };
    (JoinToken { digest, id, secret }, record)
}

/// Verifies the secret of token `id` and returns its record with one use consumed. Fails with `Denied`; an
/// unknown ID and a wrong secret give the same error.
pub fn redeem(records: &[TokenRecord], id: &str, secret: &str, now: Time) -> Result<TokenRecord> {
    let record = records.iter().find(|record| record.id == id);
    // Also compare for an unknown ID, so that timing does not reveal which IDs exist.
    let hash = record.map_or_else(|| vec![0; 32], |record| decode_hex(&record.hash));
    let is_match = hmac::verify(&hmac_key(id), secret.as_bytes(), &hash).is_ok();
    let Some(record) = record.filter(|_| is_match) else {
        return Err(Error::denied(
            "the join token is not valid for this cluster: it is incorrect or was rotated; run `orc swarm join-token` on a manager to print the current one",
        ));
    };
    if now >= record.expires {
        let (expires, id) = (record.expires, &record.id);
        return Err(Error::denied(format!(
            "join token {id} expired at {expires}; run `orc swarm join-token` on a manager to create a new one"
        )));
    }
    let mut used = record.clone();
    match &mut used.uses_left {
        Some(0) => Err(Error::denied(format!(
            "join token {id} has no uses left; run `orc swarm join-token` on a manager to create a new one"
        ))),
        Some(left) => {
            *left -= 1;
            Ok(used)
        }
        None => Ok(used),
    }
}

/// Keyed by the ID, so that equal secrets have different hashes.
fn hmac_key(id: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, format!("orc join token {id}").as_bytes())
}

fn is_id(text: &str) -> bool {
    text.len() == 8 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

fn decode_hex(text: &str) -> Vec<u8> {
    text.as_bytes()
        .chunks(2)
        .filter_map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok())
        .collect()
}

/// RFC 4648, section 6, in lower case and without padding.
fn base32(bytes: &[u8]) -> String {
    let bits = bytes.len() * 8;
    (0..bits.div_ceil(5))
        .map(|group| {
            let value = (group * 5..group * 5 + 5).fold(0, |value, bit| {
                let byte = bytes.get(bit / 8).copied().unwrap_or_default();
                value << 1 | usize::from(byte >> (7 - bit % 8) & 1)
            });
            char::from(ALPHABET[value])
        })
        .collect()
}

fn decode_base32<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.len() != (N * 8).div_ceil(5) {
        return None;
    }
    let mut bytes = [0; N];
    for (group, letter) in text.bytes().enumerate() {
        let letter = letter.to_ascii_lowercase();
        let value = ALPHABET.iter().position(|known| *known == letter)?;
        for bit in 0..5 {
            let at = group * 5 + bit;
            let set = value >> (4 - bit) & 1;
            match bytes.get_mut(at / 8) {
                Some(byte) => *byte |= (set as u8) << (7 - at % 8),
                // Padding bits must be zero, or two strings would decode to the same token.
                None if set == 1 => return None,
                None => {}
            }
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noon() -> Time {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn token(uses: Option<u32>) -> (JoinToken, TokenRecord) {
        create(
            Digest::from_public_key(b"key"),
            Role::Worker,
            noon(),
            DEFAULT_WORKER_TTL,
            uses,
        )
    }

    #[test]
    fn base32_matches_rfc_4648() {
        assert_eq!(base32(b"foobar"), "mzxw6ytboi");
        assert_eq!(decode_base32::<6>("mzxw6ytboi").unwrap(), *b"foobar");
        assert_eq!(decode_base32::<1>("mz"), None); // Non-zero padding bits.
        assert_eq!(decode_base32::<1>("m1"), None);
    }

    #[test]
    fn round_trips_and_debug_omits_secret() {
        let (token, record) = token(None);
        let text = token.expose_secret();
        assert_eq!(text.parse::<JoinToken>().unwrap(), token);
        assert_eq!(format!("{text}\n").parse::<JoinToken>().unwrap(), token);
        let debug = format!("{token:?} {record:?}");
        assert!(!debug.contains(&token.secret()), "{debug}");
        assert!(serde_json::to_string(&record).unwrap().contains("hash"));
    }

    #[test]
    fn parse_errors_do_not_quote_the_token() {
        let text = token(None).0.expose_secret();
        for bad in [
            "",
            "ORCJOIN-1-",
            &text[..text.len() - 1],
            &format!("{text}-x"),
            &format!("{text}a"),
        ] {
            let error = bad.parse::<JoinToken>().unwrap_err().to_string();
            assert!(error.starts_with("invalid join token"), "{error}");
            assert!(bad.is_empty() || !error.contains(&text[70..]));
        }
    }

    #[test]
    fn valid_until_used_up_or_expired() {
        let (token, record) = token(Some(1));
        let records = [record];
        let used = redeem(&records, &token.id, &token.secret(), noon()).unwrap();
        assert_eq!(used.uses_left, Some(0));
        let error_for = |records: &[TokenRecord], id: &str, secret: &str, now| {
            let error = redeem(records, id, secret, now).unwrap_err();
            assert_eq!(error.kind(), orc_base::Kind::Denied);
            error.to_string()
        };
        let again = error_for(&[used], &token.id, &token.secret(), noon());
        assert!(again.contains("has no uses left"), "{again}");
        let late = noon().plus(DEFAULT_WORKER_TTL);
        let late = error_for(&records, &token.id, &token.secret(), late);
        assert!(late.contains("expired at 2026-11-22T12:00:00Z"), "{late}");
        let wrong = error_for(&records, &token.id, "wrong", noon());
        let unknown = error_for(&records, "00000000", &token.secret(), noon());
        assert_eq!(wrong, unknown);
        assert!(!wrong.contains(&token.secret()));
    }
}
