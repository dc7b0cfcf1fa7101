//! Converts controller actions into API writes.

use orc_base::Result;
use orc_kube::{DeleteOptions, Patch, Propagation, Scope, Subresource, Target, Write};
use serde_json::{Value, json};

use crate::informer::object_kind_of;
use crate::operation::{Action, DeletionPropagation, PatchSubresource, Preconditions};
use crate::reference::Ref;

/// The API target for a reference.
pub fn target(target: &Ref) -> Result<Target> {
    let kind = object_kind_of(target.kind)?;
    Ok(Target::new(kind, &target.namespace, &target.name))
}

/// Converts an action into a write. `None` if it cannot be expressed as a single write.
pub fn write(action: &Action) -> Option<Write> {
    let target = target(action.target()).ok()?;
    Some(match action {
        Action::Create { object, .. } => Write::Create {
            scope: Scope::namespaced(target.kind, &target.namespace),
            object: orc_kube::Object::from_value(object.clone()).ok()?,
        },
        Action::Patch {
            subresource,
            preconditions,
            patch,
            ..
        } => Write::Patch {
            target: match subresource {
                PatchSubresource::Main => target,
                PatchSubresource::Status => target.with_subresource(Subresource::Status),
                PatchSubresource::Finalize => target.with_subresource(Subresource::Finalize),
            },
            patch: Patch::Merge(with_preconditions(patch, preconditions)),
        },
        Action::Bind { uid, node, .. } => Write::Bind {
            namespace: target.namespace,
            name: target.name,
            uid: uid.clone(),
            node: node.clone(),
        },
        Action::Delete {
            preconditions,
            grace_seconds,
            propagation,
            disruption,
            ..
        } => Write::Delete {
            target,
            options: DeleteOptions {
                grace_period_seconds: *grace_seconds,
                disruption_reason: *disruption,
                propagation: match propagation {
                    // Left unset, so that a finalizer that requests another policy is kept.
                    DeletionPropagation::Background => None,
                    DeletionPropagation::Foreground => Some(Propagation::Foreground),
                },
                uid: Some(preconditions.uid.clone()),
                version: preconditions.version.clone(),
                ..DeleteOptions::default()
            },
        },
        Action::Evict { uid, .. } => Write::Delete {
            target,
            options: DeleteOptions {
                uid: Some(uid.clone()),
                evict: true,
                ..DeleteOptions::default()
            },
        },
        Action::IfOwnersAbsent { action, .. } => return write(action),
        Action::DeleteCollection { .. } => return None,
    })
}

/// Adds the preconditions to a patch, so that it fails if the object was replaced or has changed.
fn with_preconditions(patch: &Value, preconditions: &Preconditions) -> Value {
    let mut patch = patch.clone();
    patch["metadata"]["uid"] = json!(preconditions.uid);
    if let Some(version) = &preconditions.version {
        patch["metadata"]["resourceVersion"] = json!(version);
    }
    patch
}
