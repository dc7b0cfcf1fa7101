//! The agent's in-memory record of what it has written to a pod's volumes.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Time;

/// A service account token's audience and its lifetime in seconds.
pub(crate) type TokenRequest = (String, i64);

#[derive(Clone, Default)]
pub(crate) struct Projected {
    /// The names of the volumes that are set up.
    pub(crate) volumes: BTreeSet<String>,
    /// The storage behind the claims, CSI volumes, host paths and `emptyDir`s in memory among them.
    pub(crate) claims: crate::translate::volumes::Claims,
    /// The CSI volumes among them, with the size that each claim has on this node.
    pub(crate) csi_sizes: BTreeMap<String, Option<i64>>,
    /// The groups that their PersistentVolumes ask for.
    pub(crate) groups: BTreeSet<u32>,
    /// When to refresh. `None` if no content can change.
    pub(crate) next_refresh: Option<Time>,
    /// A hash of each volume's files.
    pub(crate) digests: BTreeMap<String, u64>,
    /// When the certificate of each identity volume has to be renewed.
    pub(crate) identities: BTreeMap<String, Time>,
    /// The tokens, and when each has to be renewed.
    pub(crate) tokens: BTreeMap<TokenRequest, (Vec<u8>, Time)>,
}

impl std::fmt::Debug for Projected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(&self.volumes).finish()
    }
}
