//! Builds the rustls client configuration.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::sign::SingleCertAndKey;

use crate::pem::{Certificates, Identity};
use crate::verifier::{Trust, Verifier};

/// The algorithms of every TLS connection, also within the cluster.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but is the one crypto library: see deny.toml"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The host's CA certificates, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Each call reads the files.
pub fn system_roots() -> Certificates {
    rustls_native_certs::load_native_certs().certs
}

/// A client configuration for TLS 1.2 and 1.3, without ALPN.
pub fn client(trust: Trust, identity: Option<Identity>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::new(trust)));
    match identity {
        Some(Identity(key)) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
        }
        None => builder.with_no_client_auth(),
    }
}
