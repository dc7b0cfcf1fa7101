//! Schema-aware operations on values: listing fields, comparing, merging and removing fields.
//!
//! The rules follow `sigs.k8s.io/structured-merge-diff`: a scalar, an atomic list and an atomic map are each
//! one field, and the items of other lists are identified by their keys.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::patch::fields::FieldSet;
use orc_kube::schema::{Definition, MergeStrategy, Shape, Shapes, shapes};

/// The fields that differ between two values.
#[derive(Debug, Default)]
pub(crate) struct Difference {
    pub(crate) added: FieldSet,
    pub(crate) removed: FieldSet,
    pub(crate) modified: FieldSet,
}

impl Difference {
    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty() && self.modified.is_empty()
    }
}

/// How a value is traversed.
enum Traversal<'s> {
    /// Treated as a single field.
    Leaf,
    /// A struct or map, traversed by name.
    Object(&'s Shape),
    /// An associative list or set, traversed by item.
    List(&'s Shape, &'s MergeStrategy),
}

fn traversal<'s>(shapes: &'s Shapes, shape: Option<&'s Shape>, value: &Value) -> Traversal<'s> {
    let Some(shape) = shape else {
        return Traversal::Leaf;
    };
    match (shapes.resolve(shape), value) {
        (shape @ Shape::Named(name), Value::Object(_)) => match shapes.definition(*name) {
            Definition::Object { atomic: false, .. } => Traversal::Object(shape),
            _ => Traversal::Leaf,
        },
        (shape @ Shape::Map(_, merging), Value::Object(_)) if *merging != MergeStrategy::Atomic => {
            Traversal::Object(shape)
        }
        (shape @ (Shape::Fields(_) | Shape::Untyped), Value::Object(_)) => Traversal::Object(shape),
        (Shape::List(item, merging), Value::Array(_)) if *merging != MergeStrategy::Atomic => {
            Traversal::List(item, merging)
        }
        _ => Traversal::Leaf,
    }
}

/// The path element of a named field.
fn field_element(name: &str) -> String {
    format!("f:{name}")
}

/// The path element of a list item.
fn item_element(merging: &MergeStrategy, item: &Value) -> String {
    match merging {
        MergeStrategy::Keys(keys) => {
            let mut found = Map::new();
            for key in keys {
                let value = match item.get(key) {
                    Some(value) if !value.is_null() => value.clone(),
                    _ => match orc_kube::schema::key_default(key) {
                        Some(default) => default.into(),
                        None => continue,
                    },
                };
                found.insert(key.clone(), value);
            }
            format!("k:{}", Value::from(found))
        }
        MergeStrategy::Set | MergeStrategy::Atomic => format!("v:{item}"),
    }
}

fn is_field(shapes: &Shapes, shape: &Shape, name: &str) -> bool {
    shapes.field(shape, name).is_some()
}

fn items<'v>(merging: &MergeStrategy, value: &'v Value) -> Vec<(String, &'v Value)> {
    let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
    items
        .iter()
        .map(|item| (item_element(merging, item), item))
        .collect()
}

/// The set of all fields in a value.
pub(crate) fn fields(shape: &Shape, value: &Value) -> FieldSet {
    let mut set = FieldSet::default();
    collect_fields(shapes(), Some(shape), value, &mut set);
    set
}

fn collect_fields(shapes: &Shapes, shape: Option<&Shape>, value: &Value, set: &mut FieldSet) {
    match traversal(shapes, shape, value) {
        Traversal::Leaf => set.member = true,
        Traversal::Object(shape) => {
            for (name, value) in value.as_object().into_iter().flatten() {
                let child = set.children.entry(field_element(name)).or_default();
                collect_fields(shapes, shapes.child(shape, name), value, child);
                let empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
                if empty || !is_field(shapes, shape, name) {
                    child.member = true;
                }
                if child.is_empty() {
                    set.children.remove(&field_element(name));
                }
            }
        }
        Traversal::List(item, merging) => {
            for (element, value) in items(merging, value) {
                let child = set.children.entry(element).or_default();
                collect_fields(shapes, Some(item), value, child);
                child.member = true;
            }
        }
    }
}

/// The fields that `second` adds, removes or modifies relative to `first`.
pub(crate) fn compare(shape: &Shape, first: &Value, second: &Value) -> Difference {
    let mut difference = Difference::default();
    let mut path = Vec::new();
    compare_at(
        shapes(),
        Some(shape),
        (Some(first), Some(second)),
        &mut path,
        &mut difference,
    );
    difference
}

fn compare_at(
    shapes: &Shapes,
    shape: Option<&Shape>,
    (first, second): (Option<&Value>, Option<&Value>),
    path: &mut Vec<String>,
    difference: &mut Difference,
) {
    let first = first.filter(|value| !value.is_null());
    let second = second.filter(|value| !value.is_null());
    let Some(present) = second.or(first).filter(|_| first != second) else {
        return;
    };
    let same_kind = match (first, second) {
        (Some(first), Some(second)) => {
            first.is_object() == second.is_object() && first.is_array() == second.is_array()
        }
        _ => true,
    };
    let null = Value::Null;
    let (left, right) = (first.unwrap_or(&null), second.unwrap_or(&null));
    match traversal(shapes, shape, present) {
        Traversal::Object(shape) if same_kind => {
            let mut names: Vec<&String> =
                left.as_object().into_iter().flat_map(Map::keys).collect();
            names.extend(right.as_object().into_iter().flat_map(Map::keys));
            names.sort();
            names.dedup();
            for name in names {
                path.push(field_element(name));
                let pair = (left.get(name), right.get(name));
                compare_at(shapes, shapes.child(shape, name), pair, path, difference);
                path.pop();
            }
        }
        Traversal::List(item, merging) if same_kind => {
            let first_items: BTreeMap<_, _> = items(merging, left).into_iter().collect();
            let second_items: BTreeMap<_, _> = items(merging, right).into_iter().collect();
            let mut elements: Vec<&String> =
                first_items.keys().chain(second_items.keys()).collect();
            elements.sort();
            elements.dedup();
            for element in elements {
                path.push(element.clone());
                let pair = (
                    first_items.get(element).copied(),
                    second_items.get(element).copied(),
                );
                compare_at(shapes, Some(item), pair, path, difference);
                path.pop();
            }
        }
        _ => {
            if first.is_some() && second.is_some() && !equal(left, right) {
                difference.modified.insert(path);
            }
        }
    }
    if first.is_none() {
        difference.added.insert(path);
    } else if second.is_none() {
        difference.removed.insert(path);
    }
}

