//! The identity CA of a host or cluster. Section numbers refer to the X509-SVID specification.

use std::time::Duration;

use orc_base::dirs::Dirs;
use orc_base::fs::{self, Durability};
use orc_base::{Context as _, Error, Id, Kind, Result, Time};
use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, SubjectPublicKeyInfo,
};

use crate::subject::{Subject, TRUST_DOMAIN};
use crate::svid::Svid;

/// A peer's clock may be this far behind.
const CLOCK_SKEW: Duration = Duration::from_secs(300);
/// RFC 5280, appendix A.
const MAX_COMMON_NAME: usize = 64;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A signing key and the trust bundle.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    bundle: String,
}

impl CertificateAuthority {
    /// Generates a new CA as PEM. It is valid from 1975 to 4096, so a wrong clock cannot invalidate it.
    pub fn generate() -> Result<String> {
        let key = KeyPair::generate().map_err(ca_error)?;
        let name = format!("orc identity CA {}", Id::random().short());
        // A signing certificate's ID has no path (section 3.2).
        let mut params = params(TRUST_DOMAIN, Some(&name))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params.self_signed(&key).map_err(ca_error)?.pem() + &key.serialize_pem())
    }

    /// Parses PEM that holds the CA's certificate, any additional roots of the bundle, and the CA's key.
    pub fn parse(text: &str) -> Result<Self> {
        let blocks = text
            .split("-----BEGIN ")
            .skip(1)
            .map(|block| format!("-----BEGIN {}\n", block.trim_end()));
        let (bundle, key): (String, String) =
            blocks.partition(|block| block.starts_with("-----BEGIN CERTIFICATE-"));
        let read = || {
            let key = KeyPair::from_pem(&key).ok()?;
            let (_, first) = x509_parser::pem::parse_x509_pem(bundle.as_bytes()).ok()?;
            let root = first.parse_x509().ok()?;
            if !root.is_ca() || *root.public_key().subject_public_key.data != *key.public_key_raw()
            {
                return None;
            }
            Issuer::from_ca_cert_pem(&bundle, key).ok()
        };
        let issuer = read().ok_or_else(|| {
            Error::invalid("expected a CA certificate and its PKCS #8 key in PEM")
        })?;
        Ok(Self { issuer, bundle })
    }

    /// Loads or creates the CA for a host's own containers. Blocking.
    pub fn for_host(dirs: &Dirs) -> Result<Self> {
        static CREATION: Mutex<()> = Mutex::new(());
        let _guard = CREATION.lock();
        let path = dirs.data().join("identity-ca.pem");
        let text = match fs::read_limited(&path, MAX_FILE_BYTES) {
            Err(error) if error.kind() == Kind::NotFound => {
                let text = Self::generate()?;
                fs::write_atomic(&path, text.as_bytes(), Durability::Synced)?;
                text
            }
            bytes => String::from_utf8_lossy(&bytes?).into_owned(),
        };
        Self::parse(&text).context(|| format!("read {}", path.display()))
    }

    /// The trusted roots in PEM.
    pub fn bundle(&self) -> &str {
        &self.bundle
    }

    /// Issues a certificate for a PEM-encoded public key.
    pub fn sign(
        &self,
        subject: &Subject,
        public_key: &str,
        lifetime: Duration,
        now: Time,
    ) -> Result<Svid> {
        if subject
            .path
            .split('/')
            .any(|segment| matches!(segment, "" | "." | ".."))
        {
            return Err(Error::invalid(format!(
                "{} is not a SPIFFE ID: names need a letter or digit",
                subject.id()
            )));
        }
        let key = SubjectPublicKeyInfo::from_pem(public_key)
            .map_err(|error| Error::invalid(format!("invalid public key: {error}")))?;
        let mut params = params(&subject.id(), subject.dns_names.first().map(String::as_str))?;
        for name in &subject.dns_names {
            params.subject_alt_names.push(SanType::DnsName(
                name.as_str().try_into().map_err(ca_error)?,
            ));
        }
        // Required by sections 4.1, 4.3 and 4.4.
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(orc_base::id::random_bytes::<16>().to_vec().into());
        let now = rcgen::date_time_ymd(1970, 1, 1) + now.since(Time::EPOCH);
        (params.not_before, params.not_after) = (now - CLOCK_SKEW, now + lifetime);
        let certificate = params
            .signed_by(&key, &self.issuer)
            .map_err(ca_error)?
            .pem();
        Ok(Svid {
            certificate,
            bundle: self.bundle.clone(),
        })
    }
}

/// Certificate parameters with exactly one URI SAN (section 2). The common name is set because PostgreSQL and
/// nginx identify clients by it.
fn params(id: &str, common_name: Option<&str>) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "orc");
    if let Some(name) = common_name.filter(|name| name.len() <= MAX_COMMON_NAME) {
        params.distinguished_name.push(DnType::CommonName, name);
    }
    params.subject_alt_names = vec![SanType::URI(id.try_into().map_err(ca_error)?)];
    Ok(params)
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "`map_err` passes the error by value"
)]
fn ca_error(error: rcgen::Error) -> Error {
    Error::internal(format!("identity CA: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::svid::Key;

    #[test]
    fn the_first_ca_signs_and_no_key_enters_the_bundle() {
        let [first, second] = [(); 2].map(|()| CertificateAuthority::generate().unwrap());
        let both = CertificateAuthority::parse(&(first + &second)).unwrap();
        assert_eq!(both.bundle().matches("BEGIN").count(), 2);
        assert!(!both.bundle().contains("PRIVATE KEY"));
        assert!(
            CertificateAuthority::parse(&(both.bundle + &Key::generate().unwrap().private))
                .is_err()
        );
    }
}
