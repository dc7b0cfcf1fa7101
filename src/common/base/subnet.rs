//! IP subnets in CIDR notation.
//!
//! [`Subnet`] is an [`IpNet`] with two more guarantees: it has no host bits, and its address family is
//! part of its type. It is serialized as text.

use std::fmt;
use std::hash::Hash;
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, excerpt};

/// The cloud metadata services outside the link-local ranges: AWS, Google Cloud and Alibaba Cloud.
pub const CLOUD_METADATA: [IpAddr; 3] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
];

/// An IPv4 or an IPv6 address.
pub trait Address:
    Copy + Ord + Hash + fmt::Debug + fmt::Display + FromStr + Into<IpAddr> + Send + Sync + 'static
{
    /// Describes a subnet of this family in error messages.
    const SUBNET_DESCRIPTION: &'static str;

    /// `None` if `address` is of the other family.
    fn from_ip(address: IpAddr) -> Option<Self>;
}

impl Address for Ipv4Addr {
    const SUBNET_DESCRIPTION: &'static str = "IPv4 subnet such as 172.20.0.0/24";

    fn from_ip(address: IpAddr) -> Option<Self> {
        match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }
}

impl Address for Ipv6Addr {
    const SUBNET_DESCRIPTION: &'static str = "IPv6 subnet such as fd00:20::/64";

    fn from_ip(address: IpAddr) -> Option<Self> {
        match address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some(address),
        }
    }
}

/// Splits `172.20.0.2/16` into its address and prefix length, which is not checked against the family.
///
/// The parser of `ipnet` is not used: it accepts octets with leading zeros, which Docker rejects.
pub fn split_cidr<A: FromStr>(text: &str) -> Option<(A, u8)> {
    let (address, prefix) = text.split_once('/')?;
    Some((address.parse().ok()?, prefix.parse().ok()?))
}

/// A network such as `172.17.0.0/22` or `fd00:17::/64`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(
    try_from = "String",
    into = "String",
    bound(serialize = "A: Address", deserialize = "A: Address")
)]
pub struct Subnet<A = Ipv4Addr>(IpNet, PhantomData<A>);

pub type Subnet6 = Subnet<Ipv6Addr>;

impl Subnet {
    /// A constructor for constants. `octets` must not have host bits.
    pub const fn literal(octets: [u8; 4], prefix: u8) -> Self {
        let address = IpAddr::V4(Ipv4Addr::from_octets(octets));
        Self(IpNet::new_assert(address, prefix), PhantomData)
    }
}

impl Subnet6 {
    /// A constructor for constants, from the first 16 bits of the address. They must not include host bits.
    pub const fn literal6(first: u16, prefix: u8) -> Self {
        let address = IpAddr::V6(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0));
        Self(IpNet::new_assert(address, prefix), PhantomData)
    }
}

impl<A: Address> Subnet<A> {
    /// The subnet that contains `address`: host bits are dropped.
    pub fn containing(address: A, prefix: u8) -> Result<Self> {
        let net = IpNet::new(address.into(), prefix).map_err(|_| {
            let max = Self::host(address).prefix();
            Error::invalid(format!(
                "invalid subnet `{address}/{prefix}`: prefix length must be at most {max}"
            ))
        })?;
        Ok(Self(net.trunc(), PhantomData))
    }

    /// The /32 or /128 of one address.
    pub fn host(address: A) -> Self {
        Self(IpNet::from(address.into()), PhantomData)
    }

    /// The network address.
    pub fn address(self) -> A {
        Self::typed(self.0.addr())
    }

    /// The lowest address that can be assigned; the network address if there is none.
    pub fn first_host(self) -> A {
        self.hosts().next().unwrap_or(self.address())
    }

    /// The prefix length.
    pub fn prefix(self) -> u8 {
        self.0.prefix_len()
    }

    /// The highest address, which in IPv4 is the broadcast address.
    pub fn last(self) -> A {
        Self::typed(self.0.broadcast())
    }

    pub fn contains(self, address: A) -> bool {
        self.covers(Self::host(address))
    }

    /// Whether all of `other` is in the subnet.
    pub fn covers(self, other: Self) -> bool {
        self.0.contains(&other.0)
    }

    /// Whether the subnets share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.covers(other) || other.covers(self)
    }

    /// All addresses in ascending order. There can be 2^128, so the caller needs a bound.
    pub fn addresses(self) -> impl Iterator<Item = A> {
        let range: IpAddrRange = match self.0 {
            IpNet::V4(net) => Ipv4AddrRange::new(net.addr(), net.broadcast()).into(),
            IpNet::V6(net) => Ipv6AddrRange::new(net.addr(), net.broadcast()).into(),
        };
        range.map(Self::typed)
    }

    /// The addresses that satisfy [`Subnet::is_host`].
    pub fn hosts(self) -> impl Iterator<Item = A> {
        self.addresses()
            .filter(move |address| self.is_host(*address))
    }

    /// Whether `address` can be assigned. That excludes the IPv4 broadcast address and the network
    /// address, which in IPv6 is the routers' anycast address (RFC 4291, section 2.6.1).
    pub fn is_host(self, address: A) -> bool {
        let is_broadcast = self.0.addr().is_ipv4() && address == self.last();
        self.contains(address) && address != self.address() && !is_broadcast
    }

    /// Splits into subnets of length `prefix`. Yields just `self` if it is no larger than that.
    pub fn split(self, prefix: u8) -> impl Iterator<Item = Self> {
        let prefix = prefix.clamp(self.prefix(), self.0.max_prefix_len());
        let parts = self.0.subnets(prefix).into_iter().flatten();
        parts.map(|net| Self(net, PhantomData))
    }

    fn typed(address: IpAddr) -> A {
        A::from_ip(address).expect("all constructors take an address of this family")
    }
}

