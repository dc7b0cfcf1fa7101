//! Allocates and frees cluster IPs and node ports, in the transaction that writes the object.
//!
//! Each claim is a store key, written on the precondition that it is absent. Two objects therefore never hold
//! the same value, whichever manager writes them, and a value is free as soon as its object is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use bytes::Bytes;
use orc_base::id::random_bytes;
use orc_store::{Change, Consistency, Key, Precondition, Range, Store};
use serde_json::Value;

use crate::local::settings::Settings;
use crate::local::{ip_families, keys};
use orc_kube::Object;
use orc_kube::field::{Causes, Path};
use orc_kube::kind::ObjectKind;
use orc_kube::kinds::SERVICE;
use orc_kube::{Claim, Pool};
use orc_kube::{Reason, Result, Status};

/// Fills in the cluster IPs and node ports that an object needs and does not specify.
pub(crate) async fn assign(
    store: &dyn Store,
    settings: &Settings,
    kind: &ObjectKind,
    object: &mut Object,
    old: Option<&Object>,
) -> Result<()> {
    let had_no_address = object.text(&["spec", "clusterIP"]).is_empty();
    let mut used_by_pool: BTreeMap<Pool, BTreeSet<u64>> = BTreeMap::new();
    for need in (kind.allocation_requests)(object) {
        let used = match used_by_pool.entry(need.pool) {
            std::collections::btree_map::Entry::Occupied(used) => used.into_mut(),
            std::collections::btree_map::Entry::Vacant(free) => {
                free.insert(allocated(store, need.pool).await?)
            }
        };
        let (first, last) = bounds(settings, need.pool);
        let Some(number) = pick(first, last, used) else {
            let message = match need.pool {
                Pool::Addresses => "failed to allocate a serviceIP: range is full",
                Pool::NodePorts => "failed to allocate a nodePort: range is full",
            };
            return Err(
                Status::new(Reason::InternalError, message).with_object(kind, object.name())
            );
        };
        used.insert(number);
        for pointer in &need.pointers {
            set_at_pointer(object, pointer, to_json(need.pool, number));
        }
    }
    if kind == &SERVICE && object.at(&["spec"]).is_some() {
        ip_families::assign(settings, object, old, had_no_address)?;
    }
    Ok(())
}

/// The preconditions and changes that update an object's claims. Fails with 422 if another object holds one.
pub(crate) async fn claim_changes(
    store: &dyn Store,
    settings: &Settings,
    kind: &ObjectKind,
    old: Option<&Object>,
    new: Option<&Object>,
) -> Result<(Vec<Precondition>, Vec<Change>)> {
    let held = old.map(kind.claims).unwrap_or_default();
    let requested = new.map(kind.claims).unwrap_or_default();
    let (mut preconditions, mut changes) = (Vec::new(), Vec::new());
    let mut causes = Causes::default();
    let owner = new
        .or(old)
        .map(|object| format!("{}/{}", object.namespace(), object.name()));
    let mut seen = BTreeSet::new();
    for claim in &requested {
        let same = |other: &Claim| other.pool == claim.pool && other.value == claim.value;
        if held.iter().any(same) || !seen.insert((claim.pool, claim.value.clone())) {
            continue;
        }
        let key = keys::claim(claim.pool, &claim.value)?;
        match check_claim(store, settings, claim, &key).await? {
            Some(message) => causes.invalid(&Path::new(&claim.field), claim_value(claim), &message),
            None => {
                preconditions.push(Precondition::Absent(key.clone()));
                let owner = owner.clone().unwrap_or_default();
                changes.push(Change::Put(key, Bytes::from(owner)));
            }
        }
    }
    if !causes.is_empty() {
        let name = new.map(Object::name).unwrap_or_default();
        return Err(Status::invalid(kind, name, causes));
    }
    let mut freed = BTreeSet::new();
    for claim in held {
        let same = |other: &Claim| other.pool == claim.pool && other.value == claim.value;
        let key = keys::claim(claim.pool, &claim.value)?;
        if !requested.iter().any(same) && freed.insert(key.clone()) {
            changes.push(Change::Remove(key));
        }
    }
    Ok((preconditions, changes))
}

async fn check_claim(
    store: &dyn Store,
    settings: &Settings,
    claim: &Claim,
    key: &Key,
) -> Result<Option<String>> {
    if !is_requestable(settings, claim) {
        return Ok(Some(match claim.pool {
            Pool::Addresses => format!(
                "failed to allocate IP {}: the provided IP ({}) is not in the valid range. The range of valid IPs is {}",
                claim.value, claim.value, settings.service_network
            ),
            Pool::NodePorts => {
                "provided port is reserved for use by the cluster's nodes".to_owned()
            }
        }));
    }
    let used = store.get(key, Consistency::Latest).await?.entry.is_some();
    Ok(used.then(|| match claim.pool {
        Pool::Addresses => format!(
            "failed to allocate IP {}: provided IP is already allocated",
            claim.value
        ),
        Pool::NodePorts => "provided port is already allocated".to_owned(),
    }))
}

