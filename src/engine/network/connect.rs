//! Joins containers to networks and takes them off, at once when they run.

use std::sync::Arc;

use orc_base::fs::Durability;
use orc_base::{Context, Error, Result};
use orc_host::container::NetworkMode;
use orc_host::network::{EndpointSpec, Network, NetworkEndpoint};

use crate::container::cell::Cell;
use crate::container::resource_events;
use crate::container::start::{endpoint_of, request, write_files};
use crate::core::{Core, blocking};
use crate::network::{endpoints, overlays, sysctls};
use crate::state::records::{Attachment, ContainerRecord};

/// Joins a container to one more network.
pub(crate) async fn connect(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    endpoint: &EndpointSpec,
) -> Result<()> {
    let _turn = cell.turn.lock().await;
    let mut record = (*cell.record()).clone();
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
    let place = overlays::place(core, endpoint).await?;
    let runs = cell.run().is_some();
    if record
        .places
        .iter()
        .any(|other| other.network_id() == place.network_id())
    {
        // Docker accepts this for a stopped container, and keeps the endpoint's settings.
        if !runs {
            return Ok(());
        }
        return Err(Error::conflict(format!(
            "endpoint with name {} already exists in network {}",
            record.name, place.network_name
        )));
    }
    let needs_interface = !shares_interface(&record, &place);
    if runs && needs_interface {
        let mut wish = endpoint_of(core, &record, &place)?;
        let mut others = record
            .places
            .iter()
            .map(|other| other.spec.gateway_priority);
        wish.preferred = others.all(|other| other < endpoint.gateway_priority);
        core.net
            .connect(cell.id(), wish)
            .await
            .context(|| format!("connect {} to network {}", record.name, place.network_name))?;
    }
    record.places.push(place.clone());
    let finish = async {
        sysctls::apply(core, cell.id(), &place).await?;
        crate::isolation::limit_bandwidth(core, &record).await?;
        keep(core, cell, record, runs).await
    };
    if let Err(error) = finish.await {
        if needs_interface {
            let _ = core.net.disconnect(cell.id(), &place.network).await;
        }
        return Err(error);
    }
    overlays::joined(core, &cell.record()).await?;
    if runs {
        resource_events::endpoint(core, &cell.record(), "connect", &place);
    }
    Ok(())
}

/// Takes a container out of network mode `none`, after which it can be connected to networks.
async fn leave_none(core: &Arc<Core>, cell: &Arc<Cell>, mut record: ContainerRecord) -> Result<()> {
    record.spec.network_mode = NetworkMode::Networks;
    let runs = cell.run().is_some();
    if runs {
        let namespace = core.net.namespace_path(cell.id());
        core.net.attach(request(core, &record, namespace)?).await?;
    }
    keep(core, cell, record, runs).await
}

/// Takes a container off a network.
pub(crate) async fn disconnect(core: &Arc<Core>, cell: &Arc<Cell>, network: &str) -> Result<()> {
    let _turn = cell.turn.lock().await;
    let mut record = (*cell.record()).clone();
    if network == "none"
        && record.spec.network_mode == NetworkMode::None
        && record.sandbox.is_none()
    {
        return leave_none(core, cell, record).await;
    }
    let local = overlays::check_local(core, network).await;
    let id = local.and_then(|()| Ok(core.networks.find(network)?.network.id));
    let position = |is_meant: &dyn Fn(&Attachment) -> bool| record.places.iter().position(is_meant);
    let at = match &id {
        Ok(id) => position(&|place| place.network == *id),
        // An overlay, or a network that is gone while a stopped container still wants it.
        Err(_) => position(&|place| place.network_name == network).or_else(|| {
            position(&|place| {
                place.overlay.is_some()
                    && !network.is_empty()
                    && place.network_id().starts_with(network)
            })
        }),
    };
    let Some(at) = at else {
        return Err(match id {
            Err(error) => error,
            Ok(_) => Error::not_found(format!(
                "container {} is not connected to the network {network}",
                record.name
            )),
        });
    };
    let place = record.places.remove(at);
    let runs = cell.run().is_some();
    if runs && !shares_interface(&record, &place) {
        core.net
            .disconnect(cell.id(), &place.network)
            .await
            .context(|| {
                format!(
                    "disconnect {} from network {}",
                    record.name, place.network_name
                )
            })?;
    }
    keep(core, cell, record, runs).await?;
    if place.overlay.is_some() {
        overlays::publish(core).await?;
    }
    if runs {
        resource_events::endpoint(core, &cell.record(), "disconnect", &place);
    }
    Ok(())
}

/// Whether one of the container's networks uses the interface of `place`, as all overlay networks do.
fn shares_interface(record: &ContainerRecord, place: &Attachment) -> bool {
    let mut others = record.places.iter();
    others.any(|other| other.network == place.network)
}

/// Takes all containers off the overlay networks, when the node leaves its cluster.
pub(crate) async fn disconnect_overlays(core: &Arc<Core>) {
    for cell in core.containers.all() {
        let record = cell.record();
        for overlay in record.places.iter().flat_map(|place| &place.overlay) {
            if let Err(error) = disconnect(core, &cell, &overlay.id).await {
                tracing::warn!(%error, container = %record.name, "disconnect from an overlay network");
            }
        }
    }
}

/// An overlay network with this node's standalone containers on it. `None` also if the managers do not respond.
pub(crate) async fn inspect_overlay(core: &Core, typed: &str) -> Option<Network> {
    let mut network = overlays::lookup(core, typed).await.ok()??;
    for cell in core.containers.all() {
        let record = cell.record();
        let mut places = record.places.iter();
        if let Some(place) = places.find(|place| place.network_id() == network.id) {
            let on_bridge = on_network(core, &place.network).into_iter();
            let own = on_bridge.filter(|endpoint| endpoint.container == record.id.as_str());
            network.endpoints.extend(own);
        }
    }
    Some(network)
}

/// Puts the change on disk, and into the files of a running container.
async fn keep(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    record: ContainerRecord,
    runs: bool,
) -> Result<()> {
    if runs {
        let sandbox = core.net.sandbox(cell.id());
        write_files(core, &record, sandbox.as_ref(), &record.effective.hostname)?;
        cell.set_sandbox(sandbox);
        cell.save(&core.store, Durability::Process)?;
    }
    let (inner, saved) = (core.clone(), record.clone());
    blocking(move || inner.store.save_container(&saved)).await?;
    core.containers.index_links(&record);
    cell.set_record(record);
    Ok(())
}

/// The running containers on a network.
pub(crate) fn on_network(core: &Core, network: &orc_base::Id) -> Vec<NetworkEndpoint> {
    core.net
        .sandboxes()
        .into_iter()
        .filter_map(|sandbox| {
            let endpoint = sandbox.endpoint(network)?;
            Some(NetworkEndpoint {
                container: sandbox.container.to_string(),
                name: core.containers.get(&sandbox.container).map_or_else(
                    || sandbox.name.to_string(),
                    |cell| cell.record().name.to_string(),
                ),
                address: endpoint.address,
                prefix: endpoint.prefix,
                ipv6: endpoint.ipv6.map(|place| (place.address, place.prefix)),
                mac: endpoints::own_mac(endpoint).unwrap_or_default(),
            })
        })
        .collect()
}
