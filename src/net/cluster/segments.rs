//! The networks of a cluster: pods that share one hear each other, and those of others do not.
//!
//! Pure: same segments, same rules. All pods of a node are on one bridge and one overlay leads to those of other
//! nodes, so a network is no link but rules about who speaks to whom. What holds:
//!
//! - They stand on the node of whoever speaks: it knows its own pods first, so a new one is not taken for a
//!   stranger by nodes that have not heard of it yet.
//! - Published ports are for everybody: only what is sent to the address of a pod is looked at, before services
//!   lead packets elsewhere, and answers are never lost.
//! - A pod on no network speaks to all of them, as Kubernetes' pods do.
//! - One that is on internal networks only speaks to them and to the DNS server of its node alone.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use orc_base::subnet::Subnet;

use crate::firewall::rules::DNS_PORT;
use crate::firewall::ruleset::{
    Chain, Elements, Family, Field, Frame, HookKind, HookPoint, MapTo, Rule, Ruleset, Set,
    Statement, Table, Type, Value, Verdict,
};
use crate::model::Protocol;

/// Before services lead packets elsewhere.
const BEFORE_SERVICES: i32 = -110;

/// The pods of one network, on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Segment {
    /// The name of the network.
    pub name: String,
    /// Their addresses.
    pub pods: BTreeSet<Ipv4Addr>,
    /// Whether it leads nowhere outside.
    pub internal: bool,
}

/// What the table of segments is called beside the one of networks.
pub(crate) fn table(networks: &str) -> String {
    format!("{networks}_segments")
}

/// The pods of one node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Own {
    /// Their addresses.
    pub(crate) pods: Subnet,
    /// Where their DNS server is.
    pub(crate) gateway: Ipv4Addr,
    /// Whether this kernel can filter on bridges: without, pods of the same node hear each other.
    pub(crate) bridge_filter: bool,
}

/// The rules for what the pods of a node say; no table at all when none of them is on a network.
pub(crate) fn render(table: &str, segments: &[Segment], own: Own) -> Ruleset {
    let speakers = Speakers::of(segments, own.pods);
    if speakers.0.is_empty() {
        return Ruleset::default();
    }
    let mut tables = vec![speakers.table(table, segments, Family::Ip, own.gateway)];
    if own.bridge_filter {
        tables.push(speakers.table(table, segments, Family::Bridge, own.gateway));
    }
    Ruleset { tables }
}

/// Pods of a node by the networks that they are on.
struct Speakers(BTreeMap<Vec<usize>, Vec<Ipv4Addr>>);

impl Speakers {
    fn of(segments: &[Segment], own: Subnet) -> Self {
        let mut places: BTreeMap<Ipv4Addr, Vec<usize>> = BTreeMap::new();
        for (index, segment) in segments.iter().enumerate() {
            for pod in segment.pods.iter().filter(|pod| own.contains(**pod)) {
                places.entry(*pod).or_default().push(index);
            }
        }
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (pod, networks) in places {
            all.entry(networks).or_default().push(pod);
        }
        Self(all)
    }

    fn table(&self, name: &str, segments: &[Segment], family: Family, gateway: Ipv4Addr) -> Table {
        let joined: BTreeSet<usize> = self.0.keys().flatten().copied().collect();
        let all = segments.iter().flat_map(|segment| &segment.pods);
        let mut sets = vec![self.chosen(), addresses("pods", all.copied().collect())];
        for index in joined {
            let pods = segments[index].pods.clone();
            sets.push(addresses(network(index), pods));
        }
        // What leaves the node or is meant for it is on no bridge any more.
        let ends_here = |networks: &[usize]| {
            family == Family::Ip && networks.iter().all(|index| segments[*index].internal)
        };
        if self.0.keys().any(|networks| ends_here(networks)) {
            sets.push(resolvers(gateway));
        }
        let mut chains = vec![entrance(family)];
        for (number, networks) in self.0.keys().enumerate() {
            let own = networks.iter().map(|index| network(*index));
            let mut rules: Vec<Rule> = own.map(|own| to(own, Verdict::Accept)).collect();
            rules.push(to("pods", Verdict::Drop));
            if ends_here(networks) {
                rules.push(resolver());
                rules.push(vec![Statement::Do(Verdict::Drop)]);
            }
            chains.push(Chain::plain(&chain(number), rules));
        }
        Table {
            family,
            name: name.to_owned(),
            sets,
            chains,
        }
    }

