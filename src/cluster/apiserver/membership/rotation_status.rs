//! A node's progress in a root CA rotation: which roots it trusts and which one signed its certificate. Node
//! annotations hold both the desired and the reported state in this one-line form.

use std::fmt;
use std::str::FromStr;

use orc_base::{Error, Result};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use orc_kube::pki::join::JoinCredentials;
use orc_kube::pki::rotation::{NodeProgress, Roots};
use orc_kube::pki::token::Digest;

/// The digests of the trusted roots and of the signing root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RotationStatus {
    trusts: Vec<String>,
    signer: String,
}

impl RotationStatus {
    /// The state that every node should reach.
    pub fn desired(roots: &Roots) -> Result<Self> {
        Ok(Self {
            trusts: digests(&roots.trusted_roots().concat())?,
            signer: roots.signer()?.digest()?.to_string(),
        })
    }

    /// A node's state according to its latest join or renewal response.
    pub fn from_response(response: &JoinCredentials) -> Result<Self> {
        let chain = digests(&response.chain)?;
        Ok(Self {
            trusts: digests(&response.roots)?,
            // The signer is last in the chain.
            signer: chain.last().cloned().unwrap_or_default(),
        })
    }

    /// Converts `node`'s state to the input for advancing a rotation.
    pub fn progress(self, node: &str) -> NodeProgress {
        NodeProgress {
            node: node.to_owned(),
            trusts: self.trusts,
            certified_by: self.signer,
        }
    }
}

fn digests(pem: &str) -> Result<Vec<String>> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    let digest = |certificate: std::result::Result<CertificateDer<'_>, _>| {
        let certificate =
            certificate.map_err(|_| Error::invalid("invalid certificate: not PEM-encoded"))?;
        Ok(Digest::from_certificate(&certificate)?.to_string())
    };
    certificates.map(digest).collect()
}

/// Formats as `TRUSTED,TRUSTED/SIGNER`.
impl fmt::Display for RotationStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.trusts.join(","), self.signer)
    }
}

impl FromStr for RotationStatus {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (trusts, signer) = text
            .split_once('/')
            .ok_or_else(|| Error::invalid("invalid node certificate status"))?;
        Ok(Self {
            trusts: trusts.split(',').map(str::to_owned).collect(),
            signer: signer.to_owned(),
        })
    }
}
