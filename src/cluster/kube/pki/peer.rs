//! Parses the identity in a peer's certificate.
//!
//! It does not verify the certificate; `trust` has done that before.

use std::net::IpAddr;

use orc_base::{Error, Result, Time};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::pki::identity::{AltName, NodeIdentity};

/// The identity and validity period in a peer's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The user's name.
    pub common_name: String,
    /// The user's groups.
    pub organizations: Vec<String>,
    /// Set if the peer is a node.
    pub node: Option<NodeIdentity>,
    /// The certificate's serial number, in hex.
    pub serial: String,
    pub not_before: Time,
    pub not_after: Time,
}

impl Peer {
    /// Reads the first certificate of a chain in PEM.
    pub fn from_pem(chain: &str) -> Result<Self> {
        Self::from_der(&leaf(chain)?)
    }

    /// Whether `now` is within the validity period.
    pub fn is_valid_at(&self, now: Time) -> bool {
        (self.not_before..self.not_after).contains(&now)
    }

    /// Fails with `Invalid` if the certificate is malformed or has a URI SAN that is not a node identity.
    pub fn from_der(certificate: &[u8]) -> Result<Self> {
        let parsed = parse(certificate)?;
        let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| {
            value.as_str().map(str::to_owned).unwrap_or_default()
        };
        let subject = parsed.subject();
        let common_name = subject.iter_common_name().map(text).next();
        let node = uri_san(&parsed)?;
        let node = node.map(|uri| NodeIdentity::from_uri(&uri)).transpose()?;
        Ok(Self {
            common_name: common_name.unwrap_or_default(),
            organizations: subject.iter_organization().map(text).collect(),
            node,
            serial: orc_base::id::hex(parsed.raw_serial()),
            not_before: Time::from_secs(parsed.validity().not_before.timestamp()),
            not_after: Time::from_secs(parsed.validity().not_after.timestamp()),
        })
    }
}

/// The DNS names and IP addresses of the first certificate of a chain in PEM.
pub fn certified_names(chain: &str) -> Result<Vec<AltName>> {
    let certificate = leaf(chain)?;
    let parsed = parse(&certificate)?;
    let names = general_names(&parsed)?.iter();
    let names = names.filter_map(|name| match *name {
        GeneralName::DNSName(host) => Some(AltName::Host(host.to_owned())),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(AltName::Address)
        }
        _ => None,
    });
    Ok(names.collect())
}

fn leaf(chain: &str) -> Result<Vec<u8>> {
    let (_, leaf) = x509_parser::pem::parse_x509_pem(chain.as_bytes())
        .map_err(|_| Error::invalid("invalid certificate: not PEM-encoded"))?;
    Ok(leaf.contents)
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| Error::invalid("failed to parse the certificate"))?;
    Ok(parsed)
}

fn general_names<'c>(certificate: &'c X509Certificate<'c>) -> Result<&'c [GeneralName<'c>]> {
    let names = certificate.subject_alternative_name().map_err(|_| {
        Error::invalid("the certificate has more than one subjectAltName extension")
    })?;
    Ok(names
        .map(|names| names.value.general_names.as_slice())
        .unwrap_or_default())
}

/// The certificate's URI SAN. More than one is `Invalid`, because the identity would be ambiguous.
fn uri_san(certificate: &X509Certificate<'_>) -> Result<Option<String>> {
    let mut uris = general_names(certificate)?
        .iter()
        .filter_map(|name| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        });
    let first = uris.next();
    match uris.next() {
        Some(_) => Err(Error::invalid("the certificate has more than one URI SAN")),
        None => Ok(first),
    }
}