    /// What is looked at for whom.
    fn chosen(&self) -> Set {
        let verdicts = self.0.values().enumerate().flat_map(|(number, pods)| {
            let verdict = Verdict::Goto(chain(number));
            pods.iter()
                .map(move |pod| (vec![Value::Address((*pod).into())], verdict.clone()))
        });
        Set {
            name: "speakers".into(),
            key: vec![Type::Address],
            to: Some(MapTo::Verdict),
            elements: Elements::Verdicts(verdicts.collect()),
        }
    }
}

fn network(index: usize) -> String {
    format!("network_{index}")
}

/// For pods that are on the same networks.
fn chain(number: usize) -> String {
    format!("from_{number}")
}

pub(super) fn addresses(name: impl Into<Cow<'static, str>>, pods: BTreeSet<Ipv4Addr>) -> Set {
    let keys = pods.into_iter().map(|pod| vec![Value::Address(pod.into())]);
    Set::keys(name, &[Type::Address], keys.collect())
}

pub(super) fn resolvers(gateway: Ipv4Addr) -> Set {
    let key = |protocol| {
        vec![
            Value::Address(gateway.into()),
            Value::Protocol(protocol),
            Value::Port(DNS_PORT),
        ]
    };
    let keys = [Protocol::Tcp, Protocol::Udp].map(key);
    let types = [Type::Address, Type::Protocol, Type::Port];
    Set::keys("resolvers", &types, keys.into())
}

fn to(set: impl Into<Cow<'static, str>>, verdict: Verdict) -> Rule {
    vec![
        Statement::In(vec![Field::Destination], set.into()),
        Statement::Do(verdict),
    ]
}

pub(super) fn resolver() -> Rule {
    let key = vec![Field::Destination, Field::Protocol, Field::DestinationPort];
    vec![
        Statement::In(key, "resolvers".into()),
        Statement::Do(Verdict::Accept),
    ]
}

fn entrance(family: Family) -> Chain {
    use Statement::{Carries, Choose, Do, Established};
    let choose = Choose(vec![Field::Source], "speakers");
    match family {
        // Both ways are looked at alike, so answers need no memory there.
        Family::Bridge => Chain::base(
            "forward",
            HookKind::Filter,
            HookPoint::Forward,
            0,
            vec![vec![Carries(Frame::Ip), choose]],
        ),
        _ => Chain::base(
            "wire",
            HookKind::Filter,
            HookPoint::Prerouting,
            BEFORE_SERVICES,
            vec![vec![Established, Do(Verdict::Accept)], vec![choose]],
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A web server between the world and a database that has no way out, and somebody else on another node.
    #[test]
    fn reads_as_who_speaks_to_whom() {
        let segment = |internal, pods: &[[u8; 2]]| Segment {
            name: String::new(),
            pods: pods.iter().map(|[c, d]| [10, 1, *c, *d].into()).collect(),
            internal,
        };
        let segments = [
            segment(false, &[[1, 2], [2, 9]]),
            segment(true, &[[1, 2], [1, 3]]),
            segment(false, &[[2, 4]]),
        ];
        let own = Own {
            pods: Subnet::literal([10, 1, 1, 0], 24),
            gateway: [10, 1, 1, 1].into(),
            bridge_filter: true,
        };
        let text = render("orc_segments", &segments, own).to_string();
        let expected = include_str!("../tests/segments.golden.nft");
        assert!(text == expected, "the rules are now:\n{text}");
        let elsewhere = Own {
            pods: Subnet::literal([10, 1, 7, 0], 24),
            ..own
        };
        let rules = render("orc_segments", &segments, elsewhere);
        assert_eq!(rules, Ruleset::default());
    }
}
