//! Network operations of the fake host.

use orc_base::{Error, Name, Result};

use crate::event::Subject;
use crate::fake::FakeHost;
use crate::network::{EndpointSpec, Network, NetworkSpec};

pub(crate) fn create(host: &FakeHost, spec: &NetworkSpec) -> Result<String> {
    spec.name.parse::<Name>()?;
    let now = host.clock.now();
    let mut state = host.lock();
    if state.find_network(&spec.name).is_ok() {
        return Err(Error::conflict(format!(
            "network with name {} already exists",
            spec.name
        )));
    }
    let id = state.add_network(spec, now);
    state.calls.push(format!("create network {}", spec.name));
    state.emit(now, Subject::Network, "create", &id, &spec.name);
    drop(state);
    host.wake();
    Ok(id)
}

pub(crate) fn remove(host: &FakeHost, name: &str) -> Result<()> {
    let now = host.clock.now();
    let mut state = host.lock();
    let network = state.find_network(name)?.clone();
    if let Some(endpoint) = network.endpoints.first() {
        return Err(Error::conflict(format!(
            "network {} is used by container {}",
            network.spec.name, endpoint.name
        )));
    }
    state.networks.retain(|other| other.id != network.id);
    state
        .calls
        .push(format!("remove network {}", network.spec.name));
    state.emit(
        now,
        Subject::Network,
        "destroy",
        &network.id,
        &network.spec.name,
    );
    drop(state);
    host.wake();
    Ok(())
}

pub(crate) fn list(host: &FakeHost) -> Result<Vec<Network>> {
    let mut networks = host.lock().networks.clone();
    networks.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    Ok(networks)
}

pub(crate) fn connect(host: &FakeHost, container: &str, endpoint: &EndpointSpec) -> Result<()> {
    let mut state = host.lock();
    let id = state.find(container)?;
    let name = state.entry(&id)?.container.name.clone();
    let endpoint = state.endpoint(endpoint, &name, &id)?;
    let container = &mut state.entry(&id)?.container;
    if !container.spec.joins_networks() {
        return Err(Error::conflict(format!(
            "container {name} has no network of its own to join others"
        )));
    }
    if container
        .endpoints
        .iter()
        .any(|other| other.network_id == endpoint.network_id)
    {
        return Err(Error::conflict(format!(
            "container {name} is on network {} already",
            endpoint.network_name
        )));
    }
    container.endpoints.push(endpoint);
    if container.state.is_running() {
        state.disconnect_all(&id);
        state.connect_all(&id);
    }
    Ok(())
}

pub(crate) fn disconnect(host: &FakeHost, network: &str, container: &str) -> Result<()> {
    let mut state = host.lock();
    let network = state.find_network(network)?.id.clone();
    let id = state.find(container)?;
    let endpoints = &mut state.entry(&id)?.container.endpoints;
    let before = endpoints.len();
    endpoints.retain(|endpoint| endpoint.network_id != network);
    if endpoints.len() == before {
        return Err(Error::not_found(format!(
            "container {container} is not on that network"
        )));
    }
    if let Ok(network) = state.find_network(&network) {
        network
            .endpoints
            .retain(|endpoint| endpoint.container != id);
    }
    Ok(())
}
