//! Converts Swarm secrets and configs to and from Kubernetes objects. Performs no I/O.
//!
//! Each is a Secret or ConfigMap whose single key is its name. Labels that are not valid in Kubernetes are
//! stored in an annotation. Objects created by other tools count too, unless they are marked as part of
//! something else.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::name::Name;
use orc_base::{Error, Result, Time};
use orc_host::container::Content;
use orc_host::swarm::{STACK, Source, SourceKind, SourceSpec, TEMPLATE_DRIVER};
use orc_kube::annotation::or_warn;
use orc_kube::names::{label_value, qualified};
use orc_kube::{Object, ObjectKind, kinds};
use serde_json::{Map, Value, json};

use crate::id;
use crate::keys::{LABELS, NAME, PART_OF, TEMPLATING};
use crate::names::{DEFAULT_NAMESPACE, NamespacedName, source_name};
use crate::references::{SourceObject, kind_name};

/// Docker's size limits for a secret and for a config.
const MAX_DATA_BYTES: [usize; 2] = [500 << 10, 1000 << 10];

pub fn object_kind(kind: SourceKind) -> &'static ObjectKind {
    match kind {
        SourceKind::Secret => &kinds::SECRET,
        SourceKind::Config => &kinds::CONFIG_MAP,
    }
}

/// Whether an object is a user's secret or config, rather than a system object or part of something else.
pub fn is_source(kind: SourceKind, object: &Object) -> bool {
    let is_system = object.namespace().starts_with("kube-") || object.name() == "kube-root-ca.crt";
    let is_plain = kind == SourceKind::Config || object.text(&["type"]) == "Opaque";
    is_plain && !is_system && object.label(PART_OF).is_none() && !object.is_being_deleted()
}

/// The Docker name of the secret or config.
pub fn name_of(object: &Object) -> String {
    source_name(object)
}

/// The keys of `data` and `binaryData`.
pub fn keys(object: &Object) -> Vec<String> {
    let data = ["data", "binaryData"];
    let maps = data
        .iter()
        .filter_map(|field| object.at(&[field])?.as_object());
    maps.flat_map(Map::keys).cloned().collect()
}

/// Builds the Secret or ConfigMap. Fails with `Invalid` for a bad name or data size.
pub fn to_object(kind: SourceKind, spec: &SourceSpec) -> Result<Object> {
    let (kind_label, bytes) = (kind_name(kind), &spec.data.0);
    let max_bytes = MAX_DATA_BYTES[usize::from(kind == SourceKind::Config)];
    if bytes.len() > max_bytes || bytes.is_empty() && kind == SourceKind::Secret {
        return Err(Error::invalid(format!(
            "{kind_label} data must be larger than 0 and less than {max_bytes} bytes"
        )));
    }
    // A Compose file allows more names than Docker's API.
    let is_compose_name = spec.labels.contains_key(STACK) && spec.name.parse::<Name>().is_ok();
    if !is_compose_name {
        check_name(kind_label, &spec.name)?;
    }
    let key = NamespacedName::from_docker_name(&spec.name, &spec.labels)?;
    let resource = object_kind(kind);
    let mut object = Object::new(
        &resource.api_version(),
        resource.kind,
        &key.namespace,
        &key.name,
    );
    object.set(&["metadata", "annotations", NAME], spec.name.as_str());
    set_labels(&mut object, &spec.labels)?;
    if spec.is_template {
        object.set(&["metadata", "annotations", TEMPLATING], TEMPLATE_DRIVER);
    }
    set_data(&mut object, &spec.name, bytes);
    Ok(object)
}

/// Whether the data of a secret or config is a template.
pub fn is_template(object: &Object) -> bool {
    object.annotation(TEMPLATING) == Some(TEMPLATE_DRIVER)
}

/// Stores the content of a Secret or ConfigMap under one key.
pub fn set_data(object: &mut Object, key: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        _ if object.kind() == "Secret" => {
            object.set(&["type"], "Opaque");
            object.set(&["data", key], BASE64_STANDARD.encode(bytes));
        }
        Ok(text) => object.set(&["data", key], text),
        Err(_) => object.set(&["binaryData", key], BASE64_STANDARD.encode(bytes)),
    }
}

