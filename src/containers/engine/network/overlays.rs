//! Standalone containers on the cluster's attachable overlay networks.
//!
//! Such a container has one interface on the node's pod network, however many overlays it joins. As for tasks,
//! membership of an overlay is a set of firewall rules and DNS names, which apply before the container's process starts.

use std::sync::Arc;
use std::time::Duration;

use orc_base::subnet::Subnet;
use orc_base::{Context, Error, Id, Kind, Result};
use orc_host::container::ContainerSpec;
use orc_host::network::cluster::{AttachedContainer, ListOverlays, POD_NETWORK, path_mtu};
use orc_host::network::{EndpointSpec, Network};
use orc_host::swarm::find;

use crate::container::handle::ContainerHandle;
use crate::core::Core;
use crate::network::{cluster, endpoints};
use crate::state::records::{Attachment, ContainerRecord, NetworkRecord, OverlayRecord};

/// How long a container waits for the pod network, after `swarm init` or a reboot.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn set_lookup(core: &Core, list: Option<ListOverlays>) {
    let mut guard = core.list_overlays.lock();
    *guard = list;
}

/// The cluster's overlay networks, or `None` if this node is not in a cluster.
async fn list(core: &Core) -> Option<Result<Vec<Network>>> {
    let list = {
        let guard = core.list_overlays.lock();
        guard.clone()
    };
    Some(list?().await)
}

/// The overlay network with this name, ID or ID prefix.
pub(crate) async fn lookup(core: &Core, reference: &str) -> Result<Option<Network>> {
    // The agent polls for the pod network until it exists.
    if reference == POD_NETWORK {
        return Ok(None);
    }
    let all = list(core).await.transpose();
    let all = all.context(|| format!("look up network {reference} in the cluster"))?;
    let all = all.unwrap_or_default();
    Ok(find(&all, reference, |network| (&network.id, &network.spec.name)).cloned())
}

/// Fails with `NotFound` if `reference` is the name of an overlay network and matches a local network only as
/// an ID prefix. As in Docker, names take precedence; the prefix still works while no manager responds.
pub(crate) async fn check_local(core: &Core, reference: &str) -> Result<()> {
    let is_prefix = match core.networks.find(reference) {
        Ok(NetworkRecord { network, .. }) => {
            network.name.as_str() != reference && network.id.as_str() != reference
        }
        Err(error) => error.kind() != Kind::NotFound,
    };
    if is_prefix
        && matches!(lookup(core, reference).await, Ok(Some(found)) if found.spec.name == reference)
    {
        return Err(Error::not_found(format!("network {reference} not found")));
    }
    Ok(())
}

/// Resolves the networks that a new container joins.
pub(crate) async fn container_attachments(
    core: &Core,
    spec: &ContainerSpec,
) -> Result<Vec<Attachment>> {
    if spec.networks.is_empty() || !spec.joins_networks() {
        return endpoints::container_attachments(spec, |network| core.networks.find(network));
    }
    let mut attachments = Vec::new();
    for endpoint in &spec.networks {
        endpoints::push_unique(&mut attachments, resolve_attachment(core, endpoint).await?)?;
    }
    Ok(attachments)
}

/// Resolves an endpoint's network: a local one, or else an overlay network of the cluster.
pub(crate) async fn resolve_attachment(core: &Core, endpoint: &EndpointSpec) -> Result<Attachment> {
    let local = check_local(core, &endpoint.network).await.and_then(|()| {
        endpoints::resolve_attachment(endpoint, |network| core.networks.find(network))
    });
    let not_found = match local {
        Err(error) if error.kind() == Kind::NotFound => error,
        local => return local,
    };
    let network = lookup(core, &endpoint.network).await?.ok_or(not_found)?;
    if endpoint.ipv4.is_some() || endpoint.ipv6.is_some() {
        return Err(Error::unsupported(format!(
            "cannot use a static address on overlay network {}: addresses come from the node's subnet; use the container's name instead",
            network.spec.name
        )));
    }
    Ok(Attachment {
        overlay: Some(attachable(&network)?),
        network: pod_network(core).await?.0,
        network_name: network.spec.name,
        spec: endpoint.clone(),
    })
}

fn attachable(network: &Network) -> Result<OverlayRecord> {
    if !network.spec.attachable {
        return Err(Error::denied(format!(
            "network {} not manually attachable: create it with `--attachable`",
            network.spec.name
        )));
    }
    Ok(OverlayRecord {
        id: network.id.clone(),
        internal: network.spec.internal,
        path_mtu: path_mtu(&network.spec.options).unwrap_or_default(),
    })
}

