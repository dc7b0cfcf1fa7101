//! Allocates subnets to networks and addresses to containers.
//!
//! These are pure functions. They always pick the lowest free value, so the only state is the networks and
//! sandboxes themselves.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::subnet::{Address, Subnet, Subnet6};
use orc_base::{Error, Id, Name, Result};

use crate::model::IpamConfig;

/// The default IPv6 subnet of a network: a /64 under `fd00::/8` (RFC 4193). It is derived from the network
/// ID, so it is stable when the network is set up again.
pub(crate) fn unique_local_subnet(network: &Id) -> Subnet6 {
    let digits = u64::from_str_radix(&network.as_str()[..14], 16);
    let digits = digits.expect("IDs are hexadecimal");
    let address = Ipv6Addr::from_bits(u128::from(0xfd << 56 | digits) << 64);
    Subnet6::containing(address, 64).expect("64 is a valid IPv6 prefix length")
}

/// A subnet that is in use. `Display` describes it for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UsedRange<A: Address = Ipv4Addr> {
    pub(crate) subnet: Subnet<A>,
    pub(crate) used_by: UsedBy,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum UsedBy {
    /// An orc network, by name.
    Network(String),
    /// The directly connected subnet of this host interface.
    Link(String),
    /// A host route through this interface.
    Route(String),
    /// A route in a policy routing table, which is usually consulted before the main table.
    PolicyRoute(String),
    NameServer,
}

impl<A: Address> std::fmt::Display for UsedRange<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.used_by {
            UsedBy::Network(name) => write!(f, "{} of network `{name}`", self.subnet),
            UsedBy::Link(link) => write!(f, "{} on host interface {link}", self.subnet),
            UsedBy::Route(link) => write!(f, "the host's IP route to {} via {link}", self.subnet),
            UsedBy::PolicyRoute(link) => {
                write!(f, "the host's policy route to {} via {link}", self.subnet)
            }
            UsedBy::NameServer => {
                write!(f, "the host's name server {}", self.subnet.address())
            }
        }
    }
}

/// The consequence of overlapping a used range, from least to most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// The network works, but shadows part of a route with this prefix length.
    ShadowsRoute(u8),
    /// The route wins: containers reach each other, but the host may not reach them.
    ShadowedByRoute,
    Conflict,
}

impl<A: Address> UsedRange<A> {
    fn severity(&self, subnet: Subnet<A>) -> Severity {
        match self.used_by {
            UsedBy::Route(_) if !subnet.covers(self.subnet) => {
                Severity::ShadowsRoute(self.subnet.prefix())
            }
            UsedBy::Route(_) | UsedBy::PolicyRoute(_) => Severity::ShadowedByRoute,
            UsedBy::Network(_) | UsedBy::Link(_) | UsedBy::NameServer => Severity::Conflict,
        }
    }
}

/// The used range whose overlap with `subnet` is most severe.
pub(crate) fn worst_overlap<A: Address>(
    subnet: Subnet<A>,
    used: &[UsedRange<A>],
) -> Option<&UsedRange<A>> {
    let overlapping = used.iter().filter(|used| used.subnet.overlaps(subnet));
    overlapping.max_by_key(|used| used.severity(subnet))
}

/// Returns the first candidate that overlaps nothing. If routes, such as a VPN's, cover all remaining
/// candidates, returns the first with the least severe overlap.
pub(crate) fn choose_subnet(
    candidates: impl IntoIterator<Item = Subnet>,
    used: &[UsedRange],
) -> Result<Subnet> {
    let mut best = None;
    for subnet in candidates {
        let Some(overlap) = worst_overlap(subnet, used) else {
            return Ok(subnet);
        };
        let severity = overlap.severity(subnet);
        if best.is_none_or(|(lowest, _, _)| severity < lowest) {
            best = Some((severity, subnet, overlap));
        }
    }
    let reason = match best {
        Some((Severity::Conflict, subnet, used)) => {
            format!("the first candidate, {subnet}, overlaps {used}")
        }
        Some((_, subnet, _)) => return Ok(subnet),
        None => "no address pool is configured".to_owned(),
    };
    Err(Error::exhausted(format!(
        "no free subnet available: {reason}; remove unused networks, specify a subnet, or set `default-address-pools` in the daemon's configuration file"
    )))
}

