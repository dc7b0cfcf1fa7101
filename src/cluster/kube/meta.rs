//! `ObjectMeta`: server-generated fields, update rules and validation.
//!
//! Follows
//! `k8s.io/apimachinery/pkg/api/validation/objectmeta.go` and `k8s.io/apiserver/pkg/registry/rest/meta.go`.

use orc_base::Time;
use orc_base::id::{hex, random_bytes};
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::kind::ObjectKind;
use crate::names;
use crate::object::{Object, format_time};
use crate::swarm_keys::{APPLIED, PREVIOUS};

/// The maximum total size of an object's annotations.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;
/// The characters of a generated name's suffix. Without vowels it cannot spell words.
const SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LEN: usize = 5;
/// A generated name must fit in a DNS label.
const MAX_GENERATED_NAME_LEN: usize = 63;

/// Like custom resources, the kinds of these groups may have finalizers without a path.
const GROUPS_WITH_PLAIN_FINALIZERS: [&str; 4] = [
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "coordination.k8s.io",
];

/// The finalizer that keeps an object until its blocking dependents are deleted.
pub const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that keeps an object until its dependents are orphaned.
pub const ORPHAN: &str = "orphan";

/// Sets the metadata that only the server may set on a new object.
pub(crate) fn fill_system_fields(kind: &ObjectKind, object: &mut Object, now: Time) {
    for field in [
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "selfLink",
        "generation",
        "managedFields",
    ] {
        object.remove(&["metadata", field]);
    }
    if object.name().is_empty() {
        let base = object.text(&["metadata", "generateName"]).to_owned();
        if !base.is_empty() {
            object.set(&["metadata", "name"], generate_name(&base));
        }
    }
    let uid = crate::pod_rules::mirror_uid(object).unwrap_or_else(uid);
    object.set(&["metadata", "uid"], uid);
    object.set(&["metadata", "creationTimestamp"], format_time(now));
    if kind.has_generation {
        object.set(&["metadata", "generation"], 1);
    }
}

/// Appends a random suffix to `base`, which is truncated if necessary.
fn generate_name(base: &str) -> String {
    let mut end = base.len().min(MAX_GENERATED_NAME_LEN - SUFFIX_LEN);
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    let letter =
        |byte: &u8| char::from(SUFFIX_ALPHABET[usize::from(*byte) % SUFFIX_ALPHABET.len()]);
    let suffix: String = random_bytes::<SUFFIX_LEN>().iter().map(letter).collect();
    format!("{}{suffix}", &base[..end])
}

/// A random UUID (RFC 9562, version 4).
pub fn uid() -> String {
    let mut bytes = random_bytes::<16>();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let digits = hex(&bytes);
    format!(
        "{}-{}-{}-{}-{}",
        &digits[..8],
        &digits[8..12],
        &digits[12..16],
        &digits[16..20],
        &digits[20..]
    )
}

/// Copies from `old` the metadata that an update can never change.
pub fn preserve_system_fields(object: &mut Object, old: &Object) {
    for field in [
        "uid",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
        "generateName",
        "selfLink",
    ] {
        match old.at(&["metadata", field]) {
            Some(value) => object.set(&["metadata", field], value.clone()),
            None => {
                object.remove(&["metadata", field]);
            }
        }
    }
}

/// Validates the metadata of an object.
pub fn validate(kind: &ObjectKind, object: &Object, causes: &mut Causes) {
    let metadata = Path::new("metadata");
    let base = object.text(&["metadata", "generateName"]);
    if object.name().is_empty() {
        if base.is_empty() {
            causes.required(&metadata.child("name"), "name or generateName is required");
        }
    } else {
        let reasons = kind.name_rule.check(object.name());
        causes.check(&metadata.child("name"), object.name(), reasons);
    }
    if !base.is_empty() {
        let start = base.trim_end_matches('-');
        let reasons = kind
            .name_rule
            .check(if start.is_empty() { "a" } else { start });
        causes.check(&metadata.child("generateName"), base, reasons);
    }
    match (kind.namespaced, object.namespace()) {
        (true, "") => causes.required(&metadata.child("namespace"), ""),
        (true, namespace) => {
            let reasons = names::label(namespace);
            causes.check(&metadata.child("namespace"), namespace, reasons);
        }
        (false, "") => {}
        (false, _) => causes.forbidden(&metadata.child("namespace"), "not allowed on this type"),
    }
    validate_labels(
        object.at(&["metadata", "labels"]),
        &metadata.child("labels"),
        causes,
    );
    validate_annotations(object, &metadata.child("annotations"), causes);
    validate_owner_references(object, &metadata.child("ownerReferences"), causes);
    validate_finalizers(kind, object, &metadata.child("finalizers"), causes);
}