/// Waits for the pod network. Returns its ID and the cluster-wide pod subnet.
async fn pod_network(core: &Core) -> Result<(Id, Subnet)> {
    let ready = async {
        loop {
            let pods = core
                .cluster
                .lock()
                .await
                .as_ref()
                .map(|cluster| cluster.pods);
            if let Some(pods) = pods {
                return Ok((core.networks.find(POD_NETWORK)?.network.id, pods));
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    };
    let ready = tokio::time::timeout(READY_TIMEOUT, ready).await;
    ready.map_err(|_| Error::unavailable("the cluster network is not ready on this node yet"))?
}

fn has_overlay(record: &ContainerRecord) -> bool {
    record
        .attachments
        .iter()
        .any(|attachment| attachment.overlay.is_some())
}

/// Re-resolves a container's overlay networks before a start, because they may have been removed or
/// recreated.
pub(crate) async fn refresh(core: &Core, container: &ContainerHandle) -> Result<()> {
    let stored = container.record();
    if !has_overlay(&stored) {
        return Ok(());
    }
    let (pod_network, _) = pod_network(core).await?;
    let known = list(core).await.and_then(Result::ok);
    let mut record = (*stored).clone();
    let attachments = record.attachments.iter_mut();
    for attachment in attachments.filter(|attachment| attachment.overlay.is_some()) {
        attachment.network = pod_network.clone();
        if let Some(known) = &known {
            let name = &attachment.network_name;
            let found = known.iter().find(|network| network.spec.name == *name);
            let found =
                found.ok_or_else(|| Error::not_found(format!("network {name} not found")))?;
            attachment.overlay = Some(attachable(found)?);
        }
    }
    if record != *stored {
        core.store.save_container(&record)?;
        container.set_record(record);
    }
    Ok(())
}

/// Called once a container has its interfaces. Adds a route to the other nodes' subnets and makes the
/// container a member of its overlays.
pub(crate) async fn on_attached(core: &Core, record: &ContainerRecord) -> Result<()> {
    if !has_overlay(record) {
        return Ok(());
    }
    let (network, pods) = pod_network(core).await?;
    let sandbox = core.net.sandbox(&record.id);
    if let Some(endpoint) = sandbox.and_then(|sandbox| sandbox.endpoint(&network).cloned()) {
        core.net
            .route_to_cluster(&record.id, endpoint, pods)
            .await?;
    }
    let overlays = record
        .attachments
        .iter()
        .flat_map(|attachment| &attachment.overlay);
    if let Some(mtu) = overlays.filter_map(|overlay| overlay.path_mtu).min() {
        cluster::limit_mtu(core, &record.id, mtu).await?;
    }
    publish(core).await
}

/// Republishes overlay membership after a container was stopped or renamed.
pub(crate) async fn on_container_changed(core: &Core, container: &Id) -> Result<()> {
    match core.containers.get(container) {
        Some(handle) if has_overlay(&handle.record()) => publish(core).await,
        _ => Ok(()),
    }
}

/// Applies the current members to this node's firewall rules and DNS names, and notifies subscribers.
pub(crate) async fn publish(core: &Core) -> Result<()> {
    // The lock orders concurrent changes.
    let network = core.cluster.lock().await;
    let containers = core.containers.all();
    let mut all: Vec<_> = containers
        .iter()
        .flat_map(|container| members(core, container))
        .collect();
    all.sort();
    core.attached.send_replace(all);
    match &*network {
        Some(network) => cluster::apply_members(core, network).await,
        None => Ok(()),
    }
}

fn members(core: &Core, container: &Arc<ContainerHandle>) -> Vec<AttachedContainer> {
    let record = container.record();
    if !has_overlay(&record) {
        return Vec::new();
    }
    let sandbox = core.net.sandbox(&record.id);
    let api_endpoints = endpoints::container_endpoints(&record, sandbox.as_ref());
    let attachments = record.attachments.iter().zip(api_endpoints);
    let members = attachments.filter_map(|(attachment, endpoint)| {
        let names = endpoint.dns_names.iter();
        Some(AttachedContainer {
            internal: attachment.overlay.as_ref()?.internal,
            address: endpoint.address?,
            names: names.map(|name| name.to_ascii_lowercase()).collect(),
            network: endpoint.network_name,
        })
    });
    members.collect()
}
