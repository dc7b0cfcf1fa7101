//! A typed model of an nftables ruleset: tables, sets, maps, chains and rules.
//!
//! It covers only the subset of nftables that orc uses. [`crate::kernel::nft`] encodes it as netlink
//! messages, and the tests print it in nft syntax (`tests/nft_text.rs`).

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::addressing::address::Mac;
use crate::model::Protocol;

/// The tables that are replaced together in one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Ruleset {
    pub(crate) tables: Vec<Table>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: Family,
    pub(crate) name: String,
    pub(crate) sets: Vec<Set>,
    pub(crate) chains: Vec<Chain>,
}

/// The nftables address family of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Ip,
    Ip6,
    Inet,
    Bridge,
}

/// A set of keys, or a map when it has a [`MapValueType`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Set {
    pub(crate) name: Cow<'static, str>,
    pub(crate) key: Vec<Type>,
    pub(crate) to: Option<MapValueType>,
    pub(crate) elements: Elements,
}

impl Set {
    /// A map for [`Statement::DnatBalance`] with a single destination.
    pub(crate) fn single_target(name: String, to: SocketAddr) -> Self {
        let to = vec![Value::Address(to.ip()), Value::Port(to.port())];
        Self {
            name: name.into(),
            key: vec![Type::Number],
            to: Some(MapValueType::Data(vec![Type::Address, Type::Port])),
            elements: Elements::Data(vec![(vec![Value::Number(0)], to)]),
        }
    }

    pub(crate) fn from_keys(
        name: impl Into<Cow<'static, str>>,
        key: &[Type],
        keys: Vec<Vec<Value>>,
    ) -> Self {
        Self {
            name: name.into(),
            key: key.to_vec(),
            to: None,
            elements: Elements::Keys(keys),
        }
    }
}

/// The value type of a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MapValueType {
    Verdict,
    Data(Vec<Type>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Elements {
    Keys(Vec<Vec<Value>>),
    Subnets(Vec<IpNet>),
    Verdicts(Vec<(Vec<Value>, Verdict)>),
    Data(Vec<(Vec<Value>, Vec<Value>)>),
    /// Added by [`Statement::UpdateSet`], up to 65,535, and removed this long after their last update.
    Expiring {
        seconds: u32,
    },
}

/// The types of keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Interface,
    Address,
    Address6,
    Mac,
    Protocol,
    Port,
    Icmp6,
    /// A plain integer, such as the bucket that [`Statement::DnatBalance`] selects.
    Number,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    Interface(String),
    Address(IpAddr),
    Mac(Mac),
    Protocol(Protocol),
    Port(u16),
    Icmp6(Icmp6),
    Number(u32),
}

/// The ICMPv6 types of neighbour discovery (RFC 4861, 4).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Icmp6 {
    RouterAdvertisement = 134,
    NeighbourSolicitation = 135,
    NeighbourAdvertisement = 136,
    Redirect = 137,
}

/// A list of rules. With a hook, it is a base chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) name: String,
    pub(crate) hook: Option<Hook>,
    pub(crate) rules: Vec<Rule>,
}

