//! Verifies server certificates.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and webpki refuses a CA certificate
//! from a server. As in Go, a server certificate that is itself a root is accepted; its name and
//! validity period are still checked.

use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{GeneralName, X509Certificate};

use crate::pem::Certificates;

/// Which server certificates to accept. If there is no valid root, verification always fails.
#[derive(Debug, Clone)]
pub enum Trust {
    /// Any certificate, even one that cannot be parsed, such as X.509 v1.
    Any,
    /// Certificates that chain to a root and match the server name.
    Roots(Certificates),
    /// Certificates that chain to a root and have one of these subject alternative names, regardless of the
    /// server name. Each is a DNS name, an IP address, or a URI such as a SPIFFE ID.
    Names(Certificates, Vec<String>),
}

#[derive(Debug)]
pub(crate) struct Verifier {
    trust: Trust,
    store: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(crate) fn new(trust: Trust) -> Self {
        let mut store = RootCertStore::empty();
        if let Trust::Roots(roots) | Trust::Names(roots, _) = &trust {
            store.add_parsable_certificates(roots.iter().cloned());
        }
        Self {
            trust,
            store,
            algorithms: crate::provider().signature_verification_algorithms,
        }
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    x509_parser::parse_x509_certificate(der)
        .map(|(_, certificate)| certificate)
        .map_err(|_| CertificateError::BadEncoding)
}

fn verify_validity(der: &[u8], time: UnixTime) -> Result<(), CertificateError> {
    let certificate = parse(der)?;
    let validity = certificate.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after].map(|limit| {
        UnixTime::since_unix_epoch(Duration::from_secs(
            limit.timestamp().try_into().unwrap_or(0),
        ))
    });
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else {
        Ok(())
    }
}

fn has_uri(der: &[u8], uri: &str) -> bool {
    parse(der).is_ok_and(|certificate| {
        matches!(certificate.subject_alternative_name(), Ok(Some(names))
            if names.value.general_names.contains(&GeneralName::URI(uri)))
    })
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (Trust::Roots(roots) | Trust::Names(roots, _)) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(leaf)?;
        if roots.contains(leaf) {
            verify_validity(leaf, now)?;
        } else {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.store,
                chain,
                now,
                algorithms,
            )?;
        }
        let has_name = |name: &String| match ServerName::try_from(name.as_str()) {
            Ok(name) => verify_server_name(&parsed, &name).is_ok(),
            Err(_) => has_uri(leaf, name),
        };
        match &self.trust {
            Trust::Names(_, names) if names.iter().any(has_name) => {}
            Trust::Names(..) => return Err(CertificateError::NotValidForName.into()),
            _ => verify_server_name(&parsed, server)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if matches!(self.trust, Trust::Any) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if matches!(self.trust, Trust::Any) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

    use super::*;

    const ID: &str = "spiffe://test/ns/shop/web";

    fn params() -> CertificateParams {
        let mut params = CertificateParams::new(["web.test".to_owned()]).unwrap();
        params
            .subject_alt_names
            .push(SanType::URI(ID.try_into().unwrap()));
        params.not_before = rcgen::date_time_ymd(2000, 1, 1);
        params.not_after = rcgen::date_time_ymd(2010, 1, 1);
        params
    }

    fn test_ca() -> CertifiedIssuer<'static, KeyPair> {
        let mut params = params();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn verifies_root_name_and_validity_period() {
        let (trusted, other) = (test_ca(), test_ca());
        let issued = params()
            .signed_by(&KeyPair::generate().unwrap(), &trusted)
            .unwrap();
        let roots = || vec![trusted.der().clone()];
        let others = || vec![other.der().clone()];
        let named = |name: &str| Trust::Names(roots(), vec![name.to_owned()]);
        for leaf in [issued.der(), trusted.der()] {
            for (trust, server, year, accepted) in [
                (Trust::Roots(roots()), "web.test", 2005, true),
                (Trust::Roots(roots()), "other.test", 2005, false),
                (Trust::Roots(roots()), "web.test", 1995, false),
                (Trust::Roots(roots()), "web.test", 2015, false),
                (Trust::Roots(others()), "web.test", 2005, false),
                (Trust::Roots(vec![]), "web.test", 2005, false),
                (named(ID), "other.test", 2005, true),
                (named(ID), "other.test", 2015, false),
                (named("web.test"), "other.test", 2005, true),
                (named("spiffe://test/ns/shop"), "web.test", 2005, false),
                (Trust::Names(roots(), vec![]), "web.test", 2005, false),
                (
                    Trust::Names(others(), vec![ID.into()]),
                    "web.test",
                    2005,
                    false,
                ),
                (Trust::Any, "other.test", 2015, true),
            ] {
                let now =
                    UnixTime::since_unix_epoch(Duration::from_hours((year - 1970) * 365 * 24));
                let name = server.try_into().unwrap();
                let result = Verifier::new(trust).verify_server_cert(leaf, &[], &name, &[], now);
                assert_eq!(result.is_ok(), accepted, "{server} in {year}: {result:?}");
            }
        }
    }
}
