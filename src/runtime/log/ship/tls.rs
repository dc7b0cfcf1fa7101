//! The TLS handshake with a collector. Files are read for each connection, so renewed ones are picked up.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use orc_base::{Context, Error, Result};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore,
    SignatureScheme, client,
};

use crate::spec::Tls;

const MAX_PEM_BYTES: u64 = 4 << 20;

pub(super) fn handshake(host: &str, tls: &Tls, socket: &mut File) -> Result<ClientConnection> {
    let name = ServerName::try_from(host.to_owned()).map_err(invalid)?;
    let mut connection = ClientConnection::new(Arc::new(config(tls)?), name).map_err(invalid)?;
    connection.complete_io(socket).context(|| "TLS handshake")?;
    Ok(connection)
}

fn config(tls: &Tls) -> Result<ClientConfig> {
    let provider = Arc::new(crypto::ring::default_provider());
    let mut trusted = None;
    if !tls.skip_verify {
        let own = tls.authority.as_deref().map(read_pem).transpose()?;
        let system = rustls_native_certs::load_native_certs().certs;
        trusted = Some([own.unwrap_or_default(), system].concat());
    }
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(invalid)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { trusted, provider }));
    let Some((certificate, key)) = &tls.client else {
        return Ok(builder.with_no_client_auth());
    };
    let key: PrivateKeyDer<'static> = read_pem(key)?.remove(0);
    builder
        .with_client_auth_cert(read_pem(certificate)?, key)
        .map_err(invalid)
}

/// At least one object.
fn read_pem<T: PemObject>(path: &Path) -> Result<Vec<T>> {
    let text = orc_base::fs::read_limited(path, MAX_PEM_BYTES)?;
    let objects: Result<Vec<T>, _> = T::pem_slice_iter(&text).collect();
    let objects = objects.ok().filter(|objects| !objects.is_empty());
    objects.ok_or_else(|| invalid(format!("{} is not a valid PEM file", path.display())))
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::invalid(error.to_string())
}

#[derive(Debug)]
struct Verifier {
    /// `None` accepts any certificate.
    trusted: Option<Vec<CertificateDer<'static>>>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trusted) = &self.trusted {
            let (parsed, mut roots) = (ParsedCertificate::try_from(leaf)?, RootCertStore::empty());
            roots.add_parsable_certificates(trusted.iter().cloned());
            let all = self.provider.signature_verification_algorithms.all;
            match client::verify_server_cert_signed_by_trust_anchor(
                &parsed, &roots, chain, now, all,
            ) {
                // Unlike Go, webpki rejects a trusted self-signed certificate that is marked as a CA.
                Err(rustls::Error::InvalidCertificate(CertificateError::Other(_)))
                    if trusted.contains(leaf) => {}
                other => other?,
            }
            client::verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, leaf, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, leaf, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