impl Chain {
    /// A base chain, which is attached to a netfilter hook.
    pub(crate) fn base(
        name: &str,
        kind: HookKind,
        point: HookPoint,
        priority: i32,
        rules: Vec<Rule>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            hook: Some(Hook {
                kind,
                point,
                priority,
            }),
            rules,
        }
    }

    /// A regular chain, which is reached by `jump` or `goto`.
    pub(crate) fn regular(name: &str, rules: Vec<Rule>) -> Self {
        Self {
            name: name.to_owned(),
            hook: None,
            rules,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hook {
    pub(crate) kind: HookKind,
    pub(crate) point: HookPoint,
    pub(crate) priority: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookKind {
    Filter,
    Nat,
}

/// A netfilter hook. The values are those of `NF_INET_*` and `NF_BR_*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookPoint {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
}

/// Matches, followed by the actions to take if all of them hold.
pub(crate) type Rule = Vec<Statement>;

/// A match or an action, documented in nft syntax. The `Debug` output is hashed into the comments of the
/// rules that orc adds to the host's firewall, so after a rename the daemon replaces those rules once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Statement {
    /// `FIELDS @SET`: the concatenated fields are in the set.
    InSet(Vec<Field>, Cow<'static, str>),
    /// `iifname != NAME`
    IifnameNot(&'static str),
    /// `iifname NAME` or `oifname NAME`. A final `+` matches any suffix.
    Interface(Field, String),
    /// `meta iifkind bridge`
    IifkindBridge,
    /// `PROTOCOL dport PORT`
    Dport(Protocol, u16),
    /// `meta l4proto PROTOCOL th dport FIRST-LAST`
    DportRange(u8, u16, u16),
    /// `ether daddr set MAC meta pkttype set host`: delivers a bridged frame to the bridge itself, which has
    /// this MAC address.
    SetPkttypeHost(Mac),
    /// `oifname NAME`
    Oifname(String),
    /// An address field is in the subnet.
    InSubnet(Field, IpNet),
    /// An address field is not in the subnet.
    NotInSubnet(Field, IpNet),
    /// `meta l4proto ipv6-icmp`. Must precede matches on ICMPv6 fields.
    L4protoIcmp6,
    /// `meta protocol ETHERTYPE`
    MetaProtocol(EtherType),
    /// `fib daddr type local`
    FibDaddrLocal,
    /// `ct state established,related`
    Established,
    /// `ct status dnat`
    CtStatusDnat,
    /// `ct status & dnat == 0`
    CtStatusNotDnat,
    /// `dnat FAMILY to FIELDS map @MAP`, if the map has the key. The family must be that of the table.
    DnatMap(Family, Vec<Field>, &'static str),
    /// `dnat FAMILY to BALANCING map @MAP`: load-balances over the map's entries. The family must be that of
    /// the table.
    DnatBalance(Family, Balancing, String),
    /// Like [`Statement::DnatBalance`], but the map holds only IPv4 addresses and the port is preserved.
    DnatBalanceAddress(Balancing, String),
    /// `FIELDS vmap @MAP`: applies the verdict for the key, if the map has it.
    Vmap(Vec<Field>, &'static str),
    /// `BALANCING vmap @MAP`. The family must be that of the table.
    VmapBalance(Family, Balancing, String),
    /// `update @SET { FIELDS }`
    UpdateSet(Vec<Field>, String),
    /// An address, protocol or port field has this value.
    Equals(Field, Value),
    /// Overwrite a port field in a packet of this protocol, without connection tracking.
    SetPort(Protocol, Field, u16),
    /// `dnat to :PORT`
    DnatPort(u16),
    Masquerade,
    /// Rewrite the source to this address.
    Snat(IpAddr),
    /// Matches an ICMP or ICMPv6 redirect message.
    IcmpRedirect(Family),
    /// `ct mark & MASK == VALUE`
    CtMark {
        mask: u32,
        value: u32,
    },
    SetCtMark(u32),
    SetMark(u32),
    /// Copy the connection's mark to the packet.
    RestoreMark,
    /// `tcp option maxseg size set SIZE`
    ClampMss(u16),
    /// Rejects with "port unreachable".
    Reject(Family),
    Verdict(Verdict),
}

/// How a load-balancing statement selects a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Balancing {
    /// `numgen inc mod BUCKETS`
    RoundRobin(u32),
    /// `jhash ip saddr mod BUCKETS seed SEED`
    SourceHash { buckets: u32, seed: u32 },
}

/// A header field or metadata key of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    InInterface,
    OutInterface,
    Source,
    Destination,
    Source6,
    Destination6,
    Protocol,
    SourcePort,
    DestinationPort,
    SourceMac,
    DestinationMac,
    Mark,
    /// `meta skgid`: the group that owns the socket of a local packet.
    SocketGroup,
    ArpSourceMac,
    ArpSource,
    Icmp6Type,
    /// The target address of a neighbour discovery message.
    Icmp6Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EtherType {
    Ip,
    Ip6,
    Arp,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Verdict {
    Accept,
    Drop,
    Jump(String),
    Goto(String),
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ip => "ip",
            Self::Ip6 => "ip6",
            Self::Inet => "inet",
            Self::Bridge => "bridge",
        })
    }
}
