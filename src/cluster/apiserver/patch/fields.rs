//! Field sets, as stored in `managedFields` (`FieldsV1`).
//!
//! A set is a trie of path elements in `FieldsV1` notation: `f:name`, `k:{"name":"web"}`, `v:"x"`. A node can
//! be a member of the set, an ancestor of members, or both.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// The maximum depth of a parsed set.
const MAX_DEPTH: usize = 64;

/// A field set, or the subtree of one under a path element.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FieldSet {
    /// Whether this field itself is in the set.
    pub(crate) member: bool,
    pub(crate) children: BTreeMap<String, FieldSet>,
}

impl FieldSet {
    /// The set with only the field at this path.
    pub(crate) fn of_field(names: &[&str]) -> Self {
        let mut set = Self::default();
        set.insert(&Vec::from_iter(
            names.iter().map(|name| format!("f:{name}")),
        ));
        set
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.member && self.children.is_empty()
    }

    pub(crate) fn insert(&mut self, path: &[String]) {
        let mut set = self;
        for element in path {
            set = set.children.entry(element.clone()).or_default();
        }
        set.member = true;
    }

    /// Removes a field and all its descendants.
    pub(crate) fn remove(&mut self, path: &[&str]) {
        let Some((first, rest)) = path.split_first() else {
            return;
        };
        if rest.is_empty() {
            self.children.remove(*first);
        } else if let Some(child) = self.children.get_mut(*first) {
            child.remove(rest);
            if child.is_empty() {
                self.children.remove(*first);
            }
        }
    }

    #[must_use]
    pub(crate) fn union(mut self, other: &Self) -> Self {
        self.member |= other.member;
        for (element, other_child) in &other.children {
            let own_child = self.children.remove(element).unwrap_or_default();
            self.children
                .insert(element.clone(), own_child.union(other_child));
        }
        self
    }

    #[must_use]
    pub(crate) fn difference(&self, other: &Self) -> Self {
        let children = self.children.iter().map(|(element, own_child)| {
            let remaining = match other.children.get(element) {
                Some(other_child) => own_child.difference(other_child),
                None => own_child.clone(),
            };
            (element.clone(), remaining)
        });
        Self {
            member: self.member && !other.member,
            children: children.filter(|(_, set)| !set.is_empty()).collect(),
        }
    }

    #[must_use]
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let children = self.children.iter().filter_map(|(element, own_child)| {
            let both = own_child.intersection(other.children.get(element)?);
            (!both.is_empty()).then(|| (element.clone(), both))
        });
        Self {
            member: self.member && other.member,
            children: children.collect(),
        }
    }

    /// The paths of all members, in readable form: `.spec.containers[name="web"].image`.
    pub(crate) fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect("", &mut paths);
        paths
    }

    /// In Kubernetes' order: the members of a level come before its descendants, and numbers ascend.
    fn collect(&self, path: &str, paths: &mut Vec<String>) {
        let mut children = Vec::from_iter(&self.children);
        children.sort_by_key(|(element, _)| {
            let digits = element.split_once(':').filter(|(prefix, _)| *prefix != "f");
            let mut parts = digits
                .into_iter()
                .flat_map(|(_, json)| json.split([':', ',', '}']));
            parts.find_map(|part| part.parse::<i64>().ok())
        });
        let child_path = |element: &str| format!("{path}{}", format_element(element));
        let members = children.iter().filter(|(_, set)| set.member);
        paths.extend(members.map(|(element, _)| child_path(element)));
        for (element, set) in children {
            set.collect(&child_path(element), paths);
        }
    }

    /// Encodes the set as `fieldsV1`.
    pub(crate) fn to_json(&self) -> Value {
        let mut map = Map::new();
        if self.member && !self.children.is_empty() {
            map.insert(".".to_owned(), Map::new().into());
        }
        for (element, set) in &self.children {
            map.insert(element.clone(), set.to_json());
        }
        map.into()
    }

    /// Parses `fieldsV1`. Returns `None` if it is malformed.
    pub(crate) fn from_json(fields: &Value) -> Option<Self> {
        let mut set = Self::read(fields, 0)?;
        set.member = false;
        Some(set)
    }

    fn read(fields: &Value, depth: usize) -> Option<Self> {
        let map = fields.as_object().filter(|_| depth < MAX_DEPTH)?;
        let mut set = Self {
            member: map.is_empty(),
            children: BTreeMap::new(),
        };
        for (element, child) in map {
            match element.as_str() {
                "." => set.member = true,
                _ if is_path_element(element) => {
                    set.children
                        .insert(element.clone(), Self::read(child, depth + 1)?);
                }
                _ => return None,
            }
        }
        Some(set)
    }
}

fn is_path_element(element: &str) -> bool {
    match element.split_once(':') {
        Some(("f", _)) => true,
        Some(("k", keys)) => serde_json::from_str::<Map<String, Value>>(keys).is_ok(),
        Some(("v", value)) => serde_json::from_str::<Value>(value).is_ok(),
        Some(("i", index)) => index.parse::<usize>().is_ok(),
        _ => false,
    }
}

pub(super) fn format_element(element: &str) -> String {
    match element.split_once(':') {
        Some(("k", keys)) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let keys: Vec<_> = keys
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            format!("[{}]", keys.join(","))
        }
        Some(("v", value)) => format!("[={value}]"),
        Some(("i", index)) => format!("[{index}]"),
        Some((_, name)) => format!(".{name}"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    #![expect(
        clippy::needless_pass_by_value,
        reason = "tests pass json! literals by value"
    )]

    use super::*;
    use serde_json::json;

    fn set(value: Value) -> FieldSet {
        FieldSet::from_json(&value).unwrap()
    }

    #[test]
    fn round_trips_fields_v1() {
        let fields = json!({
            "f:metadata": { "f:labels": { ".": {}, "f:app": {} } },
            "f:spec": { "f:containers": { "k:{\"name\":\"web\"}": { ".": {}, "f:image": {} } } },
        });
        assert_eq!(set(fields.clone()).to_json(), fields);
        assert_eq!(
            set(fields).paths(),
            [
                ".metadata.labels",
                ".metadata.labels.app",
                ".spec.containers[name=\"web\"]",
                ".spec.containers[name=\"web\"].image"
            ]
        );
        for bad in [
            json!([]),
            json!({ "x": {} }),
            json!({ "f:a": 1 }),
            json!({ "k:x": {} }),
        ] {
            assert!(FieldSet::from_json(&bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn set_operations() {
        let a = set(json!({ "f:a": { ".": {}, "f:b": {}, "f:c": {} }, "f:d": {} }));
        let b = set(json!({ "f:a": { "f:b": {} }, "f:e": {} }));
        assert_eq!(
            a.difference(&b).to_json(),
            json!({ "f:a": { ".": {}, "f:c": {} }, "f:d": {} })
        );
        assert_eq!(
            a.intersection(&b).to_json(),
            json!({ "f:a": { "f:b": {} } })
        );
        let both = json!({ "f:a": { ".": {}, "f:b": {}, "f:c": {} }, "f:d": {}, "f:e": {} });
        assert_eq!(a.clone().union(&b).to_json(), both);
        assert!(a.difference(&a).is_empty());
    }
}
