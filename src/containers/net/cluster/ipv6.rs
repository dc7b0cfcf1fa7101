//! Translates the cluster's IPv4 rules to IPv6.
//!
//! Every IPv6 address in a dual-stack cluster is an IPv4 address embedded in the [`Ipv6Prefix`]. The two
//! families therefore share one set of renderers and always enforce the same isolation.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::{IpNet, Ipv6Net};
use orc_host::network::cluster::Ipv6Prefix;

use crate::firewall::rules::neighbour_discovery_set;
use crate::firewall::ruleset::{
    Chain, Elements, EtherType, Family, Field, HookKind, MapValueType, Ruleset, Set, Statement,
    Type, Value, Verdict,
};

/// The name of a table's IPv6 counterpart. The bridge family covers both protocols, so the names must differ.
pub(crate) fn table_name(ipv4: &str) -> String {
    format!("{ipv4}6")
}

/// IPv6 subnets in `ruleset` stay as they are.
pub(crate) fn translate(mut ruleset: Ruleset, prefix: Ipv6Prefix) -> Ruleset {
    for table in &mut ruleset.tables {
        table.name = table_name(&table.name);
        if table.family == Family::Ip {
            table.family = Family::Ip6;
        }
        for set in &mut table.sets {
            translate_set(set, prefix);
        }
        for chain in &mut table.chains {
            for statement in chain.rules.iter_mut().flatten() {
                translate_statement(statement, prefix);
            }
            add_exemption(chain, table.family);
        }
        table.sets.push(neighbour_discovery_set());
    }
    ruleset
}

fn add_exemption(chain: &mut Chain, family: Family) {
    let mut rule = match chain.hook.map(|hook| hook.kind) {
        None => return,
        // Neighbour discovery does the work of ARP, which the IPv4 rules never see.
        Some(HookKind::Filter) => vec![
            Statement::L4protoIcmp6,
            Statement::InSet(vec![Field::Icmp6Type], "neighbours".into()),
        ],
        // The kernel would drop the replies to a redirected `::1`; the daemon relays it instead.
        Some(HookKind::Nat) => vec![Statement::InSubnet(
            Field::Destination6,
            IpNet::V6(Ipv6Addr::LOCALHOST.into()),
        )],
    };
    if family == Family::Bridge {
        rule.insert(0, Statement::MetaProtocol(EtherType::Ip6));
    }
    rule.push(Statement::Verdict(Verdict::Accept));
    chain.rules.insert(0, rule);
}

fn translate_set(set: &mut Set, prefix: Ipv6Prefix) {
    let data = match &mut set.to {
        Some(MapValueType::Data(types)) => &mut types[..],
        _ => &mut [],
    };
    for kind in set.key.iter_mut().chain(data) {
        if *kind == Type::Address {
            *kind = Type::Address6;
        }
    }
    let translate_values = |items: &mut Vec<Value>| {
        items
            .iter_mut()
            .for_each(|item| translate_value(item, prefix));
    };
    match &mut set.elements {
        Elements::Expiring { .. } => {}
        Elements::Keys(keys) => keys.iter_mut().for_each(translate_values),
        Elements::Subnets(items) => items
            .iter_mut()
            .for_each(|item| translate_subnet(item, prefix)),
        Elements::Verdicts(pairs) => pairs.iter_mut().for_each(|(key, _)| translate_values(key)),
        Elements::Data(pairs) => (pairs.iter_mut())
            .flat_map(|(key, data)| [key, data])
            .for_each(translate_values),
    }
}

fn translate_statement(statement: &mut Statement, prefix: Ipv6Prefix) {
    match statement {
        Statement::InSet(fields, _)
        | Statement::Vmap(fields, _)
        | Statement::UpdateSet(fields, _) => {
            fields.iter_mut().for_each(translate_field);
        }
        Statement::InSubnet(key, range) | Statement::NotInSubnet(key, range) => {
            translate_field(key);
            translate_subnet(range, prefix);
        }
        Statement::Equals(key, expected) => {
            translate_field(key);
            translate_value(expected, prefix);
        }
        Statement::Snat(address) => {
            if let IpAddr::V4(ipv4) = *address {
                *address = prefix.embed(ipv4).into();
            }
        }
        Statement::MetaProtocol(frame @ EtherType::Ip) => *frame = EtherType::Ip6,
        Statement::DnatBalance(family, ..)
        | Statement::VmapBalance(family, ..)
        | Statement::Reject(family) => *family = Family::Ip6,
        _ => {}
    }
}

fn translate_field(field: &mut Field) {
    match field {
        Field::Source => *field = Field::Source6,
        Field::Destination => *field = Field::Destination6,
        _ => {}
    }
}

fn translate_value(value: &mut Value, prefix: Ipv6Prefix) {
    if let Value::Address(IpAddr::V4(address)) = *value {
        *value = Value::Address(prefix.embed(address).into());
    }
}

fn translate_subnet(subnet: &mut IpNet, prefix: Ipv6Prefix) {
    if let IpNet::V4(ipv4) = *subnet {
        let length = ipv4.prefix_len() + Ipv6Prefix::LENGTH;
        *subnet = Ipv6Net::new_assert(prefix.embed(ipv4.network()), length).into();
    }
}
