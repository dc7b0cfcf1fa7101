//! Admission of persistent volumes and claims.

use async_trait::async_trait;
use orc_kube::kinds::{PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS};
use orc_kube::volume_keys::{LOCAL_PROVISIONER, PV_PROTECTION, PVC_PROTECTION, SERVICE_VOLUMES};
use orc_kube::{Object, Quantity, Result};
use orc_store::Consistency;

use crate::local::admission::request::{Plugin, Request};

const CLASS: &[&str] = &["spec", "storageClassName"];
const SIZE: &[&str] = &["spec", "resources", "requests", "storage"];

/// Adds the finalizers that protect volumes and claims from deletion while they are in use.
pub(super) struct StorageProtection;

#[async_trait]
impl Plugin for StorageProtection {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&PERSISTENT_VOLUME) || request.creates(&PERSISTENT_VOLUME_CLAIM)
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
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
        let Some(class) = class.filter(|class| class.text(&["provisioner"]) != LOCAL_PROVISIONER)
        else {
            return Ok(());
        };
        if size > bytes(old, SIZE) && !class.flag(&["allowVolumeExpansion"]) {
            let reason = format!(
                "storage class {} does not support resize: it needs allowVolumeExpansion",
                class.name()
            );
            return request.forbid(object, &reason);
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
