//! Cleans up when this host leaves its cluster or is removed from it.

use std::time::Duration;

use orc_apiserver::join;
use orc_base::Result;
use orc_engine::Engine;
use orc_host::Host;
use orc_host::container::{Container, RemoveOptions};

use crate::kubelet::containers::pod_containers;
use crate::record::Identity;

/// The label that identifies the containers and sandboxes of pods.
const POD_UID_LABEL: &str = "io.kubernetes.pod.uid";
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// Best effort. If no manager is reachable, an administrator has to remove the node there.
pub(crate) async fn notify_managers(identity: &Identity) {
    let request = async { join::leave(&identity.manager_client()?).await };
    match tokio::time::timeout(NOTIFY_TIMEOUT, request).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "notify the managers that this node is leaving"),
        Err(_) => tracing::warn!("timed out notifying the managers that this node is leaving"),
    }
}

/// Removes all pods from this host, and then the cluster network.
pub(crate) async fn clean_up(engine: &Engine) {
    if let Err(error) = remove_pods(engine).await {
        tracing::warn!(%error, "remove this node's pods");
    }
    if let Err(error) = crate::kubelet::logs::remove_all(engine.dirs()) {
        tracing::warn!(%error, "remove the log files of this node's pods");
    }
    crate::vip::release();
    engine.set_cluster_port(None).await;
    if let Err(error) = engine.set_cluster_network(None).await {
        tracing::warn!(%error, "remove the cluster network");
    }
}

async fn remove_pods(host: &dyn Host) -> Result<()> {
    // CSI drivers run as pods, and have to outlive the pods that use their volumes.
    let mut published = host.list_known_volumes().await?;
    published.retain(|volume| volume.driver == orc_host::volume::csi::DRIVER);
    let (users, others) = pod_containers(host)
        .await?
        .into_iter()
        .partition(|container| {
            published.iter().any(|volume| {
                volume.labels.get(POD_UID_LABEL) == container.spec.labels.get(POD_UID_LABEL)
            })
        });
    remove_containers(host, users).await?;
    for volume in published {
        if let Err(error) = host.remove_volume(&volume.name, true).await {
            tracing::warn!(%error, "cannot unpublish volume {}", volume.name);
        }
    }
    remove_containers(host, others).await?;
    for sandbox in host.list_sandboxes().await? {
        if sandbox.spec.labels.contains_key(POD_UID_LABEL) {
            host.remove_sandbox(&sandbox.id).await?;
        }
    }
    Ok(())
}

async fn remove_containers(host: &dyn Host, containers: Vec<Container>) -> Result<()> {
    for container in containers {
        let options = RemoveOptions {
            force: true,
            volumes: !orc_kubelet::keeps_volumes(&container),
        };
        host.remove_container(&container.id, options).await?;
    }
    Ok(())
}
