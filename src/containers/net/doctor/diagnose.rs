//! End-to-end connectivity checks for `orc doctor`.
//!
//! Two sandboxes on a temporary network simulate containers, and a namespace behind a veth pair simulates
//! another host. Their traffic passes through the host's real routes and firewall, but never leaves the host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};

use orc_base::subnet::Subnet;
use orc_base::{Context, Error, Id, Result, bridge_net};

use crate::addressing::address::Mac;
use crate::addressing::ipam;
use crate::doctor::trace::{TIMEOUT, query};
use crate::firewall::Mode;
use crate::firewall::forwarding::{IPV4, IPV6};
use crate::firewall::reconcile::UpdateReport;
use crate::kernel::route::{self, Link, Rtnetlink, VethPeer};
use crate::kernel::{interfaces, netns};
use crate::model::{
    AttachRequest, EndpointSpec, Ipv6Spec, Network, NetworkSpec, PortSpec, Protocol, Sandbox,
};
use crate::net::{Net, blocking};

const PORT: u16 = 80;
/// The simulated host's link gets a /30 of these ranges, reserved by RFC 5737 and RFC 2544.
const TEST_RANGES: [Subnet; 2] = [
    Subnet::literal([203, 0, 113, 0], 24),
    Subnet::literal([198, 19, 255, 0], 24),
];

/// The name of a check, and either a detail or an error that includes the fix.
pub type Finding = (String, Result<String>);

/// The results of [`Net::diagnose`].
#[derive(Debug)]
pub struct Diagnosis {
    /// The host's firewalls, or why orc cannot update them.
    pub firewall: Result<String>,
    /// Whether the networks' packets fit the interface of the default route.
    pub mtu: Result<String>,
    /// A failure here affects real containers too.
    pub traffic: Vec<Finding>,
}

/// The IDs of the temporary objects. After a crash, the next daemon removes them as orphans.
struct ResourceIds {
    network: Id,
    client: Id,
    server: Id,
    remote: Id,
}

impl Net {
    /// Tests container networking end to end. Must be polled to completion, so that it cleans up.
    pub async fn diagnose(&self) -> Result<Diagnosis> {
        let mut report = self.firewall.run(|firewall| Ok(firewall.update())).await?;
        let networks = self.networks();
        let ipv6 = networks.iter().any(|network| network.ipv6.is_some());
        let checked = networks.clone();
        let mtu = self.worker.run(move |_| check_mtu(&checked)).await;
        let mut traffic = self
            .worker
            .run(move |_| Ok(check_host(&networks, ipv6)))
            .await?;
        let hint = if traffic.iter().all(|(_, result)| result.is_ok()) {
            firewall_hint(&report)
        } else {
            "fix the failures above first".into()
        };
        let ufw_decides =
            report.denying_firewalls.contains("ufw") && report.mode != Mode::BypassUfw;
        let [network, client, server, remote] = std::array::from_fn(|_| Id::random());
        let ids = ResourceIds {
            network,
            client,
            server,
            remote,
        };
        let probed = async {
            let topology = self.build_topology(&ids, ipv6).await?;
            blocking(move || topology.probe(!ufw_decides && !bridge_net::is_separate(), &hint))
                .await
        };
        let probed = probed.await;
        let outcome = self.tear_down(&ids).await.and(probed);
        traffic.extend(outcome.unwrap_or_else(|error| vec![("test network".into(), Err(error))]));
        let firewall = Error::all(std::mem::take(&mut report.errors)).map(|()| report.names());
        Ok(Diagnosis {
            firewall,
            mtu,
            traffic,
        })
    }

