//! A snapshot of a host's containers, viewed as service replicas and as callers of other services. No I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use orc_base::Time;
use orc_base::subnet::Subnet;
use orc_host::container::origin::{PROJECT_LABELS, SERVICE_LABELS};
use orc_host::container::{Container, EARLY_PROBES_LABEL, HealthStatus, NetworkMode, State};
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_host::network::cluster::{Ipv6Prefix, POD_NAMESPACE, POD_NETWORK, POD_WORKLOAD};
use orc_host::network::{Endpoint, Network};

use crate::local::system::Redirect;

/// A service keeps its routes this long after its last container stopped, and a new container may take this long to
/// listen.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The same for a container that replaces another: from its creation until that one has stopped, and then to listen.
const REPLACEMENT_PERIOD: Duration = Duration::from_secs(60);
/// How long a container may be down during a restart.
const RESTART_GAP: Duration = Duration::from_secs(1);
/// The labels that differ between versions of a service.
const VERSION_LABELS: [&str; 2] = ["com.docker.compose.config-hash", "orc.compose.inputs"];

/// The host's containers at one point in time.
#[derive(Default)]
pub(super) struct Containers {
    /// Oldest first.
    all: Vec<Container>,
    by_service: BTreeMap<String, Vec<usize>>,
    /// The host's address on each network, by network ID. On an internal network it differs from the
    /// endpoints' gateway.
    bridges: BTreeMap<String, Ipv4Addr>,
}

/// `PROJECT/SERVICE` if the container is a replica of a Compose service.
pub(super) fn service_key(container: &Container) -> Option<String> {
    let label = |key: &str| container.labels.get(key);
    let is_one_off =
        label("com.docker.compose.oneoff").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if is_one_off || label("com.docker.compose.hook").is_some() || container.spec.sandbox.is_some()
    {
        return None;
    }
    caller_name(container)
}

fn gateway(network: &Network) -> Option<Ipv4Addr> {
    network
        .spec
        .ipam
        .iter()
        .find_map(|pool| match pool.gateway? {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        })
}

fn caller_name(container: &Container) -> Option<String> {
    let name = |scope, service| {
        Some(format!(
            "{}/{}",
            container.labels.get(scope)?,
            container.labels.get(service)?
        ))
    };
    match container.spec.sandbox {
        Some(_) => name(POD_NAMESPACE, POD_WORKLOAD),
        None => name(PROJECT_LABELS[0], SERVICE_LABELS[0]),
    }
}

impl Containers {
    pub(super) fn new(mut all: Vec<Container>, networks: Vec<Network>) -> Self {
        all.sort_by_key(|container| container.created);
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for (index, service) in all.iter().map(service_key).enumerate() {
            service
                .into_iter()
                .for_each(|service| by_service.entry(service).or_default().push(index));
        }
        let bridges = networks
            .into_iter()
            .filter(|network| !matches!(network.spec.driver.as_str(), "macvlan" | "ipvlan"));
        Self {
            all,
            by_service,
            bridges: bridges
                .filter_map(|network| Some((network.id.clone(), gateway(&network)?)))
                .collect(),
        }
    }

    pub(super) fn for_service(
        &self,
        service: &str,
    ) -> impl DoubleEndedIterator<Item = &Container> + Clone {
        self.by_service
            .get(service)
            .into_iter()
            .flatten()
            .map(|index| &self.all[*index])
    }

    /// The services that have containers, as `PROJECT/SERVICE`.
    pub(super) fn services(&self) -> impl Iterator<Item = &str> {
        self.by_service.keys().map(String::as_str)
    }

    /// The ports that running containers on the host's network say they listen on.
    pub(super) fn host_network_ports(&self) -> impl Iterator<Item = u16> {
        let on_host = self.all.iter().filter(|container| {
            container.spec.network_mode == NetworkMode::Host && container.state.is_active()
        });
        let ports = on_host.flat_map(|container| &container.details.exposed_ports);
        ports.map(|port| port.number)
    }

    /// The container whose network namespace this one uses, which may be itself.
    pub(super) fn network_owner<'a>(&'a self, container: &'a Container) -> &'a Container {
        let owner = match &container.spec.network_mode {
            NetworkMode::Container(name) => self
                .all
                .iter()
                .find(|other| other.id == *name || other.name == *name),
            _ => None,
        };
        owner.unwrap_or(container)
    }

    /// The container's address on a network that is not internal.
    pub(super) fn external_address(&self, container: &Container) -> Option<Ipv4Addr> {
        if container.spec.network_mode == NetworkMode::Host {
            return Some(Ipv4Addr::LOCALHOST);
        }
        let mut endpoints = self.endpoints(container);
        endpoints
            .find(|endpoint| endpoint.gateway.is_some())?
            .address
    }

    /// The endpoints of the container's own network namespace, or of the one that it shares.
    fn endpoints<'a>(&'a self, container: &'a Container) -> impl Iterator<Item = &'a Endpoint> {
        let endpoints = self.network_owner(container).endpoints.iter();
        endpoints.filter(|endpoint| self.bridges.contains_key(&endpoint.network_id))
    }

    /// The container's IPv4 addresses. The proxy uses the first.
    pub(super) fn addresses(&self, container: &Container) -> Vec<Ipv4Addr> {
        if container.spec.network_mode == NetworkMode::Host {
            return vec![Ipv4Addr::LOCALHOST];
        }
        self.endpoints(container)
            .filter_map(|endpoint| endpoint.address)
            .collect()
    }