/// Validates a user-specified IPv4 subnet.
pub(crate) fn check_subnet(subnet: Subnet, used: &[UsedRange]) -> Result<()> {
    check_prefix(subnet, 8, 30)?;
    let special = [
        Subnet::literal([0, 0, 0, 0], 8),
        Subnet::literal([127, 0, 0, 0], 8),
        Subnet::literal([169, 254, 0, 0], 16),
        Subnet::literal([224, 0, 0, 0], 3),
    ];
    check_special(subnet, &special)?;
    check_no_overlap(subnet, used)
}

/// Validates a user-specified IPv6 subnet. Containers get only unique local and global addresses.
pub(crate) fn check_subnet6(subnet: Subnet6, used: &[UsedRange<Ipv6Addr>]) -> Result<()> {
    check_prefix(subnet, 8, 126)?;
    let special = [
        // Covers the loopback, unspecified and IPv4-mapped addresses.
        Subnet6::literal6(0, 8),
        Subnet6::literal6(0xfe80, 10),
        Subnet6::literal6(0xff00, 8),
    ];
    check_special(subnet, &special)?;
    check_no_overlap(subnet, used)
}

fn check_prefix<A: Address>(subnet: Subnet<A>, min: u8, max: u8) -> Result<()> {
    if (min..=max).contains(&subnet.prefix()) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid subnet {subnet}: prefix length must be between {min} and {max}"
    )))
}

fn check_special<A: Address>(subnet: Subnet<A>, special: &[Subnet<A>]) -> Result<()> {
    match special.iter().find(|special| special.overlaps(subnet)) {
        None => Ok(()),
        Some(special) => Err(Error::invalid(format!(
            "invalid subnet {subnet}: {special} is a reserved range"
        ))),
    }
}

/// Routes do not count: they come and go with a VPN, and the user chose this subnet.
fn check_no_overlap<A: Address>(subnet: Subnet<A>, used: &[UsedRange<A>]) -> Result<()> {
    match worst_overlap(subnet, used).filter(|used| used.severity(subnet) == Severity::Conflict) {
        None => Ok(()),
        Some(used) => Err(Error::conflict(format!(
            "subnet {subnet} overlaps {used}; choose another"
        ))),
    }
}

/// Builds a network's address configuration. The gateway is the requested one, or else the first unreserved
/// address.
pub(crate) fn ipam_config<A: Address>(
    subnet: Subnet<A>,
    ip_range: Option<Subnet<A>>,
    requested: Option<A>,
    reserved: &[IpAddr],
) -> Result<IpamConfig<A>> {
    if let Some(range) = ip_range
        && !subnet.covers(range)
    {
        return Err(Error::invalid(format!(
            "IP range {range} is not within subnet {subnet}"
        )));
    }
    let gateway = match requested {
        Some(gateway) if !subnet.is_host(gateway) => {
            return Err(Error::invalid(format!(
                "gateway {gateway} is not a valid host address in subnet {subnet}"
            )));
        }
        Some(gateway) => gateway,
        None => {
            // As in Docker, the first address of the range is eligible. A single-address range is left for a
            // container.
            let range = ip_range.filter(|range| range.address() != range.last());
            let first = range.unwrap_or(subnet).addresses().chain(subnet.hosts());
            first
                .filter(|address| subnet.is_host(*address))
                .take(MAX_SCANNED_ADDRESSES)
                .find(|address| !reserved.contains(&(*address).into()))
                .ok_or_else(|| {
                    Error::invalid(format!("subnet {subnet} has no free address for a gateway"))
                })?
        }
    };
    Ok(IpamConfig {
        subnet,
        ip_range,
        gateway,
    })
}

