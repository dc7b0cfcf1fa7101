//! Reads certificates and keys in PEM format.

use std::path::Path;

use orc_base::text::decode_lossy;
use orc_base::{Context as _, Error, Result, fs};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

const MAX_PEM_BYTES: u64 = 4 << 20;

/// A chain, or a bundle of roots.
pub type Certificates = Vec<CertificateDer<'static>>;

/// Parses a bundle, which may be empty. As in Go, malformed blocks are skipped if there is a valid one.
pub fn certificates(pem: &[u8]) -> Result<Certificates> {
    let blocks: Vec<_> = CertificateDer::pem_slice_iter(decode_lossy(pem).as_bytes()).collect();
    if !blocks.is_empty() && blocks.iter().all(Result::is_err) {
        return Err(Error::invalid("malformed PEM certificate"));
    }
    Ok(blocks.into_iter().flatten().collect())
}

/// Reads a file with at least one certificate.
pub fn read_certificates(file: &Path) -> Result<Certificates> {
    match certificates(&fs::read_limited(file, MAX_PEM_BYTES)?) {
        Ok(all) if all.is_empty() => Err(Error::invalid("no certificate in PEM format")),
        other => other,
    }
    .context(|| format!("read {}", file.display()))
}

/// Parses a server's chain and key. The key must belong to the first certificate.
pub fn server_key(chain: &str, key: &str) -> Result<CertifiedKey> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    // The parser's errors quote the input, which may be a key.
    let chain = chain.map_err(|_| Error::invalid("the certificate is not valid PEM"))?;
    if chain.is_empty() {
        return Err(Error::invalid("no PEM certificate found"));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound => Error::invalid("no unencrypted PEM private key found"),
        _ => Error::invalid("the private key is not valid PEM"),
    })?;
    let key = any_supported_type(&key).map_err(|_| {
        Error::invalid(
            "unsupported private key: use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519",
        )
    })?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        Ok(()) => Ok(certified),
        Err(rustls::Error::InconsistentKeys(_)) => Err(Error::invalid(
            "the private key does not belong to the first certificate of the chain",
        )),
        Err(rustls::Error::InvalidCertificate(reason)) => Err(Error::invalid(format!(
            "the first certificate of the chain is not a valid X.509 v3 certificate: {reason}"
        ))),
        Err(error) => Err(Error::invalid(error.to_string())),
    }
}

/// A client certificate with its private key.
#[derive(Debug, Clone)]
pub struct Identity(pub(crate) CertifiedKey);

impl Identity {
    /// Fails if the key does not match the first certificate.
    pub fn new(chain: Certificates, key_pem: &[u8]) -> Result<Self> {
        let key = PrivateKeyDer::from_pem_slice(decode_lossy(key_pem).as_bytes())
            .map_err(|_| Error::invalid("not an unencrypted PEM private key"))?;
        CertifiedKey::from_der(chain, key, &crate::provider())
            .map(Self)
            .map_err(|error| {
                Error::invalid(format!("cannot use the key with its certificate: {error}"))
            })
    }

    /// Reads the certificate chain and the key from PEM files.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self> {
        let chain = read_certificates(certificate)?;
        Self::new(chain, &fs::read_limited(key, MAX_PEM_BYTES)?)
            .context(|| format!("read {}", key.display()))
    }
}
