//! The kinds that a CustomResourceDefinition declares.
//!
//! Like built-in kinds they are `&'static`, so requests and caches can copy them freely. They are interned
//! for that purpose: the process leaks a few hundred bytes for each distinct set of names. The schema is
//! large and mutable, so it is not interned.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::json::{has, items, strings, text};
use crate::kind::{ObjectKind, SelectableField, Subresource};

/// The finalizer that keeps a deleted definition until its objects are deleted.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
/// The API server admits no further kinds once it has seen this many, including deleted ones.
pub const MAX_INTERNED: usize = 20_000;

static INTERNED: Mutex<BTreeMap<String, &'static ObjectKind>> = Mutex::new(BTreeMap::new());

/// One version of a custom kind.
#[derive(Debug, Clone, Copy)]
pub struct Version<'d> {
    /// The kind in this version.
    pub kind: &'static ObjectKind,
    /// Its entry in `spec.versions`.
    pub spec: &'d Value,
}

/// The versions in the `spec` of a definition, served or not.
pub fn versions(spec: &Value) -> impl Iterator<Item = Version<'_>> {
    items(spec, "versions").iter().map(|version| Version {
        kind: intern(spec, version),
        spec: version,
    })
}

/// Whether the `status` of a definition has this condition.
pub fn has_condition(status: &Value, name: &str) -> bool {
    let mut conditions = items(status, "conditions").iter();
    conditions.any(|condition| condition["type"] == name && condition["status"] == "True")
}

/// Whether the kinds in the `spec` of a definition can be interned without exceeding [`MAX_INTERNED`].
pub fn can_intern(spec: &Value) -> bool {
    let interned = INTERNED.lock();
    let versions = items(spec, "versions").iter();
    let new = versions.filter(|version| !interned.contains_key(&key(spec, version)));
    new.count() <= MAX_INTERNED.saturating_sub(interned.len())
}

fn subresources(version: &Value) -> (bool, bool) {
    let declared = &version["subresources"];
    (has(declared, "status"), has(declared, "scale"))
}

fn key(spec: &Value, version: &Value) -> String {
    json!([
        spec["group"],
        spec["scope"],
        spec["names"],
        version["name"],
        subresources(version),
        version["selectableFields"]
    ])
    .to_string()
}

fn intern(spec: &Value, version: &Value) -> &'static ObjectKind {
    let (names, (status, scale)) = (&spec["names"], subresources(version));
    let mut interned = INTERNED.lock();
    interned.entry(key(spec, version)).or_insert_with(|| {
        let leak = |text: &str| -> &'static str { text.to_owned().leak() };
        let list = |field| -> &'static [&'static str] {
            strings(names, field).map(leak).collect::<Vec<_>>().leak()
        };
        let selectable = |field: &Value| -> SelectableField {
            (
                leak(text(field, "jsonPath").trim_start_matches('.')),
                |_| String::new(),
            )
        };
        let (group, plural) = (leak(text(spec, "group")), leak(text(names, "plural")));
        Box::leak(Box::new(ObjectKind {
            group,
            version: leak(text(version, "name")),
            kind: leak(text(names, "kind")),
            plural,
            singular: leak(text(names, "singular")),
            short_names: list("shortNames"),
            categories: list("categories"),
            namespaced: spec["scope"] == "Namespaced",
            subresources: match (status, scale) {
                (true, true) => &[Subresource::Status, Subresource::Scale],
                (true, false) => &[Subresource::Status],
                (false, true) => &[Subresource::Scale],
                (false, false) => &[],
            },
            has_generation: true,
            requires_resource_version: true,
            custom: true,
            storage_prefix: leak(&format!("custom/{group}/{plural}")),
            selectable_fields: items(version, "selectableFields")
                .iter()
                .map(selectable)
                .collect::<Vec<_>>()
                .leak(),
            prepare_create: if status {
                |object| drop(object.remove(&["status"]))
            } else {
                |_| {}
            },
            ..ObjectKind::BASE
        }))
    })
}

#[test]
fn new_kinds_are_bounded() {
    let spec = |count| {
        let versions = (0..count).map(|number| json!({ "name": format!("v{number}") }));
        json!({ "group": "bound.example", "versions": Vec::from_iter(versions) })
    };
    assert!(can_intern(&spec(2)));
    assert!(!can_intern(&spec(MAX_INTERNED + 1)));
}
