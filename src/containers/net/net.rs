//! [`Net`], the public API of the network layer.
//!
//! Every change runs to completion on a dedicated thread ([`crate::runner`]), so a cancelled caller leaves no
//! partial state. Nothing is persisted here: the engine stores the returned records and passes them to
//! [`Net::restore`]. Dropping `Net` stops DNS and the rule watchers, but containers keep their interfaces and
//! rules.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::task::Tasks;
use orc_base::{Context, Error, Id, Name, Result, bridge_net};
use orc_host::network::cluster::{Ipv6Prefix, ServicePort};
use orc_host::network::endpoints::EndpointChanges;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Notify, oneshot};

use crate::addressing::pools::{BridgeAddress, Pool};
use crate::cluster::overlay::{self, Overlay};
use crate::cluster::partition::Partition;
use crate::cluster::segments::{self, Segment};
use crate::cluster::wireguard::userspace::Userspace;
use crate::cluster::wireguard::{self, guard};
use crate::cluster::{client_tunnel, delegation, policies, routed_calls, services};
use crate::dns::cluster::ClusterNames;
use crate::dns::forward::Forwarder;
use crate::dns::listeners::Listeners;
use crate::dns::resolv::ResolvConf;
use crate::dns::zone::HostLookup;
use crate::driver::EndpointTarget;
use crate::driver::bridge::{BridgeDriver, restore_container_end};
use crate::firewall::host::HostAccess;
use crate::firewall::reconcile::{ChangeNotifier, HostFirewall};
use crate::firewall::{self, forwarding};
use crate::kernel::netns;
use crate::kernel::watch::{Watch, WatchEvent};
use crate::model::{
    AttachRequest, Endpoint, EndpointSpec, Network, NetworkSpec, PortRange, Protocol,
    PublishedPort, Sandbox,
};
use crate::ports::claims::PortClaims;
use crate::registry::Registry;
use crate::runner::{Runner, Settings};
use crate::worker::Worker;
use orc_host::ingress::policies::Delegation;
use orc_host::network::policy::PodPolicy;

/// The minimum time between restores, so that two programs that undo each other's changes do not saturate a
/// CPU.
const RESTORE_DELAY: Duration = Duration::from_millis(100);

const WIREGUARD_RESTART_DELAY: Duration = Duration::from_secs(1);

/// How long a process in a container may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to `address` from the network namespace at `path`.
pub async fn dial_from_namespace(path: PathBuf, address: SocketAddr) -> Result<TcpStream> {
    let create_socket = move || netns::tcp_socket(netns::open(&path)?.as_fd(), address);
    let socket = TcpSocket::from_std_stream(blocking(create_socket).await?.into());
    // A connect blocks only if the listener's backlog is full.
    tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(address))
        .await
        .map_err(|_| Error::timeout("connection timed out"))
        .and_then(|connected| Ok(connected?))
        .context(|| format!("connect to port {}", address.port()))
}

/// The network settings of a daemon.
#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the nftables tables, and the tag in link aliases. Letters and digits only.
    pub table: String,
    /// The address pools from which subnets are allocated.
    pub pools: Vec<Pool>,
    /// The address of the default bridge. Allocated from the pools if `None`.
    pub bridge_address: Option<BridgeAddress>,
    pub bridge_mtu: Option<u32>,
    /// The MTU of new networks that set none.
    pub network_mtu: Option<u32>,
    /// The host address of published ports that name none. All addresses if `None`.
    pub host_ip: Option<IpAddr>,
    /// Replaces the address that `host-gateway` stands for.
    pub host_gateway: Option<IpAddr>,
    /// DNS defaults for containers. Each list that is not empty replaces the host's.
    pub dns: ResolvConf,
    /// The host's resolver configuration.
    pub resolv_conf: PathBuf,
    /// What orc may change in the host's firewall and IP forwarding.
    pub firewall: firewall::Settings,
    /// Where network namespaces are pinned.
    pub namespaces: PathBuf,
    /// Starts user-space WireGuard, for kernels that have none.
    pub wireguard: Option<wireguard::Launcher>,
}

