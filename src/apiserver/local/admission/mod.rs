//! The admission chain. Every creation and update passes it, whether a client, a controller or the Swarm API makes it.
//!
//! Plugins first change the object, in order. After the kind's own validation they may refuse it. A write that
//! loses a race is planned again, so a plugin must not have side effects.

mod escalation;
mod isolation;
mod pod_security;
mod service_account;
mod storage;

use async_trait::async_trait;
use orc_kube::user::User;
use orc_kube::{Object, ObjectKind, Objects, Result, Status};

const PLUGINS: &[&dyn Plugin] = &[
    &service_account::ServiceAccount,
    &storage::DefaultStorageClass,
    &storage::StorageProtection,
    &isolation::Isolation,
    &pod_security::PodSecurity,
    &escalation::RoleEscalation,
];

/// A write, without the new object.
pub(crate) struct Request<'r> {
    pub(crate) kind: &'static ObjectKind,
    /// `None` for a creation.
    pub(crate) old: Option<&'r Object>,
    /// `None` for the control plane itself.
    pub(crate) user: Option<&'r User>,
    pub(crate) objects: &'r dyn Objects,
}

#[async_trait]
trait Plugin: Sync {
    fn handles(&self, request: &Request<'_>) -> bool;

    async fn mutate(&self, _request: &Request<'_>, _object: &mut Object) -> Result<()> {
        Ok(())
    }

    async fn validate(&self, _request: &Request<'_>, _object: &Object) -> Result<()> {
        Ok(())
    }
}

impl Request<'_> {
    pub(crate) async fn mutate(&self, object: &mut Object) -> Result<()> {
        for plugin in PLUGINS {
            if plugin.handles(self) {
                plugin.mutate(self, object).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn validate(&self, object: &Object) -> Result<()> {
        for plugin in PLUGINS {
            if plugin.handles(self) {
                plugin.validate(self, object).await?;
            }
        }
        Ok(())
    }

    fn creates(&self, kind: &ObjectKind) -> bool {
        self.old.is_none() && self.kind == kind
    }

    fn forbid(&self, object: &Object, why: &str) -> Result<()> {
        Err(Status::forbidden(self.kind, object.name(), why))
    }
}
