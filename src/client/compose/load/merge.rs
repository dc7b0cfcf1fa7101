//! Merges two trees in long syntax according to the merge rules in `spec.rs`.

use std::collections::HashMap;

use crate::spec::{Field, Merge, Shape, find};
use crate::yaml::node::{Entry, Map, MergeMode, Node, Value};

/// Merges `later` on top of `earlier`. `!reset` and `!override` marks are kept, so that the result can be
/// merged onto a third tree.
pub(crate) fn merge(earlier: Node, later: Node, shape: &'static Shape) -> Node {
    merge_with_rule(earlier, later, shape, &Merge::Deep)
}

/// Removes nodes tagged `!reset` and deduplicates list items.
pub(crate) fn finalize(mut node: Node, shape: &'static Shape) -> Node {
    finalize_in_place(&mut node, shape, &Merge::Deep);
    node
}

fn merge_with_rule(earlier: Node, later: Node, shape: &'static Shape, rule: &Merge) -> Node {
    if later.merge_mode != MergeMode::Merge {
        return later;
    }
    if earlier.merge_mode == MergeMode::Reset {
        return later;
    }
    match rule {
        Merge::Replace => return later,
        Merge::Driver if drivers_differ(&earlier, &later) => return later,
        _ => {}
    }
    if later.is_null() {
        return earlier;
    }
    let (mark, span) = (earlier.merge_mode, later.span.clone());
    let value = match (earlier.value, later.value) {
        (Value::Map(old), Value::Map(new)) => Value::Map(merge_maps(old, new, shape, rule)),
        (Value::List(mut old), Value::List(new)) => {
            old.extend(new);
            Value::List(match rule {
                Merge::Unique(key_of) => dedup_by_key(old, *key_of, None),
                Merge::Keyed(key_of) => dedup_by_key(old, *key_of, item_shape(shape)),
                _ => old,
            })
        }
        (_, new) => new,
    };
    Node {
        value,
        span,
        merge_mode: mark,
    }
}

fn merge_maps(mut old: Map, new: Map, shape: &'static Shape, rule: &Merge) -> Map {
    for (key, entry) in new {
        let merged = match old.remove(&key) {
            None => entry,
            Some(_) if matches!(rule, Merge::Pairs) => entry,
            Some(before) => {
                let (shape, rule) = child_schema(shape, &key);
                Entry {
                    key: entry.key,
                    node: merge_with_rule(before.node, entry.node, shape, rule),
                }
            }
        };
        old.put(key, merged);
    }
    old
}

fn drivers_differ(earlier: &Node, later: &Node) -> bool {
    let driver = |node: &Node| node.get("driver").and_then(Node::scalar);
    match (driver(earlier), driver(later)) {
        (Some(earlier), Some(later)) => earlier != later,
        _ => false,
    }
}

/// Deduplicates items by key. A later item takes the position of the earlier one; it is merged into it if
/// `shape` is given, and replaces it otherwise.
fn dedup_by_key(
    items: Vec<Node>,
    key_of: fn(&Node) -> String,
    shape: Option<&'static Shape>,
) -> Vec<Node> {
    let mut positions = HashMap::with_capacity(items.len());
    let mut out: Vec<Node> = Vec::with_capacity(items.len());
    for item in items {
        match positions.get(&key_of(&item)) {
            Some(slot) => {
                let slot: &mut Node = &mut out[*slot];
                *slot = match shape {
                    Some(shape) => merge(std::mem::take(slot), item, shape),
                    None => item,
                };
            }
            None => {
                positions.insert(key_of(&item), out.len());
                out.push(item);
            }
        }
    }
    out
}

/// Returns the shape and merge rule of `key` within `shape`.
fn child_schema(shape: &'static Shape, key: &str) -> (&'static Shape, &'static Merge) {
    match shape {
        Shape::Object(fields) => match find(fields, key) {
            Some(Field { shape, merge, .. }) => (shape, merge),
            None => (&Shape::Any, &Merge::Deep),
        },
        Shape::Dict(shape) | Shape::Named(shape) => (shape, &Merge::Deep),
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            child_schema(shape, key)
        }
        _ => (&Shape::Any, &Merge::Deep),
    }
}

fn item_shape(shape: &'static Shape) -> Option<&'static Shape> {
    match shape {
        Shape::List(item) | Shape::Expand(_, item) => Some(item),
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            item_shape(shape)
        }
        _ => None,
    }
}

fn finalize_in_place(node: &mut Node, shape: &'static Shape, rule: &Merge) {
    node.merge_mode = MergeMode::Merge;
    match &mut node.value {
        Value::Map(map) => {
            map.retain(|_, entry| entry.node.merge_mode != MergeMode::Reset);
            for (key, entry) in map.iter_mut() {
                let (shape, rule) = child_schema(shape, key);
                finalize_in_place(&mut entry.node, shape, rule);
            }
        }
        Value::List(items) => {
            items.retain(|item| item.merge_mode != MergeMode::Reset);
            for item in items.iter_mut() {
                finalize_in_place(item, item_shape(shape).unwrap_or(&Shape::Any), &Merge::Deep);
            }
            match rule {
                Merge::Unique(key_of) => {
                    *items = dedup_by_key(std::mem::take(items), *key_of, None);
                }
                Merge::Keyed(key_of) => {
                    *items = dedup_by_key(std::mem::take(items), *key_of, item_shape(shape));
                }
                _ => {}
            }
        }
        _ => {}
    }
}
