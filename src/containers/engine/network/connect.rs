//! Connects containers to networks and disconnects them. On a running container, changes take effect
//! immediately.

use std::sync::Arc;

use orc_base::fs::Durability;
use orc_base::{Context, Error, Result};
use orc_host::container::NetworkMode;
use orc_host::network::{EndpointSpec, Network, NetworkEndpoint};

use crate::container::handle::ContainerHandle;
use crate::container::resource_events;
use crate::container::start::{attach_request, endpoint_spec, write_etc_files};
use crate::core::{Core, blocking};
use crate::isolation::netstack;
use crate::network::{endpoints, overlays, sysctls};
use crate::state::records::{Attachment, ContainerRecord};

/// Connects a container to an additional network.
pub(crate) async fn connect(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    endpoint: &EndpointSpec,
) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    let mut record = (*container.record()).clone();
    if !record.spec.joins_networks() {
        return Err(Error::conflict(format!(
            "cannot connect container {} to a network: it is in a sandbox, or uses network mode host, none or container",
            record.name
        )));
    }
    if matches!(endpoint.network.as_str(), "host" | "none") {
        return Err(Error::invalid(format!(
            "cannot connect container {} to network {}: create it with that network mode",
            record.name, endpoint.network
        )));
    }
    let attachment = overlays::resolve_attachment(core, endpoint).await?;
    let is_running = container.run().is_some();
    if record
        .attachments
        .iter()
        .any(|other| other.network_id() == attachment.network_id())
    {
        // Docker accepts this for a stopped container, and keeps the endpoint's settings.
        if !is_running {
            return Ok(());
        }
        return Err(Error::conflict(format!(
            "endpoint with name {} already exists in network {}",
            record.name, attachment.network_name
        )));
    }
    let needs_interface = !shares_interface(&record, &attachment);
    if is_running && needs_interface {
        if netstack::is_used(core, &record) {
            return Err(netstack::unsupported("add a network while it runs"));
        }
        let mut spec = endpoint_spec(core, &record, &attachment)?;
        let mut others = record
            .attachments
            .iter()
            .map(|other| other.spec.gateway_priority);
        spec.preferred = others.all(|other| other < endpoint.gateway_priority);
        core.net.connect(container.id(), spec).await.context(|| {
            format!(
                "connect {} to network {}",
                record.name, attachment.network_name
            )
        })?;
    }
    record.attachments.push(attachment.clone());
    let finish = async {
        sysctls::apply(core, container.id(), &attachment).await?;
        crate::isolation::limit_bandwidth(core, &record).await?;
        persist(core, container, record, is_running).await
    };
    if let Err(error) = finish.await {
        if needs_interface {
            let _ = core
                .net
                .disconnect(container.id(), &attachment.network)
                .await;
        }
        return Err(error);
    }
    overlays::on_attached(core, &container.record()).await?;
    if is_running {
        resource_events::emit_network_event(core, &container.record(), "connect", &attachment);
    }
    Ok(())
}

/// Takes a container out of network mode `none`, after which it can be connected to networks.
async fn disconnect_from_none(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    mut record: ContainerRecord,
) -> Result<()> {
    record.spec.network_mode = NetworkMode::Networks;
    let is_running = container.run().is_some();
    if is_running {
        let namespace = core.net.namespace_path(container.id());
        core.net
            .attach(attach_request(core, &record, namespace)?)
            .await?;
    }
    persist(core, container, record, is_running).await
}

