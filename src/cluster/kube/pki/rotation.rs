//! Root CA rotation in a running cluster, as a state machine that is safe to crash in after any step.
//!
//! ```text
//! Stable ──begin──▶ Spreading ──all trust both──▶ Reissuing ──all certificates new──▶ Stable
//! signs: root       signs: old                    signs: new                          signs: new
//! trusts: root      trusts: old, new              trusts: old, new                    trusts: new
//! ```
//!
//! [`Roots`] is the stored state, and [`Roots::step`] returns the next state once every node is ready. Only
//! the leader advances it. While certificates are reissued, nodes also present a bridge certificate (the new
//! root cross-signed by the old one), so a node that was offline during the first step still trusts them.

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

use crate::pki::ca::CertificateAuthority;

/// A root certificate and its key, in PEM. It is stored encrypted, and `Debug` prints neither.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    pub certificate: String,
    pub key: String,
}

impl std::fmt::Debug for Root {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Root")
    }
}

/// The cluster's root CAs and the phase of their rotation. Only the leader changes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "phase", rename_all = "lowercase")]
pub enum Roots {
    /// No rotation is in progress.
    Stable { root: Root },
    /// The new root is being distributed to all nodes, and does not sign yet.
    Spreading {
        /// The current signer.
        old: Root,
        /// The next signer.
        new: Root,
        /// The new root, cross-signed by the old one.
        bridge: String,
    },
    /// Every node is getting a certificate from the new root.
    Reissuing {
        /// The previous signer.
        old: Root,
        /// The current signer.
        new: Root,
        /// The new root, cross-signed by the old one.
        bridge: String,
    },
}

/// A node's rotation progress, as reported by the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProgress {
    pub node: String,
    /// The digests of the roots it trusts.
    pub trusts: Vec<String>,
    /// The digest of the root that signed the certificate it uses.
    pub certified_by: String,
}

impl Roots {
    /// Generates the first root of a cluster.
    pub fn generate(cluster: &str, now: Time) -> Result<Self> {
        let root = to_root(&CertificateAuthority::create(cluster, now)?);
        Ok(Self::Stable { root })
    }

    /// Starts a rotation with a new root. Fails with `Conflict` if one is already in progress.
    pub fn begin(&self, cluster: &str, now: Time) -> Result<Self> {
        let Self::Stable { root: old } = self else {
            return Err(Error::conflict("a root CA rotation is already in progress"));
        };
        let new = CertificateAuthority::create(cluster, now)?;
        let bridge = load_ca(old)?.cross_sign(&new, now)?;
        Ok(Self::Spreading {
            old: old.clone(),
            new: to_root(&new),
            bridge,
        })
    }

    /// The next state, or `None` if a node is not ready or no rotation is in progress.
    pub fn step(&self, nodes: &[NodeProgress]) -> Result<Option<Self>> {
        if !self.pending_nodes(nodes)?.is_empty() {
            return Ok(None);
        }
        Ok(match self.clone() {
            Self::Stable { .. } => None,
            Self::Spreading { old, new, bridge } => Some(Self::Reissuing { old, new, bridge }),
            Self::Reissuing { new, .. } => Some(Self::Stable { root: new }),
        })
    }