impl<A: Address> fmt::Display for Subnet<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl<A: Address> fmt::Debug for Subnet<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl<A: Address> FromStr for Subnet<A> {
    type Err = Error;

    /// Host bits are dropped, as Docker does: `10.1.2.3/24` is `10.1.2.0/24`.
    fn from_str(text: &str) -> Result<Self> {
        let (address, prefix) = split_cidr(text).ok_or_else(|| {
            let (text, expected) = (excerpt(text), A::SUBNET_DESCRIPTION);
            Error::invalid(format!("invalid subnet `{text}`: expected an {expected}"))
        })?;
        Self::containing(address, prefix)
    }
}

impl<A: Address> TryFrom<String> for Subnet<A> {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl<A: Address> From<Subnet<A>> for String {
    fn from(subnet: Subnet<A>) -> Self {
        subnet.to_string()
    }
}

impl<A> From<Subnet<A>> for IpNet {
    fn from(subnet: Subnet<A>) -> Self {
        subnet.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().unwrap()
    }

    #[test]
    fn parses_and_compares_subnets() {
        assert_eq!(subnet("10.1.2.3/24").to_string(), "10.1.2.0/24");
        assert!(subnet("10.0.0.0/8").covers(subnet("10.255.0.0/16")));
        assert!(subnet("10.255.0.0/16").overlaps(subnet("10.0.0.0/8")));
        assert!(!subnet("10.0.0.0/24").overlaps(subnet("10.0.1.0/24")));
        assert_eq!(subnet("10.0.0.0/024"), subnet("10.0.0.0/24"));
        assert!(!subnet("10.244.7.0/24").covers(subnet("10.244.0.0/16")));
        assert!(subnet("10.0.0.1/32").contains(Ipv4Addr::new(10, 0, 0, 1)));
        assert!(subnet("0.0.0.0/0").contains(Ipv4Addr::BROADCAST));
        for bad in [
            "",
            "10.0.0.0",
            "10.0.0.0/33",
            "10.0.0/8",
            "::/8",
            "10.0.0.0/-1",
            "010.0.0.0/8",
        ] {
            assert!(bad.parse::<Subnet>().is_err(), "{bad}");
        }
    }

    #[test]
    fn lists_hosts_and_splits() {
        let hosts: Vec<_> = subnet("10.0.0.0/30").hosts().collect();
        assert_eq!(
            hosts,
            [Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2)]
        );
        assert_eq!(subnet("10.0.0.0/31").hosts().count(), 0);
        assert_eq!(subnet("255.255.255.255/32").hosts().count(), 0);
        assert!(!subnet("10.0.0.0/24").is_host(Ipv4Addr::new(10, 0, 0, 255)));
        let parts: Vec<_> = subnet("10.0.0.0/23").split(24).collect();
        assert_eq!(parts, [subnet("10.0.0.0/24"), subnet("10.0.1.0/24")]);
        assert_eq!(subnet("10.0.0.0/24").split(22).count(), 1);
        assert_eq!(subnet("0.0.0.0/0").split(1).count(), 2);
    }

    #[test]
    fn supports_ipv6() {
        let net: Subnet6 = "fd00:1::7/64".parse().unwrap();
        assert_eq!(net.to_string(), "fd00:1::/64");
        assert_eq!(net.last().to_string(), "fd00:1::ffff:ffff:ffff:ffff");
        assert_eq!(net.hosts().next().unwrap().to_string(), "fd00:1::1");
        // IPv6 has no broadcast address, so the last address is assignable.
        assert!(net.is_host(net.last()) && !net.is_host(net.address()));
        assert!("::/0".parse::<Subnet6>().unwrap().covers(net));
        assert_eq!(net.split(66).count(), 4);
        assert_eq!(
            "fd00::1/128".parse::<Subnet6>().unwrap().split(128).count(),
            1
        );
        for bad in ["fd00::/129", "10.0.0.0/8", "fd00::", "fd00::/", "::ffff/x"] {
            assert!(bad.parse::<Subnet6>().is_err(), "{bad}");
        }
        let text = serde_json::to_string(&net).unwrap();
        assert_eq!(text, "\"fd00:1::/64\"");
        assert_eq!(serde_json::from_str::<Subnet6>(&text).unwrap(), net);
    }
}