/// Equality that treats `1` and `1.0` as equal.
fn equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => {
            left == right || left.as_f64().is_some() && left.as_f64() == right.as_f64()
        }
        _ => left == right,
    }
}

/// Merges two values. On a conflict, `second` wins.
pub(crate) fn merge(shape: &Shape, first: &Value, second: &Value) -> Value {
    merge_at(shapes(), Some(shape), first, second)
}

fn merge_at(shapes: &Shapes, shape: Option<&Shape>, first: &Value, second: &Value) -> Value {
    match (traversal(shapes, shape, second), first) {
        (Traversal::Object(shape), Value::Object(old)) => {
            let mut result = old.clone();
            for (name, value) in second.as_object().into_iter().flatten() {
                let value = match old.get(name) {
                    Some(old) => merge_at(shapes, shapes.child(shape, name), old, value),
                    None => value.clone(),
                };
                result.insert(name.clone(), value);
            }
            result.into()
        }
        (Traversal::List(item, merging), Value::Array(_)) => {
            let (first_items, second_items) = (items(merging, first), items(merging, second));
            let find_in_first =
                |element: &String| first_items.iter().find(|(other, _)| other == element);
            let mut result = Vec::with_capacity(first_items.len() + second_items.len());
            let mut remaining = first_items.iter().peekable();
            for (element, value) in &second_items {
                // Items that only `first` has stay ahead of the items that they preceded.
                while let Some((other, old)) = remaining.peek() {
                    if second_items.iter().any(|(element, _)| element == other) {
                        break;
                    }
                    result.push((*old).clone());
                    remaining.next();
                }
                match find_in_first(element) {
                    Some((_, old)) => {
                        result.push(merge_at(shapes, Some(item), old, value));
                        remaining.next();
                    }
                    None => result.push((*value).clone()),
                }
            }
            for (other, old) in remaining {
                if !second_items.iter().any(|(element, _)| element == other) {
                    result.push((*old).clone());
                }
            }
            result.into()
        }
        _ => second.clone(),
    }
}

/// Removes the given fields from a value. Containers that become empty are removed too, except for the structs
/// and maps in `kept`.
pub(crate) fn without(shape: &Shape, value: &Value, removed: &FieldSet, kept: &FieldSet) -> Value {
    remove_fields(shapes(), Some(shape), value, removed, Some(kept)).unwrap_or_else(|| json!({}))
}

fn remove_fields(
    shapes: &Shapes,
    shape: Option<&Shape>,
    value: &Value,
    removed: &FieldSet,
    kept: Option<&FieldSet>,
) -> Option<Value> {
    let child = |element: &str, shape, value: &Value| match removed.children.get(element) {
        Some(set) if set.member => None,
        Some(set) => {
            let kept = kept.and_then(|kept| kept.children.get(element));
            remove_fields(shapes, shape, value, set, kept)
        }
        None => Some(value.clone()),
    };
    match traversal(shapes, shape, value) {
        Traversal::Leaf => Some(value.clone()),
        Traversal::Object(shape) => {
            let mut result = Map::new();
            for (name, value) in value.as_object().into_iter().flatten() {
                let remaining = child(&field_element(name), shapes.child(shape, name), value);
                result.extend(remaining.map(|remaining| (name.clone(), remaining)));
            }
            (!result.is_empty() || kept.is_some_and(|kept| kept.member)).then(|| result.into())
        }
        Traversal::List(item, merging) => {
            let mut result = Vec::new();
            for (element, value) in items(merging, value) {
                result.extend(child(&element, Some(item), value));
            }
            (!result.is_empty()).then(|| result.into())
        }
    }
}

/// Adds to a set every struct field that is an ancestor of a member.
pub(crate) fn with_parents(shape: &Shape, set: &FieldSet) -> FieldSet {
    add_parents(shapes(), Some(shape), set)
}

fn add_parents(shapes: &Shapes, shape: Option<&Shape>, set: &FieldSet) -> FieldSet {
    let children = set.children.iter().map(|(element, set)| {
        let name = element.strip_prefix("f:");
        let named = shape
            .zip(name)
            .is_some_and(|(shape, name)| is_field(shapes, shape, name));
        let next = match (shape.map(|shape| shapes.resolve(shape)), name) {
            (Some(shape), Some(name)) => shapes.child(shape, name),
            (Some(Shape::List(item, _)), None) => Some(&**item),
            _ => None,
        };
        let mut expanded = add_parents(shapes, next, set);
        expanded.member |= named && !set.children.is_empty();
        (element.clone(), expanded)
    });
    FieldSet {
        member: set.member,
        children: children.collect(),
    }
}
