//! Sends the calls between containers that have an internal route to the proxy.
//!
//! The destination becomes the network's gateway and the proxy's port, and the proxy reads the original one from
//! connection tracking. A frame for a neighbour on the same bridge is first handed to the host. The proxy's own
//! connections do not pass these hooks.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::Result;
use orc_base::subnet::Subnet;

use crate::addressing::address::Mac;
use crate::firewall::ruleset::{
    By, Chain, Elements, Family, Field, Frame, HookKind, HookPoint, MapTo, Ruleset, Set, Statement,
    Table, Type, Value,
};
use crate::kernel::nft::Nft;
use crate::model::Protocol;

/// After the isolation of overlay networks, and before the load balancing of services.
const PRIORITY: i32 = -107;
/// Before br_netfilter looks at a frame.
const BRIDGE_PRIORITY: i32 = -300;

/// The callers' subnet, its gateway, and the TCP addresses that they reach through the proxy.
pub type Calls<'a> = (Subnet, Ipv4Addr, &'a BTreeSet<SocketAddrV4>);

/// The rules of one daemon.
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
    pub fn set(&mut self, networks: &[Calls<'_>], port: u16) -> Result<()> {
        let (ruleset, mut nft) = (
            render(&self.table, networks, port),
            orc_base::bridge_net::inside(Nft::open)?,
        );
        if self.applied.as_ref() != Some(&ruleset)
            || !networks.is_empty() && !nft.has_table(Family::Ip, &self.table)?
        {
            nft.replace(&self.table, &ruleset)?;
            self.applied = Some(ruleset);
        }
        Ok(())
    }
}

fn render(name: &str, networks: &[Calls<'_>], port: u16) -> Ruleset {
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
    for (index, (subnet, gateway, targets)) in networks.iter().enumerate() {
        let (set, map) = (format!("targets_{index}"), format!("proxy_{index}"));
        let key = |target: &SocketAddrV4| {
            vec![
                Value::Address((*target.ip()).into()),
                Value::Protocol(Protocol::Tcp),
                Value::Port(target.port()),
            ]
        };
        let keys = Set::keys(
            set.clone(),
            &[Type::Address, Type::Protocol, Type::Port],
            targets.iter().map(key).collect(),
        );
        let from = Statement::Within(Field::Source, (*subnet).into());
        let to = Statement::In(
            vec![Field::Destination, Field::Protocol, Field::DestinationPort],
            set.into(),
        );
        let to_host = Statement::ToHost(Mac::from_address(*gateway));
        bridged.chains[0].rules.push(vec![
            Statement::Carries(Frame::Ip),
            from.clone(),
            to.clone(),
            to_host,
        ]);
        bridged.sets.push(keys.clone());
        routed.chains[0].rules.push(vec![
            from,
            to,
            Statement::Spread(Family::Ip, By::Turn(1), map.clone()),
        ]);
        let proxy = vec![Value::Address((*gateway).into()), Value::Port(port)];
        let proxy = Set {
            name: map.into(),
            key: vec![Type::Number],
            to: Some(MapTo::Data(vec![Type::Address, Type::Port])),
            elements: Elements::Data(vec![(vec![Value::Number(0)], proxy)]),
        };
        routed.sets.extend([keys, proxy]);
    }
    Ruleset {
        tables: vec![routed, bridged],
    }
}
