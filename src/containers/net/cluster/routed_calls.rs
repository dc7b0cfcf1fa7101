//! Renders the rules that stop an internal route from crossing into another overlay network.
//!
//! A cluster IP belongs to no network, and the server's node sees only the proxy, so the segment rules do not
//! match such a request. These rules drop it on the client's node, before it reaches the proxy.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::subnet::Subnet;

use crate::cluster::segments::Segment;
use crate::firewall::ruleset::{
    Chain, Family, Field, HookKind, HookPoint, Ruleset, Set, Statement, Table, Type, Value, Verdict,
};
use crate::model::Protocol;

const PRIORITY_BEFORE_REDIRECT: i32 = -110;

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_calls")
}

/// Each element of `upstreams` holds the addresses of one service: its cluster IPs, virtual IP and replicas.
pub(crate) fn render(
    name: &str,
    upstreams: &[Vec<SocketAddrV4>],
    segments: &[Segment],
    local_pods: Subnet,
) -> Ruleset {
    let local_members = |segments: &[&Segment]| -> BTreeSet<Ipv4Addr> {
        let local = segments
            .iter()
            .flat_map(|item| item.pods.range(local_pods.address()..=local_pods.last()));
        local.copied().collect()
    };
    let mut denied = BTreeSet::new();
    for addresses in upstreams {
        let (joined, others): (Vec<_>, Vec<_>) = segments.iter().partition(|segment| {
            addresses
                .iter()
                .any(|item| segment.pods.contains(item.ip()))
        });
        if joined.is_empty() {
            continue;
        }
        let mut outsiders = &local_members(&others) - &local_members(&joined);
        let is_outsider = |pod: &&Ipv4Addr| joined.iter().all(|item| item.outsiders.contains(pod));
        outsiders.extend(joined[0].outsiders.iter().filter(is_outsider));
        for address in addresses {
            if !joined
                .iter()
                .any(|segment| segment.pods.contains(address.ip()))
            {
                denied.extend(outsiders.iter().map(|caller| (*caller, *address)));
            }
        }
    }
    if denied.is_empty() {
        return Ruleset::default();
    }
    let keys = denied.into_iter().map(|(caller, target)| {
        vec![
            Value::Address(caller.into()),
            Value::Address((*target.ip()).into()),
            Value::Protocol(Protocol::Tcp),
            Value::Port(target.port()),
        ]
    });
    let types = [Type::Address, Type::Address, Type::Protocol, Type::Port];
    let fields = vec![
        Field::Source,
        Field::Destination,
        Field::Protocol,
        Field::DestinationPort,
    ];
    let rule = vec![
        Statement::InSet(fields, "refused".into()),
        Statement::Verdict(Verdict::Drop),
    ];
    Ruleset {
        tables: vec![Table {
            family: Family::Ip,
            name: name.to_owned(),
            sets: vec![Set::from_keys("refused", &types, keys.collect())],
            chains: vec![Chain::base(
                "prerouting",
                HookKind::Filter,
                HookPoint::Prerouting,
                PRIORITY_BEFORE_REDIRECT,
                vec![rule],
            )],
        }],
    }
}