    /// The containers of the newest version, oldest first. Empty unless an older version is running too.
    pub(super) fn newest_version(&self, service: &str) -> Vec<&Container> {
        let running = self
            .for_service(service)
            .filter(|container| container.state.is_active());
        let newest = running.clone().next_back().map(version);
        let (new, old): (Vec<_>, Vec<_>) =
            running.partition(|container| Some(version(container)) == newest);
        if old.is_empty() { Vec::new() } else { new }
    }

    pub(super) fn callers(&self) -> BTreeMap<IpAddr, String> {
        let mut callers = BTreeMap::new();
        for container in &self.all {
            let addresses = container
                .endpoints
                .iter()
                .filter_map(|endpoint| endpoint.address);
            callers.extend(
                addresses.filter_map(|address| Some((address.into(), caller_name(container)?))),
            );
        }
        callers
    }

    /// The redirects that intercept service-to-service calls. Pods get the cluster's addresses; other
    /// containers get only those on their own network.
    pub(super) fn redirects(&self, local: &RouteTable, cluster: &RouteTable) -> Vec<Redirect> {
        let mut redirects = BTreeMap::new();
        for endpoint in self
            .all
            .iter()
            .flat_map(|container| self.endpoints(container))
        {
            let gateway = self.bridges[&endpoint.network_id];
            if endpoint.address.is_none() || redirects.contains_key(&gateway) {
                continue;
            }
            let Ok(subnet) = Subnet::containing(gateway, endpoint.prefix) else {
                continue;
            };
            let is_pod_network = endpoint.network_name == POD_NETWORK;
            let table = if is_pod_network { cluster } else { local };
            let is_reachable = |target: &SocketAddr| match target {
                SocketAddr::V4(target) => is_pod_network || subnet.contains(*target.ip()),
                SocketAddr::V6(_) => is_pod_network,
            };
            let targets = (table.upstreams.values())
                .flat_map(|upstream| &upstream.intercept)
                .filter_map(|target| match target {
                    SocketAddr::V4(address) if is_reachable(target) => Some(*address),
                    _ => None,
                });
            let prefix = endpoint
                .ipv6
                .filter(|_| is_pod_network)
                .map(|ipv6| Ipv6Prefix((ipv6.address.to_bits() & !u128::from(u32::MAX)).into()));
            let protected = protected_targets(table)
                .filter(is_reachable)
                .flat_map(|target| [Some(target), other_family(target, prefix)])
                .flatten();
            redirects.insert(
                gateway,
                Redirect {
                    subnet,
                    gateway,
                    targets: targets.collect(),
                    protected: protected.collect(),
                },
            );
        }
        redirects
            .into_values()
            .filter(|redirect| !redirect.targets.is_empty() || !redirect.protected.is_empty())
            .collect()
    }
}

/// The intercepted addresses whose routes restrict their callers.
fn protected_targets(table: &RouteTable) -> impl Iterator<Item = SocketAddr> {
    let routes = table.routes.iter();
    routes
        .filter(|route| route.policy.allow.is_some() || !route.access.is_open())
        .filter_map(|route| match &route.matcher.listener {
            ListenerKind::Internal(name) => table.upstreams.get(name),
            _ => None,
        })
        .flat_map(|upstream| upstream.intercept.iter().copied())
}

/// In a dual-stack cluster, a pod or Service owns its address in both families, even if it lists only one.
fn other_family(target: SocketAddr, prefix: Option<Ipv6Prefix>) -> Option<SocketAddr> {
    let address: IpAddr = match target.ip() {
        IpAddr::V4(address) => prefix?.embed(address).into(),
        IpAddr::V6(address) => prefix?.extract(address)?.into(),
    };
    Some((address, target.port()).into())
}

/// A key that is equal for all containers of the same version of a service.
pub(super) fn version(container: &Container) -> (&str, [Option<&String>; 2]) {
    (
        &container.image_id,
        VERSION_LABELS.map(|key| container.labels.get(key)),
    )
}

pub(super) fn is_ready(container: &Container) -> bool {
    matches!(container.state, State::Running { .. })
        && container
            .health
            .as_ref()
            .is_none_or(|health| health.status == HealthStatus::Healthy)
}

/// Whether a new container is ready by the regular probes of its check, so that it may displace an old one.
pub(super) fn is_proven(container: &Container) -> bool {
    is_ready(container) && !container.details.is_health_early
}

/// Whether the container is expected to accept connections soon. A crash-looping container is not.
pub(super) fn is_starting(container: &Container, now: Time) -> bool {
    match (&container.state, &container.health) {
        _ if container.restart_count > 1 => false,
        (State::Running { .. }, Some(health)) => health.status == HealthStatus::Starting,
        (State::Running { started_at, .. }, None) => {
            now.since(*started_at) < grace_period(container)
        }
        (State::Created { exit: None }, _) => {
            now.since(container.created) < grace_period(container)
        }
        (State::Exited { exit }, _) => now.since(exit.finished_at) < RESTART_GAP,
        _ => false,
    }
}

/// Whether this container is a reason to serve its service's routes.
pub(super) fn keeps_routes_active(container: &Container, now: Time) -> bool {
    // Only a running or a starting container has an address.
    let mut endpoints = container.endpoints.iter();
    if endpoints.any(|endpoint| endpoint.address.is_some()) {
        return true;
    }
    let changed = container
        .state
        .exit()
        .map_or(container.created, |exit| exit.finished_at);
    container.state.is_active() || now.since(changed) < GRACE_PERIOD || is_starting(container, now)
}

fn grace_period(container: &Container) -> Duration {
    // Compose gives the label a value on a replacement.
    match container.labels.get(EARLY_PROBES_LABEL) {
        Some(value) if !value.is_empty() => REPLACEMENT_PERIOD,
        _ => GRACE_PERIOD,
    }
}
