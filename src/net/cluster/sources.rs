//! Keeps a task's source address when a virtual IP leads to a task on the same bridge. Pure.
//!
//! Such a connection is otherwise masqueraded, because a bridged reply would bypass NAT. But programs such as Redis
//! call their peers back at the source address, so the host routes the traffic between its tasks instead.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::addressing::address::Mac;
use crate::cluster::segments::{Own, Segment, addresses};
use crate::firewall::ruleset::{
    Chain, Family, Field, Frame, HookKind, HookPoint, Ruleset, Set, Statement, Type, Value, Verdict,
};

/// Before br_netfilter looks at a frame.
const BEFORE_BR_NETFILTER: i32 = -300;
/// Before the table of networks masquerades.
const BEFORE_NETWORKS: i32 = 96;

/// Adds the rules to the IPv4 tables of segments.
pub(crate) fn keep(ruleset: &mut Ruleset, segments: &[Segment], own: Own) {
    use Field::{ArpSource, Destination, Source};
    use Statement::{Carries, Do, In, KeepSource, Redirected, ToHost, Within};
    let members = segments.iter().flat_map(|segment| &segment.pods).copied();
    let tasks: BTreeSet<Ipv4Addr> = members.filter(|pod| own.pods.contains(*pod)).collect();
    let local = |field| In(vec![field], "local".into());
    for table in &mut ruleset.tables {
        table.sets.push(addresses("local", tasks.clone()));
        let (kind, point, priority, rules) = if table.family == Family::Ip {
            // A task that reaches itself must still be masqueraded.
            let pairs = tasks
                .iter()
                .map(|task| vec![Value::Address((*task).into()); 2]);
            table
                .sets
                .push(Set::keys("hairpin", &[Type::Address; 2], pairs.collect()));
            let hairpin = vec![
                In(vec![Source, Destination], "hairpin".into()),
                Do(Verdict::Accept),
            ];
            let keep = vec![Redirected, local(Source), local(Destination), KeepSource];
            (
                HookKind::Nat,
                HookPoint::Postrouting,
                BEFORE_NETWORKS,
                vec![hairpin, keep],
            )
        } else if orc_base::bridge_net::is_separate() {
            // No rule may rewrite a frame in a user namespace, so the host answers ARP for all pods.
            let rule = vec![
                Carries(Frame::Arp),
                Within(ArpSource, own.pods.into()),
                Do(Verdict::Drop),
            ];
            (HookKind::Filter, HookPoint::Forward, 0, vec![rule])
        } else {
            let to_host = ToHost(Mac::from_address(own.gateway));
            let rule = vec![
                Carries(Frame::Ip),
                local(Source),
                local(Destination),
                to_host,
            ];
            (
                HookKind::Filter,
                HookPoint::Prerouting,
                BEFORE_BR_NETFILTER,
                vec![rule],
            )
        };
        table
            .chains
            .push(Chain::base("sources", kind, point, priority, rules));
    }
}
