//! Collects one host's data about a connection: its network configuration and the results of real connection
//! attempts.

use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::task::blocking;
use orc_base::{Error, Result};
use orc_engine::Engine;
use orc_host::container::origin::{Origin, Selector};
use orc_host::container::sandbox::Sandbox;
use orc_host::container::{Container, ContainerFilter, NetworkMode};
use orc_host::network::cluster::{ClusterNetwork, POD_NETWORK, POD_UID};
use orc_host::network::policy::PodPolicy;
use orc_host::network::trace::{
    Attachment, DestinationFindings, ListenerQuery, Outcome, Rules, SourceFindings, TraceRequest,
};
use orc_host::network::{Endpoint, Protocol};
use orc_host::{Containers as _, Networks as _, Sandboxes as _};
use orc_net::doctor::trace as packets;

const ICC_OPTION: &str = "com.docker.network.bridge.enable_icc";
/// The maximum number of a service's endpoints that are checked.
const MAX_ENDPOINTS: usize = 16;

struct Inventory {
    containers: Vec<Container>,
    sandboxes: Vec<Sandbox>,
    cluster: Option<ClusterNetwork>,
}

fn origin(container: &Container) -> Origin {
    Origin::new(&container.id, &container.name, &container.labels)
}

impl Inventory {
    async fn collect(engine: &Engine) -> Result<Self> {
        let mut containers = engine
            .list_containers(&ContainerFilter::everything())
            .await?;
        containers.sort_by_key(|item| (!item.state.is_running(), item.name.clone()));
        Ok(Self {
            containers,
            sandboxes: engine.list_sandboxes().await?,
            cluster: engine.cluster_network().await,
        })
    }

    /// The endpoints of a container's network namespace; `None` if that is the host's.
    fn endpoints<'a>(&'a self, container: &'a Container) -> Option<&'a [Endpoint]> {
        let owner = match &container.spec.network_mode {
            NetworkMode::Container(name) => {
                let id = container.details.peer_ids.get(name);
                self.containers
                    .iter()
                    .find(|item| Some(&item.id) == id)
                    .unwrap_or(container)
            }
            _ => container,
        };
        match self
            .sandboxes
            .iter()
            .find(|item| Some(&item.id) == owner.spec.sandbox.as_ref())
        {
            Some(sandbox) => (!sandbox.spec.host_network).then_some(&sandbox.endpoints),
            None => (owner.spec.network_mode != NetworkMode::Host).then_some(&owner.endpoints),
        }
    }

    fn find_by_address(&self, address: Ipv4Addr) -> Option<(&Container, &Endpoint)> {
        let running = self
            .containers
            .iter()
            .filter(|item| item.state.is_running());
        running.into_iter().find_map(|container| {
            let mut endpoints = self.endpoints(container)?.iter();
            Some((
                container,
                endpoints.find(|item| item.address == Some(address))?,
            ))
        })
    }

    /// The Swarm networks that a pod or a virtual IP is on.
    fn swarm_networks(&self, address: Ipv4Addr) -> impl Iterator<Item = Attachment> {
        let segments = self.cluster.iter().flat_map(|cluster| &cluster.segments);
        segments
            .filter(move |item| item.pods.contains(&address))
            .map(|item| Attachment {
                network: item.name.clone(),
                internal: item.internal,
                isolated: false,
            })
    }

    /// The Swarm networks that a pod reaches if it is on none.
    fn networks_of_namespace(&self, pod: &Container) -> impl Iterator<Item = Attachment> {
        let namespace = pod.labels.get(orc_host::network::cluster::POD_NAMESPACE);
        let segments = self.cluster.iter().flat_map(|cluster| &cluster.segments);
        segments
            .filter(move |item| namespace.is_some_and(|name| item.namespaces.contains(name)))
            .map(|item| Attachment {
                network: item.name.clone(),
                internal: item.internal,
                isolated: false,
            })
    }

