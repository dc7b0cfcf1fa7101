//! Encodes the statements of a rule as nftables expressions.

use ipnet::IpNet;

use crate::firewall::ruleset::{Balancing, EtherType, Family, Field, Statement, Type, Value};
use crate::kernel::netlink::Message;
use crate::kernel::nft::values::{
    encode_ifname, encode_values, family_number, length, octets, put_verdict, registers,
};
use crate::model::Protocol;

/// The first of the sixteen 4-byte registers, `NFT_REG32_00`.
const REGISTER: u32 = 8;
/// `NFT_REG_VERDICT`.
const VERDICT_REGISTER: u32 = 0;

pub(crate) fn put_statement(expressions: &mut Message, statement: &Statement) {
    match statement {
        Statement::InSet(fields, set) => {
            load(expressions, fields);
            lookup(expressions, set, None);
        }
        Statement::IifnameNot(name) => {
            load(expressions, &[Field::InInterface]);
            compare(expressions, NOT_EQUAL, &encode_ifname(name));
        }
        Statement::Interface(field, name) => {
            load(expressions, &[*field]);
            match name.strip_suffix('+') {
                Some(prefix) => compare(expressions, EQUAL, prefix.as_bytes()),
                None => compare(expressions, EQUAL, &encode_ifname(name)),
            }
        }
        Statement::IifkindBridge => {
            const INPUT_KIND: u32 = 26;
            meta(expressions, INPUT_KIND, REGISTER, Type::Interface);
            compare(expressions, EQUAL, &encode_ifname("bridge"));
        }
        Statement::Dport(protocol, port) => {
            load(expressions, &[Field::Protocol]);
            compare(expressions, EQUAL, &[protocol.number()]);
            load(expressions, &[Field::DestinationPort]);
            compare(expressions, EQUAL, &port.to_be_bytes());
        }
        Statement::DportRange(protocol, first, last) => {
            const LESS_OR_EQUAL: u32 = 3;
            const GREATER_OR_EQUAL: u32 = 5;
            load(expressions, &[Field::Protocol]);
            compare(expressions, EQUAL, &[*protocol]);
            load(expressions, &[Field::DestinationPort]);
            compare(expressions, GREATER_OR_EQUAL, &first.to_be_bytes());
            compare(expressions, LESS_OR_EQUAL, &last.to_be_bytes());
        }
        Statement::SetPkttypeHost(mac) => deliver_to_host(expressions, mac.octets()),
        Statement::Oifname(name) => {
            load(expressions, &[Field::OutInterface]);
            compare(expressions, EQUAL, &encode_ifname(name));
        }
        Statement::InSubnet(field, subnet) => match_subnet(expressions, *field, subnet, EQUAL),
        Statement::NotInSubnet(field, subnet) => {
            match_subnet(expressions, *field, subnet, NOT_EQUAL);
        }
        Statement::L4protoIcmp6 => {
            load(expressions, &[Field::Protocol]);
            compare(expressions, EQUAL, &[ICMP6]);
        }
        Statement::MetaProtocol(frame) => {
            let protocol: u16 = match frame {
                EtherType::Ip => 0x0800,
                EtherType::Ip6 => 0x86dd,
                EtherType::Arp => 0x0806,
            };
            meta(expressions, 1, REGISTER, Type::Protocol);
            compare(expressions, EQUAL, &protocol.to_be_bytes());
        }
        Statement::FibDaddrLocal => {
            const ADDRESS_TYPE: u32 = 3;
            const OF_DESTINATION: u32 = 2;
            const LOCAL: u32 = 2;
            expression(expressions, "fib", |data| {
                data.put_be32(1, REGISTER)
                    .put_be32(2, ADDRESS_TYPE)
                    .put_be32(3, OF_DESTINATION);
            });
            compare(expressions, EQUAL, &LOCAL.to_ne_bytes());
        }
        Statement::Established => test_ct_bits(expressions, 0, ESTABLISHED | RELATED, NOT_EQUAL),
        Statement::CtStatusDnat => test_ct_bits(expressions, 2, DESTINATION_NAT, NOT_EQUAL),
        Statement::CtStatusNotDnat => test_ct_bits(expressions, 2, DESTINATION_NAT, EQUAL),
        Statement::DnatMap(family, fields, map) => {
            load(expressions, fields);
            lookup(expressions, map, Some(REGISTER));
            rewrite_destination(expressions, *family);
        }
        Statement::DnatBalance(family, balancing, map) => {
            select_bucket(expressions, *balancing, *family);
            lookup(expressions, map, Some(REGISTER));
            rewrite_destination(expressions, *family);
        }
        Statement::DnatBalanceAddress(balancing, map) => {
            const DESTINATION: u32 = 1;
            select_bucket(expressions, *balancing, Family::Ip);
            lookup(expressions, map, Some(REGISTER));
            rewrite_address(expressions, DESTINATION, Family::Ip);
        }
        Statement::Vmap(fields, map) => {
            load(expressions, fields);
            lookup(expressions, map, Some(VERDICT_REGISTER));
        }
        Statement::VmapBalance(family, balancing, map) => {
            select_bucket(expressions, *balancing, *family);
            lookup(expressions, map, Some(VERDICT_REGISTER));
        }
        Statement::UpdateSet(fields, set) => {
            const UPDATE: u32 = 1;
            load(expressions, fields);
            expression(expressions, "dynset", |data| {
                data.put_str(1, set)
                    .put_be32(3, UPDATE)
                    .put_be32(4, REGISTER);
            });
        }
        Statement::Equals(field, value) => {
            load(expressions, &[*field]);
            match value {
                Value::Protocol(protocol) => compare(expressions, EQUAL, &[protocol.number()]),
                Value::Port(port) => compare(expressions, EQUAL, &port.to_be_bytes()),
                Value::Mac(mac) => compare(expressions, EQUAL, &mac.octets()),
                other => compare(
                    expressions,
                    EQUAL,
                    &encode_values(std::slice::from_ref(other)),
                ),
            }
        }
        Statement::SetPort(protocol, field, port) => {
            set_port(expressions, *protocol, *field, *port);
        }
        Statement::DnatPort(port) => {
            const DESTINATION: u32 = 1;
            immediate(expressions, &port.to_be_bytes());
            expression(expressions, "nat", |data| {
                data.put_be32(1, DESTINATION)
                    .put_be32(2, u32::from(family_number(Family::Ip)))
                    .put_be32(5, REGISTER);
            });
        }
        Statement::Snat(address) => {
            const SOURCE: u32 = 0;
            immediate(expressions, &octets(*address));
            rewrite_address(
                expressions,
                SOURCE,
                if address.is_ipv6() {
                    Family::Ip6
                } else {
                    Family::Ip
                },
            );
        }
        Statement::IcmpRedirect(family) => {
            let (protocol, kind) = if *family == Family::Ip6 {
                (ICMP6, 137)
            } else {
                (1, 5)
            };
            load(expressions, &[Field::Protocol]);
            compare(expressions, EQUAL, &[protocol]);
            // The ICMP type is at the same offset.
            load(expressions, &[Field::Icmp6Type]);
            compare(expressions, EQUAL, &[kind]);
        }
        Statement::CtMark { mask, value } => {
            load_ct(expressions, MARK);
            bitwise_and(expressions, &mask.to_ne_bytes());
            compare(expressions, EQUAL, &value.to_ne_bytes());
        }
        Statement::SetCtMark(mark) => {
            immediate(expressions, &mark.to_ne_bytes());
            expression(expressions, "ct", |data| {
                data.put_be32(2, MARK).put_be32(4, REGISTER);
            });
        }
        Statement::SetMark(mark) => {
            immediate(expressions, &mark.to_ne_bytes());
            set_meta(expressions, MARK);
        }
        Statement::RestoreMark => {
            load_ct(expressions, MARK);
            set_meta(expressions, MARK);
        }
        Statement::ClampMss(size) => clamp_mss(expressions, *size),
        Statement::Masquerade => expression(expressions, "masq", |_| {}),
        Statement::Reject(family) => expression(expressions, "reject", |data| {
            const UNREACHABLE: u32 = 0;
            // The code for "port unreachable" in ICMPv6 and in ICMP.
            let port = if *family == Family::Ip6 { 4 } else { 3 };
            data.put_be32(1, UNREACHABLE).put(2, &[port]);
        }),
        Statement::Verdict(verdict) => expression(expressions, "immediate", |data| {
            data.put_be32(1, VERDICT_REGISTER)
                .put_nested(2, |value| put_verdict(value, verdict));
        }),
    }
}

