//! The cluster's certificate authority, which signs node and user certificates.
//!
//! A node's signing request contributes only its public key and the proof of possession; the CA sets the
//! name, role, key usages and validity. Keys are ECDSA P-256 with SHA-256.

use std::time::Duration;

use orc_base::id::random_bytes;
use orc_base::{Context, Error, Result, Time};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::pki::identity::{AltName, NODES_GROUP, Subject};
use crate::pki::peer::Peer;
use crate::pki::serial::Serial;
use crate::pki::token::Digest;

/// The validity period of a root certificate.
pub const ROOT_VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);
/// The default validity period of a node certificate.
pub const DEFAULT_NODE_VALIDITY: Duration = Duration::from_secs(30 * 86_400);
/// The shortest validity period of a node's or an administrator's certificate.
pub const MIN_VALIDITY: Duration = Duration::from_secs(3600);
/// Certificates are backdated by this much to tolerate clock skew.
pub const BACKDATE: Duration = Duration::from_secs(3600);
/// The same for the certificate of a CertificateSigningRequest, as with Kubernetes' signer.
const USER_BACKDATE: Duration = Duration::from_secs(300);
/// The serial of such a certificate has this length and no other has, which tells how far it is backdated.
const USER_SERIAL_BYTES: usize = 18;
const MAX_CSR_BYTES: usize = 16 * 1024;

/// A root certificate and its key.
pub struct CertificateAuthority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate with its private key, as PEM.
#[derive(Clone)]
pub struct IssuedCertificate {
    pub certificate: String,
    /// In PKCS #8.
    pub key: String,
}

