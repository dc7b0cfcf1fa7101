//! The store keys and encoding of objects: `/registry/<group>/<plural>/<namespace>/<name>`.
//!
//! The value is the object's JSON without `resourceVersion`, which is the entry's revision.

use bytes::Bytes;
use orc_base::{Context, Result};
use orc_store::{Change, Entry, Key, Precondition};

use orc_kube::Object;
use orc_kube::Pool;
use orc_kube::Status;
use orc_kube::kind::ObjectKind;
use orc_kube::names;

/// The key prefix of a kind's objects, limited to `namespace` unless that is empty.
pub(crate) fn prefix(kind: &ObjectKind, namespace: &str) -> String {
    match namespace {
        "" => format!("/registry/{}/", kind.storage()),
        _ => format!("/registry/{}/{namespace}/", kind.storage()),
    }
}

/// The key of an object. Fails with 400 if the name or namespace is not a valid path segment.
pub(crate) fn key(kind: &ObjectKind, namespace: &str, name: &str) -> orc_kube::Result<Key> {
    for part in [namespace, name] {
        if let Some(message) = names::path_segment(part).first() {
            return Err(Status::bad_request(format!(
                "invalid name {part:?}: {message}"
            )));
        }
    }
    if name.is_empty() {
        return Err(Status::bad_request("name is required"));
    }
    if kind.namespaced && namespace.is_empty() {
        let message = "an empty namespace may not be set when a resource name is provided";
        return Err(Status::bad_request(message));
    }
    let namespace = if kind.namespaced { namespace } else { "" };
    Ok(Key::new(format!("{}{name}", prefix(kind, namespace)))?)
}

/// The key prefix of a pool's claims.
pub(crate) fn pool_prefix(pool: Pool) -> String {
    format!("/registry/claims/{}/", pool.name())
}

/// The key that claims a cluster IP or node port.
pub(crate) fn claim(pool: Pool, value: &str) -> Result<Key> {
    Key::new(format!("{}{value}", pool_prefix(pool)))
}

/// Decodes an entry and converts it to `kind`.
pub(crate) fn decode(kind: &ObjectKind, entry: &Entry) -> Result<Object> {
    let object = Object::from_stored(&entry.value, entry.modified);
    let object = object.context(|| format!("read {}", entry.key))?;
    Ok((kind.from_storage)(object))
}

/// Encodes an object in its storage form.
pub(crate) fn encode(kind: &ObjectKind, object: &Object) -> Bytes {
    let mut object = (kind.to_storage)(object.clone());
    object.remove(&["metadata", "resourceVersion"]);
    object.to_bytes().into()
}

/// The precondition and change that write back a modified object, provided that it is unchanged in the store.
pub(crate) fn replace(
    kind: &ObjectKind,
    object: &Object,
) -> orc_kube::Result<(Precondition, Change)> {
    let key = key(kind, object.namespace(), object.name())?;
    let precondition = Precondition::Unchanged(key.clone(), object.revision().unwrap_or_default());
    Ok((precondition, Change::Put(key, encode(kind, object))))
}
