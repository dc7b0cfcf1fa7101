//! Encodes a ruleset as netlink messages and applies it in one nftables transaction.
//!
//! Updates are atomic: packets see either all the old rules or all the new ones, and a rejected ruleset
//! leaves the old one in place. The encoding matches that of the `nft` tool byte for byte. Attribute numbers
//! are from `linux/netfilter/nf_tables.h`.

mod delta;
mod expression;
mod values;

use std::collections::HashMap;
use std::net::IpAddr;

use ipnet::IpNet;
use orc_base::{Error, Kind, Result};
use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;

use crate::firewall::ruleset::{
    Chain, Elements, Family, HookKind, MapValueType, Ruleset, Set, Statement, Table, Type, Value,
    Verdict,
};
use crate::kernel::netlink::{ACK, CREATE, Message, Request, Socket};
pub(crate) use crate::kernel::nft::expression::put_statement;
use crate::kernel::nft::values::{encode_values, length, put_verdict};
pub(crate) use crate::kernel::nft::values::{family_number, octets};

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