impl CertificateAuthority {
    /// Generates a new root CA for a cluster.
    pub fn create(cluster: &str, now: Time) -> Result<Self> {
        let key = new_key()?;
        // Each root gets a distinct name, so that the two cannot be confused during a rotation.
        let serial = random_serial::<16>();
        let name = format!("orc {cluster} {:02x}{:02x}", serial[0], serial[1]);
        let params = ca_params(&name, 1, now, ROOT_VALIDITY);
        let certificate = params
            .self_signed(&key)
            .map_err(|error| rcgen_error(&error))?;
        Ok(Self {
            certificate: certificate.der().clone(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads the PEM returned by [`CertificateAuthority::certificate`] and [`CertificateAuthority::key`]. Fails with `Invalid` if
    /// it is malformed or the two do not match.
    pub fn load(certificate: &str, key: &str) -> Result<Self> {
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|_| Error::invalid("invalid CA certificate: not PEM-encoded"))?;
        let key = KeyPair::from_pem(key)
            .map_err(|_| Error::invalid("invalid CA key: not a PEM-encoded private key"))?;
        let issuer =
            Issuer::from_ca_cert_der(&certificate, key).map_err(|error| rcgen_error(&error))?;
        let ca = Self {
            certificate,
            issuer,
        };
        let info = ca.issuer.key().subject_public_key_info();
        if Digest::from_public_key(&info) != ca.digest()? {
            return Err(Error::invalid(
                "the CA key does not match the CA certificate",
            ));
        }
        Ok(ca)
    }

    /// The root certificate as PEM.
    pub fn certificate(&self) -> String {
        pem(&self.certificate)
    }

    /// Re-signs the root certificate with a wider validity period, if it is not valid yet or has under two
    /// years left. The name and key are unchanged and the period never shrinks, so doing this with a wrong
    /// clock invalidates nothing.
    pub fn extended(&self, now: Time) -> Result<Option<String>> {
        let root = Peer::from_der(&self.certificate)?;
        if root.not_before <= now && now.plus(ROOT_VALIDITY / 5) <= root.not_after {
            return Ok(None);
        }
        let start = now.min(root.not_before.plus(BACKDATE));
        let end = root.not_after.max(now.plus(ROOT_VALIDITY));
        let signed =
            ca_params(&root.common_name, 1, start, end.since(start)).self_signed(self.issuer.key());
        Ok(Some(signed.map_err(|error| rcgen_error(&error))?.pem()))
    }

    /// The private key as PEM. It may be persisted only in the store, encrypted.
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// The digest of the public key, which join tokens pin.
    pub fn digest(&self) -> Result<Digest> {
        Digest::from_certificate(&self.certificate)
    }

    /// Signs the public key of a DER signing request for `subject` and returns the certificate as PEM. Fails
    /// with `Invalid` if the request is malformed or not signed by its own key.
    pub fn sign(
        &self,
        request: &[u8],
        subject: &Subject,
        now: Time,
        validity: Duration,
    ) -> Result<String> {
        self.sign_renewal(None, request, subject, now, validity)
    }

    /// Like [`CertificateAuthority::sign`], for a certificate that replaces the one with the serial `previous`.
    pub fn sign_renewal(
        &self,
        previous: Option<Serial>,
        request: &[u8],
        subject: &Subject,
        now: Time,
        validity: Duration,
    ) -> Result<String> {
        if request.len() > MAX_CSR_BYTES {
            return Err(Error::invalid(format!(
                "the certificate signing request exceeds {MAX_CSR_BYTES} bytes"
            )));
        }
        let request =
            CertificateSigningRequestParams::from_der(&request.into()).map_err(|error| {
                Error::invalid(format!("invalid certificate signing request: {error}"))
            })?;
        if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(Error::invalid(
                "invalid certificate signing request: only ECDSA P-256 keys are supported",
            ));
        }
        self.certify(previous, &request.public_key, subject, now, validity)
    }

    /// Signs a user's PEM request for the name and group in its subject. Names that begin with `system:` fail
    /// with `Invalid`, because a certificate with such a group cannot be revoked.
    pub fn sign_user(&self, request: &str, now: Time, validity: Duration) -> Result<String> {
        use x509_parser::prelude::{FromDer as _, X509CertificationRequest};
        let invalid = |reason: &dyn std::fmt::Display| {
            Error::invalid(format!("invalid certificate signing request: {reason}"))
        };
        let (_, pem) = x509_parser::pem::parse_x509_pem(request.as_bytes())
            .map_err(|error| invalid(&error))?;
        let verified = CertificateSigningRequestParams::from_der(&pem.contents[..].into())
            .map_err(|error| invalid(&error))?;
        let (_, parsed) =
            X509CertificationRequest::from_der(&pem.contents).map_err(|error| invalid(&error))?;
        let subject = &parsed.certification_request_info.subject;
        let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| {
            value.as_str().unwrap_or_default().to_owned()
        };
        let name = subject
            .iter_common_name()
            .map(text)
            .next()
            .unwrap_or_default();
        let groups: Vec<String> = subject.iter_organization().map(text).collect();
        if name.is_empty()
            || groups
                .iter()
                .chain([&name])
                .any(|name| name.starts_with("system:"))
        {
            return Err(invalid(
                &"the subject needs a common name, and no name may begin with `system:`",
            ));
        }
        let mut params = leaf_params(&Subject::User { name, groups }, now, validity)
            .context(|| "create certificate")?;
        params.not_before += BACKDATE.saturating_sub(USER_BACKDATE);
        let serial = random_serial::<USER_SERIAL_BYTES>();
        self.sign_leaf(params, &serial, &verified.public_key)
    }

    /// Generates a key and its certificate, for cases without a signing request such as the administrator's
    /// kubeconfig.
    pub fn issue(
        &self,
        subject: &Subject,
        now: Time,
        validity: Duration,
    ) -> Result<IssuedCertificate> {
        let key = new_key()?;
        Ok(IssuedCertificate {
            certificate: self.certify(None, &key, subject, now, validity)?,
            key: key.serialize_pem(),
        })
    }

    /// Cross-signs `other`, so that nodes that trust only this root accept its certificates during a
    /// rotation.
    pub fn cross_sign(&self, other: &Self, now: Time) -> Result<String> {
        let (_, parsed) = x509_parser::parse_x509_certificate(&other.certificate)
            .map_err(|_| Error::internal("failed to parse the CA certificate to cross-sign"))?;
        let name = parsed
            .subject()
            .iter_common_name()
            .find_map(|name| name.as_str().ok())
            .unwrap_or_default();
        let mut params = ca_params(name, 0, now, ROOT_VALIDITY);
        params.use_authority_key_identifier_extension = true;
        let signed = params
            .signed_by(other.issuer.key(), &self.issuer)
            .map_err(|error| rcgen_error(&error))?;
        Ok(signed.pem())
    }

    fn certify(
        &self,
        previous: Option<Serial>,
        key: &impl PublicKeyData,
        subject: &Subject,
        now: Time,
        validity: Duration,
    ) -> Result<String> {
        if validity < MIN_VALIDITY {
            return Err(Error::invalid(
                "certificate validity must be at least 1 hour",
            ));
        }
        let params = leaf_params(subject, now, validity).context(|| "create certificate")?;
        let serial = previous.map_or_else(Serial::first, Serial::next);
        self.sign_leaf(params, &serial.generate(), key)
    }

    fn sign_leaf(
        &self,
        mut params: CertificateParams,
        serial: &[u8],
        key: &impl PublicKeyData,
    ) -> Result<String> {
        params.serial_number = Some(SerialNumber::from_slice(serial));
        params.use_authority_key_identifier_extension = true;
        let signed = params
            .signed_by(key, &self.issuer)
            .map_err(|error| rcgen_error(&error))?;
        Ok(signed.pem())
    }
}

/// When a certificate of the cluster's CA was signed.
pub fn issue_time(peer: &Peer) -> Time {
    if peer.serial.len() == 2 * USER_SERIAL_BYTES {
        peer.not_before.plus(USER_BACKDATE)
    } else {
        peer.not_before.plus(BACKDATE)
    }
}

/// Generates a node's private key (PEM) and signing request (DER). The request contains only the key, because
/// the CA ignores everything else.
pub fn new_node_csr() -> Result<(Vec<u8>, String)> {
    let key = new_key()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let request = params
        .serialize_request(&key)
        .map_err(|error| rcgen_error(&error))?;
    Ok((request.der().to_vec(), key.serialize_pem()))
}

/// A request for a user's certificate, and its new private key, both as PEM.
pub fn new_user_csr(name: &str) -> Result<(String, String)> {
    let key = new_key()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let request = params
        .serialize_request(&key)
        .and_then(|request| request.pem());
    Ok((
        request.map_err(|error| rcgen_error(&error))?,
        key.serialize_pem(),
    ))
}

/// Encodes a DER certificate as PEM.
pub fn pem(der: &[u8]) -> String {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<&str> = text
        .as_bytes()
        .chunks(64)
        .map(|line| std::str::from_utf8(line).expect("base64 is ASCII"))
        .collect();
    let lines = lines.join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
}

fn leaf_params(subject: &Subject, now: Time, validity: Duration) -> Result<CertificateParams> {
    let params = match subject {
        Subject::Node { identity, names } => {
            let mut params = params(&identity.user(), now, validity);
            params
                .distinguished_name
                .push(DnType::OrganizationName, NODES_GROUP);
            params
                .distinguished_name
                .push(DnType::OrganizationalUnitName, identity.role.to_string());
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
            params.subject_alt_names = vec![
                SanType::URI(ascii(&identity.to_string())?),
                SanType::DnsName(ascii(&identity.server_name())?),
            ];
            for name in names {
                params.subject_alt_names.push(match name {
                    AltName::Host(host) => SanType::DnsName(ascii(host)?),
                    AltName::Address(address) => SanType::IpAddress(*address),
                });
            }
            params
        }
        Subject::User { name, groups } => {
            // rcgen supports only one value per attribute type in a distinguished name.
            if groups.len() > 1 {
                return Err(Error::unsupported(
                    "certificates with more than one group are not supported",
                ));
            }
            let mut params = params(name, now, validity);
            for group in groups {
                params
                    .distinguished_name
                    .push(DnType::OrganizationName, group.as_str());
            }
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            params
        }
    };
    Ok(params)
}

fn ca_params(name: &str, path_length: u8, now: Time, validity: Duration) -> CertificateParams {
    let mut params = params(name, now, validity);
    params.serial_number = Some(SerialNumber::from_slice(&random_serial::<16>()));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(name: &str, now: Time, validity: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let begin = rcgen::date_time_ymd(1970, 1, 1);
    let now = Duration::from_secs(u64::try_from(now.secs()).unwrap_or_default());
    params.not_before = begin + now.saturating_sub(BACKDATE);
    params.not_after = begin + now + validity;
    params
}

fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| rcgen_error(&error))
}

/// Random bytes that form a positive DER integer of the same length.
fn random_serial<const N: usize>() -> [u8; N] {
    let mut serial = random_bytes::<N>();
    serial[0] = serial[0] & 0x7f | 0x40;
    serial
}

fn ascii(text: &str) -> Result<rcgen::string::Ia5String> {
    text.try_into().map_err(|_| {
        Error::invalid(format!(
            "{text:?} is not allowed in a certificate: only ASCII characters are supported"
        ))
    })
}

fn rcgen_error(error: &rcgen::Error) -> Error {
    Error::internal(error.to_string()).within("certificates")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::identity::{NodeIdentity, Role};

    fn noon() -> Time {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn der(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    fn node(role: Role) -> Subject {
        Subject::Node {
            identity: NodeIdentity::new("c1", "n1", role).unwrap(),
            names: vec![AltName::Address([10, 0, 0, 1].into())],
        }
    }

    #[test]
    fn a_user_gets_the_requested_lifetime_and_a_known_time_of_issue() {
        let ca = CertificateAuthority::create("c1", noon()).unwrap();
        let (request, _) = new_user_csr("u").unwrap();
        let signed = ca.sign_user(&request, noon(), Duration::from_secs(600));
        let peer = Peer::from_pem(&signed.unwrap()).unwrap();
        assert_eq!(peer.not_before, "2026-11-21T11:55:00Z".parse().unwrap());
        assert_eq!(peer.not_after, "2026-11-21T12:10:00Z".parse().unwrap());
        assert_eq!(issue_time(&peer), noon());
        // The form of an administrator's certificate, and of all users' up to 0.4.0.
        let subject = Subject::User {
            name: "u".into(),
            groups: Vec::new(),
        };
        let issued = ca.issue(&subject, noon(), MIN_VALIDITY).unwrap();
        let peer = Peer::from_pem(&issued.certificate).unwrap();
        assert_eq!(peer.not_before, "2026-11-21T11:00:00Z".parse().unwrap());
        assert_eq!(issue_time(&peer), noon());
    }

    #[test]
    fn ignores_requested_names_and_extensions() {
        let ca = CertificateAuthority::create("c1", noon()).unwrap();
        let key = new_key().unwrap();
        let mut requested = CertificateParams::new(vec!["evil.example".to_owned()]).unwrap();
        requested
            .distinguished_name
            .push(DnType::CommonName, "root");
        requested
            .distinguished_name
            .push(DnType::OrganizationName, "system:masters");
        requested.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        requested.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
        let request = requested.serialize_request(&key).unwrap();

        let signed = ca
            .sign(
                request.der(),
                &node(Role::Worker),
                noon(),
                DEFAULT_NODE_VALIDITY,
            )
            .unwrap();
        let peer = Peer::from_der(&der(&signed)).unwrap();
        assert_eq!(peer.common_name, "system:node:n1");
        assert_eq!(peer.organizations, ["system:nodes"]);
        assert_eq!(peer.node.unwrap().role, Role::Worker);
        assert_eq!(peer.not_after, noon().plus(DEFAULT_NODE_VALIDITY));
        let bytes = der(&signed);
        let (_, parsed) = x509_parser::parse_x509_certificate(&bytes).unwrap();
        assert!(!parsed.is_ca());
        assert!(!signed_text(&parsed).contains("evil"));
        let usage = parsed.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.client_auth && usage.server_auth && !usage.code_signing);
    }

    fn signed_text(certificate: &x509_parser::certificate::X509Certificate<'_>) -> String {
        let names = certificate.subject_alternative_name().unwrap().unwrap();
        format!("{} {:?}", certificate.subject(), names.value)
    }

    #[test]
    fn rejects_invalid_signing_requests() {
        let ca = CertificateAuthority::create("c1", noon()).unwrap();
        let (mut bytes, _) = new_node_csr().unwrap();
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        for bad in [&bytes[..], b"", b"not a request", &[0x30; 20_000]] {
            let result = ca.sign(bad, &node(Role::Worker), noon(), DEFAULT_NODE_VALIDITY);
            assert_eq!(result.unwrap_err().kind(), orc_base::Kind::Invalid);
        }
        let (good, _) = new_node_csr().unwrap();
        let short = Duration::from_secs(60);
        assert!(ca.sign(&good, &node(Role::Worker), noon(), short).is_err());
    }

    #[test]
    fn round_trips_through_pem() {
        let ca = CertificateAuthority::create("c1", noon()).unwrap();
        let again = CertificateAuthority::load(&ca.certificate(), &ca.key()).unwrap();
        assert_eq!(again.digest().unwrap(), ca.digest().unwrap());
        let other = CertificateAuthority::create("c1", noon()).unwrap();
        assert!(CertificateAuthority::load(&ca.certificate(), &other.key()).is_err());
    }

    #[test]
    fn user_certificate_has_no_node_identity() {
        let ca = CertificateAuthority::create("c1", noon()).unwrap();
        let subject = Subject::User {
            name: "admin".to_owned(),
            groups: vec!["system:masters".to_owned()],
        };
        let issued = ca.issue(&subject, noon(), DEFAULT_NODE_VALIDITY).unwrap();
        let peer = Peer::from_der(&der(&issued.certificate)).unwrap();
        assert_eq!(peer.common_name, "admin");
        assert_eq!(peer.organizations, ["system:masters"]);
        assert_eq!(peer.node, None);
    }
}
