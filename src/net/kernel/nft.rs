//! Encodes a ruleset as netlink messages and applies it in one nftables transaction.
//!
//! Updates are atomic: packets see either all the old rules or all the new ones, and a rejected ruleset
//! leaves the old one in place. The encoding matches that of the `nft` tool byte for byte. Attribute numbers
//! are from `linux/netfilter/nf_tables.h`.

mod delta;

use std::collections::HashMap;
use std::net::IpAddr;

use ipnet::IpNet;
use orc_base::{Error, Kind, Result};
use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;

use crate::firewall::ruleset::{
    Balancing, Chain, Elements, EtherType, Family, Field, HookKind, MapValueType, Ruleset, Set,
    Statement, Table, Type, Value, Verdict,
};
use crate::kernel::netlink::{ACK, CREATE, Message, Request, Socket};
use crate::model::Protocol;

/// `NFNL_SUBSYS_NFTABLES`, the upper half of a message's type.
pub(crate) const SUBSYSTEM: u16 = 10 << 8;
const NEW_TABLE: u16 = SUBSYSTEM;
const DELETE_TABLE: u16 = SUBSYSTEM | 2;
const NEW_CHAIN: u16 = SUBSYSTEM | 3;
pub(crate) const NEW_RULE: u16 = SUBSYSTEM | 6;
const NEW_SET: u16 = SUBSYSTEM | 9;
const NEW_ELEMENTS: u16 = SUBSYSTEM | 12;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// Rules are added at the end, `NLM_F_APPEND`.
pub(crate) const APPEND: u16 = 0x800;

/// The first of the sixteen 4-byte registers, `NFT_REG32_00`.
const REGISTER: u32 = 8;
/// `NFT_REG_VERDICT`.
const VERDICT_REGISTER: u32 = 0;
/// `NFT_DATA_VERDICT`: the type of a map's values that are verdicts.
const VERDICT_TYPE: u32 = 0xffff_ff00;
/// Elements in one message: an attribute holds less than 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 256;
/// Socket buffer space per request, including the kernel's accounting overhead.
const BYTES_PER_REQUEST: usize = 32 << 10;
const MAX_BUFFER_BYTES: usize = 64 << 20;

/// The families of orc's tables, in the order in which they are applied.
const FAMILIES: [Family; 3] = [Family::Ip, Family::Ip6, Family::Bridge];

/// An nftables connection, bound to the namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct Nft {
    socket: Socket,
    /// The last ruleset applied by [`Nft::update`], by table name.
    applied: HashMap<String, Ruleset>,
}

