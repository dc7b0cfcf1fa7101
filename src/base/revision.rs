//! The revision of a cluster's store, which clients see as `resourceVersion`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Counts the changes since the cluster began. Zero is before the first.
///
/// Every change has one of its own, those of one transaction following each other, so a watch can go on
/// exactly behind any change it has seen. They follow from the log alone and are the same on every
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