    fn policy(&self, container: &Container) -> PodPolicy {
        let (cluster, uid) = (self.cluster.as_ref(), container.labels.get(POD_UID));
        let namespace = origin(container).namespace;
        let policy = cluster
            .zip(uid)
            .map(|(cluster, uid)| cluster.policies.for_pod(&namespace, uid));
        policy.unwrap_or_default()
    }

    /// An exact container name wins. Replicas are interchangeable, but services of several projects are not.
    fn find_source(&self, selector: &Selector) -> Result<Option<(&Container, i32)>> {
        let running = self
            .containers
            .iter()
            .filter_map(|item| Some((item, item.state.pid()?)));
        let found: Vec<_> = running
            .filter(|(item, _)| selector.matches(&origin(item)))
            .collect();
        if let Some(exact) = found.iter().find(|(item, _)| item.name == selector.name) {
            return Ok(Some(*exact));
        }
        let group = |item: &Container| (origin(item).project, origin(item).namespace);
        if let Some(pair) = found
            .windows(2)
            .find(|pair| group(pair[0].0) != group(pair[1].0))
        {
            return Err(Error::invalid(format!(
                "`{}` matches both {} and {}: choose one with `--project-name` or `--namespace`",
                selector.name,
                origin(pair[0].0).display_name(),
                origin(pair[1].0).display_name()
            )));
        }
        Ok(found.first().copied())
    }

    /// For a name that does not resolve, looks for a container or service of that name on other networks.
    fn find_on_other_networks(&self, name: &str, attempt: &mut SourceFindings) {
        let selector = Selector {
            name: name.to_owned(),
            ..Selector::default()
        };
        let is_named = |item: &&Container| {
            let mut aliases = item
                .endpoints
                .iter()
                .flat_map(|endpoint| &endpoint.spec.aliases);
            item.spec.sandbox.is_none()
                && (selector.matches(&origin(item)) || aliases.any(|alias| alias == name))
        };
        let named = self.containers.iter().filter(is_named);
        if let Some(container) =
            named.min_by_key(|item| origin(item).project != attempt.source.project)
        {
            attempt.same_name_container =
                Some((container.name.clone(), container.state.is_running()));
            attempt.target_networks = container
                .endpoints
                .iter()
                .map(|item| item.network_name.clone())
                .collect();
            return;
        }
        let names = [
            name.to_lowercase(),
            format!("{}_{name}", attempt.source.project).to_lowercase(),
        ];
        for segment in self.cluster.iter().flat_map(|cluster| &cluster.segments) {
            if let Some(name) = names.iter().find(|name| segment.names.contains_key(*name)) {
                attempt.same_name_container = Some((name.clone(), true));
                attempt.target_networks.push(segment.name.clone());
            }
        }
    }

    /// Fills in the backends of `address` and the networks that it is on.
    fn locate(&self, address: SocketAddrV4, protocol: Protocol, attempt: &mut SourceFindings) {
        let ip = *address.ip();
        let services = self.cluster.iter().flat_map(|cluster| &cluster.services);
        let ports: Vec<_> = services
            .filter(|item| item.addresses.contains(&ip))
            .collect();
        attempt.service_ports = ports.iter().map(|item| item.port).collect();
        attempt.endpoints = match ports
            .iter()
            .find(|item| item.port == 0 || (item.port, item.protocol) == (address.port(), protocol))
        {
            Some(service) => {
                let port = |backend: &SocketAddrV4| {
                    if service.port == 0 {
                        address.port()
                    } else {
                        backend.port()
                    }
                };
                let endpoints = service.endpoints.iter().take(MAX_ENDPOINTS);
                endpoints
                    .map(|backend| SocketAddrV4::new(*backend.ip(), port(backend)))
                    .collect()
            }
            None if ports.is_empty() => vec![address],
            None => Vec::new(),
        };
        let is_pod = self
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.pods.contains(ip));
        attempt.is_cluster = is_pod || !ports.is_empty();
        attempt.target_networks = self.swarm_networks(ip).map(|item| item.network).collect();
        if attempt.target_networks.is_empty() {
            let bridge = self
                .find_by_address(ip)
                .map(|(_, endpoint)| endpoint.network_name.clone());
            attempt.target_networks.extend(
                attempt
                    .is_cluster
                    .then(|| POD_NETWORK.to_owned())
                    .or(bridge),
            );
        }
    }
}

