//! What has to be done so that a service's objects become what is wanted now: pure.

use orc_base::{Error, Result};
use orc_kube::{Object, kinds};
use serde_json::Value;

use crate::informer::kind_of;
use crate::operation::{Action, Dependents, Guard, Part};
use crate::reference::Ref;
use crate::swarm::merge::{difference, merge};

/// The deeds that carry the difference between `before` and `after` over to `live`. Each object is changed
/// only if it is still as it was read.
pub(crate) fn revise(live: &[&Object], before: &[Value], after: &[Value]) -> Result<Vec<Action>> {
    let mut actions = Vec::new();
    for wanted in after {
        let was = before.iter().find(|one| same(one, wanted));
        let there = live.iter().find(|one| is(one, wanted));
        match (there, was) {
            (Some(there), _) => {
                let now = Value::Object(there.as_map().clone());
                let merged = merge(was.unwrap_or(&Value::Null), wanted, &now);
                actions.extend(change(there, &now, &merged)?);
            }
            // Others have removed it, or it never was: what does not change does not come back.
            (None, Some(was)) if was == wanted => {}
            (None, _) => actions.push(create(wanted)?),
        }
    }
    let gone = before
        .iter()
        .filter(|was| !after.iter().any(|one| same(one, was)));
    for was in gone {
        if let Some(there) = live.iter().find(|one| is(one, was)) {
            actions.push(delete(there)?);
        }
    }
    Ok(actions)
}

/// Makes an object.
pub(crate) fn create(object: &Value) -> Result<Action> {
    let target = reference(&Object::from_value(object.clone())?)?;
    let object = object.clone();
    Ok(Action::Create { target, object })
}

/// Makes `to` of an object; nothing when it is that already.
pub(crate) fn change(there: &Object, from: &Value, to: &Value) -> Result<Option<Action>> {
    let patched = difference(from, to).map(|difference| patch(there, difference));
    patched.transpose()
}

/// Changes an object, if it is still as it was read.
pub(crate) fn patch(there: &Object, patch: Value) -> Result<Action> {
    Ok(Action::Patch {
        target: reference(there)?,
        part: Part::Spec,
        guard: Guard {
            uid: there.uid().to_owned(),
            version: Some(there.resource_version().to_owned()),
        },
        patch,
    })
}

/// Deletes an object, and what belongs to it afterwards.
pub(crate) fn delete(there: &Object) -> Result<Action> {
    Ok(Action::Delete {
        target: reference(there)?,
        guard: Guard {
            uid: there.uid().to_owned(),
            version: None,
        },
        grace_s: None,
        dependents: Dependents::Background,
        disruption: None,
        gone: Vec::new(),
    })
}

/// What an object is called.
pub(crate) fn reference(object: &Object) -> Result<Ref> {
    let row = kinds::by_kind(object.api_version(), object.kind())
        .ok_or_else(|| Error::internal(format!("unknown resource kind {}", object.kind())))?;
    Ok(Ref {
        kind: kind_of(row),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
    })
}

fn same(one: &Value, other: &Value) -> bool {
    let (a, b) = (&one["metadata"], &other["metadata"]);
    one["kind"] == other["kind"] && a["name"] == b["name"] && a["namespace"] == b["namespace"]
}

fn is(live: &Object, wanted: &Value) -> bool {
    live.kind() == wanted["kind"]
        && live.name() == wanted["metadata"]["name"]
        && live.namespace() == wanted["metadata"]["namespace"]
}
