//! The revision of a cluster's store, which clients see as `resourceVersion`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of changes since the cluster was created. Zero precedes the first change.
///
/// Every change has its own revision, consecutive within a transaction, so a watch can resume exactly after
/// any change that it has seen. Revisions are derived from the raft log alone and are the same on every
/// member.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
