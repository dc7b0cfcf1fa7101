//! Redirects container-to-container connections that have an internal route to the proxy.
//!
//! The destination is DNATed to the network's gateway and the proxy's port, and the proxy reads the original
//! one from conntrack. A frame for a neighbour on the same bridge is first redirected to the host. The
//! proxy's own connections do not pass these hooks.
//!
//! Recent kernels forbid frame rewriting in a user namespace, so a rootless daemon uses proxy ARP for the
//! targets instead, and drops the connections that are still bridged.
//!
//! Only a container's IPv4 address is intercepted. If the route restricts its callers, the port is therefore
//! closed on its IPv6 and link-local addresses, and DNS leaves those out.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use orc_base::subnet::Subnet;
use orc_base::{Result, bridge_net};

use crate::Net;
use crate::addressing::address::Mac;
use crate::cluster::vip;
use crate::firewall::ruleset::{
    Balancing, Chain, EtherType, Family, Field, HookKind, HookPoint, Ruleset, Set, Statement,
    Table, Type, Value, Verdict,
};
use crate::kernel::nft::Nft;
use crate::model::Protocol;

/// After the isolation of overlay networks, and before the load balancing of services.
const PRIORITY: i32 = -107;
/// Before br_netfilter processes a frame.
const BRIDGE_PRIORITY: i32 = -300;

/// The calls from the containers of one network.
#[derive(Debug, Clone, Copy)]
pub struct InterceptedNetwork<'a> {
    pub subnet: Subnet,
    pub gateway: Ipv4Addr,
    /// The TCP addresses that they reach through the proxy.
    pub targets: &'a BTreeSet<SocketAddrV4>,
    /// The TCP addresses that they must not reach in any other way.
    pub protected: &'a BTreeSet<SocketAddr>,
}

impl InterceptedNetwork<'_> {
    /// The ways to a protected port that bypass the proxy.
    fn bypasses(&self, net: &Net) -> BTreeSet<SocketAddr> {
        let mut all = self.protected.clone();
        let registry = net.registry();
        for endpoint in registry.sandboxes.values().flat_map(|one| &one.endpoints) {
            let ports = SocketAddr::from((endpoint.address, 0))
                ..=SocketAddr::from((endpoint.address, u16::MAX));
            for target in self.protected.range(ports) {
                let addresses = endpoint.addresses().into_iter();
                all.extend(addresses.map(|(address, _)| SocketAddr::new(address, target.port())));
            }
        }
        for target in self.targets {
            all.remove(&SocketAddr::V4(*target));
        }
        all
    }
}

/// Maintains the interception rules of one daemon.
#[derive(Debug)]
pub struct Interceptor {
    table: String,
    applied: Option<Ruleset>,
    /// The addresses that DNS leaves out.
    hidden: BTreeSet<IpAddr>,
}

impl Interceptor {
    /// `tag` is [`crate::Config::table`].
    pub fn new(tag: &str) -> Self {
        Self {
            table: format!("{tag}_routes"),
            applied: None,
            hidden: BTreeSet::new(),
        }
    }

