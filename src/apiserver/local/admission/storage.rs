//! Admission of persistent volumes and claims.

use async_trait::async_trait;
use orc_kube::kinds::{PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS};
use orc_kube::volume_keys::{
    CLAIM_PROTECTION, IS_DEFAULT_CLASS, SERVICE_VOLUMES, VOLUME_PROTECTION,
};
use orc_kube::{ListOptions, Object, Result, Scope};
use serde_json::Value;

use crate::local::admission::{Plugin, Request};

const CLASS: &[&str] = &["spec", "storageClassName"];

/// Gives a claim that names no class the newest default one. An empty name asks for a volume without a class.
pub(super) struct DefaultStorageClass;

#[async_trait]
impl Plugin for DefaultStorageClass {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&PERSISTENT_VOLUME_CLAIM)
    }

    async fn mutate(&self, request: &Request<'_>, claim: &mut Object) -> Result<()> {
        if claim.at(CLASS).is_some_and(Value::is_string) {
            return Ok(());
        }
        let classes = request
            .objects
            .list(&Scope::all(&STORAGE_CLASS), &ListOptions::default())
            .await?;
        let defaults = classes
            .items
            .iter()
            .filter(|class| class.annotation(IS_DEFAULT_CLASS) == Some("true"));
        if let Some(class) = defaults.rev().max_by_key(|class| class.creation_time()) {
            claim.set(CLASS, class.name());
        }
        Ok(())
    }
}

/// Adds the finalizers that keep volumes and claims while they are in use.
pub(super) struct StorageProtection;

#[async_trait]
impl Plugin for StorageProtection {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&PERSISTENT_VOLUME) || request.creates(&PERSISTENT_VOLUME_CLAIM)
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
        let finalizer = if request.kind.namespaced {
            CLAIM_PROTECTION
        } else {
            VOLUME_PROTECTION
        };
        let mut finalizers = object.list(&["metadata", "finalizers"]).to_vec();
        if object.text(CLASS) != SERVICE_VOLUMES && !finalizers.contains(&finalizer.into()) {
            finalizers.push(finalizer.into());
            object.set(&["metadata", "finalizers"], finalizers);
        }
        Ok(())
    }
}