/// More than the containers on a bridge and the reserved addresses of a network combined.
const MAX_SCANNED_ADDRESSES: usize = 1 << 20;

/// The addresses of one family that are unavailable on a network.
#[derive(Debug)]
pub(crate) struct UsedAddresses<'a, A> {
    /// For error messages.
    pub(crate) network: &'a Name,
    pub(crate) containers: HashMap<A, &'a Name>,
    /// Excluded from automatic allocation.
    pub(crate) reserved: &'a [IpAddr],
}

/// Returns the requested address, or else the lowest free one. A reserved address may be requested, since it
/// may be reserved for that very container.
pub(crate) fn choose_address<A: Address>(
    config: &IpamConfig<A>,
    used: &UsedAddresses<'_, A>,
    requested: Option<A>,
) -> Result<A> {
    if let Some(address) = requested {
        return check_address(config, used, address);
    }
    let range = config.ip_range.unwrap_or(config.subnet);
    // The subnet's first and last addresses are skipped even if the range includes them.
    range
        .addresses()
        .take(MAX_SCANNED_ADDRESSES)
        .filter(|address| config.subnet.is_host(*address) && *address != config.gateway)
        .filter(|address| !used.reserved.contains(&(*address).into()))
        .find(|address| !used.containers.contains_key(address))
        .ok_or_else(|| {
            Error::exhausted(format!(
                "network `{}` has no free address left in {range}",
                used.network
            ))
        })
}

/// Like [`choose_address`], but takes one of `avoided` only if no other address is free.
pub(crate) fn choose_address_avoiding<A: Address>(
    config: &IpamConfig<A>,
    used: UsedAddresses<'_, A>,
    requested: Option<A>,
    avoided: &[IpAddr],
) -> Result<A> {
    let lowest = choose_address(config, &used, requested)?;
    if !avoided.contains(&lowest.into()) {
        return Ok(lowest);
    }
    let reserved = &[used.reserved, avoided].concat();
    Ok(choose_address(config, &UsedAddresses { reserved, ..used }, requested).unwrap_or(lowest))
}

