//! Derives the group's certificate and token from its shared key, so that all members have the same.

use orc_base::{Error, Result};
use orc_host::ingress::federation::SERVER_NAME;
use orc_host::ingress::table::KeyPair;
use ring::hmac;

/// The certificate is public, so a short key could be guessed offline.
const MIN_KEY_BYTES: usize = 32;
/// The DER that precedes an Ed25519 seed in PKCS #8 (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

#[derive(Clone, PartialEq)]
pub(super) struct Credentials {
    /// Self-signed, and its own trust anchor.
    pub(super) certificate: KeyPair,
    pub(super) token: String,
}

impl Credentials {
    pub(super) fn derive(key: &[u8]) -> Result<Self> {
        if key.len() < MIN_KEY_BYTES {
            return Err(Error::invalid(format!(
                "key-from: the key is too short: create it with `openssl rand -base64 {MIN_KEY_BYTES}`"
            )));
        }
        let derive =
            |purpose: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), purpose.as_bytes());
        let sign = || {
            let key = rcgen::KeyPair::try_from(
                [PKCS8_PREFIX, derive("orc federation certificate").as_ref()].concat(),
            )?;
            let mut params = rcgen::CertificateParams::new([SERVER_NAME.to_owned()])?;
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, SERVER_NAME);
            Ok(KeyPair {
                chain: params.self_signed(&key)?.pem(),
                key: key.serialize_pem(),
            })
        };
        Ok(Self {
            certificate: sign()
                .map_err(|error: rcgen::Error| Error::internal(error.to_string()))?,
            token: orc_base::id::hex(derive("orc federation token").as_ref()),
        })
    }
}
