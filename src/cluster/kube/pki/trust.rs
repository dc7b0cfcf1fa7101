//! Peer certificate verification against the cluster's current roots, followed by a per-connection check.
//!
//! It wraps rustls' verifiers, which check signatures, validity and names. In addition, the roots can change
//! under open listeners, and a removed node is rejected although its certificate is still valid.

use std::fmt;
use std::sync::Arc;

use orc_base::{Error, Result, Time};
use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::pki::identity::Role;
use crate::pki::peer::Peer;
use crate::pki::token::Digest;

/// Called for every peer with a valid certificate; `Err` rejects it. This is where removed nodes are denied.
pub type PeerCheck = Arc<dyn Fn(&Peer) -> Result<()> + Send + Sync>;

/// A check that accepts every peer.
pub fn allow_all_peers() -> PeerCheck {
    Arc::new(|_| Ok(()))
}

/// The currently trusted root certificates.
#[derive(Debug)]
pub struct TrustStore {
    roots: Arc<RwLock<Arc<RootCertStore>>>,
    /// The roles whose certificates are accepted outside their validity period.
    validity_exempt_roles: &'static [Role],
}

impl TrustStore {
    /// Parses PEM certificates. Fails with `Invalid` if there are none.
    pub fn new<'c>(roots: impl IntoIterator<Item = &'c str>) -> Result<Self> {
        Ok(Self {
            roots: Arc::new(RwLock::new(parse_roots(roots)?)),
            validity_exempt_roles: &[],
        })
    }

    /// A view of the same roots that ignores the validity period for nodes with these roles. Signatures and
    /// names are still verified, and the peer check still runs.
    pub fn ignoring_validity_for(&self, roles: &'static [Role]) -> Arc<Self> {
        Arc::new(Self {
            roots: self.roots.clone(),
            validity_exempt_roles: roles,
        })
    }

    /// The time at which to verify a certificate's chain.
    fn verification_time(&self, certificate: &[u8], now: UnixTime) -> UnixTime {
        let is_exempt = |peer: &Peer| {
            peer.node
                .as_ref()
                .is_some_and(|node| self.validity_exempt_roles.contains(&node.role))
        };
        let Some(peer) = Peer::from_der(certificate).ok().filter(is_exempt) else {
            return now;
        };
        let now = Time::from_secs(now.as_secs().cast_signed());
        UnixTime::since_unix_epoch(
            now.max(peer.not_before)
                .min(peer.not_after)
                .since(Time::EPOCH),
        )
    }

    /// Trusts these roots from the next connection on. Fails like [`TrustStore::new`].
    pub fn replace<'c>(&self, roots: impl IntoIterator<Item = &'c str>) -> Result<()> {
        let next = parse_roots(roots)?;
        *self.roots.write() = next;
        Ok(())
    }

    fn current(&self) -> Arc<RootCertStore> {
        self.roots.read().clone()
    }
}

fn parse_roots<'c>(roots: impl IntoIterator<Item = &'c str>) -> Result<Arc<RootCertStore>> {
    let mut store = RootCertStore::empty();
    for root in roots {
        for certificate in CertificateDer::pem_slice_iter(root.as_bytes()) {
            let certificate = certificate
                .map_err(|_| Error::invalid("invalid root CA certificate: not PEM-encoded"))?;
            store
                .add(certificate)
                .map_err(|error| Error::invalid(format!("invalid root CA certificate: {error}")))?;
        }
    }
    if store.is_empty() {
        return Err(Error::invalid("no root CA certificate found"));
    }
    Ok(Arc::new(store))
}

/// Verifies client certificates.
pub(super) struct ClientVerifier {
    pub(super) trust: Arc<TrustStore>,
    pub(super) peer_check: PeerCheck,
    /// Whether a client without a certificate is rejected.
    pub(super) required: bool,
    pub(super) provider: Arc<CryptoProvider>,
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientVerifier")
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    /// Empty: these are only hints, and the roots may change.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let now = self.trust.verification_time(end_entity, now);
        WebPkiClientVerifier::builder_with_provider(self.trust.current(), self.provider.clone())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_client_cert(end_entity, intermediates, now)?;
        check_peer(&self.peer_check, end_entity)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.3 only".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let schemes = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, schemes)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Verifies server certificates.
pub(super) struct ServerVerifier {
    pub(super) trust_source: TrustSource,
    pub(super) peer_check: PeerCheck,
    pub(super) provider: Arc<CryptoProvider>,
}

/// Where a client gets its trust anchors.
pub(super) enum TrustSource {
    /// The cluster's roots.
    Roots(Arc<TrustStore>),
    /// The root with this digest in the server's chain, for a host that has only a join token.
    Pinned(Digest),
}

impl fmt::Debug for ServerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerVerifier")
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (roots, now) = match &self.trust_source {
            TrustSource::Roots(trust) => {
                (trust.current(), trust.verification_time(end_entity, now))
            }
            TrustSource::Pinned(digest) => (Arc::new(pinned_root(*digest, intermediates)?), now),
        };
        WebPkiServerVerifier::builder_with_provider(roots, self.provider.clone())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_server_cert(end_entity, intermediates, name, ocsp, now)?;
        check_peer(&self.peer_check, end_entity)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.3 only".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let schemes = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, schemes)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Finds the certificate in the server's chain whose public key has the token's digest.
fn pinned_root(
    digest: Digest,
    chain: &[CertificateDer<'_>],
) -> Result<RootCertStore, rustls::Error> {
    let found = chain
        .iter()
        .find(|der| Digest::from_certificate(der).is_ok_and(|found| found == digest))
        .ok_or_else(|| {
            certificate_error(Error::denied(
                "the cluster's root CA does not match the join token: the token is for a different cluster, the CA was rotated, or the connection is being intercepted; the token was not sent",
            ))
        })?;
    let mut roots = RootCertStore::empty();
    roots.add(found.clone().into_owned())?;
    Ok(roots)
}

fn check_peer(peer_check: &PeerCheck, certificate: &[u8]) -> Result<(), rustls::Error> {
    let peer = Peer::from_der(certificate).map_err(certificate_error)?;
    peer_check(&peer).map_err(certificate_error)
}

/// Wraps our error in a rustls error, from which `tls::handshake_error` extracts it.
fn certificate_error(error: Error) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(error))).into()
}
