//! Prints rulesets in nft's notation, for golden files and for comparison with `nft` itself.

use std::fmt;

use ipnet::IpNet;

use crate::firewall::ruleset::{
    Balancing, Chain, Elements, EtherType, Family, Field, Hook, HookKind, HookPoint, Icmp6,
    MapValueType, Ruleset, Set, Statement, Table, Type, Value, Verdict,
};

impl fmt::Display for Ruleset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tables.iter().try_for_each(|table| table.fmt(f))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "table {} {} {{", self.family, self.name)?;
        for set in &self.sets {
            set.fmt(f)?;
        }
        for chain in &self.chains {
            chain.fmt(f)?;
        }
        writeln!(f, "}}")
    }
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keyword = if self.to.is_some() { "map" } else { "set" };
        writeln!(f, "\t{keyword} {} {{", self.name)?;
        write!(f, "\t\ttype {}", joined(&self.key, " . "))?;
        match &self.to {
            None => writeln!(f)?,
            Some(MapValueType::Verdict) => writeln!(f, " : verdict")?,
            Some(MapValueType::Data(types)) => writeln!(f, " : {}", joined(types, " . "))?,
        }
        if let Elements::Subnets(_) = self.elements {
            writeln!(f, "\t\tflags interval")?;
        }
        if let Elements::Expiring { seconds } = self.elements {
            writeln!(f, "\t\tflags dynamic,timeout; timeout {seconds}s")?;
        }
        let elements = self.elements.texts();
        if !elements.is_empty() {
            writeln!(
                f,
                "\t\telements = {{ {} }}",
                elements.join(",\n\t\t\t     ")
            )?;
        }
        writeln!(f, "\t}}\n")
    }
}

impl Elements {
    fn texts(&self) -> Vec<String> {
        let key = |key: &Vec<Value>| joined(key, " . ");
        match self {
            Self::Expiring { .. } => Vec::new(),
            Self::Keys(keys) => keys.iter().map(key).collect(),
            Self::Subnets(subnets) => subnets.iter().map(IpNet::to_string).collect(),
            Self::Verdicts(pairs) => pairs
                .iter()
                .map(|(from, to)| format!("{} : {to}", key(from)))
                .collect(),
            Self::Data(pairs) => pairs
                .iter()
                .map(|(from, to)| format!("{} : {}", key(from), key(to)))
                .collect(),
        }
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\tchain {} {{", self.name)?;
        if let Some(hook) = self.hook {
            writeln!(f, "\t\t{hook}")?;
        }
        for rule in &self.rules {
            writeln!(f, "\t\t{}", joined(rule, " "))?;
        }
        writeln!(f, "\t}}\n")
    }
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            HookKind::Filter => "filter",
            HookKind::Nat => "nat",
        };
        let point = match self.point {
            HookPoint::Prerouting => "prerouting",
            HookPoint::Input => "input",
            HookPoint::Forward => "forward",
            HookPoint::Output => "output",
            HookPoint::Postrouting => "postrouting",
        };
        let priority = self.priority;
        write!(
            f,
            "type {kind} hook {point} priority {priority}; policy accept;"
        )
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InSet(fields, set) => write!(f, "{} @{set}", joined(fields, " . ")),
            Self::IifnameNot(interface) => write!(f, "iifname != \"{interface}\""),
            Self::Interface(field, name) => write!(f, "{field} \"{}\"", name.replace('+', "*")),
            Self::IifkindBridge => f.write_str("meta iifkind \"bridge\""),
            Self::Dport(protocol, port) => write!(f, "{protocol} dport {port}"),
            Self::DportRange(protocol, first, last) => {
                write!(f, "meta l4proto {protocol} th dport {first}-{last}")
            }
            Self::SetPkttypeHost(mac) => write!(f, "ether daddr set {mac} meta pkttype set host"),
            Self::Oifname(interface) => write!(f, "oifname \"{interface}\""),
            Self::InSubnet(field, subnet) => write!(f, "{field} {subnet}"),
            Self::NotInSubnet(field, subnet) => write!(f, "{field} != {subnet}"),
            Self::L4protoIcmp6 => f.write_str("meta l4proto ipv6-icmp"),
            Self::MetaProtocol(EtherType::Ip) => f.write_str("meta protocol ip"),
            Self::MetaProtocol(EtherType::Ip6) => f.write_str("meta protocol ip6"),
            Self::MetaProtocol(EtherType::Arp) => f.write_str("meta protocol arp"),
            Self::FibDaddrLocal => f.write_str("fib daddr type local"),
            Self::Established => f.write_str("ct state established,related"),
            Self::CtStatusDnat => f.write_str("ct status dnat"),
            Self::CtStatusNotDnat => f.write_str("ct status & dnat == 0"),
            Self::DnatMap(family, fields, map) => {
                write!(f, "dnat {family} to {} map @{map}", joined(fields, " . "))
            }
            Self::DnatBalance(family, balancing, map) => {
                write!(f, "dnat {family} to {balancing} map @{map}")
            }
            Self::DnatBalanceAddress(balancing, map) => {
                write!(f, "dnat ip to {balancing} map @{map}")
            }
            Self::Vmap(fields, map) => write!(f, "{} vmap @{map}", joined(fields, " . ")),
            Self::VmapBalance(_, balancing, map) => write!(f, "{balancing} vmap @{map}"),
            Self::UpdateSet(fields, set) => {
                write!(f, "update @{set} {{ {} }}", joined(fields, " . "))
            }
            Self::Equals(field, value) => write!(f, "{field} {value}"),
            Self::SetPort(_, field, port) => write!(f, "{field} set {port}"),
            Self::DnatPort(port) => write!(f, "dnat to :{port}"),
            Self::Snat(address) => write!(f, "snat to {address}"),
            Self::IcmpRedirect(Family::Ip6) => f.write_str("icmpv6 type nd-redirect"),
            Self::IcmpRedirect(_) => f.write_str("icmp type redirect"),
            Self::CtMark { mask, value } => write!(f, "ct mark & {mask:#x} == {value:#x}"),
            Self::SetCtMark(mark) => write!(f, "ct mark set {mark:#x}"),
            Self::SetMark(mark) => write!(f, "meta mark set {mark:#x}"),
            Self::RestoreMark => f.write_str("meta mark set ct mark"),
            Self::ClampMss(size) => write!(f, "tcp option maxseg size set {size}"),
            Self::Masquerade => f.write_str("masquerade"),
            Self::Reject(_) => f.write_str("reject"),
            Self::Verdict(verdict) => verdict.fmt(f),
        }
    }
}