fn check_address<A: Address>(
    config: &IpamConfig<A>,
    used: &UsedAddresses<'_, A>,
    address: A,
) -> Result<A> {
    let network = used.network;
    if !config.subnet.is_host(address) {
        return Err(Error::invalid(format!(
            "{address} is not a valid host address in network `{network}` ({})",
            config.subnet
        )));
    }
    if address == config.gateway {
        return Err(Error::conflict(format!(
            "{address} is the gateway of network `{network}`"
        )));
    }
    if let Some(owner) = used.containers.get(&address) {
        return Err(Error::conflict(format!(
            "address {address} on network `{network}` is already in use by container `{owner}`"
        )));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;
    use crate::addressing::pools::Pool;

    fn subnet(text: &str) -> Subnet {
        text.parse().unwrap()
    }

    fn network(subnet_text: &str, range: Option<&str>) -> IpamConfig<Ipv4Addr> {
        let range = range.map(|range| range.parse().unwrap());
        ipam_config(
            subnet(subnet_text),
            range,
            Some(subnet(subnet_text).hosts().next().unwrap()),
            &[],
        )
        .unwrap()
    }

    fn used<'a, A: Address>(
        name: &'a Name,
        addresses: &[&str],
        reserved: &'a [IpAddr],
    ) -> UsedAddresses<'a, A>
    where
        A::Err: std::fmt::Debug,
    {
        UsedAddresses {
            network: name,
            containers: addresses
                .iter()
                .map(|address| (address.parse().unwrap(), name))
                .collect(),
            reserved,
        }
    }

    #[test]
    fn pools_hold_more_than_250_networks() {
        let all: Vec<_> = Pool::defaults().iter().flat_map(Pool::subnets).collect();
        assert_eq!(all.len(), 1024);
        assert_eq!(all[0].to_string(), "172.17.0.0/22");
    }

    #[test]
    fn subnet_allocation_avoids_used_ranges() {
        use UsedBy::{Link, PolicyRoute, Route};
        let used = |by: fn(String) -> UsedBy, text| UsedRange {
            subnet: subnet(text),
            used_by: by("tun0".into()),
        };
        let (first, second) = ("172.16.0.0/12", "192.168.0.0/16");
        for (used, expected) in [
            (vec![used(Route, "172.17.0.0/24")], "172.17.4.0/22"),
            (vec![used(PolicyRoute, first)], "192.168.0.0/22"),
            (
                vec![used(Route, first), used(Route, second)],
                "172.17.0.0/22",
            ),
            (
                vec![used(PolicyRoute, first), used(Route, second)],
                "192.168.0.0/22",
            ),
            (
                vec![used(Link, first), used(PolicyRoute, second)],
                "192.168.0.0/22",
            ),
        ] {
            let chosen =
                choose_subnet(Pool::defaults().iter().flat_map(Pool::subnets), &used).unwrap();
            assert_eq!(chosen, subnet(expected), "{used:?}");
        }
        let lans = [used(Link, first), used(Link, second)];
        let error =
            choose_subnet(Pool::defaults().iter().flat_map(Pool::subnets), &lans).unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted);
        assert!(
            error.to_string().contains("/12 on host interface tun0"),
            "{error}"
        );
        assert!(choose_subnet([], &[]).is_err());
    }

    #[test]
    fn requested_subnets_are_validated() {
        let used = [
            UsedRange {
                subnet: subnet("10.0.0.0/8"),
                used_by: UsedBy::Route("vpn".into()),
            },
            UsedRange {
                subnet: subnet("192.0.2.0/24"),
                used_by: UsedBy::Link("eth0".into()),
            },
            UsedRange {
                subnet: subnet("10.9.0.0/16"),
                used_by: UsedBy::Network("back".into()),
            },
        ];
        check_subnet(subnet("10.1.0.0/16"), &used).unwrap();
        for (bad, kind) in [
            ("10.0.0.0/8", Kind::Conflict),
            ("192.0.2.0/24", Kind::Conflict),
            ("192.0.0.0/16", Kind::Conflict),
            ("192.0.2.128/25", Kind::Conflict),
            ("10.9.1.0/24", Kind::Conflict),
            ("127.0.1.0/24", Kind::Invalid),
            ("224.0.0.0/24", Kind::Invalid),
            ("10.0.0.0/31", Kind::Invalid),
            ("0.0.0.0/0", Kind::Invalid),
        ] {
            let error = check_subnet(subnet(bad), &used).unwrap_err();
            assert_eq!(error.kind(), kind, "{bad}: {error}");
        }
    }

    #[test]
    fn allocates_the_lowest_free_address() {
        let network = network("10.0.0.0/29", None);
        let name: Name = "web".parse().unwrap();
        let reserved = ["10.0.0.4".parse().unwrap()];
        let mut used = used(&name, &[], &reserved);
        let mut allocated = Vec::new();
        while let Ok(address) = choose_address(&network, &used, None) {
            used.containers.insert(address, &name);
            allocated.push(address.octets()[3]);
        }
        assert_eq!(allocated, [2, 3, 5, 6]);
        // A reserved address can still be requested explicitly.
        let requested = Some(Ipv4Addr::new(10, 0, 0, 4));
        assert!(choose_address(&network, &used, requested).is_ok());
        let error = choose_address(&network, &used, None).unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted);
    }

    #[test]
    fn requested_addresses_are_validated() {
        let network = network("10.0.0.0/24", Some("10.0.0.128/25"));
        let name: Name = "web".parse().unwrap();
        let used = used(&name, &["10.0.0.9"], &[]);
        let choose = |text: &str| choose_address(&network, &used, Some(text.parse().unwrap()));
        assert!(choose("10.0.0.10").is_ok());
        assert_eq!(choose("10.0.0.9").unwrap_err().kind(), Kind::Conflict);
        assert_eq!(choose("10.0.0.1").unwrap_err().kind(), Kind::Conflict);
        assert_eq!(choose("10.0.0.255").unwrap_err().kind(), Kind::Invalid);
        assert_eq!(choose("10.0.1.1").unwrap_err().kind(), Kind::Invalid);
        let lowest = choose_address(&network, &used, None).unwrap();
        assert_eq!(lowest, Ipv4Addr::new(10, 0, 0, 128));
    }

    #[test]
    fn allocates_ipv6_addresses() {
        let name: Name = "web".parse().unwrap();
        let config =
            ipam_config("fd00:1::/64".parse::<Subnet6>().unwrap(), None, None, &[]).unwrap();
        assert_eq!(config.gateway.to_string(), "fd00:1::1");
        let used = used::<Ipv6Addr>(&name, &["fd00:1::2"], &[]);
        let choose = |requested: Option<&str>| {
            choose_address(&config, &used, requested.map(|text| text.parse().unwrap()))
        };
        assert_eq!(choose(None).unwrap().to_string(), "fd00:1::3");
        assert!(choose(Some("fd00:1::ffff:ffff:ffff:ffff")).is_ok());
        assert_eq!(choose(Some("fd00:1::")).unwrap_err().kind(), Kind::Invalid);
        assert_eq!(choose(Some("fd00:2::2")).unwrap_err().kind(), Kind::Invalid);
        assert_eq!(
            choose(Some("fd00:1::1")).unwrap_err().kind(),
            Kind::Conflict
        );
        assert_eq!(
            choose(Some("fd00:1::2")).unwrap_err().kind(),
            Kind::Conflict
        );
    }

    #[test]
    fn unique_local_subnet_derives_from_the_id() {
        let id: Id = format!("{:0<64}", "0123456789abcdef").parse().unwrap();
        assert_eq!(
            unique_local_subnet(&id).to_string(),
            "fd01:2345:6789:abcd::/64"
        );
        check_subnet6(unique_local_subnet(&Id::random()), &[]).unwrap();
        for bad in [
            "::/64",
            "fe80::/64",
            "ff02::/16",
            "fd00::/127",
            "::/0",
            "::ffff:a00:0/104",
        ] {
            let error = check_subnet6(bad.parse().unwrap(), &[]).unwrap_err();
            assert_eq!(error.kind(), Kind::Invalid, "{bad}: {error}");
        }
        let used = [UsedRange {
            subnet: "fd00::/32".parse().unwrap(),
            used_by: UsedBy::Network("back".into()),
        }];
        let error = check_subnet6("fd00:0:1::/64".parse().unwrap(), &used).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
    }

    #[test]
    fn gateway_must_be_in_the_subnet() {
        let net = subnet("10.0.0.0/24");
        let gateway = |range: Option<&str>, requested: Option<&str>| {
            ipam_config(
                net,
                range.map(|range| range.parse().unwrap()),
                requested.map(|requested| requested.parse().unwrap()),
                &["10.0.0.1".parse().unwrap()],
            )
            .map(|config| config.gateway)
        };
        assert_eq!(gateway(None, None).unwrap().octets()[3], 2);
        assert_eq!(gateway(Some("10.0.0.64/26"), None).unwrap().octets()[3], 64);
        assert_eq!(gateway(None, Some("10.0.0.254")).unwrap().octets()[3], 254);
        assert!(gateway(None, Some("10.0.0.0")).is_err());
        assert!(gateway(None, Some("10.0.1.1")).is_err());
        assert!(gateway(Some("10.0.1.0/25"), None).is_err());
    }
}