pub(crate) fn validate_labels(label_map: Option<&Value>, path: &Path, causes: &mut Causes) {
    for (key, value) in label_map.and_then(Value::as_object).into_iter().flatten() {
        causes.check(path, key, names::qualified(key));
        let value = value.as_str().unwrap_or_default();
        causes.check(path, value, names::label_value(value));
    }
}

fn validate_annotations(object: &Object, path: &Path, causes: &mut Causes) {
    let mut bytes = 0;
    for (key, value) in object.annotations() {
        // These hold four copies of a service, so only the size of the object limits them.
        if ![APPLIED, PREVIOUS].contains(&key) {
            bytes += key.len() + value.len();
        }
        causes.check(path, key, names::qualified(&key.to_lowercase()));
    }
    if bytes > MAX_ANNOTATION_BYTES {
        causes.too_long(path, MAX_ANNOTATION_BYTES);
    }
}

fn validate_owner_references(object: &Object, path: &Path, causes: &mut Causes) {
    let mut controllers = Vec::new();
    for (index, owner) in object
        .list(&["metadata", "ownerReferences"])
        .iter()
        .enumerate()
    {
        let at = path.index(index);
        for name in ["apiVersion", "kind", "name", "uid"] {
            if owner[name].as_str().is_none_or(str::is_empty) {
                let message = match name {
                    "apiVersion" => "version must not be empty",
                    _ => "must not be empty",
                };
                causes.invalid(&at.child(name), "", message);
            }
        }
        if owner["kind"] == "Event" && owner["apiVersion"] == "v1" {
            causes.invalid(&at, "v1", "Event is disallowed from being an owner");
        }
        if owner["controller"] == true {
            controllers.push(owner["name"].as_str().unwrap_or_default());
        }
    }
    if let [first, second, ..] = controllers.as_slice() {
        let message = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {second}"
        );
        let value = format!("{} references", controllers.len());
        causes.invalid(path, value, &message);
    }
}

/// Whether a finalizer has a path, or is one of Kubernetes' own.
pub fn is_qualified_finalizer(name: &str) -> bool {
    name.contains('/') || [FOREGROUND, ORPHAN, "kubernetes"].contains(&name)
}

fn validate_finalizers(kind: &ObjectKind, object: &Object, path: &Path, causes: &mut Causes) {
    let finalizers = object.finalizers();
    let needs_path = !kind.custom && !GROUPS_WITH_PLAIN_FINALIZERS.contains(&kind.group);
    for (index, name) in finalizers.iter().enumerate() {
        causes.check(&path.index(index), name, names::qualified(name));
        if needs_path && !is_qualified_finalizer(name) {
            let message = "name is neither a standard finalizer name nor is it fully qualified";
            causes.invalid(&path.index(index), *name, message);
        }
    }
    if finalizers.contains(&ORPHAN) && finalizers.contains(&FOREGROUND) {
        let message = format!("finalizer {ORPHAN} and {FOREGROUND} cannot be both set");
        causes.invalid(path, finalizers, &message);
    }
}

pub(crate) fn validate_update(object: &Object, old: &Object, causes: &mut Causes) {
    let metadata = Path::new("metadata");
    for field in ["name", "namespace", "uid", "creationTimestamp"] {
        let (new, old_value) = (
            object.text(&["metadata", field]),
            old.text(&["metadata", field]),
        );
        if new != old_value {
            causes.invalid(&metadata.child(field), new, "field is immutable");
        }
    }
    if !old.is_being_deleted() {
        return;
    }
    let known = old.finalizers();
    let added: Vec<_> = object
        .finalizers()
        .into_iter()
        .filter(|name| !known.contains(name))
        .collect();
    if !added.is_empty() {
        let message = format!(
            "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
            added
                .iter()
                .map(|name| format!("{name:?}"))
                .collect::<Vec<_>>()
                .join(", ")
        );
        causes.forbidden(&metadata.child("finalizers"), &message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_names_and_uids() {
        assert_eq!(generate_name("web-").len(), 9);
        assert_eq!(generate_name(&"x".repeat(300)).len(), 63);
        let id = uid();
        assert!(id.len() == 36 && &id[14..15] == "4" && id != uid());
    }
}
