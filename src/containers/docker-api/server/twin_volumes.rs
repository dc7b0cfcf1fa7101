//! Keeps a container on a manager from getting an empty volume whose data the cluster has on another node.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::container::ContainerSpec;
use orc_host::swarm::volumes::{VolumeState, local_volume};
use orc_host::swarm::{LocalState, Membership};

/// The host's own containers must not depend on the cluster's quorum.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn check(
    host: &dyn Host,
    membership: &dyn Membership,
    spec: &ContainerSpec,
) -> Result<()> {
    let mut missing = Vec::new();
    for name in spec.mounts.iter().filter_map(local_volume) {
        let lookup = async {
            let LocalState::Active(node) = membership.state().await.ok()? else {
                return None;
            };
            if !node.is_manager || host.inspect_volume(name).await.is_ok() {
                return None;
            }
            let copies = membership
                .volumes()
                .await
                .ok()?
                .cluster_volumes()
                .await
                .ok()?;
            copies.into_iter().find(|copy| {
                copy.name == name
                    && copy.state == VolumeState::Bound
                    && !copy.has_storage_class()
                    && copy.node != node.name
            })
        };
        missing.extend(tokio::time::timeout(TIMEOUT, lookup).await.ok().flatten());
    }
    Error::all(missing.into_iter().map(|copy| {
        let (name, node) = (copy.name, copy.node);
        Error::conflict(format!(
            "volume {name} is on node {node}: run the container there, or use `orc volume export` or `orc volume move`; `orc volume create {name}` makes an empty one here"
        ))
    }))
}