pub(crate) async fn disconnect(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    network: &str,
) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    let mut record = (*container.record()).clone();
    if network == "none"
        && record.spec.network_mode == NetworkMode::None
        && record.sandbox.is_none()
    {
        return disconnect_from_none(core, container, record).await;
    }
    let local = overlays::check_local(core, network).await;
    let id = local.and_then(|()| Ok(core.networks.find(network)?.network.id));
    let position =
        |predicate: &dyn Fn(&Attachment) -> bool| record.attachments.iter().position(predicate);
    let index = match &id {
        Ok(id) => position(&|attachment| attachment.network == *id),
        // An overlay network, or a removed network that a stopped container still refers to.
        Err(_) => position(&|attachment| attachment.network_name == network).or_else(|| {
            position(&|attachment| {
                attachment.overlay.is_some()
                    && !network.is_empty()
                    && attachment.network_id().starts_with(network)
            })
        }),
    };
    let Some(index) = index else {
        return Err(match id {
            Err(error) => error,
            Ok(_) => Error::not_found(format!(
                "container {} is not connected to the network {network}",
                record.name
            )),
        });
    };
    let attachment = record.attachments.remove(index);
    let is_running = container.run().is_some();
    if is_running && !shares_interface(&record, &attachment) {
        core.net
            .disconnect(container.id(), &attachment.network)
            .await
            .context(|| {
                format!(
                    "disconnect {} from network {}",
                    record.name, attachment.network_name
                )
            })?;
    }
    persist(core, container, record, is_running).await?;
    if attachment.overlay.is_some() {
        overlays::publish(core).await?;
    }
    if is_running {
        resource_events::emit_network_event(core, &container.record(), "disconnect", &attachment);
    }
    Ok(())
}

/// Whether another of the container's networks uses the same interface as `attachment`. All overlay networks
/// share one.
fn shares_interface(record: &ContainerRecord, attachment: &Attachment) -> bool {
    let mut others = record.attachments.iter();
    others.any(|other| other.network == attachment.network)
}

/// Disconnects all containers from overlay networks when the node leaves its cluster.
pub(crate) async fn disconnect_overlays(core: &Arc<Core>) {
    for container in core.containers.all() {
        let record = container.record();
        for overlay in record
            .attachments
            .iter()
            .flat_map(|attachment| &attachment.overlay)
        {
            if let Err(error) = disconnect(core, &container, &overlay.id).await {
                tracing::warn!(%error, container = %record.name, "disconnect from an overlay network");
            }
        }
    }
}

/// Inspects an overlay network, including this node's standalone containers on it. Returns `None` if it does
/// not exist or the managers do not respond.
pub(crate) async fn inspect_overlay(core: &Core, reference: &str) -> Option<Network> {
    let mut network = overlays::lookup(core, reference).await.ok()??;
    for container in core.containers.all() {
        let record = container.record();
        let mut attachments = record.attachments.iter();
        if let Some(attachment) =
            attachments.find(|attachment| attachment.network_id() == network.id)
        {
            let on_bridge = network_endpoints(core, &attachment.network).into_iter();
            let own = on_bridge.filter(|endpoint| endpoint.container == record.id.as_str());
            network.endpoints.extend(own);
        }
    }
    Some(network)
}

/// Saves the changed record, and updates the `/etc` files of a running container.
async fn persist(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    record: ContainerRecord,
    is_running: bool,
) -> Result<()> {
    if is_running {
        let sandbox = core.net.sandbox(container.id());
        write_etc_files(core, &record, sandbox.as_ref(), &record.effective.hostname)?;
        container.set_sandbox(sandbox);
        container.save(&core.store, Durability::Process)?;
    }
    let (inner, saved) = (core.clone(), record.clone());
    blocking(move || inner.store.save_container(&saved)).await?;
    core.containers.index_links(&record);
    container.set_record(record);
    Ok(())
}

/// The endpoints of the running containers on a network. A debug session is no container, and ends with the network.
pub(crate) fn network_endpoints(core: &Core, network: &orc_base::Id) -> Vec<NetworkEndpoint> {
    let sessions = core.debug_sessions.records();
    core.net
        .sandboxes()
        .into_iter()
        .filter(|sandbox| {
            sessions
                .iter()
                .all(|session| session.id != sandbox.container)
        })
        .filter_map(|sandbox| {
            let endpoint = sandbox.endpoint(network)?;
            Some(NetworkEndpoint {
                container: sandbox.container.to_string(),
                name: core.containers.get(&sandbox.container).map_or_else(
                    || sandbox.name.to_string(),
                    |container| container.record().name.to_string(),
                ),
                address: endpoint.address,
                prefix: endpoint.prefix,
                ipv6: endpoint.ipv6.map(|ipv6| (ipv6.address, ipv6.prefix)),
                mac: endpoints::reported_mac(endpoint).unwrap_or_default(),
            })
        })
        .collect()
}