/// Whether an object may request this value explicitly. As in Swarm, any node port is allowed except the
/// cluster's own.
fn is_requestable(settings: &Settings, claim: &Claim) -> bool {
    let number = parse_number(claim.pool, &claim.value);
    match claim.pool {
        Pool::Addresses => {
            let (first, last) = bounds(settings, claim.pool);
            number.is_some_and(|number| (first..=last).contains(&number))
        }
        Pool::NodePorts => {
            number.is_some_and(|number| !settings.reserved_ports.map(u64::from).contains(&number))
        }
    }
}

fn claim_value(claim: &Claim) -> Value {
    match claim.pool {
        Pool::Addresses => vec![claim.value.clone()].into(),
        Pool::NodePorts => claim.value.parse::<u64>().unwrap_or_default().into(),
    }
}

/// The inclusive range for automatic allocation. For addresses, it excludes the network and broadcast
/// addresses.
fn bounds(settings: &Settings, pool: Pool) -> (u64, u64) {
    match pool {
        Pool::NodePorts => (settings.node_ports.0.into(), settings.node_ports.1.into()),
        Pool::Addresses => {
            let subnet = settings.service_network;
            let number = |address: Ipv4Addr| u64::from(address.to_bits());
            (number(subnet.first_host()), number(subnet.last()) - 1)
        }
    }
}

async fn allocated(store: &dyn Store, pool: Pool) -> Result<BTreeSet<u64>> {
    let prefix = keys::pool_prefix(pool);
    let range = Range {
        prefix: prefix.clone(),
        ..Range::default()
    };
    let listing = store.list(&range, Consistency::Latest).await?;
    let value = |key: &Key| parse_number(pool, key.as_str().strip_prefix(&prefix)?);
    Ok(listing
        .entries
        .iter()
        .filter_map(|entry| value(&entry.key))
        .collect())
}

fn parse_number(pool: Pool, value: &str) -> Option<u64> {
    match pool {
        Pool::Addresses => Some(value.parse::<Ipv4Addr>().ok()?.to_bits().into()),
        Pool::NodePorts => Some(value.parse::<u16>().ok()?.into()),
    }
}

fn to_json(pool: Pool, number: u64) -> Value {
    match pool {
        Pool::Addresses => {
            let bits = u32::try_from(number).unwrap_or_default();
            Ipv4Addr::from_bits(bits).to_string().into()
        }
        Pool::NodePorts => number.into(),
    }
}

/// Picks a free number from a random start, so that a freed value is unlikely to be reused immediately.
fn pick(first: u64, last: u64, used: &BTreeSet<u64>) -> Option<u64> {
    let size = last.checked_sub(first)? + 1;
    let start = u64::from_le_bytes(random_bytes::<8>()) % size;
    (0..size)
        .map(|step| first + (start + step) % size)
        .find(|number| !used.contains(number))
}

fn set_at_pointer(object: &mut Object, pointer: &str, value: Value) {
    let path: Vec<&str> = pointer.split('/').skip(1).collect();
    let Some((last, parents)) = path.split_last() else {
        return;
    };
    let mut root = Value::Object(std::mem::take(object.as_map_mut()));
    let parent = parents
        .iter()
        .try_fold(&mut root, |value, name| match value {
            Value::Array(items) => items.get_mut(name.parse::<usize>().ok()?),
            value => value.get_mut(*name),
        });
    if let Some(Value::Object(map)) = parent {
        // A trailing `[]` means that the value is wrapped in a list.
        match last.strip_suffix("[]") {
            Some(name) => map.insert(name.to_owned(), vec![value].into()),
            None => map.insert(last.replace("~1", "/"), value),
        };
    }
    if let Value::Object(map) = root {
        *object.as_map_mut() = map;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_a_free_number() {
        let used = [1, 2, 4].into();
        assert_eq!(pick(1, 4, &used), Some(3));
        assert_eq!(pick(1, 2, &used), None);
        let (first, last) = bounds(&Settings::default(), Pool::Addresses);
        assert_eq!(to_json(Pool::Addresses, first), "10.96.0.1");
        assert_eq!(to_json(Pool::Addresses, last), "10.96.255.254");
    }
}