    async fn build_topology(&self, ids: &ResourceIds, ipv6: bool) -> Result<Topology> {
        let mut spec = NetworkSpec::new(ids.network.clone(), "orc-doctor".parse()?);
        spec.ipv6 = ipv6.then(Ipv6Spec::default);
        self.worker
            .run(|runner| runner.create_bare_network(spec))
            .await?;
        let namespace = netns::open(&self.create_namespace(&ids.remote).await?)?;
        let id = ids.remote.clone();
        let remote = self
            .worker
            .run(move |_| RemoteHost::connect(&id, namespace, ipv6))
            .await?;
        let attach = async |id: &Id, name: &str, ports| {
            self.attach(AttachRequest {
                container: id.clone(),
                name: name.parse()?,
                namespace: self.create_namespace(id).await?,
                endpoints: vec![EndpointSpec::new(ids.network.clone())],
                ports,
                dns: Vec::new(),
                allow_forwarding: false,
            })
            .await
        };
        let mut addresses = vec![Ipv4Addr::LOCALHOST.into()];
        // A rootless daemon publishes ports in a different namespace from the simulated host's link.
        addresses.extend((!bridge_net::is_separate()).then_some(remote.links[0].host_address));
        let ports = addresses.into_iter().map(|address| PortSpec {
            host_ip: Some(address),
            host_port: None,
            container_port: PORT,
            protocol: Protocol::Tcp,
        });
        Ok(Topology {
            client: attach(&ids.client, "orc-doctor-client", Vec::new()).await?,
            server: attach(&ids.server, "orc-doctor-server", ports.collect()).await?,
            host: self.worker.run(|_| netns::current()).await?,
            remote,
        })
    }

    async fn tear_down(&self, ids: &ResourceIds) -> Result<()> {
        let name = RemoteHost::interface(&ids.remote);
        let delete_link = self.worker.run(move |_| {
            let mut routes = Rtnetlink::open()?;
            routes
                .link(&name)?
                .map_or(Ok(()), |link| routes.delete_links(&[link.index]))
        });
        let mut outcomes = vec![delete_link.await];
        for id in [&ids.client, &ids.server, &ids.remote] {
            outcomes.extend([self.detach(id).await, self.remove_namespace(id).await]);
        }
        outcomes.extend([
            self.remove_network(&ids.network).await,
            self.flush_removals().await,
        ]);
        Error::all(outcomes.into_iter().filter_map(Result::err))
    }
}

/// Checks forwarding, and the routes of the networks that exist.
fn check_host(networks: &[Network], ipv6: bool) -> Vec<Finding> {
    let disabled = [IPV4]
        .into_iter()
        .chain(ipv6.then_some(IPV6))
        .filter(|switch| switch.is_off());
    let disabled = disabled.map(|switch| {
        let key = switch.sysctl.replace('/', ".");
        Error::unavailable(format!(
            "disabled: run `sudo sysctl -w {key}=1`, and remove `{key}=0` from /etc/sysctl.d"
        ))
    });
    let routes = networks.iter().filter_map(|network| {
        let container = network
            .subnet
            .hosts()
            .find(|host| *host != network.gateway)?;
        check_route(
            network.gateway.into(),
            container.into(),
            network.subnet.prefix(),
        )
        .context(|| format!("network `{}`", network.name))
        .err()
    });
    let findings = [
        ("IP forwarding", Error::all(disabled)),
        ("routes", Error::all(routes)),
    ];
    findings
        .map(|(name, result)| (name.to_owned(), result.map(|()| String::new())))
        .into()
}

/// Larger packets depend on ICMP errors, which many networks drop: a connection then opens, and hangs.
fn check_mtu(networks: &[Network]) -> Result<String> {
    let Some(source) = interfaces::default_source_address() else {
        return Ok(String::new());
    };
    let uplink = Rtnetlink::open()?.link_with_address(source)?;
    let Some(Link { name, mtu, .. }) = uplink else {
        return Ok(String::new());
    };
    let larger = networks
        .iter()
        .filter(|network| !network.internal && network.underlay.is_none() && network.mtu > mtu);
    let larger = Vec::from_iter(larger.map(|network| network.name.as_str())).join(", ");
    if larger.is_empty() {
        return Ok(String::new());
    }
    Err(Error::conflict(format!(
        "{name} has the MTU {mtu}, and these networks a larger one, so transfers may hang: {larger}; set `mtu` and `default-network-opts` in daemon.json, restart the daemon and recreate them"
    )))
}

