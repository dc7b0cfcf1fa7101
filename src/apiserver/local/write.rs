//! The pure steps of a write: whether an object fits its request, and which part of it the request may change.

use serde_json::{Map, Value};

use crate::local::strategy::Strategy;
use crate::scale;
use orc_kube::json::{has, items_mut};
use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::{MAX_BYTES, MAX_DEPTH, Object, Reason, Result, Status, Target, depth};

/// What an update of a subresource, or of all but the status, makes of the object.
pub(super) fn replaced(
    strategy: &Strategy,
    target: &Target,
    old: &Object,
    given: Object,
) -> Result<Object> {
    let part: &[&str] = match target.subresource {
        None => {
            let mut new = given;
            if target.kind.has(Subresource::Status) {
                copy(&mut new, old, &["status"]);
            }
            if target.kind.has(Subresource::Finalize) {
                copy(&mut new, old, &["spec", "finalizers"]);
            }
            return Ok(new);
        }
        Some(Subresource::Scale) => {
            let mut new = old.clone();
            scale::put(&strategy.scale_paths(old)?, &mut new, &given)?;
            return Ok(new);
        }
        Some(subresource) if !target.kind.has(subresource) => {
            let name = format!("{}/{}", target.name, subresource.name());
            return Err(Status::not_found(target.kind, &name));
        }
        Some(Subresource::Status) => &["status"],
        Some(Subresource::Approval) => &["status", "conditions"],
        Some(Subresource::Resize) => return Ok(resized(old, &given)),
        Some(Subresource::Finalize) => &["spec", "finalizers"],
        Some(Subresource::EphemeralContainers) => &["spec", "ephemeralContainers"],
        Some(Subresource::Binding | Subresource::Eviction) => {
            return Err(Status::not_allowed(target.kind, "update"));
        }
    };
    let mut new = old.clone();
    copy(&mut new, &given, part);
    if let Some(managed) = given.at(&["metadata", "managedFields"]) {
        new.set(&["metadata", "managedFields"], managed.clone());
    }
    Ok(new)
}

/// A pod with the resources that `given` has for its containers.
fn resized(old: &Object, given: &Object) -> Object {
    let mut new = old.clone();
    for list in ["containers", "initContainers"] {
        let containers = new
            .field_mut("spec")
            .into_iter()
            .flat_map(|spec| items_mut(spec, list));
        for (container, wanted) in containers.zip(given.list(&["spec", list])) {
            for field in ["resources", "resizePolicy"]
                .into_iter()
                .filter(|field| has(wanted, field))
            {
                container[field] = wanted[field].clone();
            }
        }
    }
    new
}

/// Takes the annotations of a status update, as kube-apiserver does. orc's own can grant privileges, so they stay.
pub(super) fn take_annotations(new: &mut Object, given: &Object) {
    let is_own = |key: &str| key.starts_with("orc.dev/");
    let kept = new.annotations().into_iter().filter(|(key, _)| is_own(key));
    let taken = given
        .annotations()
        .into_iter()
        .filter(|(key, _)| !is_own(key));
    let all: Map<String, Value> = kept
        .chain(taken)
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect();
    if all.is_empty() {
        new.remove(&["metadata", "annotations"]);
    } else {
        new.set(&["metadata", "annotations"], all);
    }
}

fn copy(to: &mut Object, from: &Object, path: &[&str]) {
    match from.at(path) {
        Some(value) => to.set(path, value.clone()),
        None => {
            to.remove(path);
        }
    }
}

/// All that is neither metadata nor status.
pub(super) fn wanted<'o>(kind: &ObjectKind, object: &'o Object) -> Vec<(&'o String, &'o Value)> {
    // Without the subresource, the status of a custom object is a field like any other.
    let outside = ["metadata", "apiVersion", "kind", "status"];
    let outside = &outside[..if kind.custom && !kind.has(Subresource::Status) {
        3
    } else {
        4
    }];
    object
        .as_map()
        .iter()
        .filter(|(name, _)| !outside.contains(&name.as_str()))
        .collect()
}

/// Whether an object is of the kind of its request.
pub(super) fn fits(kind: &ObjectKind, object: &Object) -> Result<()> {
    let (api, name) = (object.api_version(), object.kind());
    if name.is_empty() {
        let why = "Object 'Kind' is missing: the `kind` field is required";
        return Err(Status::bad_request(why));
    }
    if name != kind.kind {
        return Err(Status::bad_request(format!(
            "{name} in version {api:?} cannot be handled as a {}: no kind \"{name}\" is registered for this path",
            kind.kind
        )));
    }
    if api != kind.api_version() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({api}) does not match the expected API version ({})",
            kind.api_version()
        )));
    }
    if !object.at(&["metadata"]).is_none_or(Value::is_object) {
        return Err(Status::bad_request("metadata must be an object"));
    }
    Ok(())
}

/// Gives an object the namespace of its request.
pub(super) fn placed(kind: &ObjectKind, namespace: &str, object: &mut Object) -> Result<()> {
    if !kind.namespaced {
        return Ok(());
    }
    match object.namespace() {
        "" => object.set(&["metadata", "namespace"], namespace),
        own if own != namespace && !namespace.is_empty() => {
            let why = "the namespace of the provided object does not match the namespace sent on the request";
            return Err(Status::bad_request(why));
        }
        _ => {}
    }
    Ok(())
}

/// Gives an object the name and namespace of its request.
pub(super) fn named(target: &Target, object: &mut Object) -> Result<()> {
    placed(target.kind, &target.namespace, object)?;
    match object.name() {
        "" => object.set(&["metadata", "name"], target.name.as_str()),
        own if own != target.name => {
            return Err(Status::bad_request(format!(
                "the name of the object ({own}) does not match the name on the URL ({})",
                target.name
            )));
        }
        _ => {}
    }
    Ok(())
}

pub(super) fn preconditions(kind: &ObjectKind, given: &Object, current: &Object) -> Result<()> {
    let name = current.name();
    if !given.uid().is_empty() && given.uid() != current.uid() {
        let why = format!(
            "Precondition failed: UID in precondition: {}, UID in object meta: {}",
            given.uid(),
            current.uid()
        );
        return Err(Status::conflict(kind, name, &why));
    }
    let version = given.resource_version();
    if !matches!(version, "" | "0") && version != current.resource_version() {
        return Err(Status::stale(kind, name));
    }
    Ok(())
}

/// Patches can make what no request could send.
pub(super) fn bounded(kind: &ObjectKind, object: &Object) -> Result<()> {
    let too_deep = object
        .as_map()
        .values()
        .any(|value| depth(value, MAX_DEPTH - 1) >= MAX_DEPTH);
    if too_deep || object.to_bytes().len() > MAX_BYTES {
        let message = format!(
            "{} {:?} would exceed the limit of {MAX_BYTES} bytes or {MAX_DEPTH} levels of nesting",
            kind.group_kind(),
            object.name()
        );
        return Err(Status::new(Reason::RequestEntityTooLarge, message));
    }
    Ok(())
}
