//! Shows a task's container with the overlay networks and ports of its pod, as if it had its own.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::Result;
use orc_host::container::{Container, ContainerFilter};
use orc_host::network::cluster::POD_NETWORK;
use orc_host::network::{Endpoint, Network, NetworkEndpoint};
use orc_host::swarm::{Service, Task, TaskState};
use serde_json::{Value, json};

use crate::convert::network;
use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// Only managers know the IDs of networks. Without a manager, containers are listed without the IDs.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn add_to(call: &Call, containers: &mut [Container]) {
    add_endpoints(call, containers).await;
    let mut endpoints = BTreeMap::<_, Vec<_>>::new();
    for endpoint in containers
        .iter_mut()
        .flat_map(|container| &mut container.endpoints)
        .filter(|endpoint| endpoint.network_id.is_empty())
    {
        endpoints
            .entry(endpoint.network_name.clone())
            .or_default()
            .push(endpoint);
    }
    let mut lookups = Vec::new();
    for (name, endpoints) in endpoints {
        lookups.push(async move {
            if let Ok(found) = call.host.inspect_network(&name).await {
                for endpoint in endpoints {
                    endpoint.network_id.clone_from(&found.id);
                }
            }
        });
    }
    let _ = tokio::time::timeout(LOOKUP_TIMEOUT, join_all(lookups)).await;
}

async fn add_endpoints(call: &Call, containers: &mut [Container]) {
    let is_in_pod =
        |container: &Container| container.spec.sandbox.is_some() && container.state.is_active();
    if !containers.iter().any(is_in_pod) {
        return;
    }
    // A user who is restricted to a namespace may not list them.
    let sandboxes = call.host.list_sandboxes().await.unwrap_or_default();
    for container in containers
        .iter_mut()
        .filter(|container| is_in_pod(container))
    {
        let Some(sandbox) = sandboxes
            .iter()
            .find(|sandbox| container.spec.sandbox.as_ref() == Some(&sandbox.id))
        else {
            continue;
        };
        let Some(interface) = sandbox
            .endpoints
            .iter()
            .find(|endpoint| endpoint.network_name == POD_NETWORK)
        else {
            continue;
        };
        container.published.clone_from(&sandbox.published);
        container
            .endpoints
            .extend(sandbox.spec.segments.keys().map(|name| Endpoint {
                network_name: name.clone(),
                network_id: String::new(),
                dns_names: vec![container.name.clone()],
                ..interface.clone()
            }));
    }
}

/// An overlay network with this node's tasks. With `verbose`, a manager adds the services of all nodes.
pub(super) async fn inspect(call: &Call, mut overlay: Network) -> Result<Reply> {
    let mut containers = call
        .host
        .list_containers(&ContainerFilter::default())
        .await
        .unwrap_or_default();
    containers.retain(|container| container.spec.sandbox.is_some());
    add_endpoints(call, &mut containers).await;
    overlay
        .endpoints
        .extend(containers.into_iter().filter_map(|container| {
            let endpoint = container
                .endpoints
                .into_iter()
                .find(|endpoint| endpoint.network_name == overlay.spec.name)?;
            Some(NetworkEndpoint {
                container: container.id,
                name: container.name,
                address: endpoint.address?,
                prefix: endpoint.prefix,
                ipv6: endpoint.ipv6.map(|ipv6| (ipv6.address, ipv6.prefix)),
                mac: endpoint.mac.unwrap_or_default(),
            })
        }));
    let mut response = network::to_wire(&overlay);
    if call.query.flag("verbose")
        && let Ok(swarm) = call.membership.services().await
    {
        let (services, tasks, nodes) = tokio::try_join!(
            swarm.list_services(),
            swarm.list_tasks(),
            call.membership.nodes()
        )?;
        let task = |service: &Service, task: &Task| {
            let host = nodes
                .iter()
                .find(|node| node.id == task.node)
                .and_then(|node| node.address);
            let slot = if task.slot == 0 {
                task.node.clone()
            } else {
                task.slot.to_string()
            };
            json!({ "Name": format!("{}.{slot}.{}", service.spec.name, task.id), "EndpointID": task.container, "EndpointIP": task.address, "Info": { "Host IP": host } })
        };
        let is_attached = |service: &&Service| {
            service
                .spec
                .task
                .container
                .networks
                .iter()
                .any(|endpoint| [&overlay.id, &overlay.spec.name].contains(&&endpoint.network))
        };
        for service in services.iter().filter(is_attached) {
            let running = tasks
                .iter()
                .filter(|task| task.service == service.id && task.state == TaskState::Running);
            let tasks = Value::from_iter(running.map(|running| task(service, running)));
            let address = service
                .virtual_ip
                .or(service.address)
                .map(|address| address.to_string())
                .unwrap_or_default();
            response.services.insert(
                service.spec.name.clone(),
                json!({ "VIP": address, "Ports": [], "LocalLBIndex": 0, "Tasks": tasks }),
            );
        }
    }
    reply::ok(&response)
}
