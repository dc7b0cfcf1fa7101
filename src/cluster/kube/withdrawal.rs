//! The messages with which nodes confirm that they no longer send to a terminating pod.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long a terminating pod waits for the nodes.
pub const MAX_DRAIN_TIME: Duration = Duration::from_secs(15);

/// What every node must have done before a pod may stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The service rules and DNS records must reflect the EndpointSlices up to this revision.
    pub revision: u64,
    /// The proxy must no longer use these. Port 0 stands for all ports.
    pub endpoints: BTreeSet<SocketAddr>,
}

/// A node's response to a [`Withdrawal`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The revision of the EndpointSlices that the node has applied.
    pub revision: u64,
    /// Those of [`Withdrawal::endpoints`] that its proxy still uses.
    pub in_use: BTreeSet<SocketAddr>,
}

impl Progress {
    pub fn confirms(&self, withdrawal: &Withdrawal) -> bool {
        self.revision >= withdrawal.revision && self.in_use.is_disjoint(&withdrawal.endpoints)
    }
}
