//! Adoption and release of dependents, like Kubernetes' `ControllerRefManager`.
//!
//! An object that matches the selector and has no controller is adopted. A controlled object that no longer
//! matches is released. A terminating owner does neither.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use orc_kube::selector;
use orc_reconcile::cache::Change;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::Ref;
use serde_json::{Value, json};

/// The controller `ownerReferences` entry for `owner`.
pub(crate) fn controller_reference(owner_ref: &Ref, owner: &impl ResourceExt) -> Value {
    json!({
        "apiVersion": owner_ref.kind.api_version(),
        "kind": owner_ref.kind.name,
        "name": owner_ref.name,
        "uid": owner.uid(),
        "controller": true,
        "blockOwnerDeletion": true,
    })
}

/// The labels of the changed object, if it exists and has no controller, so that an owner may adopt it.
pub(crate) fn orphan_labels(change: &Change) -> Option<&selector::Labels> {
    let object = change.after.as_deref()?;
    object.controller().is_none().then(|| object.labels())
}

/// Returns the candidates that belong to the owner, and adds the necessary adoptions and releases to the
/// decision.
pub(crate) fn claim_objects<'w, T: ResourceExt + Resource>(
    owner_ref: &Ref,
    owner: &impl ResourceExt,
    selector: &LabelSelector,
    candidates: impl Iterator<Item = &'w Arc<T>>,
    decision: &mut Decision,
) -> Vec<&'w Arc<T>> {
    claim_with_finalizer(owner_ref, owner, selector, candidates, None, decision)
}

/// Like [`claim_objects`], and adds `finalizer` to the objects that it adopts.
pub(crate) fn claim_with_finalizer<'w, T: ResourceExt + Resource>(
    owner_ref: &Ref,
    owner: &impl ResourceExt,
    selector: &LabelSelector,
    candidates: impl Iterator<Item = &'w Arc<T>>,
    finalizer: Option<&str>,
    decision: &mut Decision,
) -> Vec<&'w Arc<T>> {
    let mut owned = Vec::new();
    for object in candidates {
        let is_controlled = object.is_controlled_by(owner.uid());
        let is_selected =
            !selector::is_empty(selector) && selector::matches(selector, object.labels());
        match (is_controlled, is_selected) {
            (true, true) => owned.push(object),
            (true, false) if !owner.is_terminating() && !object.is_terminating() => {
                decision.push(
                    release(&**object, owner),
                    format!("no longer matches the selector of {owner_ref}"),
                );
            }
            (false, true)
                if object.controller().is_none()
                    && !owner.is_terminating()
                    && !object.is_terminating() =>
            {
                decision.push(
                    adopt(&**object, owner_ref, owner, finalizer),
                    format!("matches the selector of {owner_ref}"),
                );
                owned.push(object);
            }
            _ => {}
        }
    }
    owned
}

fn adopt<T: ResourceExt + Resource>(
    object: &T,
    owner_ref: &Ref,
    owner: &impl ResourceExt,
    finalizer: Option<&str>,
) -> Action {
    let mut owners = owners(object);
    owners.retain(|other| other["uid"] != owner.uid());
    owners.push(controller_reference(owner_ref, owner));
    let mut metadata = json!({ "ownerReferences": owners });
    if let Some(finalizer) = finalizer.filter(|name| !object.has_finalizer(name)) {
        let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
        finalizers.push(finalizer.to_owned());
        metadata["finalizers"] = json!(finalizers);
    }
    patch_metadata(object, &metadata)
}

fn release<T: ResourceExt + Resource>(object: &T, owner: &impl ResourceExt) -> Action {
    let mut owners = owners(object);
    owners.retain(|other| other["uid"] != owner.uid());
    patch_metadata(object, &json!({ "ownerReferences": owners }))
}

fn patch_metadata<T: ResourceExt + Resource>(object: &T, metadata: &Value) -> Action {
    let target = Ref::new::<T>(object.namespace(), object.name());
    Action::patch(target, object, json!({ "metadata": metadata }))
}

fn owners(object: &impl ResourceExt) -> Vec<Value> {
    let owners = object.meta().owner_references.iter().flatten();
    owners.map(|owner| json!(owner)).collect()
}
