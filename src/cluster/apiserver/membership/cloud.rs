//! The kubelet's side of the contract with a cloud-controller-manager.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

/// A new Node has this taint until the provider has set its ID, addresses and topology labels.
pub(super) const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Tells the provider which of an instance's addresses the node uses.
pub(super) const PROVIDED_NODE_IP: &str = "alpha.kubernetes.io/provided-node-ip";

/// A running node whose Node is deleted renews its certificate within this time, which registers it again.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The members without a Node. The provider deletes a Node when its instance no longer exists.
#[derive(Default)]
pub struct DeletedNodes(BTreeMap<String, Instant>);

impl DeletedNodes {
    /// Takes all members that lack a Node now, and returns those to remove from the cluster.
    pub(super) fn expired<'n>(
        &mut self,
        mut missing: BTreeSet<&'n str>,
        now: Instant,
    ) -> BTreeSet<&'n str> {
        self.0.retain(|name, _| missing.contains(name.as_str()));
        missing.retain(|name| {
            *self.0.entry((*name).to_owned()).or_insert(now) + REGISTRATION_TIMEOUT <= now
        });
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registering_again_resets_the_timeout() {
        let (mut deleted, start) = (DeletedNodes::default(), Instant::now());
        assert!(deleted.expired(["a", "b"].into(), start).is_empty());
        assert!(deleted.expired(["a"].into(), start).is_empty());
        assert_eq!(
            deleted.expired(["a", "b"].into(), start + REGISTRATION_TIMEOUT),
            ["a"].into()
        );
    }
}
