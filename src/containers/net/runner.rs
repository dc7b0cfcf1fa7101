//! [`Runner`] applies the registry's plans to the kernel. It runs on the network thread, which is the only
//! writer.
//!
//! ```text
//! create_network:  plan → bridge → DNS listener → record → rules, DNS records
//! attach:          plan → reserve ports → interfaces → record → rules, DNS records
//! detach:          remove record → rules, DNS records → interfaces, ports
//! ```
//!
//! A step that fails rolls back the earlier steps. Firewall rules and DNS records are derived from the
//! registry. Attach and detach update them incrementally; all other changes rebuild them.

pub(crate) mod cluster;
mod endpoints;
mod publish;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::Arc;

use orc_base::{Context, Error, Id, Kind, Name, Result, bridge_net};
use orc_host::ingress::policies::Delegation;
use orc_host::network::policy::PodPolicy;
use parking_lot::{RwLock, RwLockWriteGuard};
use tokio::sync::oneshot;

use crate::addressing::host_subnets;
use crate::addressing::ipam::{self, UsedBy, UsedRange};
use crate::addressing::pools::{BridgeAddress, Pool};
use crate::cluster::overlay::{self, Overlay};
use crate::cluster::segments::{self, Segment};
use crate::cluster::wireguard::userspace::Userspace;
use crate::cluster::{policies, services};
use crate::dns::cluster::ClusterZone;
use crate::dns::listeners::Listeners;
use crate::driver::underlay::UnderlayDriver;
use crate::driver::{Driver, EndpointTarget};
use crate::firewall::ClusterPort;
use crate::firewall::host::HostAccess;
use crate::firewall::ruleset::Ruleset;
use crate::kernel::conntrack;
use crate::kernel::netns;
use crate::kernel::nft::Nft;
use crate::kernel::route::Rtnetlink;
use crate::model::{
    AttachRequest, Endpoint, EndpointSpec, Network, NetworkSpec, Protocol, PublishedPort, Sandbox,
};
use crate::ports::node_ports::NodePorts;
use crate::ports::port::{self, PublishDefaults, Reservation};
use crate::ports::relay::Relays;
use crate::registry::{HostRanges, Registry};

/// The part of the daemon's configuration that the runner needs.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) table: String,
    pub(crate) pools: Vec<Pool>,
    pub(crate) bridge_address: Option<BridgeAddress>,
    pub(crate) host_ip: Option<std::net::IpAddr>,
    pub(crate) resolv_conf: std::path::PathBuf,
}

/// Owns the kernel handles, and all changes to the registry.
pub(crate) struct Runner {
    settings: Settings,
    runtime: tokio::runtime::Handle,
    registry: Arc<RwLock<Registry>>,
    driver: Box<dyn Driver>,
    underlays: UnderlayDriver,
    routes: Rtnetlink,
    nft: Nft,
    /// Off when the kernel cannot filter on bridges.
    bridge_filter: bool,
    /// Off when the kernel lacks `CONFIG_NFT_FIB_IPV6`, as some of WSL2 do.
    fib_ipv6: bool,
    /// Whether the last replacement of the rules succeeded, so that changes can build on it.
    has_rules: bool,
    host: HostAccess,
    dns: Listeners,
    ports: BTreeMap<Id, HeldPorts>,
    overlay: Option<Overlay>,
    userspace: Userspace,
    /// `None` until first set. Until then, the rules of an earlier daemon stay in effect.
    services: Option<Arc<cluster::Services>>,
    node_ports: NodePorts,
    /// `None` until first set, like `services`.
    segments: Option<Arc<[Segment]>>,
    /// `None` until first set, like `services`.
    policies: Option<BTreeMap<Ipv4Addr, PodPolicy>>,
    /// `None` until first set, like `services`.
    delegation: Option<Delegation>,
    /// The node addresses that are not local in the namespace of the bridges.
    nodes: BTreeSet<Ipv4Addr>,
    /// The published ports that the segment rules were last rendered with.
    published: segments::PublishedTargets,
    cluster: Option<Arc<ClusterZone>>,
}

