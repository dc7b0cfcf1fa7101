//! Redirects container-to-container connections that have an internal route to the proxy.
//!
//! The destination is DNATed to the network's gateway and the proxy's port, and the proxy reads the original
//! one from conntrack. A frame for a neighbour on the same bridge is first redirected to the host. The
//! proxy's own connections do not pass these hooks.
//!
//! Recent kernels forbid frame rewriting in a user namespace, so a rootless daemon uses proxy ARP for the
//! targets instead, and drops the connections that are still bridged.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::subnet::Subnet;
use orc_base::{Result, bridge_net};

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

/// The callers' subnet, its gateway, and the TCP addresses that they reach through the proxy.
pub type InterceptedNetwork<'a> = (Subnet, Ipv4Addr, &'a BTreeSet<SocketAddrV4>);

/// Maintains the interception rules of one daemon.
#[derive(Debug)]
pub struct Interceptor {
    table: String,
    applied: Option<Ruleset>,
}

impl Interceptor {
    /// `tag` is [`crate::Config::table`].
    pub fn new(tag: &str) -> Self {
        Self {
            table: format!("{tag}_routes"),
            applied: None,
        }
    }

    /// Replaces the rules if they differ or another program has deleted them.
    pub fn set(&mut self, networks: &[InterceptedNetwork<'_>], port: u16) -> Result<()> {
        let (ruleset, mut nft) = (
            render(&self.table, networks, port),
            bridge_net::inside(Nft::open)?,
        );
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
fn neighbours((subnet, _, targets): &InterceptedNetwork<'_>) -> BTreeSet<Ipv4Addr> {
    let addresses = targets.iter().map(|target| *target.ip());
    addresses
        .filter(|address| subnet.contains(*address))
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
    for (index, network @ (subnet, gateway, targets)) in networks.iter().enumerate() {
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
