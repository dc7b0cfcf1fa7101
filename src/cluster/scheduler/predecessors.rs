//! Remembers where each replica of a Deployment was last ready.
//!
//! When its image changes, that node wins a tie: it has the unchanged layers, and `orc up` has sent it the
//! new ones. An update that keeps the image is not affected, so it can still rebalance a service.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::object::ResourceExt;
use orc_swarm::id::hash;
use orc_swarm::keys::SLOT;

/// A replica is remembered beyond the life of its pod, so the map is emptied at this size.
const MAX_REPLICAS: usize = 200_000;

/// The hashes of a pod's Deployment and slot, and of its images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replica {
    slot: u64,
    images: u64,
}

impl Replica {
    pub fn of(pod: &Pod) -> Option<Self> {
        let owner = pod
            .controller()
            .filter(|owner| owner.kind == "ReplicaSet")?;
        let (deployment, _) = owner.name.rsplit_once('-')?;
        let slot = hash(&format!(
            "{}/{deployment}/{}",
            pod.namespace(),
            pod.annotations().get(SLOT.name)?
        ));
        let images = pod
            .spec
            .as_ref()?
            .containers
            .iter()
            .filter_map(|container| container.image.as_deref());
        Some(Self {
            slot,
            images: hash(&String::from_iter(images)),
        })
    }
}

/// The hashes of the images and of the node's name, by slot.
#[derive(Debug, Default)]
pub(crate) struct Predecessors(HashMap<u64, (u64, u64)>);

impl Predecessors {
    pub(crate) fn observe(&mut self, pod: &Pod, replica: Replica, node: &str) {
        let mut conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        if conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
            if self.0.len() >= MAX_REPLICAS {
                self.0.clear();
            }
            self.0.insert(replica.slot, (replica.images, hash(node)));
        } else if !pod.is_terminating() {
            // The node may be the reason.
            self.0.remove(&replica.slot);
        }
    }

    /// The hash of the preferred node's name.
    pub(crate) fn node(&self, replica: Replica) -> Option<u64> {
        let (images, node) = *self.0.get(&replica.slot)?;
        (images != replica.images).then_some(node)
    }
}
