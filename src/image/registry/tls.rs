//! TLS client settings for registries and downloads.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and webpki refuses a CA certificate
//! from a server. As in Go, a server certificate that is itself in the trust store is accepted; its
//! name and validity period are still checked.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use orc_base::{Error, Result, fs};

use crate::registry::config::ClientCertificate;

const MAX_PEM_BYTES: u64 = 4 << 20;

/// What one connection trusts and presents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tls {
    /// Accept any server certificate.
    pub(crate) insecure: bool,
    /// PEM files to trust in addition to the system's store.
    pub(crate) authorities: Vec<PathBuf>,
    pub(crate) client: Option<ClientCertificate>,
}

impl Tls {
    /// Reads the files.
    pub(crate) fn load(&self) -> Result<ClientConfig> {
        let mut trusted = Vec::new();
        if !self.insecure {
            trusted = rustls_native_certs::load_native_certs().certs;
            for file in &self.authorities {
                trusted.extend(certificates(file)?);
            }
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = crypto::ring::default_provider();
        let verifier = Verifier {
            insecure: self.insecure,
            trusted,
            roots,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::internal(format!("set up TLS: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.client {
            None => builder.with_no_client_auth(),
            Some(ClientCertificate { certificate, key }) => {
                let chain = certificates(certificate)?;
                PrivateKeyDer::from_pem_slice(&fs::read_limited(key, MAX_PEM_BYTES)?)
                    .ok()
                    .and_then(|key| builder.with_client_auth_cert(chain, key).ok())
                    .ok_or_else(|| {
                        Error::invalid(format!(
                            "read {}: not an unencrypted PEM private key for {}",
                            key.display(),
                            certificate.display()
                        ))
                    })?
            }
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let bytes = fs::read_limited(file, MAX_PEM_BYTES)?;
    let all: Result<_, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    all.map_err(|_| {
        Error::invalid(format!(
            "read {}: malformed PEM certificate",
            file.display()
        ))
    })
}

#[derive(Debug)]
struct Verifier {
    insecure: bool,
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.insecure {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let (roots, algorithms) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            algorithms,
        ) {
            // webpki has checked the validity period before it reports either of these.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::Other(_) | CertificateError::UnknownIssuer,
            )) if self.trusted.contains(end_entity) => {}
            verdict => verdict?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // An insecure registry may have a certificate that webpki cannot parse, such as X.509 v1.
        if self.insecure {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.insecure {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