/// The IP protocol number of ICMPv6.
const ICMP6: u8 = 58;

/// Bits of `ct state` and `ct status`.
const ESTABLISHED: u32 = 1 << 1;
const RELATED: u32 = 1 << 2;
const DESTINATION_NAT: u32 = 1 << 5;

/// `NFT_META_MARK` and `NFT_CT_MARK`.
const MARK: u32 = 3;

/// Operators of `cmp`.
const EQUAL: u32 = 0;
const NOT_EQUAL: u32 = 1;

fn expression(expressions: &mut Message, name: &str, content: impl FnOnce(&mut Message)) {
    expressions.put_nested(1, |expression| {
        expression.put_str(1, name).put_nested(2, content);
    });
}

/// Loads the fields into consecutive registers, each aligned to 4 bytes.
fn load(expressions: &mut Message, fields: &[Field]) {
    const LINK: u32 = 0;
    const NETWORK: u32 = 1;
    const TRANSPORT: u32 = 2;
    let mut register = REGISTER;
    for field in fields {
        let kind = match field {
            Field::InInterface => meta(expressions, 6, register, Type::Interface),
            Field::OutInterface => meta(expressions, 7, register, Type::Interface),
            Field::Protocol => meta(expressions, 16, register, Type::Protocol),
            Field::Source => payload(expressions, (NETWORK, 12, 4), register, Type::Address),
            Field::Destination => payload(expressions, (NETWORK, 16, 4), register, Type::Address),
            Field::Source6 => payload(expressions, (NETWORK, 8, 16), register, Type::Address6),
            Field::Destination6 => {
                payload(expressions, (NETWORK, 24, 16), register, Type::Address6)
            }
            Field::Icmp6Type => payload(expressions, (TRANSPORT, 0, 1), register, Type::Icmp6),
            Field::Icmp6Target => {
                payload(expressions, (TRANSPORT, 8, 16), register, Type::Address6)
            }
            Field::SourcePort => payload(expressions, (TRANSPORT, 0, 2), register, Type::Port),
            Field::DestinationPort => payload(expressions, (TRANSPORT, 2, 2), register, Type::Port),
            Field::SourceMac => payload(expressions, (LINK, 6, 6), register, Type::Mac),
            Field::DestinationMac => payload(expressions, (LINK, 0, 6), register, Type::Mac),
            Field::Mark => meta(expressions, MARK, register, Type::Number),
            Field::SocketGroup => meta(expressions, 11, register, Type::Number),
            Field::ArpSourceMac => payload(expressions, (NETWORK, 8, 6), register, Type::Mac),
            Field::ArpSource => payload(expressions, (NETWORK, 14, 4), register, Type::Address),
        };
        register += registers(kind);
    }
}