/// Checks that the host reaches `to` on the link that has `from`. Connecting a UDP socket sends nothing.
fn check_route(from: IpAddr, to: IpAddr, prefix: u8) -> Result<()> {
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0))?;
    if socket.connect((to, PORT)).is_ok() && socket.local_addr()?.ip() == from {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "another IP route, such as a VPN's, covers {from}/{prefix} (see `ip route get {to}`): run `sudo ip rule add to {from}/{prefix} lookup main protocol kernel`, or move orc's networks with `bip` and `default-address-pools` in daemon.json"
    )))
}

fn firewall_hint(report: &UpdateReport) -> String {
    if report.mode == Mode::Off {
        "host firewall management is disabled: set `\"firewall\": \"auto\"` in daemon.json and run `sudo orc daemon restart`, or allow traffic on the `orc-*` interfaces manually".into()
    } else if !report.errors.is_empty() {
        "orc cannot update the host's firewall: fix the error above".into()
    } else {
        "a firewall rule drops this traffic: find it with `sudo iptables -vnL` or `sudo nft list ruleset`, then delete it or insert a rule before it that accepts the `orc-*` interfaces".into()
    }
}

/// A namespace that looks like another host to the firewall.
struct RemoteHost {
    namespace: OwnedFd,
    /// IPv4 first.
    links: Vec<LinkAddresses>,
}

struct LinkAddresses {
    host_address: IpAddr,
    remote_address: IpAddr,
    prefix: u8,
}

impl LinkAddresses {
    fn from_subnet<A: orc_base::subnet::Address>(subnet: Subnet<A>) -> Option<Self> {
        let mut hosts = subnet.hosts().map(Into::into);
        Some(Self {
            host_address: hosts.next()?,
            remote_address: hosts.next()?,
            prefix: subnet.prefix(),
        })
    }
}

impl RemoteHost {
    /// Deliberately not matched by the rules for `orc-*`.
    fn interface(id: &Id) -> String {
        format!("orcdoc{}", &id.as_str()[..8])
    }

    fn connect(id: &Id, namespace: OwnedFd, ipv6: bool) -> Result<Self> {
        let mut routes = Rtnetlink::open()?;
        let mut used = routes.routes()?;
        // Default and VPN routes are wider.
        used.retain(|route| route.subnet.prefix() >= 16);
        let mut free = TEST_RANGES
            .iter()
            .flat_map(|range| range.split(30))
            .filter(|subnet| !used.iter().any(|route| route.subnet.overlaps(*subnet)));
        let ipv4 = free
            .find_map(LinkAddresses::from_subnet)
            .ok_or_else(|| Error::exhausted("all test address ranges are in use on this host"))?;
        let ipv6 = LinkAddresses::from_subnet(ipam::unique_local_subnet(id)).filter(|_| ipv6);
        let links: Vec<_> = [ipv4].into_iter().chain(ipv6).collect();
        let name = Self::interface(id);
        // Both ends of a point-to-point link can share a hardware address.
        let mac = Mac::from_address(TEST_RANGES[0].address());
        let inside = VethPeer {
            namespace: namespace.as_fd(),
            name: &name,
            mac,
        };
        routes.apply(vec![
            route::create_veth(&name, 0, 1500, &inside),
            route::set_mac(&name, mac),
        ])?;
        let configure = |ends: fn(&LinkAddresses) -> (IpAddr, IpAddr)| {
            let disable_ipv6 = if links.len() > 1 { "0" } else { "1" };
            netns::ensure_sysctl(&format!("net/ipv6/conf/{name}/disable_ipv6"), disable_ipv6)?;
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link(&name)?.index;
            let mut requests = vec![route::set_up(&name)];
            for link in &links {
                let (local, peer) = ends(link);
                requests.push(route::add_address(index, local, link.prefix));
                // A firewall may allow neighbour discovery on its real interfaces only.
                requests.push(route::add_neighbour(index, peer, mac));
            }
            routes.apply(requests)
        };
        netns::run_in(namespace.as_fd(), || {
            configure(|link| (link.remote_address, link.host_address))
        })?;
        configure(|link| (link.host_address, link.remote_address))?;
        Ok(Self { namespace, links })
    }
}

