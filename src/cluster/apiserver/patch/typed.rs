//! Schema-aware operations on values: listing fields, comparing, merging and removing fields.
//!
//! The rules follow `sigs.k8s.io/structured-merge-diff`: a scalar, an atomic list and an atomic map are each
//! one field, and the items of other lists are identified by their keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::{Map, Value};

use crate::patch::fields::{FieldSet, format_element};
use orc_kube::schema::{Definition, Leaf, MergeStrategy, Shape, Shapes, shapes};

/// The fields that differ between two values.
#[derive(Debug, Default)]
pub(crate) struct Difference {
    /// Added or modified.
    pub(crate) changed: FieldSet,
    pub(crate) removed: FieldSet,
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
            let found = keys.iter().filter_map(|(key, default)| {
                let value = item.get(key).filter(|value| !value.is_null());
                Some((key.clone(), value.or(default.as_ref())?.clone()))
            });
            format!("k:{}", Value::from_iter(found))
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

/// The fields or items of a value that is not a leaf, by path element. Only an update can give several items of a
/// list the same key; together they count as one field.
fn children<'s, 'v>(
    shapes: &'s Shapes,
    shape: Option<&'s Shape>,
    value: &'v Value,
) -> BTreeMap<String, (Option<&'s Shape>, Vec<&'v Value>)> {
    let mut children = BTreeMap::new();
    match traversal(shapes, shape, value) {
        Traversal::Leaf => {}
        Traversal::Object(shape) => {
            for (name, value) in value.as_object().into_iter().flatten() {
                children.insert(
                    field_element(name),
                    (shapes.child(shape, name), vec![value]),
                );
            }
        }
        Traversal::List(item, merging) => {
            for (element, value) in items(merging, value) {
                children
                    .entry(element)
                    .or_insert((Some(item), Vec::new()))
                    .1
                    .push(value);
            }
        }
    }
    children
}

/// The list items that cannot be applied, because their key is missing or repeated.
pub(crate) fn key_errors(shape: &Shape, value: &Value) -> Vec<String> {
    key_errors_at(shapes(), Some(shape), value, "")
}

fn key_errors_at(shapes: &Shapes, shape: Option<&Shape>, value: &Value, path: &str) -> Vec<String> {
    let errors = children(shapes, shape, value).into_iter().flat_map(
        |(element, (shape, values))| {
            let name = format_element(&element);
            match values[..] {
                _ if element == "k:{}" => vec![format!(
                    "{path}: associative list with keys has an element that omits all key fields"
                )],
                [value] => key_errors_at(shapes, shape, value, &format!("{path}{name}")),
                _ => vec![format!("{path}: duplicate entries for key {name}")],
            }
        },
    );
    errors.collect()
}

/// The set of all fields in a value.
pub(crate) fn fields(shape: &Shape, value: &Value) -> FieldSet {
    fields_at(shapes(), Some(shape), value)
}

fn fields_at(shapes: &Shapes, shape: Option<&Shape>, value: &Value) -> FieldSet {
    let children = children(shapes, shape, value)
        .into_iter()
        .map(|(element, (inner, values))| {
            let mut set = match values[..] {
                [value] => fields_at(shapes, inner, value),
                _ => FieldSet::default(),
            };
            // A struct's field that is a container is owned through its content, except for an empty map.
            let name = shape.zip(element.strip_prefix("f:"));
            set.member |= !name.is_some_and(|(shape, name)| is_field(shapes, shape, name))
                || values[0].as_object().is_some_and(Map::is_empty);
            (element, set)
        });
    FieldSet {
        member: matches!(traversal(shapes, shape, value), Traversal::Leaf),
        children: children.filter(|(_, set)| !set.is_empty()).collect(),
    }
}

/// The fields that `second` adds, removes or modifies relative to `first`.
pub(crate) fn compare(shape: &Shape, first: &Value, second: &Value) -> Difference {
    let mut difference = compare_at(shapes(), Some(shape), &[first], &[second]);
    difference.changed.member = false;
    difference
}

/// Each side has the values of one path element: none, one, or the items of a list that share their key.
fn compare_at(
    shapes: &Shapes,
    shape: Option<&Shape>,
    first: &[&Value],
    second: &[&Value],
) -> Difference {
    let mut difference = Difference::default();
    if first == second {
        return difference;
    }
    let [old, new] = [first, second].map(|values| match values {
        [value] => children(shapes, shape, value),
        _ => BTreeMap::new(),
    });
    let added = new
        .iter()
        .filter(|(element, _)| !old.contains_key(*element));
    for (element, (shape, _)) in old.iter().chain(added) {
        let [first, second] =
            [&old, &new].map(|side| side.get(element).map_or(&[][..], |(_, values)| values));
        let inner = compare_at(shapes, *shape, first, second);
        for (all, part) in [
            (&mut difference.changed, inner.changed),
            (&mut difference.removed, inner.removed),
        ] {
            if !part.is_empty() {
                all.children.insert(element.clone(), part);
            }
        }
    }
    let is_leaf = |value: &Value| {
        !value.is_null() && matches!(traversal(shapes, shape, value), Traversal::Leaf)
    };
    (difference.changed.member, difference.removed.member) = match (first, second) {
        ([], _) => (true, false),
        (_, []) => (false, true),
        ([first], [second]) => {
            let is_replaced = old.is_empty() && new.is_empty() || is_leaf(first) || is_leaf(second);
            (is_replaced && !equal(first, second), false)
        }
        ([_], _) | (_, [_]) => (true, true),
        _ => (true, false),
    };
    difference
}

/// Equality that treats `1` and `1.0` as equal.
fn equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) if left.is_f64() || right.is_f64() => {
            left.as_f64() == right.as_f64()
        }
        _ => left == right,
    }
}

