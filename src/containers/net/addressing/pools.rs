//! The daemon's addressing settings, as checked types.

use std::net::Ipv4Addr;
use std::str::FromStr;

use orc_base::error::excerpt;
use orc_base::subnet::{Subnet, split_cidr};
use orc_base::{Error, Result};

use crate::addressing::ipam;

/// A bridge has at most 1023 ports, so a subnet larger than a /22 is of no use.
const DEFAULT_SIZE: u8 = 22;
/// The longest prefix with room for a gateway and a container.
const MAX_SIZE: u8 = 30;
/// How many subnets of one pool are considered.
const MAX_SUBNETS: usize = 1 << 16;

/// An address range that is split into subnets of equal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pool {
    base: Subnet,
    size: u8,
}

impl Pool {
    /// `size` is the prefix length of each subnet.
    pub fn new(base: Subnet, size: u8) -> Result<Self> {
        ipam::check_subnet(base, &[])?;
        if !(base.prefix()..=MAX_SIZE).contains(&size) {
            return Err(Error::invalid(format!(
                "pool {base} cannot be split into /{size} subnets: use a size from {} to {MAX_SIZE}",
                base.prefix()
            )));
        }
        Ok(Self { base, size })
    }

    /// Docker's ranges, as 1024 subnets.
    pub fn defaults() -> Vec<Self> {
        (17..32)
            .map(|second| [172, second, 0, 0])
            .chain([[192, 168, 0, 0]])
            .map(|address| Self {
                base: Subnet::literal(address, 16),
                size: DEFAULT_SIZE,
            })
            .collect()
    }

    pub fn covers(&self, subnet: Subnet) -> bool {
        self.base.covers(subnet)
    }

    pub(crate) fn subnets(&self) -> impl Iterator<Item = Subnet> {
        self.base.split(self.size).take(MAX_SUBNETS)
    }
}

/// The address of a bridge with its prefix length, such as `10.200.0.1/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BridgeAddress {
    pub gateway: Ipv4Addr,
    pub subnet: Subnet,
}

impl FromStr for BridgeAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parse = || {
            let (gateway, prefix) = split_cidr(text)?;
            let subnet = Subnet::containing(gateway, prefix).ok()?;
            subnet.is_host(gateway).then_some(Self { gateway, subnet })
        };
        let address = parse().ok_or_else(|| {
            Error::invalid(format!(
                "invalid bridge address `{}`: use an IPv4 host address with a prefix length, such as 10.200.0.1/24",
                excerpt(text)
            ))
        })?;
        ipam::check_subnet(address.subnet, &[]).map(|()| address)
    }
}
