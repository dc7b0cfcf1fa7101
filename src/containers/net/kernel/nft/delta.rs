//! Computes the requests that turn one ruleset into another, so that the cost of an update is proportional to
//! the change.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::firewall::ruleset::{Chain, Elements, Ruleset, Set, Table, Value};
use crate::kernel::netlink::Request;
use crate::kernel::nft::{
    Element, NEW_ELEMENTS, SUBSYSTEM, chain_request, element_requests, encode, family_number,
    message, rule_request, set_request,
};

/// Each is a message type, and the attribute that names the chain or set.
const DELETE_CHAIN: (u16, u16) = (SUBSYSTEM | 5, 3);
const DELETE_RULES: (u16, u16) = (SUBSYSTEM | 8, 2);
const DELETE_SET: (u16, u16) = (SUBSYSTEM | 11, 2);
const DELETE_ELEMENTS: u16 = SUBSYSTEM | 14;

/// Returns `None` if the tables must be replaced instead, because the list of tables, a hook, a set's type or
/// an interval set differs.
pub(super) fn requests(before: &Ruleset, after: &Ruleset) -> Option<Vec<Request>> {
    let family = |table: &Table| table.family;
    if !before
        .tables
        .iter()
        .map(family)
        .eq(after.tables.iter().map(family))
    {
        return None;
    }
    let mut out = Vec::new();
    for (before, after) in before.tables.iter().zip(&after.tables) {
        diff_table(before, after, &mut out)?;
    }
    Some(out)
}

/// Creates each object before the first reference to it, and deletes it after the last.
fn diff_table(before: &Table, table: &Table, out: &mut Vec<Request>) -> Option<()> {
    let delete = |(kind, attribute), name: &str| {
        let mut message = message(kind, 0, family_number(table.family), 0);
        message.put_str(1, &table.name).put_str(attribute, name);
        Request::new(format!("delete {name}"), message)
    };
    let mut chains: HashMap<&str, &Chain> = before
        .chains
        .iter()
        .map(|chain| (&*chain.name, chain))
        .collect();
    let mut sets: HashMap<&str, &Set> = before.sets.iter().map(|set| (&*set.name, set)).collect();
    let mut rules = Vec::new();
    for chain in &table.chains {
        match chains.remove(&*chain.name) {
            Some(old) if old == chain => continue,
            Some(old) if old.hook != chain.hook => return None,
            Some(_) => out.push(delete(DELETE_RULES, &chain.name)),
            None => out.push(chain_request(table, chain)),
        }
        rules.extend(
            chain
                .rules
                .iter()
                .map(|rule| rule_request(table, chain, rule)),
        );
    }
    for (set, id) in table.sets.iter().zip(1..) {
        let old = match sets.remove(&*set.name) {
            Some(old) if old == set => continue,
            Some(old) if (&old.key, &old.to) != (&set.key, &set.to) => return None,
            Some(_) if matches!(set.elements, Elements::Subnets(_)) => return None,
            Some(old) => encode(&old.elements),
            None => {
                out.push(set_request(table, set, id));
                Vec::new()
            }
        };
        let new = encode(&set.elements);
        let mut removed = difference(&old, &new);
        for element in &mut removed {
            element.value = None;
        }
        element_requests(DELETE_ELEMENTS, table, set, &removed, out);
        element_requests(NEW_ELEMENTS, table, set, &difference(&new, &old), out);
    }
    out.extend(rules);
    out.extend(chains.keys().map(|name| delete(DELETE_RULES, name)));
    out.extend(sets.keys().map(|name| delete(DELETE_SET, name)));
    out.extend(chains.keys().map(|name| delete(DELETE_CHAIN, name)));
    Some(())
}

/// The elements of `all` that are not in `others`, in order and deduplicated.
fn difference<'a>(all: &[Element<'a>], others: &[Element<'a>]) -> Vec<Element<'a>> {
    let mut seen: HashSet<_> = others.iter().collect();
    all.iter()
        .filter(|element| seen.insert(*element))
        .cloned()
        .collect()
}

/// Applies the change from `before` to `after` to the cached table `cached`, as [`requests`] does to the
/// kernel's table.
pub(super) fn patch(cached: &mut Table, before: &Table, after: &Table) {
    let replace = |existing: &mut Chain, _: &Chain, new: &Chain| existing.clone_from(new);
    patch_named(
        &mut cached.chains,
        [&before.chains, &after.chains],
        |chain| &chain.name,
        replace,
    );
    patch_named(
        &mut cached.sets,
        [&before.sets, &after.sets],
        |set| &set.name,
        patch_set,
    );
}

fn patch_named<T: Clone + PartialEq>(
    all: &mut Vec<T>,
    [before, after]: [&[T]; 2],
    name: fn(&T) -> &str,
    change: fn(&mut T, &T, &T),
) {
    let mut removed: BTreeMap<_, _> = before.iter().map(|old| (name(old), old)).collect();
    for new in after {
        match removed.remove(name(new)) {
            None => all.push(new.clone()),
            Some(old) if old == new => {}
            Some(old) => {
                if let Some(existing) = all.iter_mut().find(|existing| name(existing) == name(new))
                {
                    change(existing, old, new);
                }
            }
        }
    }
    if !removed.is_empty() {
        all.retain(|existing| !removed.contains_key(name(existing)));
    }
}

fn patch_set(cached: &mut Set, before: &Set, after: &Set) {
    use Elements::{Data, Keys, Verdicts};
    fn replace<T: Clone>(all: &mut Vec<T>, old: &[T], new: &[T], key: fn(&T) -> &[Value]) {
        let old: BTreeSet<_> = old.iter().map(key).collect();
        all.retain(|element| !old.contains(key(element)));
        all.extend_from_slice(new);
    }
    match (&mut cached.elements, &before.elements, &after.elements) {
        (Keys(all), Keys(old), Keys(new)) => replace(all, old, new, |key| key),
        (Verdicts(all), Verdicts(old), Verdicts(new)) => replace(all, old, new, |(key, _)| key),
        (Data(all), Data(old), Data(new)) => replace(all, old, new, |(key, _)| key),
        // `requests` never produces any other kind of change.
        _ => {}
    }
}
