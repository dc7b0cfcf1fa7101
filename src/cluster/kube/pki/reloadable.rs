//! A node certificate that can be replaced while listeners stay open. New connections use the new
//! certificate.

use std::sync::Arc;

use orc_base::{Error, Result};
use parking_lot::RwLock;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// A replaceable certificate chain and its key.
#[derive(Debug)]
pub struct ReloadableCert(RwLock<Arc<CertifiedKey>>);

impl ReloadableCert {
    /// Parses a PEM certificate chain and key. Fails with `Invalid` if they do not match.
    pub fn new(chain: &str, key: &str) -> Result<Self> {
        Ok(Self(RwLock::new(parse(chain, key)?)))
    }

    /// Uses this certificate from the next connection on. Fails like [`ReloadableCert::new`], and then keeps
    /// the old one.
    pub fn replace(&self, chain: &str, key: &str) -> Result<()> {
        let next = parse(chain, key)?;
        *self.0.write() = next;
        Ok(())
    }

    fn current(&self) -> Arc<CertifiedKey> {
        self.0.read().clone()
    }
}

impl ResolvesServerCert for ReloadableCert {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for ReloadableCert {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn parse(chain: &str, key: &str) -> Result<Arc<CertifiedKey>> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| Error::invalid("invalid certificate: not PEM-encoded"))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| Error::invalid("invalid private key: not PEM-encoded"))?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key)
        .map_err(|error| Error::invalid(format!("invalid private key: {error}")))?;
    let certified = CertifiedKey::new(chain, key);
    certified
        .keys_match()
        .map_err(|error| Error::invalid(format!("invalid certificate and key pair: {error}")))?;
    Ok(Arc::new(certified))
}
