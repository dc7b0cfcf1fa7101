//! Answers ACME's TLS-ALPN-01 challenge (RFC 8737).

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::ClientHello;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

const PROTOCOL: &str = "acme-tls/1";

/// The key under which a table's challenges hold a host's PEM certificate and key. It contains a space, so it
/// cannot collide with an HTTP-01 token.
pub fn alpn_challenge_name(host: &str) -> String {
    format!("{PROTOCOL} {host}")
}

/// `None` unless the client is validating a pending challenge. Such a connection must be closed after the
/// handshake.
pub(crate) fn config(
    hello: &ClientHello<'_>,
    challenges: &BTreeMap<String, String>,
) -> Option<Arc<ServerConfig>> {
    hello
        .alpn()?
        .find(|protocol| *protocol == PROTOCOL.as_bytes())?;
    let pem = challenges
        .get(&alpn_challenge_name(hello.server_name()?))?
        .as_bytes();
    let key = ring::sign::any_supported_type(&PrivateKeyDer::from_pem_slice(pem).ok()?).ok()?;
    // `with_single_cert` would reject the certificate's critical extension.
    let certified = CertifiedKey::new(orc_tls::certificates(pem).ok()?, key);
    let mut config = ServerConfig::builder_with_provider(Arc::new(orc_tls::provider()))
        .with_safe_default_protocol_versions()
        .ok()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![PROTOCOL.into()];
    Some(Arc::new(config))
}
