//! The admission request, and the trait that built-in plugins implement.

use async_trait::async_trait;
use orc_kube::user::User;
use orc_kube::{Object, ObjectKind, Objects, Result, Status, WriteOptions};
use parking_lot::Mutex;

use crate::local::context::Cluster;
use crate::local::strategy::Strategy;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// An admission request, without the new object.
pub(crate) struct Request<'r> {
    pub(crate) operation: Operation,
    pub(crate) subresource: &'r str,
    /// `None` for a creation.
    pub(crate) old: Option<&'r Object>,
    pub(super) kind: &'static ObjectKind,
    /// `None` for the control plane itself.
    pub(super) user: Option<&'r User>,
    pub(super) objects: &'r dyn Objects,
    pub(super) cluster: &'r Cluster,
    pub(super) strategy: &'r Strategy,
    pub(super) options: &'r WriteOptions,
    warnings: Mutex<Vec<String>>,
}

/// A built-in admission plugin. Called for creates and updates only.
#[async_trait]
pub(super) trait Plugin: Sync {
    fn handles(&self, request: &Request<'_>) -> bool;

    /// May be called twice.
    async fn mutate(&self, _request: &Request<'_>, _object: &mut Object) -> Result<()> {
        Ok(())
    }

    async fn validate(&self, _request: &Request<'_>, _object: &Object) -> Result<()> {
        Ok(())
    }
}

impl<'r> Request<'r> {
    pub(crate) fn new(
        cluster: &'r Cluster,
        strategy: &'r Strategy,
        options: &'r WriteOptions,
        operation: Operation,
    ) -> Self {
        Self {
            operation,
            subresource: "",
            old: None,
            kind: strategy.kind,
            user: options.user.as_ref(),
            objects: &*cluster.objects,
            cluster,
            strategy,
            options,
            warnings: Mutex::default(),
        }
    }

    pub(crate) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock())
    }

    pub(super) fn warn(&self, warning: String) {
        self.warnings.lock().push(warning);
    }

    pub(super) fn creates(&self, kind: &ObjectKind) -> bool {
        self.old.is_none() && self.kind == kind
    }

    pub(super) fn forbid(&self, object: &Object, message: &str) -> Result<()> {
        Err(Status::forbidden(self.kind, object.name(), message))
    }
}
