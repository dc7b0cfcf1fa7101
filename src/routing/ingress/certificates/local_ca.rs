//! The local CA of a private domain.
//!
//! Users add it to their trust store, so a name constraint prevents it from signing for anything else. Each
//! domain has its own CA, so adding a domain never widens what a user already trusts.

use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::ingress::table::KeyPair;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints,
};

use crate::certificates::renewal::{Period, with_leaf};
use crate::certificates::vault::digest;

const DAY: Duration = Duration::from_secs(86_400);
const CA_DAYS: u32 = 3650;
const LEAF_DAYS: u32 = 90;

/// The prefix of every local CA's name in the vault.
pub(super) const PREFIX: &str = "local-ca";

pub(super) fn vault_name(domain: &str) -> String {
    if domain == "localhost" {
        PREFIX.to_owned()
    } else {
        format!("{PREFIX}-{}", digest(domain))
    }
}

pub(super) fn create(domain: &str, now: Time) -> Result<KeyPair> {
    let key = rcgen::KeyPair::generate().map_err(ca_error)?;
    let name = format!("orc local CA {}", orc_base::Id::random().short());
    self_sign(params(&name, now, CA_DAYS), domain, &key)
}

/// Re-signs the CA with a longer validity period if a certificate issued `now` would not fit. The name and
/// key are unchanged, so a copy in a trust store keeps working until it expires.
pub(super) fn extend(ca: &KeyPair, domain: &str, now: Time) -> Result<Option<KeyPair>> {
    let Period { start, end } = Period::from_certificate(ca)?;
    if start <= now && now.plus(DAY * LEAF_DAYS) <= end {
        return Ok(None);
    }
    let (name, validity) = with_leaf(ca, |root| {
        let name = root
            .subject()
            .iter_common_name()
            .find_map(|name| name.as_str().ok());
        (name.unwrap_or_default().to_owned(), root.validity().clone())
    })?;
    let mut params = params(&name, now, CA_DAYS);
    params.not_before = params.not_before.min(validity.not_before.to_datetime());
    params.not_after = params.not_after.max(validity.not_after.to_datetime());
    // rcgen derives the serial from the key, and browsers reject two certificates with the same serial.
    params.serial_number = Some(u64::from_be_bytes(orc_base::id::random_bytes()).into());
    self_sign(
        params,
        domain,
        &rcgen::KeyPair::from_pem(&ca.key).map_err(ca_error)?,
    )
    .map(Some)
}

fn self_sign(mut params: CertificateParams, domain: &str, key: &rcgen::KeyPair) -> Result<KeyPair> {
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let all_addresses = [
        CidrSubnet::V4([0; 4], [0; 4]),
        CidrSubnet::V6([0; 16], [0; 16]),
    ];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(domain.into())],
        excluded_subtrees: all_addresses.map(GeneralSubtree::IpAddress).into(),
    });
    let chain = params.self_signed(key).map_err(ca_error)?.pem();
    Ok(KeyPair {
        chain,
        key: key.serialize_pem(),
    })
}

pub(super) fn issue(ca: &KeyPair, host: &str, now: Time) -> Result<KeyPair> {
    let issue = || {
        let issuer =
            rcgen::Issuer::from_ca_cert_pem(&ca.chain, rcgen::KeyPair::from_pem(&ca.key)?)?;
        let key = rcgen::KeyPair::generate()?;
        let mut params = params("orc route", now, LEAF_DAYS);
        params.subject_alt_names = vec![rcgen::SanType::DnsName(host.try_into()?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let chain = params.signed_by(&key, &issuer)?.pem();
        Ok(KeyPair {
            chain,
            key: key.serialize_pem(),
        })
    };
    issue().map_err(ca_error)
}

fn params(name: &str, now: Time, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + now.since(Time::EPOCH);
    (params.not_before, params.not_after) = (now - DAY, now + DAY * days);
    params
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "`map_err` passes the error by value"
)]
fn ca_error(error: rcgen::Error) -> Error {
    Error::internal(format!("local CA: {error}"))
}
