//! The result of resolving a query, before it is encoded as a DNS message.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::RecordType;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Addresses(Vec<IpAddr>),
    Ptr(String),
    /// The target of an `ExternalName` service.
    Cname(String),
    Txt(String),
    /// The port and target name of each SRV record.
    Srv(Vec<(u16, String)>),
    /// The name exists but has no record of this type (NODATA).
    NoData,
    NxDomain,
    /// The client is unknown, or is not allowed to make this query.
    Refused,
    Forward(Upstream),
    /// The name is an alias of this external name, which must be resolved upstream.
    ForwardAlias(String, Upstream),
}

impl Answer {
    /// The addresses that match the query type, rotated for round-robin DNS.
    pub(crate) fn from_addresses(addresses: &[IpAddr], kind: RecordType, rotation: usize) -> Self {
        let matches_type = |address: &&IpAddr| match kind {
            RecordType::A => address.is_ipv4(),
            RecordType::AAAA => address.is_ipv6(),
            _ => kind == RecordType::ANY,
        };
        let mut addresses: Vec<IpAddr> = addresses.iter().filter(matches_type).copied().collect();
        if addresses.is_empty() {
            return Self::NoData;
        }
        let first = rotation % addresses.len();
        addresses.rotate_left(first);
        Self::Addresses(addresses)
    }
}

/// Where a client's queries for non-local names are forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Upstream {
    None,
    /// The host's name servers.
    Host,
    /// The servers configured for the container.
    Servers(Arc<[IpAddr]>),
}
