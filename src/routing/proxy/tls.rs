//! Certificates, and their selection by server name.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_base::{Error, Result};
use orc_host::ingress::table::KeyPair;
use rustls::sign::CertifiedKey;

/// Checks that the proxy can serve `pair`: both parts parse, and the key belongs to the first certificate.
pub fn check_certificate(pair: &KeyPair) -> Result<()> {
    parse(pair).map(drop)
}

/// Checks that `pem` has a certificate that can serve as a root.
pub fn check_ca(pem: &str) -> Result<()> {
    parse_roots(pem).map(drop)
}

pub(crate) fn parse_roots(pem: &str) -> Result<orc_tls::Certificates> {
    let roots = orc_tls::certificates(pem.as_bytes())?;
    let (valid, _) =
        rustls::RootCertStore::empty().add_parsable_certificates(roots.iter().cloned());
    if valid == 0 {
        return Err(Error::invalid("no valid CA certificate in PEM found"));
    }
    Ok(roots)
}

fn parse(pair: &KeyPair) -> Result<CertifiedKey> {
    orc_tls::server_key(&pair.chain, &pair.key)
}

/// The parsed certificates by server name, each with the PEM that it was parsed from.
#[derive(Default)]
pub(crate) struct Certificates(BTreeMap<String, (KeyPair, Arc<CertifiedKey>)>);

impl Certificates {
    /// Parses only the pairs that have changed.
    pub(crate) fn updated(
        &self,
        pairs: &BTreeMap<String, KeyPair>,
        errors: &mut Vec<String>,
    ) -> Self {
        let mut next = BTreeMap::new();
        for (name, pair) in pairs {
            let parsed = match self.0.get(name) {
                Some((known, parsed)) if known == pair => Ok(parsed.clone()),
                _ => parse(pair).map(Arc::new),
            };
            match parsed {
                Ok(parsed) => drop(next.insert(name.clone(), (pair.clone(), parsed))),
                Err(error) if name.is_empty() => {
                    errors.push(format!("default certificate: {error}"));
                }
                Err(error) => errors.push(format!("certificate for {name}: {error}")),
            }
        }
        Self(next)
    }

    /// `name` must be lowercase, as rustls provides it.
    pub(crate) fn select(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let name = name.trim_end_matches('.');
        let wildcard = || self.0.get(&format!("*.{}", name.split_once('.')?.1));
        let found = self
            .0
            .get(name)
            .or_else(wildcard)
            .or_else(|| self.0.get(""));
        found.map(|(_, parsed)| parsed.clone())
    }
}
