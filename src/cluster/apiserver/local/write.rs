//! The pure steps of a write: checking that an object matches its request, and limiting which parts the
//! request may change.

use std::collections::HashSet;

use serde_json::{Map, Value};

use crate::local::strategy::Strategy;
use crate::scale;
use orc_kube::json::{items_mut, text};
use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::{MAX_BYTES, MAX_DEPTH, Object, Reason, Result, Status, Target, depth};

/// Merges the submitted object into `old`. A subresource update changes only its own part, and a main
/// resource update everything else.
pub(super) fn merge_update(
    strategy: &Strategy,
    target: &Target,
    old: &Object,
    submitted: Object,
) -> Result<Object> {
    let part: &[&str] = match target.subresource {
        None => {
            let mut new = submitted;
            if target.kind.has_subresource(Subresource::Status) {
                copy(&mut new, old, &["status"]);
            }
            if target.kind.has_subresource(Subresource::Finalize) {
                copy(&mut new, old, &["spec", "finalizers"]);
            }
            return Ok(new);
        }
        Some(Subresource::Scale) => {
            let mut new = old.clone();
            scale::apply(&strategy.scale_paths(old)?, &mut new, &submitted)?;
            return Ok(new);
        }
        Some(subresource) if !target.kind.has_subresource(subresource) => {
            let name = format!("{}/{}", target.name, subresource.name());
            return Err(Status::not_found(target.kind, &name));
        }
        Some(Subresource::Status) => &["status"],
        Some(Subresource::Approval) => &["status", "conditions"],
        Some(Subresource::Resize) => return Ok(resized(old, &submitted)),
        Some(Subresource::Finalize) => &["spec", "finalizers"],
        Some(Subresource::EphemeralContainers) => &["spec", "ephemeralContainers"],
        Some(Subresource::Binding | Subresource::Eviction) => {
            return Err(Status::not_allowed(target.kind, "update"));
        }
    };
    let mut new = old.clone();
    copy(&mut new, &submitted, part);
    // A client that predates these fields does not send them back.
    if target.kind == &orc_kube::kinds::POD {
        for path in [["status", "qosClass"], ["status", "observedGeneration"]] {
            if new.at(&path).is_none() {
                copy(&mut new, old, &path);
            }
        }
    }
    Ok(new)
}

/// The pod with the resources of `submitted`. Other containers than the pod's are passed on for validation
/// to reject.
fn resized(old: &Object, submitted: &Object) -> Object {
    let mut new = old.clone();
    copy(&mut new, submitted, &["spec", "resources"]);
    for list in ["containers", "initContainers"] {
        let [current, desired] = [old, submitted].map(|pod| pod.list(&["spec", list]));
        let name = |container: &Value| container["name"].clone();
        if !current.iter().map(name).eq(desired.iter().map(name)) {
            copy(&mut new, submitted, &["spec", list]);
        }
        let containers = new
            .field_mut("spec")
            .into_iter()
            .flat_map(|spec| items_mut(spec, list));
        for (container, desired) in containers.filter_map(Value::as_object_mut).zip(desired) {
            for field in ["resources", "resizePolicy"] {
                match desired.get(field) {
                    Some(value) => container.insert(field.to_owned(), value.clone()),
                    None => container.remove(field),
                };
            }
        }
    }
    new
}

/// Copies the annotations of a status update, as kube-apiserver does. `orc.dev/` annotations can grant
/// privileges, so they keep their old values.
pub(super) fn copy_annotations(new: &mut Object, submitted: &Object) {
    let is_reserved = |key: &str| key.starts_with("orc.dev/");
    let reserved = new
        .annotations()
        .into_iter()
        .filter(|(key, _)| is_reserved(key));
    let copied = submitted
        .annotations()
        .into_iter()
        .filter(|(key, _)| !is_reserved(key));
    let all: Map<String, Value> = reserved
        .chain(copied)
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect();
    if all.is_empty() {
        new.remove(&["metadata", "annotations"]);
    } else {
        new.set(&["metadata", "annotations"], all);
    }
}

