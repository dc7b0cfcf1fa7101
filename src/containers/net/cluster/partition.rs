//! Simulates network partitions between the containers of a network, for fault injection.
//!
//! The rules are a pure function of the cuts and have their own bridge table. Each cut is one-way. Only IP
//! traffic is dropped; ARP still passes, or a one-way cut would soon break the other direction too.

use std::collections::BTreeSet;

use orc_base::Id;

use crate::driver::bridge::veth_name;
use crate::firewall::ruleset::{
    Chain, EtherType, Family, Field, HookKind, HookPoint, Ruleset, Set, Statement, Table, Type,
    Value, Verdict,
};

/// A one-way partition: packets from container `from` to container `to` on `network` are dropped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub network: Id,
    pub from: Id,
    pub to: Id,
}

pub(crate) fn table_name(main_table: &str) -> String {
    format!("{main_table}_cuts")
}

/// Renders no table if there are no cuts. The containers need not be running, because their veth names are
/// deterministic.
pub(crate) fn render(table: &str, partitions: &BTreeSet<Partition>) -> Ruleset {
    if partitions.is_empty() {
        return Ruleset::default();
    }
    let pair = |partition: &Partition| {
        let port = |container| Value::Interface(veth_name(container, &partition.network));
        vec![port(&partition.from), port(&partition.to)]
    };
    let drop_rule = |frame| {
        vec![
            Statement::MetaProtocol(frame),
            Statement::InSet(vec![Field::InInterface, Field::OutInterface], "cut".into()),
            Statement::Verdict(Verdict::Drop),
        ]
    };
    let rules = vec![drop_rule(EtherType::Ip), drop_rule(EtherType::Ip6)];
    Ruleset {
        tables: vec![Table {
            family: Family::Bridge,
            name: table.to_owned(),
            sets: vec![Set::from_keys(
                "cut",
                &[Type::Interface, Type::Interface],
                partitions.iter().map(pair).collect(),
            )],
            chains: vec![Chain::base(
                "forward",
                HookKind::Filter,
                HookPoint::Forward,
                0,
                rules,
            )],
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_one_way() {
        let id = |digit: &str| digit.repeat(64).parse::<Id>().unwrap();
        let partition = Partition {
            network: id("1"),
            from: id("2"),
            to: id("4"),
        };
        let text = render("lab_cuts", &BTreeSet::from([partition])).to_string();
        let expected = "\
table bridge lab_cuts {
	set cut {
		type ifname . ifname
		elements = { \"orc-3333333333\" . \"orc-5555555555\" }
	}

	chain forward {
		type filter hook forward priority 0; policy accept;
		meta protocol ip iifname . oifname @cut drop
		meta protocol ip6 iifname . oifname @cut drop
	}

}
";
        assert_eq!(text, expected, "{text}");
        assert_eq!(render("lab_cuts", &BTreeSet::new()), Ruleset::default());
    }
}
