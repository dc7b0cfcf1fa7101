//! Admission of persistent volumes and claims.

use async_trait::async_trait;
use orc_kube::field::{Causes, Path};
use orc_kube::kinds::{PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS};
use orc_kube::volume_keys::{LOCAL_PROVISIONER, PV_PROTECTION, PVC_PROTECTION, SERVICE_VOLUMES};
use orc_kube::{Object, Quantity, Result, Status, format_time};
use orc_store::Consistency;

use crate::local::admission::request::{Plugin, Request};

const CLASS: &[&str] = &["spec", "storageClassName"];
const SIZE: &[&str] = &["spec", "resources", "requests", "storage"];
const PHASE: &[&str] = &["status", "phase"];
const PHASE_TIME: &[&str] = &["status", "lastPhaseTransitionTime"];

/// Adds the finalizers that protect volumes and claims from deletion while they are in use, and dates each phase
/// of a volume.
pub(super) struct StorageProtection;

#[async_trait]
impl Plugin for StorageProtection {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &PERSISTENT_VOLUME || request.creates(&PERSISTENT_VOLUME_CLAIM)
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
        if request.kind == &PERSISTENT_VOLUME {
            date_phase(request, object);
        }
        if request.old.is_some() {
            return Ok(());
        }
        let finalizer = if request.kind.namespaced {
            PVC_PROTECTION
        } else {
            PV_PROTECTION
        };
        let mut finalizers = object.list(&["metadata", "finalizers"]).to_vec();
        if object.text(CLASS) != SERVICE_VOLUMES && !finalizers.contains(&finalizer.into()) {
            finalizers.push(finalizer.into());
            object.set(&["metadata", "finalizers"], finalizers);
        }
        Ok(())
    }
}

/// A time that the client sets is kept.
fn date_phase(request: &Request<'_>, volume: &mut Object) {
    let old_time = request.old.map_or("", |old| old.text(PHASE_TIME));
    if !["", old_time].contains(&volume.text(PHASE_TIME)) {
        return;
    }
    if request
        .old
        .is_none_or(|old| old.text(PHASE) != volume.text(PHASE))
    {
        volume.set(PHASE_TIME, format_time(request.cluster.clock.now()));
    } else if !old_time.is_empty() {
        volume.set(PHASE_TIME, old_time);
    }
}

/// Refuses a size that the claim's provisioner will not provide. Local volumes have no size, so any is accepted.
pub(super) struct ClaimResize;

#[async_trait]
impl Plugin for ClaimResize {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &PERSISTENT_VOLUME_CLAIM && request.subresource.is_empty()
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let bytes =
            |claim: &Object, path| Quantity::from_json(claim.get(path)).map(Quantity::value);
        let size = bytes(object, SIZE);
        let Some(old) = request.old.filter(|old| bytes(old, SIZE) != size) else {
            return Ok(());
        };
        let classes = request
            .cluster
            .list_stored(&STORAGE_CLASS, "", Consistency::Latest)
            .await?;
        let class = classes.iter().find(|class| class.name() == old.text(CLASS));
        if old.text(CLASS) == SERVICE_VOLUMES
            || class.is_some_and(|class| class.text(&["provisioner"]) == LOCAL_PROVISIONER)
        {
            return Ok(());
        }
        if old.text(PHASE) != "Bound" {
            let mut causes = Causes::default();
            let rule = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
            causes.forbidden(&Path::new("spec"), rule);
            return Err(Status::invalid(request.kind, object.name(), causes));
        }
        if size > bytes(old, SIZE)
            && !class.is_some_and(|class| class.flag(&["allowVolumeExpansion"]))
        {
            let reason = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize";
            return request.forbid(object, reason);
        }
        if size < bytes(old, SIZE) && size <= bytes(old, &["status", "capacity", "storage"]) {
            return request.forbid(
                object,
                "spec.resources.requests.storage can not be less than status.capacity",
            );
        }
        Ok(())
    }
}
