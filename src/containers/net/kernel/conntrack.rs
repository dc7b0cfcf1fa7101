//! Deletes stale UDP conntrack entries.
//!
//! NAT rules apply only to the first packet of a flow. A UDP client that keeps sending from one socket would
//! stay bound to a removed container, or to no container if it started before the port was published. So
//! entries are deleted whenever the target of a port changes.
//!
//! Filtered dumps need Linux 5.8. The constants are from `linux/netfilter/nfnetlink_conntrack.h`.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use orc_base::Result;
use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;

use crate::kernel::netlink::{self, Message, Request, Socket};
use crate::kernel::nft::octets;
use crate::model::{Protocol, PublishedPort};

/// `NFNL_SUBSYS_CTNETLINK`, the upper half of a message's type.
const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;

/// Attributes of entries, `CTA_*`.
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const FILTER: u16 = 25;
/// Attributes of a filter.
const FILTER_ORIGINAL: u16 = 1;
/// The field that the filter matches, `CTA_FILTER_F_*`.
const BY_PROTOCOL: u32 = 1 << 3;
/// Attributes of a tuple and its parts.
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const IP_SOURCE: u16 = 1;
const IP_DESTINATION: u16 = 2;
const IP_SOURCE6: u16 = 3;
const IP_DESTINATION6: u16 = 4;
const PROTO_NUMBER: u16 = 1;
const PROTO_SOURCE_PORT: u16 = 2;
const PROTO_DESTINATION_PORT: u16 = 3;

/// The `nfgenmsg` header and the address attributes of IPv4 or IPv6.
#[derive(Debug, Clone, Copy)]
struct IpVersion {
    family: [u8; 4],
    source: u16,
    destination: u16,
}

const IPV4: IpVersion = IpVersion {
    family: [2, 0, 0, 0],
    source: IP_SOURCE,
    destination: IP_DESTINATION,
};
const IPV6: IpVersion = IpVersion {
    family: [10, 0, 0, 0],
    source: IP_SOURCE6,
    destination: IP_DESTINATION6,
};

/// Deletions per datagram: their acknowledgements must fit the socket's receive buffer.
const BATCH_SIZE: usize = 64;

/// Deletes the UDP entries that were translated to one of `targets`, and the untranslated ones for one
/// of `ports`. A dump walks the kernel's whole table, so there is only one per address family.
pub(crate) fn flush_udp(targets: &[IpAddr], ports: &[PublishedPort]) -> Result<()> {
    let mut socket = Socket::open(Some(NETFILTER), 0)?;
    for (version, ipv6) in [(IPV4, false), (IPV6, true)] {
        let targets = targets.iter().filter(|target| target.is_ipv6() == ipv6);
        let targets: Vec<_> = targets.copied().map(octets).collect();
        let ports = ports.iter().filter(|port| port.host_ip.is_ipv6() == ipv6);
        let ports: HashSet<_> = ports.map(|port| port.host_port).collect();
        if targets.is_empty() && ports.is_empty() {
            continue;
        }
        delete_matching(&mut socket, version, |entry| {
            targets.iter().any(|target| entry.is_dnat_to(target))
                || entry.is_untranslated() && ports.contains(&entry.port)
        })?;
    }
    Ok(())
}

/// Deletes the UDP entries that expect replies from one of `servers`, and the untranslated ones for one of
/// `node_ports`. Port 0 matches all entries that were translated to the server's address.
pub(crate) fn flush_udp_servers(
    ipv6: bool,
    servers: &[SocketAddr],
    node_ports: &[u16],
) -> Result<()> {
    let servers: Vec<_> = servers
        .iter()
        .map(|server| (octets(server.ip()), server.port()))
        .collect();
    let version = if ipv6 { IPV6 } else { IPV4 };
    delete_matching(&mut Socket::open(Some(NETFILTER), 0)?, version, |entry| {
        let proto = netlink::attribute(entry.reply, TUPLE_PROTO);
        let reply_port = proto.and_then(|proto| netlink::attribute(proto, PROTO_SOURCE_PORT));
        let is_server = |(address, port): &(Vec<u8>, u16)| match port {
            0 => entry.is_dnat_to(address),
            _ => {
                entry.source(entry.reply) == Some(&address[..])
                    && reply_port == Some(&port.to_be_bytes()[..])
            }
        };
        servers.iter().any(is_server) || entry.is_untranslated() && node_ports.contains(&entry.port)
    })
}

fn delete_matching(
    socket: &mut Socket,
    version: IpVersion,
    stale: impl Fn(&Entry<'_>) -> bool,
) -> Result<()> {
    let mut dump = Message::new(GET, 0).family_header(&version.family);
    dump.put_nested(FILTER, |filter| {
        filter.put_u32(FILTER_ORIGINAL, BY_PROTOCOL);
    });
    dump.put_nested(TUPLE_ORIGINAL, |tuple| {
        tuple.put_nested(TUPLE_PROTO, put_udp);
    });
    let found = socket.dump_matching(&dump, &|bytes| {
        Entry::parse(bytes, version).is_some_and(|entry| stale(&entry))
    })?;
    for batch in found.chunks(BATCH_SIZE) {
        let deletions = batch
            .iter()
            .filter_map(|bytes| Entry::parse(bytes, version))
            .map(|entry| {
                let mut message = Message::new(DELETE, 0).family_header(&version.family);
                message.put_nested(TUPLE_ORIGINAL, |tuple| tuple.put_raw(entry.original));
                Request::new("delete conntrack entry", message)
            });
        for outcome in socket.apply_each(deletions.collect())? {
            match outcome {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
    Ok(())
}

fn put_udp(proto: &mut Message) {
    proto.put(PROTO_NUMBER, &[Protocol::Udp.number()]);
}

/// A conntrack entry, with the raw attributes of both tuples.
struct Entry<'a> {
    version: IpVersion,
    original: &'a [u8],
    reply: &'a [u8],
    /// The original destination port.
    port: u16,
}

impl<'a> Entry<'a> {
    fn parse(bytes: &'a [u8], version: IpVersion) -> Option<Self> {
        let attributes = bytes.get(4..)?;
        let original = netlink::attribute(attributes, TUPLE_ORIGINAL)?;
        let proto = netlink::attribute(original, TUPLE_PROTO)?;
        let port = netlink::attribute(proto, PROTO_DESTINATION_PORT)?;
        let entry = Self {
            version,
            original,
            port: u16::from_be_bytes(port.try_into().ok()?),
            reply: netlink::attribute(attributes, TUPLE_REPLY)?,
        };
        // A kernel without dump filters returns all protocols.
        let udp = [Protocol::Udp.number()];
        (netlink::attribute(proto, PROTO_NUMBER)? == udp).then_some(entry)
    }

    fn is_dnat_to(&self, address: &[u8]) -> bool {
        self.source(self.reply) == Some(address) && self.destination(self.original) != Some(address)
    }

    fn is_untranslated(&self) -> bool {
        self.source(self.original) == self.destination(self.reply)
            && self.destination(self.original) == self.source(self.reply)
    }

    fn source(&self, tuple: &'a [u8]) -> Option<&'a [u8]> {
        self.address(tuple, self.version.source)
    }

    fn destination(&self, tuple: &'a [u8]) -> Option<&'a [u8]> {
        self.address(tuple, self.version.destination)
    }

    fn address(&self, tuple: &'a [u8], kind: u16) -> Option<&'a [u8]> {
        netlink::attribute(netlink::attribute(tuple, TUPLE_IP)?, kind)
    }
}