    /// The nodes that the rotation is waiting for.
    pub fn pending_nodes<'n>(&self, nodes: &'n [NodeProgress]) -> Result<Vec<&'n str>> {
        let ready: Box<dyn Fn(&NodeProgress) -> bool> = match self {
            Self::Stable { .. } => Box::new(|_| true),
            Self::Spreading { new, .. } => {
                let digest = load_ca(new)?.digest()?.to_string();
                Box::new(move |node| node.trusts.contains(&digest))
            }
            Self::Reissuing { new, .. } => {
                let digest = load_ca(new)?.digest()?.to_string();
                Box::new(move |node| node.certified_by == digest)
            }
        };
        let pending = nodes.iter().filter(|node| !ready(node));
        Ok(pending.map(|node| node.node.as_str()).collect())
    }

    /// The certificates to trust, as PEM.
    pub fn trusted_roots(&self) -> Vec<&str> {
        match self {
            Self::Stable { root } => vec![&root.certificate],
            Self::Spreading { old, new, .. } | Self::Reissuing { old, new, .. } => {
                vec![&old.certificate, &new.certificate]
            }
        }
    }

    /// The CA that currently signs certificates, and that join tokens pin.
    pub fn signer(&self) -> Result<CertificateAuthority> {
        match self {
            Self::Stable { root } | Self::Spreading { old: root, .. } => load_ca(root),
            Self::Reissuing { new, .. } => load_ca(new),
        }
    }

    /// The certificates that a node presents after its own: the bridge, if any, and then the root, which
    /// joining hosts match against the digest in their token.
    pub fn chain(&self) -> Vec<&str> {
        match self {
            Self::Stable { root } | Self::Spreading { old: root, .. } => vec![&root.certificate],
            Self::Reissuing { new, bridge, .. } => vec![bridge, &new.certificate],
        }
    }
}

fn to_root(ca: &CertificateAuthority) -> Root {
    Root {
        certificate: ca.certificate(),
        key: ca.key(),
    }
}

fn load_ca(root: &Root) -> Result<CertificateAuthority> {
    CertificateAuthority::load(&root.certificate, &root.key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noon() -> Time {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn node(name: &str, trusts: &[String], certified_by: &str) -> NodeProgress {
        NodeProgress {
            node: name.to_owned(),
            trusts: trusts.to_vec(),
            certified_by: certified_by.to_owned(),
        }
    }

    #[test]
    fn advances_only_when_all_nodes_are_ready() {
        let stable = Roots::generate("c1", noon()).unwrap();
        let old = stable.signer().unwrap().digest().unwrap().to_string();
        let spreading = stable.begin("c1", noon()).unwrap();
        assert!(spreading.begin("c1", noon()).is_err());
        assert_eq!(spreading.trusted_roots().len(), 2);
        let signer = spreading.signer().unwrap().digest().unwrap();
        assert_eq!(signer.to_string(), old);

        let both: Vec<String> = spreading
            .trusted_roots()
            .iter()
            .map(|pem| pem_digest(pem))
            .collect();
        let nodes = [
            node("a", &both, &old),
            node("b", std::slice::from_ref(&old), &old),
        ];
        assert_eq!(spreading.pending_nodes(&nodes).unwrap(), ["b"]);
        assert_eq!(spreading.step(&nodes).unwrap(), None);
        let nodes = [node("a", &both, &old), node("b", &both, &old)];
        let reissuing = spreading.step(&nodes).unwrap().unwrap();
        assert_eq!(reissuing.pending_nodes(&nodes).unwrap(), ["a", "b"]);

        let new = reissuing.signer().unwrap().digest().unwrap().to_string();
        assert_ne!(new, old);
        let nodes = [node("a", &both, &new), node("b", &both, &new)];
        let done = reissuing.step(&nodes).unwrap().unwrap();
        assert!(matches!(done, Roots::Stable { .. }));
        assert_eq!(done.signer().unwrap().digest().unwrap().to_string(), new);
        assert_eq!(done.step(&nodes).unwrap(), None);
    }

    fn pem_digest(pem: &str) -> String {
        use rustls::pki_types::pem::PemObject;
        let der = rustls::pki_types::CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        crate::pki::token::Digest::from_certificate(&der)
            .unwrap()
            .to_string()
    }

    #[test]
    fn every_phase_round_trips_through_json() {
        let stable = Roots::generate("c1", noon()).unwrap();
        let spreading = stable.begin("c1", noon()).unwrap();
        let reissuing = spreading.step(&[]).unwrap().unwrap();
        for roots in [stable, spreading, reissuing] {
            let text = serde_json::to_string(&roots).unwrap();
            assert_eq!(serde_json::from_str::<Roots>(&text).unwrap(), roots);
            assert!(!format!("{roots:?}").contains("PRIVATE"));
        }
    }
}