impl Config {
    /// The default settings, with namespaces pinned in `namespaces`.
    pub fn new(namespaces: impl Into<PathBuf>) -> Self {
        Self {
            table: "orc".into(),
            pools: Pool::defaults(),
            bridge_address: None,
            bridge_mtu: None,
            network_mtu: None,
            host_ip: None,
            host_gateway: None,
            dns: ResolvConf::default(),
            resolv_conf: "/etc/resolv.conf".into(),
            firewall: firewall::Settings::default(),
            namespaces: namespaces.into(),
            wireguard: None,
        }
    }

    fn check(&self) -> Result<()> {
        let name = &self.table;
        let valid = (1..=32).contains(&name.len())
            && name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if valid {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "invalid firewall table name `{}`: use up to 32 letters and digits",
            orc_base::error::excerpt(name)
        )))
    }
}

/// The networks of one daemon, in the network namespace of the thread that opened them.
pub struct Net {
    pub(crate) worker: Worker<Runner>,
    pub(crate) firewall: Worker<HostFirewall>,
    registry: Arc<RwLock<Registry>>,
    pub port_claims: PortClaims,
    config: Config,
    _tasks: Tasks,
}

impl Net {
    /// Opens the netlink sockets and starts the worker threads, without changing anything yet.
    pub async fn open(config: Config) -> Result<Self> {
        config.check()?;
        orc_base::fs::create_dir_all(&config.namespaces, 0o700)
            .context(|| format!("create {}", config.namespaces.display()))?;
        let registry = Arc::new(RwLock::new(Registry::default()));
        let servers = config.dns.nameservers.iter().map(|server| server.address);
        let dns = Listeners::new(Forwarder::new(
            config.resolv_conf.clone(),
            servers.collect(),
        ));
        let (rules, links) = bridge_net::inside(|| Ok((Watch::rules()?, Watch::links()?)))?;
        let (tag, mode) = (config.table.clone(), config.firewall.mode);
        let open = move || bridge_net::enter().and_then(|()| HostFirewall::open(tag, mode));
        let firewall = Worker::start("orc-firewall", open).await?;
        let host = HostAccess::new(
            config.firewall,
            &config.table,
            &config.namespaces,
            firewall.clone(),
        );
        let exited = Arc::new(Notify::new());
        let userspace = Userspace::new(config.wireguard.clone(), exited.clone());
        let worker = {
            let (registry, table) = (Arc::clone(&registry), config.table.clone());
            let runtime = tokio::runtime::Handle::current();
            let settings = Settings {
                table: config.table.clone(),
                pools: config.pools.clone(),
                bridge_address: config.bridge_address,
                host_ip: config.host_ip,
                resolv_conf: config.resolv_conf.clone(),
            };
            Worker::start("orc-net", move || {
                bridge_net::enter()?;
                let driver = Box::new(BridgeDriver::open(&table)?);
                Runner::new(settings, runtime, registry, driver, dns, host, userspace)
            })
            .await?
        };
        let own_port = worker.run(|runner| Ok(runner.nft_port())).await?;
        let tasks = Tasks::default();
        let changes = ChangeNotifier::default();
        tasks.spawn(
            "host-firewall",
            changes.clone().reconcile_loop(firewall.clone()),
        );
        tasks.spawn(
            "firewall-watch",
            watch_rules(
                rules,
                config.table.clone(),
                own_port,
                worker.clone(),
                changes,
            ),
        );
        tasks.spawn(
            "link-watch",
            watch_links(links, Arc::clone(&registry), worker.clone()),
        );
        tasks.spawn(
            "wireguard-restart",
            supervise_wireguard(exited, worker.clone()),
        );
        Ok(Self {
            worker,
            firewall,
            registry,
            port_claims: PortClaims::default(),
            config,
            _tasks: tasks,
        })
    }

