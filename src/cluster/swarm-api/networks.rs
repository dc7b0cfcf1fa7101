//! Creates, lists and removes networks.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::network::{Network, NetworkSpec};
use orc_host::swarm::ServiceSpec;
use orc_kube::kinds::{CONFIG_MAP, NODE};
use orc_kube::{Object, Objects};
use orc_reconcile::commit::commit;
use orc_swarm::keys::ATTACHED;
use orc_swarm::network;

use crate::find::find;
use crate::plan::delete;
use crate::read;
use crate::resource::{check_unused, create_object};

/// Creates a network and returns its ID.
pub(crate) async fn create_network(objects: &dyn Objects, spec: &NetworkSpec) -> Result<String> {
    let object = network::to_config_map(spec)?;
    if networks(objects)
        .await?
        .iter()
        .any(|item| item.spec.name == spec.name)
    {
        return Err(Error::conflict(format!(
            "network with name {} already exists",
            spec.name
        )));
    }
    create_object(objects, object, &spec.labels).await
}

/// All networks, sorted by name.
pub(crate) async fn networks(objects: &dyn Objects) -> Result<Vec<Network>> {
    let mut all: Vec<Network> = read::list(objects, &CONFIG_MAP)
        .await?
        .iter()
        .filter_map(network::from_config_map)
        .collect();
    all.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    Ok(all)
}

pub(crate) async fn remove_network(objects: &dyn Objects, name: &str) -> Result<()> {
    let maps = read::list(objects, &CONFIG_MAP).await?;
    let all: Vec<Network> = maps.iter().filter_map(network::from_config_map).collect();
    let existing = find("network", name, &all)?;
    let groups = read::service_groups(objects).await?;
    let uses = |service: &ServiceSpec| {
        let mut endpoints = service.task.container.networks.iter();
        endpoints.any(|endpoint| {
            endpoint.network == existing.id || endpoint.network == existing.spec.name
        })
    };
    check_unused("network", &existing.spec.name, &groups, uses)?;
    wait_for_containers(objects, &existing.spec.name).await?;
    let object = maps
        .iter()
        .find(|map| network::from_config_map(map).is_some_and(|item| item.id == existing.id));
    match object {
        Some(object) => commit(objects, &[delete(object)?]).await.map(drop),
        None => Ok(()),
    }
}

/// Fails with `Invalid` if standalone containers remain on the network. Retries briefly, because nodes report
/// a stopped container with a delay.
async fn wait_for_containers(objects: &dyn Objects, network: &str) -> Result<()> {
    let user = |node: &Object| {
        let conditions = node.at(&["status", "conditions"])?.as_array()?;
        conditions
            .iter()
            .find(|item| item["type"] == "Ready" && item["status"] == "True")?;
        let all = match ATTACHED.get(node) {
            Ok(all) => all?,
            Err(error) => return Some(Err(error)),
        };
        let container = all.into_iter().find(|item| item.network == network)?;
        Some(Ok(format!(
            "{} on node {}",
            container.names.first()?,
            node.name()
        )))
    };
    let mut attempts = 0;
    while let Some(user) = read::list(objects, &NODE)
        .await?
        .iter()
        .find_map(user)
        .transpose()?
    {
        attempts += 1;
        if attempts > 10 {
            return Err(Error::invalid(format!(
                "network {network} is in use by container {user}"
            )));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