impl Nft {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self {
            socket: Socket::open(Some(NETFILTER), 0)?,
            applied: HashMap::new(),
        })
    }

    /// The netlink port ID, by which [`crate::kernel::watch`] recognizes orc's own changes.
    pub(crate) fn port(&self) -> u32 {
        self.socket.port()
    }

    /// Replaces the tables named `table` in all families with those of `ruleset`. Fails with
    /// [`Kind::Unsupported`] if `ruleset` uses a family that this kernel lacks.
    pub(crate) fn replace(&mut self, table: &str, ruleset: &Ruleset) -> Result<()> {
        self.applied.remove(table);
        let needed: Vec<Family> = ruleset.tables.iter().map(|table| table.family).collect();
        self.transact(table, ruleset, &FAMILIES)
            .or_else(|failure| match is_unsupported(failure.0) {
                // A family that the kernel lacks has no table to delete, so retry with only the needed ones.
                true if needed != FAMILIES => self.transact(table, ruleset, &needed),
                _ => Err(failure),
            })
            .map_err(|(errno, description)| {
                let error = Error::from(errno)
                    .within(description)
                    .within("apply firewall rules");
                match is_unsupported(errno) {
                    true => error.with_kind(Kind::Unsupported),
                    false => error,
                }
            })
    }

    /// Like [`Nft::replace`], but sends only the difference from the last update if possible.
    pub(crate) fn update(&mut self, table: &str, ruleset: Ruleset) -> Result<()> {
        let before = self.applied.remove(table);
        if !before.is_some_and(|before| self.try_apply_diff(&before, &ruleset)) {
            self.replace(table, &ruleset)?;
        }
        self.applied.insert(table.to_owned(), ruleset);
        Ok(())
    }

    /// Replaces one part of an updated table with another. If this returns false, nothing has changed.
    pub(crate) fn try_patch(&mut self, table: &str, [before, after]: &[Ruleset; 2]) -> bool {
        let patched = self.applied.contains_key(table) && self.try_apply_diff(before, after);
        if let Some(whole) = self.applied.get_mut(table).filter(|_| patched) {
            for ((whole, before), after) in whole
                .tables
                .iter_mut()
                .zip(&before.tables)
                .zip(&after.tables)
            {
                delta::patch(whole, before, after);
            }
        }
        patched
    }

    /// Makes the next update of each table replace it, as another program may have changed it.
    pub(crate) fn invalidate_cache(&mut self) {
        self.applied.clear();
    }

    /// Applies the difference between two rulesets. If this returns false, nothing has changed.
    pub(crate) fn try_apply_diff(&mut self, before: &Ruleset, after: &Ruleset) -> bool {
        delta::requests(before, after).is_some_and(|requests| {
            self.commit(requests)
                .inspect_err(|error| tracing::debug!(%error, "change firewall rules in place"))
                .is_ok()
        })
    }

    pub(crate) fn dump(&mut self, request: &Message) -> Result<Vec<Vec<u8>>> {
        self.socket.dump(request)
    }

    /// Applies all of the requests or none.
    pub(crate) fn commit(&mut self, requests: Vec<Request>) -> Result<()> {
        self.batch(requests)
            .map_err(|(errno, description)| Error::from(errno).within(description))
    }

    pub(crate) fn has_table(&mut self, family: Family, table: &str) -> Result<bool> {
        let mut message = message(SUBSYSTEM | 1, 0, family_number(family), 0);
        message.put_str(1, table);
        Ok(self.socket.get(message)?.is_some())
    }

    fn transact(
        &mut self,
        table: &str,
        ruleset: &Ruleset,
        families: &[Family],
    ) -> Result<(), (Errno, String)> {
        self.batch(requests(table, ruleset, families))
    }

    fn batch(&mut self, mut requests: Vec<Request>) -> Result<(), (Errno, String)> {
        let Some(last) = requests.last_mut() else {
            return Ok(());
        };
        last.add_flags(ACK);
        requests.insert(0, Request::new("begin", message(BATCH_BEGIN, 0, 0, 10)));
        requests.push(Request::new("end", message(BATCH_END, 0, 0, 10)));
        let buffer_bytes = requests.len().saturating_mul(BYTES_PER_REQUEST);
        self.socket
            .set_buffer_size(buffer_bytes.clamp(1 << 20, MAX_BUFFER_BYTES));
        self.socket.transaction(requests)
    }
}

fn is_unsupported(errno: Errno) -> bool {
    matches!(errno, Errno::AFNOSUPPORT | Errno::OPNOTSUPP)
}

fn requests(table: &str, ruleset: &Ruleset, families: &[Family]) -> Vec<Request> {
    let mut out = Vec::new();
    for family in families {
        // Create the table first, so that the deletion cannot fail.
        out.push(table_request(NEW_TABLE, CREATE, *family, table));
        out.push(table_request(DELETE_TABLE, 0, *family, table));
    }
    for table in &ruleset.tables {
        add_table(table, &mut out);
    }
    out
}

/// Starts a message with its `nfgenmsg` header: family, version and resource ID.
pub(crate) fn message(kind: u16, flags: u16, family: u8, resource: u16) -> Message {
    let [high, low] = resource.to_be_bytes();
    Message::new(kind, flags).family_header(&[family, 0, high, low])
}