/// Probes the source side of a trace. Returns `None` if no running container on this host matches.
pub async fn probe_source(
    engine: &Engine,
    request: &TraceRequest,
) -> Result<Option<SourceFindings>> {
    let inventory = Inventory::collect(engine).await?;
    let Some((container, pid)) = inventory.find_source(&request.from)? else {
        return Ok(None);
    };
    let endpoints = inventory.endpoints(container);
    let mut attempt = SourceFindings {
        source: origin(container),
        on_host: endpoints.is_none(),
        egress: Rules {
            allowed: inventory.policy(container).egress,
            names: Vec::new(),
        },
        ..SourceFindings::default()
    };
    for endpoint in endpoints.unwrap_or_default() {
        let Some(address) = endpoint.address else {
            continue;
        };
        attempt.addresses.push(address);
        let segments: Vec<_> = inventory.swarm_networks(address).collect();
        if !segments.is_empty() {
            attempt.networks.extend(segments);
            continue;
        }
        if endpoint.network_name == POD_NETWORK {
            attempt.is_unconfined = true;
            attempt
                .networks
                .extend(inventory.networks_of_namespace(container));
        }
        let spec = engine
            .inspect_network(&endpoint.network_id)
            .await
            .map(|item| item.spec)
            .unwrap_or_default();
        attempt.networks.push(Attachment {
            network: endpoint.network_name.clone(),
            internal: spec.internal,
            isolated: spec
                .options
                .get(ICC_OPTION)
                .is_some_and(|value| value == "false"),
        });
    }
    let (name, etc) = (
        request.host.clone(),
        container.details.etc_directory.clone(),
    );
    let resolved = blocking(move || match name.parse() {
        Ok(address) => Ok((address, String::new())),
        Err(_) => packets::resolve(pid, &etc.unwrap_or_else(|| "/etc".into()), &name),
    });
    let address = match resolved.await {
        Ok((address, resolution)) => {
            (attempt.address, attempt.resolution) = (Some(address), resolution);
            SocketAddrV4::new(address, request.port)
        }
        Err(error) => {
            attempt.resolution = error.to_string();
            inventory.find_on_other_networks(&request.host, &mut attempt);
            return Ok(Some(attempt));
        }
    };
    inventory.locate(address, request.protocol, &mut attempt);
    attempt.outcome = connect(pid, address, request.protocol).await?;
    let is_external = attempt.target_networks.is_empty() && !address.ip().is_loopback();
    if is_external && attempt.outcome != Some(Outcome::Connected) {
        let daemon = std::process::id().cast_signed();
        attempt.outcome_from_host = connect(daemon, address, request.protocol).await?;
    }
    Ok(Some(attempt))
}

/// Probes the destination side. Returns `None` if no running container on this host has the address.
pub async fn probe_listener(
    engine: &Engine,
    query: &ListenerQuery,
) -> Result<Option<DestinationFindings>> {
    let inventory = Inventory::collect(engine).await?;
    let found = inventory.find_by_address(*query.address.ip());
    let Some((container, pid)) = found.and_then(|(item, _)| Some((item, item.state.pid()?))) else {
        return Ok(None);
    };
    Ok(Some(DestinationFindings {
        origin: origin(container),
        ingress: Rules {
            allowed: inventory.policy(container).ingress,
            names: Vec::new(),
        },
        sockets: packets::sockets(pid, query.protocol),
        outcome: connect(pid, query.address, query.protocol).await?,
    }))
}

async fn connect(pid: i32, address: SocketAddrV4, protocol: Protocol) -> Result<Option<Outcome>> {
    match protocol {
        Protocol::Tcp => blocking(move || packets::connect(pid, address))
            .await
            .map(Some),
        Protocol::Udp => Ok(None),
    }
}
