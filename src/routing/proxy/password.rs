//! Basic authentication (RFC 7617).
//!
//! Password hashes are slow by design. They are computed off the worker threads, one at a time per route, and
//! a password that has been verified once is recognized without rehashing.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use md5::{Digest as _, Md5};
use orc_base::{Error, Result};
use orc_host::ingress::access::BasicAuth;
use orc_host::ingress::htpasswd::Scheme;
use parking_lot::Mutex;
use ring::{digest, hmac};
use sha_crypt::{PasswordVerifier, ShaCrypt};
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;

use crate::filters;

/// The same limit as `htpasswd`. The cost of SHA-crypt grows with the square of the length.
const MAX_PASSWORD_BYTES: usize = 256;
/// The limit on a route's requests that wait for a hash. Further requests get 429.
const MAX_WAITING: usize = 128;
/// Hashing takes at most one core.
static HASHING: Semaphore = Semaphore::const_new(1);

pub(crate) struct Passwords {
    /// The value of `WWW-Authenticate`.
    pub(crate) challenge: HeaderValue,
    hashes: BTreeMap<String, String>,
    key: hmac::Key,
    /// An HMAC of each user's last verified password.
    verified: Mutex<BTreeMap<String, hmac::Tag>>,
    waiting: Semaphore,
    hash_lock: tokio::sync::Mutex<()>,
}

impl Passwords {
    pub(crate) fn new(spec: &BasicAuth) -> Result<Self> {
        let realm = spec.realm.replace('\\', "\\\\").replace('"', "\\\"");
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new());
        Ok(Self {
            challenge: filters::header_value(&format!("Basic realm=\"{realm}\""))?,
            hashes: spec.users.clone(),
            key: key.map_err(|_| Error::internal("generate a random key"))?,
            verified: Mutex::default(),
            waiting: Semaphore::new(MAX_WAITING),
            hash_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the name of the authenticated user.
    pub(crate) async fn authenticate(&self, headers: &HeaderMap) -> Result<String, StatusCode> {
        let (user, password) = credentials(headers).ok_or(StatusCode::UNAUTHORIZED)?;
        let tag = hmac::sign(&self.key, &password);
        let is_verified = || {
            let known = self.verified.lock().get(&user).copied();
            known.is_some_and(|known| known.as_ref().ct_eq(tag.as_ref()).into())
        };
        if is_verified() {
            return Ok(user);
        }
        let _slot = self
            .waiting
            .try_acquire()
            .map_err(|_| StatusCode::TOO_MANY_REQUESTS)?;
        let _guard = self.hash_lock.lock().await;
        if is_verified() {
            return Ok(user);
        }
        // An unknown user takes as long as a known one.
        let user_hash = self.hashes.get(&user);
        let hash = user_hash
            .or(self.hashes.values().next())
            .cloned()
            .unwrap_or_default();
        let permit = HASHING.acquire().await;
        let is_correct = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            verify(&password, &hash)
        });
        if !(is_correct.await.unwrap_or(false) && user_hash.is_some()) {
            return Err(StatusCode::UNAUTHORIZED);
        }
        self.verified.lock().insert(user.clone(), tag);
        Ok(user)
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let mut parts = decoded.splitn(2, |byte| *byte == b':');
    let (user, password) = (str::from_utf8(parts.next()?).ok()?, parts.next()?);
    (scheme.eq_ignore_ascii_case("basic") && password.len() <= MAX_PASSWORD_BYTES)
        .then(|| (user.to_owned(), password.to_vec()))
}

fn verify(password: &[u8], hash: &str) -> bool {
    let computed = match Scheme::detect(hash) {
        Some(Scheme::Bcrypt) => return bcrypt::verify(password, hash).unwrap_or(false),
        Some(Scheme::ShaCrypt) => {
            return PasswordVerifier::<str>::verify_password(&ShaCrypt::default(), password, hash)
                .is_ok();
        }
        Some(Scheme::Md5Crypt) => {
            let fields: Vec<&str> = hash.split('$').collect();
            md5_crypt(password, &format!("${}$", fields[1]), fields[2])
        }
        Some(Scheme::Sha1) => {
            let sum = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, password);
            format!("{{SHA}}{}", BASE64_STANDARD.encode(sum))
        }
        None => return false,
    };
    computed.as_bytes().ct_eq(hash.as_bytes()).into()
}

/// FreeBSD's MD5-crypt. Apache's variant differs only in `magic`.
fn md5_crypt(password: &[u8], magic: &str, salt: &str) -> String {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const BYTE_ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
    let alternate = Md5::digest([password, salt.as_bytes(), password].concat());
    let mut input = [password, magic.as_bytes(), salt.as_bytes()].concat();
    input.extend(alternate.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        input.push(if length & 1 == 1 { 0 } else { password[0] });
        length >>= 1;
    }
    let mut sum: [u8; 16] = Md5::digest(input).into();
    for round in 0..1000 {
        let (first, last) = if round % 2 == 1 {
            (password, &sum[..])
        } else {
            (&sum[..], password)
        };
        let second = if round % 3 == 0 { "" } else { salt };
        let third = if round % 7 == 0 { &[][..] } else { password };
        sum = Md5::digest([first, second.as_bytes(), third, last].concat()).into();
    }
    let bits = u128::from_le_bytes(BYTE_ORDER.map(|index| sum[index]));
    let digits = (0..22).map(|digit| char::from(ALPHABET[(bits >> (6 * digit)) as usize & 63]));
    format!("{magic}{salt}${}", digits.collect::<String>())
}