pub(crate) fn family_number(family: Family) -> u8 {
    match family {
        Family::Inet => 1,
        Family::Ip => 2,
        Family::Ip6 => 10,
        Family::Bridge => 7,
    }
}

fn table_request(kind: u16, flags: u16, family: Family, table: &str) -> Request {
    let mut message = message(kind, flags, family_number(family), 0);
    message.put_str(1, table);
    Request::new(format!("table {family} {table}"), message)
}

fn add_table(table: &Table, out: &mut Vec<Request>) {
    out.push(table_request(NEW_TABLE, CREATE, table.family, &table.name));
    // Chains come first, because maps and rules jump to them. Sets come before the rules that use them.
    for chain in &table.chains {
        out.push(chain_request(table, chain));
    }
    for (index, set) in table.sets.iter().enumerate() {
        out.push(set_request(table, set, index as u32 + 1));
        element_requests(NEW_ELEMENTS, table, set, &encode(&set.elements), out);
    }
    for chain in &table.chains {
        for rule in &chain.rules {
            out.push(rule_request(table, chain, rule));
        }
    }
}

fn chain_request(table: &Table, chain: &Chain) -> Request {
    let mut message = message(NEW_CHAIN, CREATE, family_number(table.family), 0);
    message.put_str(1, &table.name).put_str(3, &chain.name);
    if let Some(hook) = chain.hook {
        let kind = match hook.kind {
            HookKind::Filter => "filter",
            HookKind::Nat => "nat",
        };
        message
            .put_nested(4, |nest| {
                nest.put_be32(1, hook.point as u32)
                    .put_be32(2, hook.priority.cast_unsigned());
            })
            .put_str(7, kind);
    }
    Request::new(format!("chain {}", chain.name), message)
}

fn set_request(table: &Table, set: &Set, id: u32) -> Request {
    const INTERVAL: u32 = 0x4;
    const MAP: u32 = 0x8;
    const TIMEOUT: u32 = 0x10;
    const EVAL: u32 = 0x20;
    let flags = match set.elements {
        Elements::Expiring { .. } => TIMEOUT | EVAL,
        Elements::Subnets(_) => INTERVAL,
        _ => 0,
    };
    let map = if set.to.is_some() { MAP } else { 0 };
    let mut message = message(NEW_SET, CREATE, family_number(table.family), 0);
    message
        .put_str(1, &table.name)
        .put_str(2, &set.name)
        .put_be32(3, flags | map)
        .put_be32(4, type_id(&set.key))
        .put_be32(5, length(&set.key))
        .put_be32(10, id);
    if let Elements::Expiring { seconds } = set.elements {
        message.put(11, &(u64::from(seconds) * 1000).to_be_bytes());
    }
    if set.key == [Type::Interface] {
        // Only affects `nft list`: the key is in native byte order, but nft assumes network order without
        // `NFTNL_UDATA_SET_KEYBYTEORDER`.
        message.put(13, &[0, 4, 1, 0, 0, 0]);
    }
    match &set.to {
        None => {}
        Some(MapValueType::Verdict) => {
            message.put_be32(6, VERDICT_TYPE);
        }
        Some(MapValueType::Data(types)) => {
            message
                .put_be32(6, type_id(types))
                .put_be32(7, length(types));
        }
    }
    Request::new(format!("set {}", set.name), message)
}

/// The data type IDs of `nft`. A concatenation packs them in six bits each.
fn type_id(types: &[Type]) -> u32 {
    types.iter().fold(0, |number, kind| {
        let id = match kind {
            Type::Address => 7,
            Type::Address6 => 8,
            Type::Icmp6 => 29,
            Type::Mac => 9,
            Type::Protocol => 12,
            Type::Port => 13,
            Type::Interface => 41,
            Type::Number => 4,
        };
        number << 6 | id
    })
}

/// The length in bytes, with each part padded to whole registers.
fn length(types: &[Type]) -> u32 {
    types.iter().copied().map(registers).sum::<u32>() * 4
}