fn source_address(family: Family) -> (Field, Type) {
    match family {
        Family::Ip6 => (Field::Source6, Type::Address6),
        Family::Ip | Family::Inet | Family::Bridge => (Field::Source, Type::Address),
    }
}

/// Loads the selected bucket into the first register, in native byte order.
fn select_bucket(expressions: &mut Message, balancing: Balancing, family: Family) {
    let (source, address) = source_address(family);
    match balancing {
        Balancing::RoundRobin(buckets) => expression(expressions, "numgen", |data| {
            const INCREMENTAL: u32 = 0;
            data.put_be32(1, REGISTER)
                .put_be32(2, buckets)
                .put_be32(3, INCREMENTAL);
        }),
        Balancing::SourceHash { buckets, seed } => {
            const JENKINS: u32 = 0;
            load(expressions, &[source]);
            expression(expressions, "hash", |data| {
                data.put_be32(1, REGISTER)
                    .put_be32(2, REGISTER)
                    .put_be32(3, length(&[address]))
                    .put_be32(4, buckets)
                    .put_be32(5, seed)
                    .put_be32(7, JENKINS);
            });
        }
    }
}

/// DNAT to the address in the first register and the port that follows it.
fn rewrite_destination(expressions: &mut Message, family: Family) {
    const DESTINATION: u32 = 1;
    let (_, address) = source_address(family);
    expression(expressions, "nat", |data| {
        data.put_be32(1, DESTINATION)
            .put_be32(2, u32::from(family_number(family)))
            .put_be32(3, REGISTER)
            .put_be32(5, REGISTER + registers(address));
    });
}

/// SNAT or DNAT, according to `nat_type`, to the address in the first register.
fn rewrite_address(expressions: &mut Message, nat_type: u32, family: Family) {
    expression(expressions, "nat", |data| {
        data.put_be32(1, nat_type)
            .put_be32(2, u32::from(family_number(family)))
            .put_be32(3, REGISTER);
    });
}

fn immediate(expressions: &mut Message, bytes: &[u8]) {
    expression(expressions, "immediate", |data| {
        data.put_be32(1, REGISTER).put_nested(2, |value| {
            value.put(1, bytes);
        });
    });
}

