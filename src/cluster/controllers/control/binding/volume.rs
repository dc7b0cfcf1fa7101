//! The volume's side of a binding: its phase, its finalizer and its reclaim policy.

use k8s_openapi::api::core::v1::PersistentVolume;
use orc_kube::volume_keys::{DATA_DELETED, NODE_LABEL, PV_PROTECTION};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, EventSpec, Operation};
use orc_reconcile::volume::claims;
use serde_json::{Value, json};

use super::{
    BOUND_BY_CONTROLLER, PROVISIONED_BY, claimed_by, operation, volume_ref, with_finalizer,
    without_finalizer,
};

/// The next write for a volume.
pub(super) fn sync(cache: &Cache, volume: &PersistentVolume) -> Option<Operation> {
    let (object_ref, spec) = (volume_ref(volume), volume.spec.as_ref()?);
    let status = volume.status.clone().unwrap_or_default();
    let old_phase = status.phase.as_deref().unwrap_or_default();
    let policy = spec.persistent_volume_reclaim_policy.as_deref();
    let is_provisioned = volume.annotations().contains_key(PROVISIONED_BY);
    let node = volume.labels().get(NODE_LABEL);
    let reference = claimed_by(volume);
    let claim = reference.as_ref().and_then(|(_, uid)| {
        let found = cache.find_by_uid(uid)?;
        cache.claims.get(&found.namespace, &found.name)
    });
    let phase = match claim.map(|claim| claims::volume_name(claim)) {
        None if reference.is_none() => "Available",
        None if old_phase == "Failed" => "Failed",
        None => "Released",
        // The claim's own turn completes the binding.
        Some(None) if matches!(old_phase, "Pending" | "Available") => old_phase,
        Some(None) => "Bound",
        // A local volume may hold the claim's data, so it is never given up while the claim exists.
        Some(Some(name)) if name == volume.name() || node.is_some() => "Bound",
        Some(Some(_)) if is_provisioned && policy == Some("Delete") => "Released",
        Some(Some(_)) => return Some(unbind(volume)),
    };
    if phase != old_phase {
        // Releasing can delete data, so the API must confirm that the claim is gone: the cache may be stale.
        let owners = Vec::from_iter(reference.filter(|_| claim.is_none()));
        let mut patch = json!({ "phase": phase });
        if old_phase == "Failed" {
            patch["message"] = Value::Null;
        }
        let action = Box::new(Action::status(object_ref, volume, patch));
        return Some(operation(
            vec![Action::IfOwnersAbsent { owners, action }],
            "binding changed",
        ));
    }
    let deletes = phase == "Released" && policy == Some("Delete");
    let is_deleted = status.reason.as_deref() == Some(DATA_DELETED);
    if volume.is_terminating() {
        let awaits_node =
            deletes && !is_deleted && node.is_some_and(|node| cache.nodes.get("", node).is_some());
        let is_free = volume.has_finalizer(PV_PROTECTION) && phase != "Bound" && !awaits_node;
        return is_free.then(|| {
            operation(
                vec![without_finalizer(object_ref, volume, PV_PROTECTION)],
                "volume is not in use",
            )
        });
    }
    if deletes && is_deleted && node.is_some() {
        return Some(operation(
            vec![Action::delete(object_ref, volume)],
            "its node has deleted the data",
        ));
    }
    if deletes && node.is_none() && spec.csi.is_none() && !is_provisioned {
        let message = "no provisioner or CSI driver can delete this volume, so its data is kept";
        return Some(fail(volume, "VolumeFailedDelete", message));
    }
    if phase == "Released" && policy == Some("Recycle") {
        let message = "the reclaim policy Recycle is not supported, so the data is kept";
        return Some(fail(volume, "VolumeFailedRecycle", message));
    }
    let patch = json!({ "metadata": { "finalizers": with_finalizer(volume, PV_PROTECTION)? } });
    Some(operation(
        vec![Action::patch(object_ref, volume, patch)],
        "volume is not protected",
    ))
}

/// Frees a volume whose claim is bound to another one. A user's reservation stays.
fn unbind(volume: &PersistentVolume) -> Operation {
    let patch = if volume.annotations().contains_key(BOUND_BY_CONTROLLER) {
        json!({ "metadata": { "annotations": { BOUND_BY_CONTROLLER: null } }, "spec": { "claimRef": null } })
    } else {
        json!({ "spec": { "claimRef": { "uid": null } } })
    };
    operation(
        vec![Action::patch(volume_ref(volume), volume, patch)],
        "its claim has another volume",
    )
}

fn fail(volume: &PersistentVolume, reason: &str, message: &str) -> Operation {
    let status = json!({ "phase": "Failed", "message": message });
    Operation {
        event: Some(EventSpec::warning(
            &volume_ref(volume),
            volume,
            reason,
            message.to_owned(),
        )),
        ..operation(
            vec![Action::status(volume_ref(volume), volume, status)],
            "volume cannot be reclaimed",
        )
    }
}