fn registers(kind: Type) -> u32 {
    match kind {
        Type::Interface | Type::Address6 => 4,
        Type::Mac => 2,
        Type::Address | Type::Protocol | Type::Port | Type::Icmp6 | Type::Number => 1,
    }
}

fn element_requests(
    kind: u16,
    table: &Table,
    set: &Set,
    elements: &[Element<'_>],
    out: &mut Vec<Request>,
) {
    let flags = if kind == NEW_ELEMENTS { CREATE } else { 0 };
    for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
        let mut message = message(kind, flags, family_number(table.family), 0);
        message
            .put_str(1, &table.name)
            .put_str(2, &set.name)
            .put_nested(3, |expressions| {
                for element in chunk {
                    expressions.put_nested(1, |nest| put_element(nest, element));
                }
            });
        out.push(Request::new(format!("elements of {}", set.name), message));
    }
}

/// A set element in the kernel's encoding.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Element<'a> {
    key: Vec<u8>,
    ends_interval: bool,
    value: Option<ElementValue<'a>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum ElementValue<'a> {
    Data(Vec<u8>),
    Verdict(&'a Verdict),
}

fn encode(elements: &Elements) -> Vec<Element<'_>> {
    let element = |key: &[Value], value| Element {
        key: encode_values(key),
        ends_interval: false,
        value,
    };
    match elements {
        Elements::Keys(keys) => keys.iter().map(|key| element(key, None)).collect(),
        Elements::Subnets(subnets) => intervals(subnets),
        Elements::Expiring { .. } => Vec::new(),
        Elements::Verdicts(pairs) => pairs
            .iter()
            .map(|(key, verdict)| element(key, Some(ElementValue::Verdict(verdict))))
            .collect(),
        Elements::Data(pairs) => pairs
            .iter()
            .map(|(key, value)| element(key, Some(ElementValue::Data(encode_values(value)))))
            .collect(),
    }
}

/// Encodes each subnet as a start element and an exclusive end element. A subnet that includes the highest
/// address has no end.
fn intervals(subnets: &[IpNet]) -> Vec<Element<'static>> {
    let at = |key: IpAddr, ends_interval| Element {
        key: octets(key),
        ends_interval,
        value: None,
    };
    let mut out = Vec::new();
    for subnet in subnets {
        out.push(at(subnet.network(), false));
        if let Some(end) = next_address(subnet.broadcast()) {
            out.push(at(end, true));
        }
    }
    out
}

fn next_address(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(address) => Some(IpAddr::V4(address.to_bits().checked_add(1)?.into())),
        IpAddr::V6(address) => Some(IpAddr::V6(address.to_bits().checked_add(1)?.into())),
    }
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

fn put_element(nest: &mut Message, element: &Element<'_>) {
    nest.put_nested(1, |key| {
        key.put(1, &element.key);
    });
    match &element.value {
        None => {}
        Some(ElementValue::Data(value)) => {
            nest.put_nested(2, |data| {
                data.put(1, value);
            });
        }
        Some(ElementValue::Verdict(verdict)) => {
            nest.put_nested(2, |data| put_verdict(data, verdict));
        }
    }
    if element.ends_interval {
        nest.put_be32(3, 1);
    }
}

fn put_verdict(data: &mut Message, verdict: &Verdict) {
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

fn encode_values(values: &[Value]) -> Vec<u8> {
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
fn encode_ifname(name: &str) -> [u8; 16] {
    let mut bytes = [0; 16];
    for (to, from) in bytes[..15].iter_mut().zip(name.bytes()) {
        *to = from;
    }
    bytes
}

fn rule_request(table: &Table, chain: &Chain, rule: &[Statement]) -> Request {
    let mut message = message(NEW_RULE, CREATE | APPEND, family_number(table.family), 0);
    message
        .put_str(1, &table.name)
        .put_str(2, &chain.name)
        .put_nested(4, |expressions| {
            for statement in rule {
                put_statement(expressions, statement);
            }
        });
    Request::new(format!("rule in chain {}", chain.name), message)
}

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
