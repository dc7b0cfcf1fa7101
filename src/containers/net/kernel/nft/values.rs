//! Encodes the values that both sets and expressions contain.

use std::net::IpAddr;

use crate::firewall::ruleset::{Family, Type, Value, Verdict};
use crate::kernel::netlink::Message;

pub(crate) fn family_number(family: Family) -> u8 {
    match family {
        Family::Inet => 1,
        Family::Ip => 2,
        Family::Ip6 => 10,
        Family::Bridge => 7,
    }
}

/// The length in bytes, with each part padded to whole registers.
pub(super) fn length(types: &[Type]) -> u32 {
    types.iter().copied().map(registers).sum::<u32>() * 4
}

pub(super) fn registers(kind: Type) -> u32 {
    match kind {
        Type::Interface | Type::Address6 => 4,
        Type::Mac => 2,
        Type::Address | Type::Protocol | Type::Port | Type::Icmp6 | Type::Number => 1,
    }
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

pub(super) fn put_verdict(data: &mut Message, verdict: &Verdict) {
    let (code, chain) = match verdict {
        Verdict::Drop => (0_i32, None),
        Verdict::Accept => (1, None),
        Verdict::Jump(chain) => (-3, Some(chain)),
        Verdict::Goto(chain) => (-4, Some(chain)),
    };
    data.put_nested(2, |verdict| {
        verdict.put_be32(1, code.cast_unsigned());
        if let Some(chain) = chain {
            verdict.put_str(2, chain);
        }
    });
}

pub(super) fn encode_values(values: &[Value]) -> Vec<u8> {
    let mut out = Vec::new();
    for value in values {
        match value {
            Value::Interface(name) => out.extend_from_slice(&encode_ifname(name)),
            Value::Address(address) => out.extend_from_slice(&octets(*address)),
            Value::Icmp6(message) => out.push(*message as u8),
            Value::Mac(mac) => out.extend_from_slice(&mac.octets()),
            Value::Protocol(protocol) => out.push(protocol.number()),
            Value::Port(port) => out.extend_from_slice(&port.to_be_bytes()),
            Value::Number(number) => out.extend_from_slice(&number.to_ne_bytes()),
        }
        out.resize(out.len().next_multiple_of(4), 0);
    }
    out
}

/// Pads a name with NULs to `IFNAMSIZ` bytes.
pub(super) fn encode_ifname(name: &str) -> [u8; 16] {
    let mut bytes = [0; 16];
    for (to, from) in bytes[..15].iter_mut().zip(name.bytes()) {
        *to = from;
    }
    bytes
}