/// `ether daddr set MAC meta pkttype set host`.
fn deliver_to_host(expressions: &mut Message, mac: [u8; 6]) {
    const LINK: u32 = 0;
    const PACKET_TYPE: u32 = 19;
    const PACKET_HOST: u8 = 0;
    immediate(expressions, &mac);
    expression(expressions, "payload", |data| {
        data.put_be32(5, REGISTER)
            .put_be32(2, LINK)
            .put_be32(3, 0)
            .put_be32(4, 6);
    });
    immediate(expressions, &[PACKET_HOST]);
    set_meta(expressions, PACKET_TYPE);
}

fn set_meta(expressions: &mut Message, key: u32) {
    expression(expressions, "meta", |data| {
        data.put_be32(2, key).put_be32(3, REGISTER);
    });
}

/// `tcp option maxseg size set SIZE`. The kernel never raises it.
fn clamp_mss(expressions: &mut Message, size: u16) {
    const MAXSEG: u8 = 2;
    const TCP_OPTION: u32 = 1;
    immediate(expressions, &size.to_be_bytes());
    expression(expressions, "exthdr", |data| {
        data.put_be32(7, REGISTER)
            .put(2, &[MAXSEG])
            .put_be32(3, 2)
            .put_be32(4, 2)
            .put_be32(6, TCP_OPTION);
    });
}

/// Overwrites a port in the transport header and updates the checksum.
fn set_port(expressions: &mut Message, protocol: Protocol, field: Field, port: u16) {
    const TRANSPORT: u32 = 2;
    const INTERNET_CHECKSUM: u32 = 1;
    let offset = if field == Field::SourcePort { 0 } else { 2 };
    let checksum_offset = match protocol {
        Protocol::Tcp => 16,
        Protocol::Udp => 6,
    };
    immediate(expressions, &port.to_be_bytes());
    expression(expressions, "payload", |data| {
        data.put_be32(5, REGISTER)
            .put_be32(2, TRANSPORT)
            .put_be32(3, offset)
            .put_be32(4, 2)
            .put_be32(6, INTERNET_CHECKSUM)
            .put_be32(7, checksum_offset);
    });
}

fn match_subnet(expressions: &mut Message, field: Field, subnet: &IpNet, operator: u32) {
    load(expressions, &[field]);
    bitwise_and(expressions, &octets(subnet.netmask()));
    compare(expressions, operator, &octets(subnet.network()));
}

fn meta(expressions: &mut Message, key: u32, register: u32, kind: Type) -> Type {
    expression(expressions, "meta", |data| {
        data.put_be32(1, register).put_be32(2, key);
    });
    kind
}

/// `part` is the base header, the offset and the length.
fn payload(expressions: &mut Message, part: (u32, u32, u32), register: u32, kind: Type) -> Type {
    expression(expressions, "payload", |data| {
        data.put_be32(1, register)
            .put_be32(2, part.0)
            .put_be32(3, part.1)
            .put_be32(4, part.2);
    });
    kind
}

fn lookup(expressions: &mut Message, set: &str, destination: Option<u32>) {
    expression(expressions, "lookup", |data| {
        data.put_str(1, set).put_be32(2, REGISTER);
        if let Some(register) = destination {
            data.put_be32(3, register);
        }
    });
}

fn compare(expressions: &mut Message, operator: u32, value: &[u8]) {
    expression(expressions, "cmp", |data| {
        data.put_be32(1, REGISTER)
            .put_be32(2, operator)
            .put_nested(3, |nest| {
                nest.put(1, value);
            });
    });
}

fn bitwise_and(expressions: &mut Message, mask: &[u8]) {
    expression(expressions, "bitwise", |data| {
        data.put_be32(1, REGISTER)
            .put_be32(2, REGISTER)
            .put_be32(3, mask.len() as u32)
            .put_nested(4, |nest| {
                nest.put(1, mask);
            })
            .put_nested(5, |nest| {
                nest.put(1, &vec![0; mask.len()]);
            });
    });
}

fn load_ct(expressions: &mut Message, key: u32) {
    expression(expressions, "ct", |data| {
        data.put_be32(1, REGISTER).put_be32(2, key);
    });
}

/// Masks the conntrack state or status with `bits`, and compares the result with zero.
fn test_ct_bits(expressions: &mut Message, key: u32, bits: u32, operator: u32) {
    load_ct(expressions, key);
    bitwise_and(expressions, &bits.to_ne_bytes());
    compare(expressions, operator, &[0; 4]);
}