struct Topology {
    host: OwnedFd,
    client: Sandbox,
    server: Sandbox,
    remote: RemoteHost,
}

impl Topology {
    /// Runs all probes at once, so that their timeouts overlap.
    fn probe(&self, inbound: bool, hint: &str) -> Result<Vec<Finding>> {
        let (client, server) = (
            netns::open(&self.client.namespace)?,
            netns::open(&self.server.namespace)?,
        );
        let listen = |namespace: &OwnedFd, address: IpAddr| {
            netns::run_in(namespace.as_fd(), || {
                Ok(TcpListener::bind((address, PORT))?)
            })
        };
        let routed =
            |from, to, prefix| netns::run_in(self.host.as_fd(), || check_route(from, to, prefix));
        let published = |index: usize| {
            SocketAddr::new(
                self.server.ports[index].host_ip,
                self.server.ports[index].host_port,
            )
        };
        let (endpoint, localhost) = (&self.server.endpoints[0], netns::current()?);
        let localhost = if bridge_net::is_separate() {
            &localhost
        } else {
            &self.host
        };
        routed(
            endpoint.resolver.into(),
            endpoint.address.into(),
            endpoint.prefix,
        )?;
        // The kernel completes a handshake without `accept`.
        let mut listeners = vec![listen(&server, endpoint.address.into())?];
        let mut probes = vec![
            (
                "container-to-container traffic",
                &client,
                (endpoint.address, PORT).into(),
            ),
            ("published ports from localhost", localhost, published(0)),
        ];
        let mut findings = Vec::new();
        for (link, name) in self
            .remote
            .links
            .iter()
            .zip(["outbound traffic", "outbound IPv6 traffic"])
        {
            if routed(link.host_address, link.remote_address, link.prefix).is_err() {
                findings.push((
                    name.into(),
                    Ok("not tested: policy routing would send the probe off this host".into()),
                ));
                continue;
            }
            listeners.push(listen(&self.remote.namespace, link.remote_address)?);
            probes.push((name, &client, (link.remote_address, PORT).into()));
            if inbound && link.remote_address.is_ipv4() {
                probes.push((
                    "published ports from other hosts",
                    &self.remote.namespace,
                    published(1),
                ));
            }
        }
        let finding = |name: &str, result: Result<()>| {
            let result =
                result.map_err(|error| Error::new(error.kind(), format!("{error}; {hint}")));
            (name.to_owned(), result.map(|()| String::new()))
        };
        std::thread::scope(|scope| {
            let start = |(name, from, to)| (name, scope.spawn(move || connect(from, to)));
            let running: Vec<_> = probes.into_iter().map(start).collect();
            findings.push(finding(
                "container DNS",
                netns::run_in(client.as_fd(), || self.resolve()),
            ));
            for (name, thread) in running {
                findings.push(finding(
                    name,
                    thread
                        .join()
                        .unwrap_or_else(|_| Err(Error::internal("the probe panicked"))),
                ));
            }
        });
        Ok(findings)
    }

    /// Resolves the server's name as the client container would.
    fn resolve(&self) -> Result<()> {
        let name = format!("{}.", self.server.name);
        query(crate::dns::resolv::EMBEDDED_DNS_ADDRESS.into(), &name).map(drop)
    }
}

fn connect(from: &OwnedFd, to: SocketAddr) -> Result<()> {
    netns::run_in(from.as_fd(), || {
        Ok(TcpStream::connect_timeout(&to, TIMEOUT).map(drop)?)
    })
}