/// Merges two values. On a conflict, `second` wins, but its `null` leaves a container's content alone.
pub(crate) fn merge(shape: &Shape, first: &Value, second: &Value) -> Value {
    merge_at(shapes(), Some(shape), first, second)
}

fn merge_at(shapes: &Shapes, shape: Option<&Shape>, first: &Value, second: &Value) -> Value {
    match (traversal(shapes, shape, second), first) {
        _ if second.is_null() && !children(shapes, shape, first).is_empty() => first.clone(),
        (Traversal::Object(shape), Value::Object(old)) => {
            let mut result = old.clone();
            for (name, value) in second.as_object().into_iter().flatten() {
                let old = old.get(name).unwrap_or_default();
                result.insert(
                    name.clone(),
                    merge_at(shapes, shapes.child(shape, name), old, value),
                );
            }
            result.into()
        }
        (Traversal::List(item, merging), Value::Array(_)) => {
            let [old, new] = [first, second].map(|list| children(shapes, shape, list));
            let merge_item = |element: &str, value: &Value| match old
                .get(element)
                .map(|(_, values)| &values[..])
            {
                Some([old]) if new[element].1.len() == 1 => {
                    merge_at(shapes, Some(item), old, value)
                }
                _ => value.clone(),
            };
            interleave(&items(merging, first), &items(merging, second), merge_item).into()
        }
        _ => second.clone(),
    }
}

/// All items of `second` in their order, and between them those that only `first` has. Each of these comes as early as
/// it can without passing the next item of `first` that is in `second`'s order.
fn interleave(
    first: &[(String, &Value)],
    second: &[(String, &Value)],
    merge_item: impl Fn(&str, &Value) -> Value,
) -> Vec<Value> {
    let [in_first, in_second] = [first, second]
        .map(|list| BTreeSet::from_iter(list.iter().map(|(element, _)| element.clone())));
    let elements = second.iter().map(|(element, _)| element);
    let mut shared = VecDeque::from_iter(elements.filter(|element| in_first.contains(*element)));
    let (mut result, mut old) = (Vec::new(), first.iter().peekable());
    for (element, value) in second {
        // A shared item that is out of turn takes its place from `second`.
        while let Some((other, value)) = old.next_if(|(other, _)| match shared.front() {
            Some(next) => *next != other,
            None => !in_second.contains(other),
        }) {
            result.extend((!in_second.contains(other)).then(|| (*value).clone()));
        }
        result.push(merge_item(element, value));
        if shared.pop_front_if(|next| *next == element).is_some() {
            old.next();
        }
    }
    let rest = old.filter(|(element, _)| !in_second.contains(element));
    result.extend(rest.map(|(_, value)| (*value).clone()));
    result
}

/// Removes the given fields from a value. A container that loses its content becomes `null`.
pub(crate) fn without(shape: &Shape, value: &Value, removed: &FieldSet) -> Value {
    remove_fields(shapes(), Some(shape), value, removed)
}

fn remove_fields(
    shapes: &Shapes,
    shape: Option<&Shape>,
    value: &Value,
    removed: &FieldSet,
) -> Value {
    let child = |element: &str, shape, value: &Value| match removed.children.get(element) {
        Some(set) if set.member => None,
        Some(set) => Some(remove_fields(shapes, shape, value, set)),
        None => Some(value.clone()),
    };
    match traversal(shapes, shape, value) {
        Traversal::Leaf => value.clone(),
        Traversal::Object(shape) => {
            let mut result = Map::new();
            for (name, value) in value.as_object().into_iter().flatten() {
                let remaining = child(&field_element(name), shapes.child(shape, name), value);
                result.extend(remaining.map(|remaining| (name.clone(), remaining)));
            }
            (!result.is_empty()).then_some(result).into()
        }
        Traversal::List(item, merging) => {
            let mut result = Vec::new();
            for (element, value) in items(merging, value) {
                result.extend(child(&element, Some(item), value));
            }
            (!result.is_empty()).then_some(result).into()
        }
    }
}

/// The shape of what a path element names.
fn element_shape<'s>(shapes: &'s Shapes, shape: &'s Shape, element: &str) -> Option<&'s Shape> {
    match (shapes.resolve(shape), element.strip_prefix("f:")) {
        (shape, Some(name)) => shapes.child(shape, name),
        (Shape::List(item, _), None) => Some(item),
        _ => None,
    }
}

/// Whoever owns a part of a custom object's field that has become atomic owns the field.
pub(crate) fn collapse_atomic(shape: &Shape, set: &mut FieldSet) {
    if *shape == Shape::Leaf(Leaf::Any) {
        set.member = true;
        set.children.clear();
    }
    for (element, set) in &mut set.children {
        if let Some(shape) = element_shape(shapes(), shape, element) {
            collapse_atomic(shape, set);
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
        let next = shape.and_then(|shape| element_shape(shapes, shape, element));
        let mut expanded = add_parents(shapes, next, set);
        expanded.member |= named && !set.children.is_empty();
        (element.clone(), expanded)
    });
    FieldSet {
        member: set.member,
        children: children.collect(),
    }
}
