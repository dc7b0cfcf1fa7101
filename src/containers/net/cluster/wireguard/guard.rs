//! Renders the rules that keep pod addresses off the host's other interfaces.
//!
//! Without them, packets would follow the default route unencrypted whenever the WireGuard interface is
//! missing, and a host on the LAN could spoof a pod's address. The rules have their own table, which is
//! removed only when the node leaves the cluster.

use orc_base::subnet::Subnet;

use crate::firewall::ruleset::{
    Chain, Family, Field, HookKind, HookPoint, Ruleset, Statement, Table, Verdict,
};

/// Before connection tracking, so that a forged packet changes no connection's state.
const PRIORITY: i32 = -300;

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_wireguard")
}

pub(crate) fn render(name: &str, pods: Subnet) -> Ruleset {
    use Statement::{InSubnet, Interface};
    let chain = |name, point, interface, address| {
        let accept = |pattern: &str| {
            vec![
                Interface(interface, pattern.into()),
                Statement::Verdict(Verdict::Accept),
            ]
        };
        let rules = vec![
            accept("orc-+"),
            accept("lo"),
            vec![
                InSubnet(address, pods.into()),
                Statement::Verdict(Verdict::Drop),
            ],
        ];
        Chain::base(name, HookKind::Filter, point, PRIORITY, rules)
    };
    let chains = vec![
        chain(
            "prerouting",
            HookPoint::Prerouting,
            Field::InInterface,
            Field::Source,
        ),
        chain(
            "postrouting",
            HookPoint::Postrouting,
            Field::OutInterface,
            Field::Destination,
        ),
    ];
    Ruleset {
        tables: vec![Table {
            family: Family::Ip,
            name: name.to_owned(),
            sets: Vec::new(),
            chains,
        }],
    }
}