/// Keeps a container's host ports reserved and relayed.
struct HeldPorts {
    _reservations: Vec<Reservation>,
    relays: Relays,
}

impl Runner {
    /// `runtime` is where the port relays run.
    pub(crate) fn new(
        settings: Settings,
        runtime: tokio::runtime::Handle,
        registry: Arc<RwLock<Registry>>,
        driver: Box<dyn Driver>,
        dns: Listeners,
        host: HostAccess,
        userspace: Userspace,
    ) -> Result<Self> {
        Ok(Self {
            underlays: UnderlayDriver::open(&settings.table)?,
            settings,
            runtime,
            registry,
            driver,
            routes: Rtnetlink::open()?,
            nft: Nft::open()?,
            bridge_filter: true,
            fib_ipv6: true,
            has_rules: false,
            host,
            dns,
            ports: BTreeMap::new(),
            overlay: None,
            userspace,
            services: None,
            node_ports: NodePorts::default(),
            segments: None,
            policies: None,
            delegation: None,
            nodes: BTreeSet::new(),
            published: BTreeSet::new(),
            cluster: None,
        })
    }

    /// The netlink port ID of the nftables socket.
    pub(crate) fn nft_port(&self) -> u32 {
        self.nft.port()
    }

    /// Fires when all pending link removals have completed.
    pub(crate) fn flush_removals(&mut self) -> Result<oneshot::Receiver<()>> {
        Ok(self.driver.flush_removals())
    }