/// Removes the owner references that are exact copies of an earlier one, and returns a warning about them.
pub(super) fn drop_repeated_owners(object: &mut Object) -> Option<String> {
    const PATH: &[&str] = &["metadata", "ownerReferences"];
    let (kept, repeated): (Vec<&Value>, Vec<&Value>) = {
        let mut seen = HashSet::new();
        object
            .list(PATH)
            .iter()
            .partition(|owner| seen.insert(*owner))
    };
    let uids = Vec::from_iter(repeated.iter().map(|owner| text(owner, "uid"))).join(", ");
    if repeated.is_empty() {
        return None;
    }
    let kept = Value::from_iter(kept.into_iter().cloned());
    object.set(PATH, kept);
    Some(format!(
        ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {uids}"
    ))
}

fn copy(to: &mut Object, from: &Object, path: &[&str]) {
    match from.at(path) {
        Some(value) => to.set(path, value.clone()),
        None => {
            to.remove(path);
        }
    }
}

/// The fields whose change increments `metadata.generation`: all but metadata and status.
pub(super) fn spec_fields<'o>(
    kind: &ObjectKind,
    object: &'o Object,
) -> Vec<(&'o String, &'o Value)> {
    // Without the subresource, the status of a custom object is a field like any other.
    let excluded = ["metadata", "apiVersion", "kind", "status"];
    let excluded = &excluded[..if kind.custom && !kind.has_subresource(Subresource::Status) {
        3
    } else {
        4
    }];
    object
        .as_map()
        .iter()
        .filter(|(name, _)| !excluded.contains(&name.as_str()))
        .collect()
}

/// Checks that an object's `kind` and `apiVersion` match the request.
pub(super) fn check_kind(kind: &ObjectKind, object: &Object) -> Result<()> {
    let (api, name) = (object.api_version(), object.kind());
    if name.is_empty() {
        let message = "Object 'Kind' is missing: the `kind` field is required";
        return Err(Status::bad_request(message));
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

/// Sets the object's namespace from the request, or checks that they match. A cluster-scoped object loses it.
pub(super) fn ensure_namespace(
    kind: &ObjectKind,
    namespace: &str,
    object: &mut Object,
) -> Result<()> {
    if !kind.namespaced {
        object.remove(&["metadata", "namespace"]);
        return Ok(());
    }
    match object.namespace() {
        "" => object.set(&["metadata", "namespace"], namespace),
        specified if specified != namespace && !namespace.is_empty() => {
            let message = "the namespace of the provided object does not match the namespace sent on the request";
            return Err(Status::bad_request(message));
        }
        _ => {}
    }
    Ok(())
}

/// Sets the object's name and namespace from the request, or checks that they match.
pub(super) fn ensure_name(target: &Target, object: &mut Object) -> Result<()> {
    ensure_namespace(target.kind, &target.namespace, object)?;
    match object.name() {
        "" => object.set(&["metadata", "name"], target.name.as_str()),
        specified if specified != target.name => {
            return Err(Status::bad_request(format!(
                "the name of the object ({specified}) does not match the name on the URL ({})",
                target.name
            )));
        }
        _ => {}
    }
    Ok(())
}

pub(super) fn check_preconditions(
    kind: &ObjectKind,
    submitted: &Object,
    current: &Object,
) -> Result<()> {
    let name = current.name();
    if !submitted.uid().is_empty() && submitted.uid() != current.uid() {
        let message = format!(
            "Precondition failed: UID in precondition: {}, UID in object meta: {}",
            submitted.uid(),
            current.uid()
        );
        return Err(Status::conflict(kind, name, &message));
    }
    let version = submitted.resource_version();
    if !matches!(version, "" | "0") && version != current.resource_version() {
        return Err(Status::stale(kind, name));
    }
    Ok(())
}

/// Enforces the size and depth limits on the result, since patches can build an object larger than any
/// request.
pub(super) fn check_limits(kind: &ObjectKind, object: &Object) -> Result<()> {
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