    /// Replaces the rules if they differ or another program has deleted them.
    pub async fn set(
        &mut self,
        net: &Net,
        networks: &[InterceptedNetwork<'_>],
        port: u16,
    ) -> Result<()> {
        let mut ruleset = render(&self.table, networks, port);
        let mut hidden = BTreeSet::new();
        for (index, network) in networks.iter().enumerate() {
            let bypasses = network.bypasses(net);
            for family in [Family::Ip, Family::Ip6] {
                close(&mut ruleset, (index, network.gateway), family, &bypasses);
            }
            hidden.extend(bypasses.iter().map(SocketAddr::ip).filter(IpAddr::is_ipv6));
        }
        tokio::task::block_in_place(|| self.apply(ruleset, networks))?;
        if self.hidden != hidden {
            let addresses = hidden.clone();
            let hide = net.worker.run(move |runner| {
                runner.hide_addresses(addresses);
                Ok(())
            });
            hide.await?;
            self.hidden = hidden;
        }
        Ok(())
    }

    fn apply(&mut self, ruleset: Ruleset, networks: &[InterceptedNetwork<'_>]) -> Result<()> {
        let mut nft = bridge_net::inside(Nft::open)?;
        if self.applied.as_ref() != Some(&ruleset)
            || !networks.is_empty() && !nft.has_table(Family::Ip, &self.table)?
        {
            nft.replace(&self.table, &ruleset)?;
            if bridge_net::is_separate() {
                let mut targets = networks.iter().flat_map(neighbours);
                bridge_net::inside(|| targets.try_for_each(vip::add_proxy_arp))?;
            }
            self.applied = Some(ruleset);
        }
        Ok(())
    }
}

/// The targets on the callers' own bridge.
fn neighbours(network: &InterceptedNetwork<'_>) -> BTreeSet<Ipv4Addr> {
    let addresses = network.targets.iter().map(|target| *target.ip());
    addresses
        .filter(|address| network.subnet.contains(*address))
        .collect()
}

fn render(name: &str, networks: &[InterceptedNetwork<'_>], port: u16) -> Ruleset {
    if networks.is_empty() {
        return Ruleset::default();
    }
    let table = |family, kind, priority| Table {
        family,
        name: name.to_owned(),
        sets: Vec::new(),
        chains: vec![Chain::base(
            "prerouting",
            kind,
            HookPoint::Prerouting,
            priority,
            Vec::new(),
        )],
    };
    let mut routed = table(Family::Ip, HookKind::Nat, PRIORITY);
    let mut bridged = table(Family::Bridge, HookKind::Filter, BRIDGE_PRIORITY);
    let mut drops = Vec::new();
    for (index, network) in networks.iter().enumerate() {
        let (subnet, gateway, targets) = (&network.subnet, &network.gateway, network.targets);
        let (set, map) = (format!("targets_{index}"), format!("proxy_{index}"));
        let key = |target: &SocketAddrV4| {
            vec![
                Value::Address((*target.ip()).into()),
                Value::Protocol(Protocol::Tcp),
                Value::Port(target.port()),
            ]
        };
        let keys = Set::from_keys(
            set.clone(),
            &[Type::Address, Type::Protocol, Type::Port],
            targets.iter().map(key).collect(),
        );
        let from = Statement::InSubnet(Field::Source, (*subnet).into());
        let to = Statement::InSet(
            vec![Field::Destination, Field::Protocol, Field::DestinationPort],
            set.into(),
        );
        let rule = |action| {
            vec![
                Statement::MetaProtocol(EtherType::Ip),
                from.clone(),
                to.clone(),
                action,
            ]
        };
        if bridge_net::is_separate() {
            let name = format!("neighbours_{index}");
            let addresses = neighbours(network).into_iter();
            let addresses = addresses.map(|address| vec![Value::Address(address.into())]);
            bridged.sets.push(Set::from_keys(
                name.clone(),
                &[Type::Address],
                addresses.collect(),
            ));
            drops.push(rule(Statement::Verdict(Verdict::Drop)));
            drops.push(vec![
                Statement::MetaProtocol(EtherType::Arp),
                Statement::InSet(vec![Field::ArpSource], name.into()),
                Statement::Verdict(Verdict::Drop),
            ]);
        } else {
            let to_host = Statement::SetPkttypeHost(Mac::from_address(*gateway));
            bridged.chains[0].rules.push(rule(to_host));
        }
        bridged.sets.push(keys.clone());
        routed.chains[0].rules.push(vec![
            from,
            to,
            Statement::DnatBalance(Family::Ip, Balancing::RoundRobin(1), map.clone()),
        ]);
        let proxy = Set::single_target(map, (*gateway, port).into());
        routed.sets.extend([keys, proxy]);
    }
    if !drops.is_empty() {
        bridged.chains = vec![Chain::base(
            "forward",
            HookKind::Filter,
            HookPoint::Forward,
            0,
            drops,
        )];
    }
    Ruleset {
        tables: vec![routed, bridged],
    }
}

/// Adds the rules that refuse containers' connections to the `addresses` of one family. `network` is the index and
/// the gateway of the callers' network.
fn close(
    ruleset: &mut Ruleset,
    (index, gateway): (usize, Ipv4Addr),
    family: Family,
    addresses: &BTreeSet<SocketAddr>,
) {
    let is_ipv6 = family == Family::Ip6;
    let (kind, field, frame) = if is_ipv6 {
        (Type::Address6, Field::Destination6, EtherType::Ip6)
    } else {
        (Type::Address, Field::Destination, EtherType::Ip)
    };
    let key = |address: &SocketAddr| {
        (address.is_ipv6() == is_ipv6).then(|| {
            vec![
                Value::Address(address.ip()),
                Value::Protocol(Protocol::Tcp),
                Value::Port(address.port()),
            ]
        })
    };
    let keys = Vec::from_iter(addresses.iter().filter_map(key));
    if keys.is_empty() {
        return;
    }
    let name = format!("closed_{family}_{index}");
    let set = Set::from_keys(name.clone(), &[kind, Type::Protocol, Type::Port], keys);
    let fields = vec![field, Field::Protocol, Field::DestinationPort];
    let to = Statement::InSet(fields, name.clone().into());
    // A frame for a neighbour goes to the host, whose refusal makes the caller try IPv4 without delay.
    let (point, action) = if bridge_net::is_separate() {
        (HookPoint::Forward, Statement::Verdict(Verdict::Drop))
    } else {
        let to_host = Statement::SetPkttypeHost(Mac::from_address(gateway));
        (HookPoint::Prerouting, to_host)
    };
    let bridged = vec![Statement::MetaProtocol(frame), to.clone(), action];
    let routed = vec![Statement::IifkindBridge, to, Statement::Reject(family)];
    for (family, point, priority, rule) in [
        (Family::Bridge, point, BRIDGE_PRIORITY, bridged),
        (family, HookPoint::Prerouting, PRIORITY, routed),
    ] {
        let tables = &mut ruleset.tables;
        let found = tables.iter().position(|table| table.family == family);
        let position = found.unwrap_or_else(|| {
            tables.push(Table {
                family,
                name: tables[0].name.clone(),
                sets: Vec::new(),
                chains: Vec::new(),
            });
            tables.len() - 1
        });
        let chain = Chain::base(&name, HookKind::Filter, point, priority, vec![rule]);
        tables[position].sets.push(set.clone());
        tables[position].chains.push(chain);
    }
}