    fn registry(&self) -> RwLockWriteGuard<'_, Registry> {
        self.registry.write()
    }

    fn store_sandbox(&self, sandbox: Sandbox) {
        self.registry()
            .sandboxes
            .insert(sandbox.container.clone(), sandbox);
    }

    pub(crate) fn create_network(&mut self, spec: NetworkSpec) -> Result<Network> {
        let network = self.create_bare_network(spec)?;
        let enabled = self
            .host
            .enable_forwarding(&network, &mut self.nft, &mut self.routes);
        if let Err(error) = enabled.and_then(|()| self.reconcile_host()) {
            log_rollback(self.remove_network(&network.id));
            return Err(error);
        }
        Ok(network)
    }

    /// Creates a network, but leaves forwarding and the host's firewall as they are.
    pub(crate) fn create_bare_network(&mut self, spec: NetworkSpec) -> Result<Network> {
        if spec.underlay.is_some() && bridge_net::is_separate() {
            return Err(Error::unsupported(
                "macvlan and ipvlan networks need a daemon that runs as root",
            ));
        }
        let host_ranges = self.host_ranges(&spec)?;
        let network = self
            .registry()
            .plan_network(spec, &self.settings.pools, &host_ranges)?;
        if let Some(route) = ipam::worst_overlap(network.subnet, &host_ranges.ipv4) {
            tracing::warn!(network = %network.name, "subnet {} overlaps {route}; choose another or set `default-address-pools`", network.subnet);
        }
        self.start_network(&network)?;
        if let Err(error) = self.publish() {
            self.unregister_network(&network);
            log_rollback(self.publish().and(self.remove_host_interface(&network)));
            return Err(error);
        }
        Ok(network)
    }

    pub(crate) fn replace_network(&mut self, spec: NetworkSpec) -> Result<Network> {
        let (host_ranges, mut others) = (self.host_ranges(&spec)?, self.registry().clone());
        others.networks.remove(&spec.id);
        others.plan_network(spec.clone(), &self.settings.pools, &host_ranges)?;
        self.remove_network(&spec.id)?;
        self.create_network(spec)
    }

    /// Creates a network's host interface and DNS listener, and records it. Does not update the rules.
    fn start_network(&mut self, network: &Network) -> Result<()> {
        self.create_host_interface(network)?;
        let listening = if network.underlay.is_some() {
            Ok(())
        } else {
            self.dns.add_network(network)
        };
        match listening {
            Ok(()) => {
                self.registry()
                    .networks
                    .insert(network.id.clone(), network.clone());
                Ok(())
            }
            Err(error) => {
                log_rollback(self.driver.remove_network(network));
                Err(error)
            }
        }
    }

    fn create_host_interface(&mut self, network: &Network) -> Result<()> {
        if network.underlay.is_some() {
            self.underlays.ensure_parent(network).map(drop)
        } else {
            self.driver.create_network(network)
        }
    }

    /// The network must have been removed from the registry.
    fn remove_host_interface(&mut self, network: &Network) -> Result<()> {
        if network.underlay.is_none() {
            return self.driver.remove_network(network);
        }
        let successor = self
            .registry()
            .networks
            .values()
            .find(|other| other.host_interface() == network.host_interface())
            .map(|other| other.id.clone());
        self.underlays.release_parent(network, successor.as_ref())
    }

    fn unregister_network(&mut self, network: &Network) {
        self.registry().networks.remove(&network.id);
        self.dns.remove(&network.id);
    }

    /// The host's address ranges that a network with `spec` must avoid.
    fn host_ranges(&mut self, spec: &NetworkSpec) -> Result<HostRanges> {
        // The subnet of a macvlan or ipvlan network is usually the host's own LAN.
        if spec.underlay.is_some() && spec.subnet.is_some() {
            return Ok(HostRanges::default());
        }
        let bridges: Vec<String> = self
            .registry()
            .networks
            .values()
            .map(|network| network.bridge.clone())
            .collect();
        let resolv_conf = &self.settings.resolv_conf;
        let mut ranges = if bridge_net::is_separate() {
            host_subnets::read(&mut bridge_net::on_host(Rtnetlink::open)?, &[], resolv_conf)?
        } else {
            host_subnets::read(&mut self.routes, &bridges, resolv_conf)?
        };
        // The default bridge may still have to move there.
        if let (None, Some(address)) = (spec.subnet, self.settings.bridge_address) {
            ranges.ipv4.push(UsedRange {
                subnet: address.subnet,
                used_by: UsedBy::Network("bridge".into()),
            });
        }
        Ok(ranges)
    }

    /// Idempotent.
    pub(crate) fn remove_network(&mut self, id: &Id) -> Result<()> {
        let Some(network) = self.registry().networks.get(id).cloned() else {
            return Ok(());
        };
        self.registry().check_unused(&network)?;
        self.unregister_network(&network);
        // Without the bridge its rules match nothing, so a failure here is only reported. A later update
        // removes them.
        let published = self.publish();
        let removed = self.remove_host_interface(&network);
        Error::all(
            [published, removed, self.reconcile_host()]
                .into_iter()
                .filter_map(Result::err),
        )
    }

    /// Removes the networks and rules from the host, unless they are in use.
    pub(crate) fn release(&mut self) -> Result<()> {
        self.host.cluster_port = None;
        if !self.registry().sandboxes.is_empty() || self.overlay.is_some() {
            return self.reconcile_host();
        }
        let networks: Vec<Network> = self.registry().networks.values().cloned().collect();
        let mut outcomes = Vec::new();
        for network in &networks {
            self.unregister_network(network);
            outcomes.push(self.remove_host_interface(network));
        }
        outcomes.push(self.reconcile_host());
        let base_table = &self.settings.table;
        for table in [
            base_table.clone(),
            services::table_name(base_table),
            segments::table_name(base_table),
            policies::table_name(base_table),
        ] {
            outcomes.push(self.nft.replace(&table, &Ruleset::default()));
        }
        Error::all(outcomes.into_iter().filter_map(Result::err))
    }

    pub(crate) fn attach(&mut self, request: &AttachRequest) -> Result<Sandbox> {
        let mut sandbox = self.registry().plan_sandbox(request)?;
        let bridged = sandbox.bridged();
        let defaults = self.publish_defaults(&bridged);
        // As in Docker: a container that has only macvlan or ipvlan addresses publishes nothing.
        let ports = if bridged.endpoints.is_empty() && !sandbox.endpoints.is_empty() {
            &[][..]
        } else {
            &request.ports[..]
        };
        let reserved = match ports {
            [] => Vec::new(),
            _ => port::reserve_all(ports, defaults, &self.registry().ports())?,
        };
        sandbox.ports = reserved.iter().map(|reserved| reserved.port).collect();
        if bridged.primary().is_none() && !sandbox.ports.is_empty() {
            tracing::warn!(
                container = %sandbox.name,
                "published ports are unreachable: connect the container to a non-internal network"
            );
        }
        self.create_interfaces(&sandbox)?;
        if let Err(error) = self.hold_ports(&sandbox, reserved) {
            for created in &sandbox.endpoints {
                log_rollback(self.remove_interface(&sandbox, created));
            }
            return Err(error);
        }
        self.store_sandbox(sandbox.clone());
        if let Err(error) = self
            .publish_sandbox(&sandbox)
            .and_then(|()| self.dns.add_sandbox(&sandbox))
        {
            log_rollback(self.detach(&sandbox.container));
            return Err(error);
        }
        self.flush_udp_conntrack(&sandbox);
        Ok(sandbox)
    }

    /// The defaults for ports of `sandbox` that have no host address.
    fn publish_defaults(&self, sandbox: &Sandbox) -> PublishDefaults {
        let registry = self.registry();
        let network = sandbox
            .primary()
            .and_then(|endpoint| registry.networks.get(&endpoint.network));
        PublishDefaults {
            host_ip: network
                .and_then(|network| Some(network.host_ip?.into()))
                .or(self.settings.host_ip)
                .unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            ipv6: sandbox.primary_ipv6().is_some(),
        }
    }

    /// Stores the reservations, and starts relays for the ports that NAT cannot serve.
    fn hold_ports(&mut self, sandbox: &Sandbox, reservations: Vec<Reservation>) -> Result<()> {
        let (relays, reserved) = {
            let _runtime = self.runtime.enter();
            Relays::start(reservations)?
        };
        relays.restrict(self.has_ingress_policy(sandbox));
        relays.set_targets(sandbox.targets());
        let ports = HeldPorts {
            _reservations: reserved,
            relays,
        };
        self.ports.insert(sandbox.container.clone(), ports);
        Ok(())
    }

    /// Until the policies are known, any pod may have one.
    fn has_ingress_policy(&self, sandbox: &Sandbox) -> bool {
        sandbox.endpoints.iter().any(|endpoint| {
            let is_pod = self
                .registry()
                .network(&endpoint.network)
                .is_ok_and(Network::has_pods);
            is_pod && self.is_isolated(endpoint.address)
        })
    }

    fn is_isolated(&self, pod: Ipv4Addr) -> bool {
        self.policies
            .as_ref()
            .is_none_or(|all| all.get(&pod).is_some_and(|policy| policy.ingress.is_some()))
    }

    /// Keeps the relays from getting round the policies, after those or the services have changed.
    fn restrict_relays(&self) {
        for (container, ports) in &self.ports {
            let sandbox = self
                .registry()
                .sandboxes
                .get(container)
                .filter(|sandbox| !sandbox.ports.is_empty())
                .cloned();
            ports
                .relays
                .restrict(sandbox.is_some_and(|sandbox| self.has_ingress_policy(&sandbox)));
        }
        let services = self.services.iter().flat_map(|all| &all.families[0]);
        self.node_ports
            .restrict(services, |pod| self.is_isolated(pod));
    }

    /// Points a container's relays at its current addresses.
    fn update_relay_targets(&self, container: &Id) {
        if let (Some(ports), Some(sandbox)) = (
            self.ports.get(container),
            self.registry().sandboxes.get(container),
        ) {
            ports.relays.set_targets(sandbox.targets());
        }
    }

    /// Creates all interfaces of a sandbox, or none.
    fn create_interfaces(&mut self, sandbox: &Sandbox) -> Result<()> {
        for (index, endpoint) in sandbox.endpoints.iter().enumerate() {
            if let Err(error) = self.create_interface(sandbox, endpoint) {
                for created in &sandbox.endpoints[..index] {
                    log_rollback(self.remove_interface(sandbox, created));
                }
                return Err(error);
            }
        }
        Ok(())
    }

    fn create_interface(&mut self, sandbox: &Sandbox, endpoint: &Endpoint) -> Result<()> {
        let network = self.registry().network(&endpoint.network)?.clone();
        if network.has_pods() {
            self.registry().last_pod_address = Some(endpoint.address);
        }
        let namespace = netns::open(&sandbox.namespace)?;
        let target = EndpointTarget::new(sandbox, endpoint, namespace.as_fd());
        match endpoint.underlay {
            Some(mode) => self.underlays.attach(&target, &network, endpoint, mode),
            None => self.driver.attach(&target, &network, endpoint),
        }
        .context(|| format!("network `{}`", network.name))
    }

    fn remove_interface(&mut self, sandbox: &Sandbox, endpoint: &Endpoint) -> Result<()> {
        if endpoint.underlay.is_none() {
            return self.driver.detach(&sandbox.container, endpoint);
        }
        match netns::open(&sandbox.namespace) {
            Ok(namespace) => self.underlays.detach(namespace.as_fd(), endpoint),
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Idempotent.
    pub(crate) fn detach(&mut self, container: &Id) -> Result<()> {
        let Some(sandbox) = self.registry().sandboxes.remove(container) else {
            return Ok(());
        };
        let mut outcomes = vec![self.withdraw_sandbox(&sandbox)];
        self.flush_udp_conntrack(&sandbox);
        for endpoint in &sandbox.endpoints {
            outcomes.push(self.remove_interface(&sandbox, endpoint));
        }
        self.ports.remove(container);
        self.dns.remove(container);
        Error::all(outcomes.into_iter().filter_map(Result::err))
    }

    pub(crate) fn connect(&mut self, container: &Id, spec: &EndpointSpec) -> Result<Endpoint> {
        let before = self.registry().sandbox(container)?.clone();
        let endpoint = self
            .registry()
            .plan_endpoint(&before, spec, &HashSet::new())?;
        let mut after = before.clone();
        let position = if spec.preferred {
            0
        } else {
            after.endpoints.len()
        };
        after.endpoints.insert(position, endpoint.clone());
        if endpoint.underlay.is_some() {
            // A crash during an earlier attempt may have left an interface with another address.
            self.remove_interface(&after, &endpoint)?;
        }
        let connected = self.create_interface(&after, &endpoint).and_then(|()| {
            self.store_sandbox(after);
            self.publish()
        });
        if let Err(error) = connected {
            if spec.preferred {
                log_rollback(self.set_default_routes(
                    &before,
                    before.primary(),
                    before.primary_ipv6(),
                ));
            }
            log_rollback(self.remove_interface(&before, &endpoint));
            self.store_sandbox(before);
            log_rollback(self.publish());
            return Err(error);
        }
        self.update_relay_targets(container);
        if let Some(sandbox) = self.registry().sandboxes.get(container).cloned() {
            self.flush_udp_conntrack(&sandbox);
        }
        Ok(endpoint)
    }

    pub(crate) fn disconnect(
        &mut self,
        container: &Id,
        network: &Id,
    ) -> Result<oneshot::Receiver<()>> {
        let before = self.registry().sandbox(container)?.clone();
        let Some(endpoint) = before.endpoint(network) else {
            let name = self.registry().network(network)?.name.clone();
            return Err(Error::not_found(format!(
                "container `{}` is not connected to network `{name}`",
                before.name
            )));
        };
        let mut after = before.clone();
        after.endpoints.retain(|other| other.network != *network);
        self.store_sandbox(after.clone());
        let published = self.publish();
        self.update_relay_targets(container);
        self.flush_udp_conntrack(&before);
        // The old default routes are deleted with their interface.
        let ipv4 = (before.primary() == Some(endpoint)).then(|| after.primary());
        let ipv6 = (before.primary_ipv6() == Some(endpoint)).then(|| after.primary_ipv6());
        let routed = self.set_default_routes(&after, ipv4.flatten(), ipv6.flatten());
        let detached = self.remove_interface(&before, endpoint);
        Error::all(
            [published, routed, detached]
                .into_iter()
                .filter_map(Result::err),
        )?;
        Ok(self.driver.flush_removals())
    }

    /// Points the default route of each family to its endpoint, if one is given.
    fn set_default_routes(
        &mut self,
        sandbox: &Sandbox,
        ipv4: Option<&Endpoint>,
        ipv6: Option<&Endpoint>,
    ) -> Result<()> {
        let routes = [(ipv4, true), (ipv6, false)];
        for (endpoint, is_ipv4) in routes {
            let Some(endpoint) = endpoint else {
                continue;
            };
            let namespace = netns::open(&sandbox.namespace)?;
            let target = EndpointTarget {
                container: &sandbox.container,
                namespace: namespace.as_fd(),
                primary: is_ipv4,
                primary_ipv6: !is_ipv4,
            };
            self.driver.set_default_routes(&target, endpoint)?;
        }
        Ok(())
    }

    /// Makes the current rules apply to existing UDP clients of a container's ports. Otherwise they would
    /// apply once the flow has timed out, so a failure is only logged.
    fn flush_udp_conntrack(&self, sandbox: &Sandbox) {
        let udp = sandbox
            .ports
            .iter()
            .filter(|port| port.protocol == Protocol::Udp);
        let udp: Vec<_> = udp.copied().collect();
        if !udp.is_empty()
            && let Err(error) = conntrack::flush_udp(&sandbox.targets(), &udp)
        {
            tracing::debug!(%error, container = %sandbox.name, "cannot flush stale UDP conntrack entries");
        }
    }

    /// Adopts the state of an earlier daemon: keeps what is correct, creates what is missing and removes
    /// orphans. Objects that cannot be restored are logged and left alone.
    pub(crate) fn restore(
        &mut self,
        networks: Vec<Network>,
        sandboxes: Vec<Sandbox>,
    ) -> Result<()> {
        let mut owners = HashSet::new();
        for network in networks {
            owners.insert(network.id.clone());
            let started = self.start_network(&network).and_then(|()| {
                self.host
                    .enable_forwarding(&network, &mut self.nft, &mut self.routes)
            });
            if let Err(error) = started {
                tracing::error!(%error, network = %network.name, "cannot restore network");
                // A parent may appear later during boot; attaching a container looks for it again.
                if network.underlay.is_some() {
                    self.registry().networks.insert(network.id.clone(), network);
                }
            }
        }
        for sandbox in sandboxes {
            owners.insert(sandbox.container.clone());
            self.restore_sandbox(sandbox);
        }
        self.restore_dns();
        self.publish()?;
        // On a cluster node `set_overlay` follows. Until then the firewall stays open to the other nodes.
        if overlay::own_links(&mut self.routes, &self.settings.table)?.is_empty() {
            self.reconcile_host()?;
        }
        self.driver.remove_orphans(&|owner| owners.contains(owner))
    }

    /// Publishes the records first, because a listener with an empty zone would refuse queries.
    fn restore_dns(&mut self) {
        self.publish_dns_records();
        let sandboxes = self.registry().sandboxes.clone();
        for sandbox in sandboxes.values() {
            if let Err(error) = self.dns.add_sandbox(sandbox) {
                tracing::error!(%error, container = %sandbox.name, "cannot restore DNS");
            }
        }
    }

    /// A container whose namespace is gone has exited; the engine removes its record.
    fn restore_sandbox(&mut self, sandbox: Sandbox) {
        if let Err(error) = netns::open(&sandbox.namespace) {
            tracing::warn!(%error, container = %sandbox.name, "cannot open the container's network namespace; not restoring its networks");
            return;
        }
        for endpoint in &sandbox.endpoints {
            if let Err(error) = self.create_interface(&sandbox, endpoint) {
                tracing::error!(%error, container = %sandbox.name, "cannot restore interface");
            }
        }
        let ports = sandbox.ports.iter().chain(&sandbox.relayed);
        let reservations = ports
            .filter_map(|port| self.restore_reservation(*port))
            .collect();
        if let Err(error) = self.hold_ports(&sandbox, reservations) {
            tracing::warn!(%error, container = %sandbox.name, "cannot listen on published ports");
        }
        self.store_sandbox(sandbox);
    }

    /// If another process took the port meanwhile, it still reaches the container, because DNAT takes
    /// precedence.
    fn restore_reservation(&self, port: PublishedPort) -> Option<Reservation> {
        port::reserve_exact(port)
            .inspect_err(|error| tracing::warn!(%error, "cannot reserve published port again"))
            .ok()
    }

    /// Recreates the interfaces that another program deleted.
    pub(crate) fn restore_links(&mut self) -> Result<()> {
        let outcomes = [
            self.restore_recorded_links(),
            self.restore_overlay(),
            self.set_client_tunnel(),
        ];
        Error::all(outcomes.into_iter().filter_map(Result::err))
    }

    /// Recreates missing bridges and container interfaces, and reattaches containers to recreated bridges.
    /// DNS records, rules and ports are unaffected.
    fn restore_recorded_links(&mut self) -> Result<()> {
        let links = self.routes.links()?;
        let present: HashSet<&str> = links.iter().map(|link| link.name.as_str()).collect();
        let is_missing = |name: &str| !present.contains(name);
        let recorded = self.registry().clone();
        let mut failures = Vec::new();
        let mut created = HashSet::new();
        for (id, network) in &recorded.networks {
            if is_missing(network.host_interface()) {
                tracing::warn!(network = %network.name, "the network's host interface was deleted externally; recreating it");
                match self.create_host_interface(network) {
                    Ok(()) => drop(created.insert(id)),
                    Err(error) => {
                        failures.push(error.within(format!("network `{}`", network.name)));
                    }
                }
            }
        }
        for sandbox in recorded.sandboxes.values() {
            for endpoint in &sandbox.endpoints {
                let missing = endpoint.underlay.is_none() && is_missing(&endpoint.veth);
                if missing {
                    tracing::warn!(container = %sandbox.name, interface = endpoint.interface, "interface was deleted externally; recreating it");
                }
                if missing || created.contains(&endpoint.network) {
                    let outcome = self.create_interface(sandbox, endpoint);
                    let outcome = outcome.context(|| format!("container `{}`", sandbox.name));
                    failures.extend(outcome.err());
                }
            }
        }
        Error::all(failures)
    }

    /// Does nothing if the container is not attached.
    pub(crate) fn rename(&mut self, container: &Id, name: Name) {
        let renamed = self
            .registry()
            .sandboxes
            .get_mut(container)
            .map(|sandbox| sandbox.name = name);
        if renamed.is_some() {
            self.publish_dns_records();
        }
    }

    fn reconcile_host(&mut self) -> Result<()> {
        let networks: Vec<_> = self
            .registry()
            .bridged()
            .networks
            .values()
            .cloned()
            .collect();
        self.host.reconcile(
            &networks,
            self.overlay.as_ref(),
            &mut self.nft,
            &mut self.routes,
        )
    }

    pub(crate) fn set_cluster_port(&mut self, port: Option<ClusterPort>) -> Result<()> {
        self.host.cluster_port = port;
        self.reconcile_host()
    }

    /// The host ports of containers and, without a container, of services.
    pub(crate) fn published_ports(&self) -> Vec<(Option<Id>, PublishedPort)> {
        let mut ports: Vec<_> = self.node_ports.ports().map(|port| (None, port)).collect();
        for (id, sandbox) in &self.registry().sandboxes {
            ports.extend(sandbox.ports.iter().map(|port| (Some(id.clone()), *port)));
        }
        ports
    }

    /// The MTU of the host interface that has `address`.
    pub(crate) fn interface_mtu(&mut self, address: Ipv4Addr) -> Result<u32> {
        let found = self.routes.link_with_address(address.into())?;
        found.map(|link| link.mtu).ok_or_else(|| {
            Error::not_found(format!(
                "no interface on this host has the address {address}"
            ))
        })
    }
}

/// Logs a failed rollback, so that the caller can return the original error.
fn log_rollback(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cleanup after a failure was incomplete; leftovers remain until the next daemon start");
    }
}
