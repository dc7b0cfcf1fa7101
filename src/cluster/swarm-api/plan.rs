//! Plans the actions that bring a service's objects to their desired state. Performs no I/O.

use orc_base::{Error, Result};
use orc_kube::{Object, kinds};
use orc_reconcile::informer::kind_of;
use orc_reconcile::operation::{Action, DeletionPropagation, PatchSubresource, Preconditions};
use orc_reconcile::reference::Ref;
use serde_json::Value;

use crate::merge::{merge, merge_patch};

/// The actions that apply the difference between `before` and `after` to `live`. Each patch is conditional on
/// the resource version that was read.
pub(crate) fn plan_changes(
    live: &[&Object],
    before: &[Value],
    after: &[Value],
) -> Result<Vec<Action>> {
    let mut actions = Vec::new();
    for desired in after {
        let previous = before.iter().find(|item| is_same_object(item, desired));
        let existing = live.iter().find(|item| is_live_object(item, desired));
        match (existing, previous) {
            (Some(existing), _) => {
                let current = Value::Object(existing.as_map().clone());
                let merged = merge(previous.unwrap_or(&Value::Null), desired, &current);
                actions.extend(patch_if_changed(existing, &current, &merged)?);
            }
            // Another client deleted it, or it never existed. An unchanged object is not recreated.
            (None, Some(previous)) if previous == desired => {}
            (None, _) => actions.push(create(desired)?),
        }
    }
    let removed = before
        .iter()
        .filter(|previous| !after.iter().any(|item| is_same_object(item, previous)));
    for previous in removed {
        if let Some(existing) = live.iter().find(|item| is_live_object(item, previous)) {
            actions.push(delete(existing)?);
        }
    }
    Ok(actions)
}

pub(crate) fn create(object: &Value) -> Result<Action> {
    let target = reference(&Object::from_value(object.clone())?)?;
    let object = object.clone();
    Ok(Action::Create { target, object })
}

/// A patch from `from` to `to`, or `None` if they are equal.
pub fn patch_if_changed(existing: &Object, from: &Value, to: &Value) -> Result<Option<Action>> {
    let patched = merge_patch(from, to).map(|difference| patch(existing, difference));
    patched.transpose()
}

/// Patches an object if it is unchanged since it was read.
pub(crate) fn patch(existing: &Object, patch: Value) -> Result<Action> {
    Ok(Action::Patch {
        target: reference(existing)?,
        subresource: PatchSubresource::Main,
        preconditions: Preconditions {
            uid: existing.uid().to_owned(),
            version: Some(existing.resource_version().to_owned()),
        },
        patch,
    })
}

/// Deletes an object, with background propagation.
pub(crate) fn delete(existing: &Object) -> Result<Action> {
    Ok(Action::Delete {
        target: reference(existing)?,
        preconditions: Preconditions {
            uid: existing.uid().to_owned(),
            version: None,
        },
        grace_seconds: None,
        propagation: DeletionPropagation::Background,
        disruption: None,
        absent_owners: Vec::new(),
    })
}

pub(crate) fn reference(object: &Object) -> Result<Ref> {
    let kind = kinds::by_kind(object.api_version(), object.kind())
        .ok_or_else(|| Error::internal(format!("unknown resource kind {}", object.kind())))?;
    Ok(Ref {
        kind: kind_of(kind),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
    })
}

fn is_same_object(left: &Value, right: &Value) -> bool {
    let (a, b) = (&left["metadata"], &right["metadata"]);
    left["kind"] == right["kind"] && a["name"] == b["name"] && a["namespace"] == b["namespace"]
}

fn is_live_object(live: &Object, desired: &Value) -> bool {
    live.kind() == desired["kind"]
        && live.name() == desired["metadata"]["name"]
        && live.namespace() == desired["metadata"]["namespace"]
}