    /// Adopts the networks and sandboxes of an earlier daemon without disturbing their traffic. Recreates
    /// what is missing, removes orphaned links, reserves published ports and restarts DNS. Must be called
    /// once, before anything else.
    pub async fn restore(&self, networks: Vec<Network>, sandboxes: Vec<Sandbox>) -> Result<()> {
        self.worker
            .run(move |runner| runner.restore(networks, sandboxes))
            .await
    }

    /// Creates a network, choosing the values that `spec` leaves unset.
    pub async fn create_network(&self, mut spec: NetworkSpec) -> Result<Network> {
        spec.mtu = spec.mtu.or(self.config.network_mtu);
        self.worker
            .run(move |runner| runner.create_network(spec))
            .await
    }

    /// Recreates the unused network with the ID of `spec`. If `spec` is invalid, nothing changes.
    pub async fn replace_network(&self, spec: NetworkSpec) -> Result<Network> {
        self.worker
            .run(move |runner| runner.replace_network(spec))
            .await
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Removes a network. Idempotent. Fails with a conflict that lists its containers if it has any. Its
    /// name, rules and subnets are free on return; the bridge is deleted about 25 ms later, which
    /// [`Net::flush_removals`] waits for.
    pub async fn remove_network(&self, id: &Id) -> Result<()> {
        let id = id.clone();
        self.worker
            .run(move |runner| runner.remove_network(&id))
            .await
    }

    /// Creates a container's network namespace, with only a loopback interface.
    pub async fn create_namespace(&self, container: &Id) -> Result<PathBuf> {
        let path = self.namespace_path(container);
        let target = path.clone();
        blocking(move || netns::create(&target)).await?;
        Ok(path)
    }

    /// Like [`Net::create_namespace`], but pins the existing namespace at `source`, which another user
    /// namespace owns.
    pub async fn adopt_namespace(&self, container: &Id, source: PathBuf) -> Result<PathBuf> {
        let path = self.namespace_path(container);
        let target = path.clone();
        blocking(move || netns::adopt(&source, &target)).await?;
        Ok(path)
    }

    /// Limits each interface of a container to these bits per second, inbound and outbound.
    pub async fn limit_bandwidth(&self, container: &Id, rates: [Option<u64>; 2]) -> Result<()> {
        let Some(sandbox) = self.sandbox(container).filter(|_| rates != [None; 2]) else {
            return Ok(());
        };
        self.worker
            .run(move |_| crate::bandwidth::limit(&sandbox, rates))
            .await
    }

    /// Restores the addresses and routes that an earlier container has taken out of a sandbox.
    pub async fn restore_addresses(&self, container: &Id) -> Result<()> {
        let (Some(sandbox), networks) = (self.sandbox(container), self.networks()) else {
            return Ok(());
        };
        blocking(move || {
            let namespace = netns::open(&sandbox.namespace)?;
            for endpoint in &sandbox.endpoints {
                let target = EndpointTarget::new(&sandbox, endpoint, namespace.as_fd());
                if let Some(network) = networks
                    .iter()
                    .find(|network| network.id == endpoint.network)
                {
                    netns::run_in(target.namespace, || {
                        restore_container_end(&target, network, endpoint)
                    })?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Unpins a container's network namespace. Idempotent.
    pub async fn remove_namespace(&self, container: &Id) -> Result<()> {
        let path = self.namespace_path(container);
        blocking(move || netns::remove(&path)).await
    }

    /// Where the network namespace of a container is pinned.
    pub fn namespace_path(&self, container: &Id) -> PathBuf {
        self.config.namespaces.join(container.as_str())
    }

    /// Connects to a TCP port in a container's network namespace. Tries `127.0.0.1` first, then the
    /// container's own address.
    pub async fn dial_in_container(&self, container: &Id, port: u16) -> Result<TcpStream> {
        let connected = self
            .dial_from_container(container, Ipv4Addr::LOCALHOST, port)
            .await;
        let sandbox = self.sandbox(container);
        let container_ip = sandbox.and_then(|sandbox| Some(sandbox.endpoints.first()?.address));
        match (connected, container_ip) {
            (Err(error), Some(container_ip)) => {
                let connected = self
                    .dial_from_container(container, container_ip, port)
                    .await;
                connected.map_err(|_| error)
            }
            (connected, _) => connected,
        }
    }

    /// Connects to `ip` from the network namespace of a container.
    pub async fn dial_from_container(
        &self,
        container: &Id,
        ip: Ipv4Addr,
        port: u16,
    ) -> Result<TcpStream> {
        dial_from_namespace(self.namespace_path(container), (ip, port).into()).await
    }

    /// Has the DNS server answer the names of the host with what `lookup` returns.
    pub async fn set_host_lookup(&self, lookup: HostLookup) -> Result<()> {
        self.worker
            .run(move |runner| {
                runner.set_host_lookup(lookup);
                Ok(())
            })
            .await
    }

    /// The TCP ports of the host that are published, or about to be.
    pub fn claimed_ports(&self) -> BTreeSet<u16> {
        let mut all = self.port_claims.current();
        for sandbox in self.registry().sandboxes.values() {
            let ports = sandbox.ports.iter();
            let tcp = ports.filter(|port| port.protocol == Protocol::Tcp);
            all.extend(tcp.map(|port| port.host_port));
        }
        all
    }

    /// Connects a container to its networks, publishes its ports and registers its DNS names, all or nothing.
    pub async fn attach(&self, request: AttachRequest) -> Result<Sandbox> {
        let tcp = (request.ports.iter()).filter(|port| port.protocol == Protocol::Tcp);
        let ranges = Vec::from_iter(tcp.filter_map(|port| port.host_port));
        self.port_claims
            .claim(ranges.into_iter().flat_map(PortRange::ports).collect())
            .await;
        self.worker.run(move |runner| runner.attach(&request)).await
    }

    /// Disconnects a container from all networks. Idempotent. Its interfaces are deleted asynchronously,
    /// which [`Net::flush_removals`] waits for.
    pub async fn detach(&self, container: &Id) -> Result<()> {
        let container = container.clone();
        self.worker
            .run(move |runner| runner.detach(&container))
            .await
    }

    /// Connects an attached container to another network.
    pub async fn connect(&self, container: &Id, endpoint: EndpointSpec) -> Result<Endpoint> {
        let container = container.clone();
        self.worker
            .run(move |runner| runner.connect(&container, &endpoint))
            .await
    }

    /// Disconnects a container from one network, and waits until its interface is deleted.
    pub async fn disconnect(&self, container: &Id, network: &Id) -> Result<()> {
        let (container, network) = (container.clone(), network.clone());
        let flushed = self
            .worker
            .run(move |runner| runner.disconnect(&container, &network));
        wait(flushed.await?).await;
        Ok(())
    }

    /// Leaves a container out of the DNS names that it shares with others, until it is detached.
    pub async fn mark_stopping(&self, container: &Id) -> Result<()> {
        let container = container.clone();
        self.worker
            .run(move |runner| {
                runner.mark_stopping(&container);
                Ok(())
            })
            .await
    }

    /// Changes a container's DNS name. Does nothing if it is not attached.
    pub async fn rename(&self, container: &Id, name: Name) -> Result<()> {
        let container = container.clone();
        self.worker
            .run(move |runner| {
                runner.rename(&container, name);
                Ok(())
            })
            .await
    }

    /// The MTU of the host interface that has `address`. Fails with `NotFound` if there is none.
    pub async fn interface_mtu(&self, address: Ipv4Addr) -> Result<u32> {
        self.worker
            .run(move |runner| runner.interface_mtu(address))
            .await
    }

    /// Reconciles the overlay to other nodes, or removes it if `None`. Correct state is left alone. One of
    /// the networks should have this node's pod subnet.
    pub async fn set_overlay(&self, overlay: Option<Overlay>) -> Result<()> {
        self.worker
            .run(move |runner| runner.set_overlay(overlay))
            .await
    }

    /// Declares the overlay that an earlier daemon left, so that the rules that [`Net::restore`] writes do
    /// not interrupt its traffic. [`Net::set_overlay`] must follow.
    pub async fn assume_overlay(&self, overlay: Overlay) -> Result<()> {
        self.worker
            .run(move |runner| {
                runner.assume_overlay(overlay);
                Ok(())
            })
            .await
    }

    /// Keeps packets of this range off the host's other interfaces, before the encrypted overlay is set up.
    pub async fn guard_pod_range(
        &self,
        pods: orc_base::subnet::Subnet,
        ipv6: Option<Ipv6Prefix>,
    ) -> Result<()> {
        self.worker
            .run(move |runner| runner.guard_pod_range(pods, ipv6))
            .await
    }

    /// Lowers the MTU of a bridge network, also for the containers that are on it.
    pub async fn set_network_mtu(&self, network: &Id, mtu: u32) -> Result<()> {
        let network = network.clone();
        self.worker
            .run(move |runner| runner.set_network_mtu(&network, mtu))
            .await
    }

    /// Lowers the MTU of a container's interface on `network`, if it has one.
    pub async fn lower_endpoint_mtu(&self, container: &Id, network: &Id, mtu: u32) -> Result<()> {
        let (sandbox, network) = (self.sandbox(container), network.clone());
        blocking(move || {
            sandbox.map_or(Ok(()), |sandbox| {
                overlay::lower_container_mtu(&sandbox, &network, mtu)
            })
        })
        .await
    }

    /// Gives a container a route to the pods of all nodes through its `endpoint` on the pod network.
    pub async fn route_to_cluster(
        &self,
        container: &Id,
        endpoint: Endpoint,
        cluster: orc_base::subnet::Subnet,
    ) -> Result<()> {
        let path = self.namespace_path(container);
        blocking(move || overlay::add_container_route(&path, &endpoint, cluster)).await
    }

    /// Writes sysctls, given as paths below `/proc/sys/net`, in the network namespace of a container.
    pub async fn set_sysctls(
        &self,
        container: &Id,
        settings: Vec<(PathBuf, String)>,
    ) -> Result<()> {
        let namespace = self.namespace_path(container);
        blocking(move || {
            netns::run_in(netns::open(&namespace)?.as_fd(), || {
                settings.iter().try_for_each(|(path, value)| {
                    let path = std::path::Path::new("/proc/sys/net").join(path);
                    std::fs::write(&path, value).context(|| format!("write {}", path.display()))
                })
            })
        })
        .await
    }

    /// Opens the TCP port on which this node listens for other nodes in the host's firewall, or closes it.
    pub async fn set_cluster_port(&self, port: Option<firewall::ClusterPort>) -> Result<()> {
        self.worker
            .run(move |runner| runner.set_cluster_port(port))
            .await
    }

    /// The command that opens the cluster port to the address `CLIENT`, if the host's firewall denies by default.
    pub async fn cluster_client_command(&self) -> Result<Option<String>> {
        self.firewall
            .run(|firewall| Ok(firewall.client_command()))
            .await
    }

    /// The published ports that ufw closes to other hosts, each with its container. Ports of cluster
    /// services have none.
    pub async fn blocked_ports(&self) -> Result<Vec<(Option<Id>, PublishedPort)>> {
        let ports = self
            .worker
            .run(|runner| Ok(runner.published_ports()))
            .await?;
        if ports.is_empty() {
            return Ok(ports);
        }
        self.firewall
            .run(|firewall| Ok(firewall.blocked_by_ufw(ports, true)))
            .await
    }

    /// Those of the TCP ports of a host process on `host_ip` that ufw closes to other hosts.
    pub async fn blocked_listeners(&self, host_ip: IpAddr, ports: &[u16]) -> Result<Vec<u16>> {
        let listener = |port| PublishedPort {
            host_ip,
            host_port: port,
            container_port: port,
            protocol: crate::model::Protocol::Tcp,
        };
        let ports = Vec::from_iter(ports.iter().map(|port| (*port, listener(*port))));
        let blocked = self
            .firewall
            .run(|firewall| Ok(firewall.blocked_by_ufw(ports, false)))
            .await?;
        Ok(blocked.into_iter().map(|(port, _)| port).collect())
    }

    /// Replaces all services. Until the first call, those of an earlier daemon stay in effect. Node ports
    /// that are in use on this host are skipped; the returned errors name their owners.
    pub async fn set_services(&self, services: Vec<ServicePort>) -> Result<Vec<Error>> {
        self.set_dual_stack_services(services, Vec::new()).await
    }

    /// Keeps services off the cluster's TCP port and the overlay's UDP port, also those that have them now.
    pub async fn reserve_cluster_ports(&self, control: u16, data: Option<u16>) -> Result<()> {
        let data = data.unwrap_or(crate::cluster::overlay::PORT);
        self.worker
            .run(move |runner| runner.reserve_cluster_ports(control, data))
            .await
    }

    /// [`Net::set_services`] for both families. The IPv6 addresses are given without the overlay's prefix.
    pub async fn set_dual_stack_services(
        &self,
        ipv4: Vec<ServicePort>,
        ipv6: Vec<ServicePort>,
    ) -> Result<Vec<Error>> {
        let tcp = ipv4.iter().filter(|port| port.protocol == Protocol::Tcp);
        let node_ports = tcp.filter_map(|port| port.node_port).collect();
        self.port_claims.set_node_ports(node_ports).await;
        self.worker
            .run(move |runner| runner.set_services(ipv4, ipv6))
            .await
    }

    /// Changes the services, names and segments that were last set, except for the segments' members on this node.
    pub async fn update_endpoints(&self, changes: EndpointChanges) -> Result<()> {
        self.worker
            .run(move |runner| runner.update_endpoints(&changes))
            .await
    }

    /// Replaces the network policies of this node's isolated pods, keyed by address.
    pub async fn set_policies(
        &self,
        pods: std::collections::BTreeMap<Ipv4Addr, PodPolicy>,
    ) -> Result<()> {
        self.worker
            .run(move |runner| runner.set_policies(pods))
            .await
    }

    /// Delegates policy enforcement for this traffic to the proxy.
    pub async fn set_delegation(&self, delegation: Delegation) -> Result<()> {
        self.worker
            .run(move |runner| runner.set_delegation(delegation))
            .await
    }

    /// Replaces the overlay network membership that isolates this node's pods. It takes effect only with an
    /// overlay, which defines the local pod subnet.
    pub async fn set_segments(&self, segments: Vec<Segment>) -> Result<()> {
        self.worker
            .run(move |runner| runner.set_segments(segments))
            .await
    }

    /// Replaces the cluster DNS records, which containers resolve in addition to those of their networks.
    pub async fn set_cluster_names(&self, names: Option<ClusterNames>) -> Result<()> {
        self.worker
            .run(move |runner| {
                runner.set_cluster_names(names.as_ref());
                Ok(())
            })
            .await
    }

    /// Replaces all simulated partitions. They persist until the next call, even one from another process.
    /// Fails with [`orc_base::Kind::Unsupported`] if the kernel lacks bridge filtering.
    pub async fn set_partitions(&self, partitions: BTreeSet<Partition>) -> Result<()> {
        self.worker
            .run(move |runner| runner.set_partitions(&partitions))
            .await
    }

    /// Removes the bridges and rules from the host, unless a container is attached or a cluster uses them.
    /// [`Net::restore`] recreates them. Must be called once, after everything else.
    pub async fn release(&self) -> Result<()> {
        self.worker.run(Runner::release).await
    }

    /// Waits until all pending interface deletions have completed.
    pub async fn flush_removals(&self) -> Result<()> {
        wait(self.worker.run(Runner::flush_removals).await?).await;
        Ok(())
    }

    pub fn networks(&self) -> Vec<Network> {
        self.registry().networks.values().cloned().collect()
    }

    /// All attached containers.
    pub fn sandboxes(&self) -> Vec<Sandbox> {
        self.registry().sandboxes.values().cloned().collect()
    }

    /// `None` if the container is not attached.
    pub fn sandbox(&self, container: &Id) -> Option<Sandbox> {
        self.registry().sandboxes.get(container).cloned()
    }

    /// The desired firewall rules, in nft syntax.
    #[cfg(test)]
    pub(crate) async fn rules_text(&self) -> Result<String> {
        self.worker
            .run(|runner| Ok(runner.ruleset().to_string()))
            .await
    }

    pub(crate) fn registry(&self) -> RwLockReadGuard<'_, Registry> {
        self.registry.read()
    }
}

/// The sender lives as long as the worker that returned this receiver, so errors are ignored.
async fn wait(flushed: oneshot::Receiver<()>) {
    let _ = flushed.await;
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Error::internal("network namespace task panicked: this is a bug in orc"))?
}

/// Restores orc's rules when another program changes or flushes them.
async fn watch_rules(
    mut watch: Watch,
    table: String,
    own_port: u32,
    worker: Worker<Runner>,
    changes: ChangeNotifier,
) {
    let mut tables = crate::runner::cluster::ipv6_tables(&table).to_vec();
    tables.extend([
        services::table_name(&table),
        segments::table_name(&table),
        policies::table_name(&table),
        delegation::table_name(&table),
        routed_calls::table_name(&table),
        client_tunnel::table_name(&table),
        guard::table_name(&table),
        table,
        forwarding::IPV4.guard_table.into(),
        forwarding::IPV6.guard_table.into(),
    ]);
    let (mut duty, mut is_stale) = (Duty::new("firewall-watch", RESTORE_DELAY), false);
    loop {
        duty.tick(async {
            while !is_stale {
                match watch
                    .next_rule_change(&tables, own_port, |table| changes.notify(Some(table)))
                    .await
                {
                    Ok(WatchEvent::Unrelated) => continue,
                    Ok(WatchEvent::Changed) => {
                        tracing::warn!(
                            "orc's firewall rules were modified externally; restoring them"
                        );
                    }
                    Ok(WatchEvent::Overrun) => {
                        tracing::debug!("missed firewall rule change notifications");
                        changes.notify(None);
                    }
                    Err(error) => tracing::warn!(%error, "watch for firewall rule changes"),
                }
                is_stale = true;
            }
            worker.run(Runner::restore_rules).await?;
            is_stale = false;
            Ok(())
        })
        .await;
    }
}

/// Recreates links that another program deletes: bridges (reattaching their containers), container interfaces
/// and the overlay with its routing rules.
async fn watch_links(mut watch: Watch, registry: Arc<RwLock<Registry>>, worker: Worker<Runner>) {
    let is_ours = |name: &str| {
        let registry = registry.read();
        registry.expects_link(name)
            || name == overlay::CLIENT_INTERFACE
            || name.starts_with(overlay::VXLAN_INTERFACE_PREFIX)
            || name.starts_with(overlay::WIREGUARD_INTERFACE_PREFIX)
    };
    let (mut duty, mut is_stale) = (Duty::new("link-watch", RESTORE_DELAY), false);
    loop {
        duty.tick(async {
            while !is_stale {
                match watch.next_link_removal(is_ours).await {
                    Ok(WatchEvent::Unrelated) => continue,
                    Ok(WatchEvent::Changed) => {}
                    Ok(WatchEvent::Overrun) => {
                        tracing::debug!("missed interface change notifications");
                    }
                    Err(error) => tracing::warn!(%error, "watch for interface changes"),
                }
                is_stale = true;
            }
            worker.run(Runner::restore_links).await?;
            is_stale = false;
            Ok(())
        })
        .await;
    }
}

/// Restarts the user-space WireGuard process when it exits.
async fn supervise_wireguard(exited: Arc<Notify>, worker: Worker<Runner>) {
    let restart = || async {
        exited.notified().await;
        worker
            .run(Runner::restore_overlay)
            .await
            .inspect_err(|_| exited.notify_one())
    };
    Duty::new("wireguard-restart", WIREGUARD_RESTART_DELAY)
        .repeat(restart)
        .await;
}
