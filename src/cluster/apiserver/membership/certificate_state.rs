//! Classifies a node's certificate against the membership records.
//!
//! The records can be older than the certificate, after a restore or on a manager that was down. A node
//! therefore counts as removed only if its removal is recorded.

use orc_base::{Error, Result};
use orc_kube::pki::ca::BACKDATE;
use orc_kube::pki::peer::Peer;
use orc_kube::pki::serial::Serial;

use crate::membership::records::{NodeRecord, Records};

/// The state of a certificate according to the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateState {
    /// Listed in its node's record.
    Current,
    /// Issued to a member after the records were written.
    Newer,
    /// Replaced by a renewal.
    Superseded,
    /// Its node left or was removed.
    Removed,
    /// Not in the records.
    Unknown,
}

impl Records {
    pub(super) fn certificate_state(&self, peer: &Peer) -> CertificateState {
        let record = peer
            .node
            .as_ref()
            .and_then(|identity| self.nodes.get(&identity.node));
        if record.is_some_and(|(record, _)| record.certificates.contains(&peer.serial)) {
            return CertificateState::Current;
        }
        let Some(serial) = Serial::parse(&peer.serial) else {
            return CertificateState::Unknown;
        };
        if generations(&self.removed, serial).next().is_some() {
            return CertificateState::Removed;
        }
        let Some((record, _)) = record else {
            return CertificateState::Unknown;
        };
        match generations(&record.certificates, serial).max() {
            Some(latest) if serial.generation >= latest => CertificateState::Newer,
            Some(_) => CertificateState::Superseded,
            None if self.cluster.recovery_count > 0 && renewed_without_lineage(record, peer) => {
                CertificateState::Newer
            }
            None => CertificateState::Unknown,
        }
    }

    /// The name and record of a certificate's node. Fails with `Denied` unless the certificate's state is one
    /// of `accepted`.
    pub(super) fn node_of(
        &self,
        peer: &Peer,
        accepted: &[CertificateState],
    ) -> Result<(String, NodeRecord)> {
        let Some(name) = peer.node.as_ref().map(|identity| &identity.node) else {
            return Err(Error::denied("the certificate is not a node certificate"));
        };
        let reason = match self.certificate_state(peer) {
            state if accepted.contains(&state) => {
                return Ok((name.clone(), self.node(name)?));
            }
            CertificateState::Current | CertificateState::Newer => "must renew its certificate",
            CertificateState::Superseded => "presented a certificate that was replaced",
            CertificateState::Removed => "was removed from the cluster",
            CertificateState::Unknown => {
                "presented a certificate that the cluster has no record of"
            }
        };
        Err(Error::denied(format!("node {name} {reason}")))
    }
}

/// The generations of those `serials` that have the same lineage as `own`.
fn generations(serials: &[String], own: Serial) -> impl Iterator<Item = u32> {
    let serials = serials.iter().filter_map(|hex| Serial::parse(hex));
    serials
        .filter(move |serial| serial.lineage == own.lineage)
        .map(|serial| serial.generation)
}

/// A backup from release 0.2.0 or earlier has no lineages. Only the issue time then distinguishes a member's
/// certificate from that of an earlier node with the same name. This applies until the member's first
/// renewal.
fn renewed_without_lineage(record: &NodeRecord, peer: &Peer) -> bool {
    let mut serials = record
        .certificates
        .iter()
        .filter_map(|hex| Serial::parse(hex));
    serials.all(|serial| serial.generation == 0) && peer.not_before.plus(BACKDATE) > record.joined
}