/// Applies Docker's naming rule, which also guarantees a valid data key.
fn check_name(kind_label: &str, name: &str) -> Result<()> {
    let ends = [name.chars().next(), name.chars().last()];
    let is_valid = name.len() <= 64
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
        && ends
            .iter()
            .all(|end| end.is_some_and(|c| c.is_ascii_alphanumeric()));
    match is_valid {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "invalid {kind_label} name `{name}`: use up to 64 letters, digits, `-`, `_` and `.`, starting and ending with a letter or digit"
        ))),
    }
}

/// Replaces the object's Docker labels.
pub fn set_labels(object: &mut Object, labels: &BTreeMap<String, String>) -> Result<()> {
    let (valid, invalid): (BTreeMap<_, _>, BTreeMap<_, _>) = labels
        .iter()
        .partition(|(key, value)| qualified(key).is_empty() && label_value(value).is_empty());
    object.set(&["metadata", "labels"], json!(valid));
    match invalid.is_empty() {
        true => drop(object.remove(&["metadata", "annotations", LABELS.name])),
        false => {
            let invalid = serde_json::to_string(&invalid)?;
            object.set(&["metadata", "annotations", LABELS.name], invalid);
        }
    }
    Ok(())
}

/// The object's Docker labels, including those stored in the annotation.
pub fn labels_of(object: &Object) -> BTreeMap<String, String> {
    let valid = object.labels().into_iter();
    let valid = valid.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let invalid = or_warn(LABELS.get(object)).unwrap_or_default();
    let mut all: BTreeMap<String, String> = valid.chain(invalid).collect();
    // Drop the label of a stack in another namespace, or `stack rm` would remove a copy.
    let is_own = |stack: &str| {
        object.namespace() == DEFAULT_NAMESPACE || crate::names::label(stack) == object.namespace()
    };
    all.retain(|key, value| key != STACK || is_own(value));
    all
}

/// Converts an object to a Swarm secret or config. A secret's data is omitted.
pub fn from_object(kind: SourceKind, object: &Object) -> Source {
    let created = object.creation_time().unwrap_or(Time::EPOCH);
    let data = match kind {
        SourceKind::Secret => Content::default(),
        SourceKind::Config => Content(data(object).unwrap_or_default()),
    };
    Source {
        id: id::from_uid(object.uid()),
        version: object.revision().map_or(0, |revision| revision.0),
        created,
        updated: created,
        spec: SourceSpec {
            name: name_of(object),
            labels: labels_of(object),
            data,
            is_template: is_template(object),
        },
    }
}

/// The content of a secret or config, or `None` unless it has exactly one key.
pub fn data(object: &Object) -> Option<Vec<u8>> {
    let [key] = &keys(object)[..] else {
        return None;
    };
    let text = |field: &str| object.at(&[field, key]).and_then(Value::as_str);
    let encoded = match object.kind() {
        "Secret" => text("data"),
        _ => text("binaryData"),
    };
    match encoded {
        Some(encoded) => BASE64_STANDARD.decode(encoded).ok(),
        None => Some(text("data")?.as_bytes().to_vec()),
    }
}

/// The name of the copy in another namespace. Pods can mount only objects in their own namespace.
pub fn copy_name(source: &SourceObject) -> String {
    format!("{}.{}.copy", source.namespace, source.name)
}

/// Whether [`copy`] created the object. The spec of a service that was edited with kubectl refers to the
/// copy.
pub fn is_copy(object: &Object) -> bool {
    object.label(PART_OF) == Some("copy")
}

/// Builds a copy of a secret or config for another namespace.
pub fn copy(object: &Object, source: &SourceObject, namespace: &str) -> Object {
    let mut copy = object.clone();
    copy.remove(&["metadata"]);
    copy.set(&["metadata", "name"], copy_name(source));
    copy.set(&["metadata", "namespace"], namespace);
    copy.set(&["metadata", "labels", PART_OF], "copy");
    if let Some(driver) = object.annotation(TEMPLATING) {
        copy.set(&["metadata", "annotations", TEMPLATING], driver);
    }
    copy
}