impl fmt::Display for Balancing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RoundRobin(buckets) => write!(f, "numgen inc mod {buckets}"),
            Self::SourceHash { buckets, seed } => {
                write!(f, "jhash ip saddr mod {buckets} seed {seed:#x}")
            }
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InInterface => "iifname",
            Self::OutInterface => "oifname",
            Self::Source => "ip saddr",
            Self::Destination => "ip daddr",
            Self::Source6 => "ip6 saddr",
            Self::Destination6 => "ip6 daddr",
            Self::Protocol => "meta l4proto",
            Self::SourcePort => "th sport",
            Self::DestinationPort => "th dport",
            Self::SourceMac => "ether saddr",
            Self::DestinationMac => "ether daddr",
            Self::Mark => "meta mark",
            Self::SocketGroup => "meta skgid",
            Self::ArpSourceMac => "arp saddr ether",
            Self::ArpSource => "arp saddr ip",
            Self::Icmp6Type => "icmpv6 type",
            Self::Icmp6Target => "icmpv6 taddr",
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accept => f.write_str("accept"),
            Self::Drop => f.write_str("drop"),
            Self::Jump(chain) => write!(f, "jump {chain}"),
            Self::Goto(chain) => write!(f, "goto {chain}"),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Interface => "ifname",
            Self::Address => "ipv4_addr",
            Self::Address6 => "ipv6_addr",
            Self::Mac => "ether_addr",
            Self::Protocol => "inet_proto",
            Self::Port => "inet_service",
            Self::Icmp6 => "icmpv6_type",
            Self::Number => "integer",
        })
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interface(name) => write!(f, "\"{name}\""),
            Self::Address(address) => address.fmt(f),
            Self::Mac(mac) => mac.fmt(f),
            Self::Protocol(protocol) => protocol.fmt(f),
            Self::Port(port) => port.fmt(f),
            Self::Icmp6(message) => message.fmt(f),
            Self::Number(number) => number.fmt(f),
        }
    }
}

impl fmt::Display for Icmp6 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RouterAdvertisement => "nd-router-advert",
            Self::NeighbourSolicitation => "nd-neighbor-solicit",
            Self::NeighbourAdvertisement => "nd-neighbor-advert",
            Self::Redirect => "nd-redirect",
        })
    }
}

fn joined(items: &[impl fmt::Display], separator: &str) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    items.join(separator)
}
