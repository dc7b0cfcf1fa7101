//! The admission chain. Every write goes through it, whether it comes from a client, a controller or the
//! Swarm API.
//!
//! Built-in plugins, policies and webhooks first mutate the object, in that order. After the kind's own
//! validation, they may reject it. A write that loses a race is planned again, so plugins must not have side
//! effects.

mod boundary;
mod certificates;
mod classes;
mod crd_status;
mod escalation;
mod evaluate;
mod extras;
mod isolation;
mod limit_range;
mod matching;
mod optional;
mod placement;
mod pod_security;
mod policy;
mod ports;
mod references;
mod request;
mod resize;
mod routes;
mod scoped;
mod scoped_workloads;
mod service_account;
mod storage;
mod subjects;
mod type_checking;
mod warnings;
mod webhook;

use orc_kube::kinds::{CORE_EVENT, LEASE, POD, RESOURCE_QUOTA, VALIDATING_WEBHOOKS, qos_class};
use orc_kube::{FieldValidation, Object, Result, Target, meta};

use crate::local::quota;
pub(crate) use placement::copy_topology_labels;
use request::Plugin;
pub(crate) use request::{Operation, Request};

const PLUGINS: &[&dyn Plugin] = &[
    &limit_range::LimitRanger,
    &service_account::ServiceAccount,
    &classes::Priority,
    &classes::RuntimeClass,
    &classes::DefaultClass,
    &placement::Placement,
    &storage::StorageProtection,
    &storage::ClaimResize,
    &isolation::Isolation,
    &resize::PodResize,
    &pod_security::PodSecurity,
    &pod_security::TemplateSecurity,
    &scoped::ScopedUsers,
    &scoped_workloads::ScopedWorkloads,
    &ports::NodePorts,
    &boundary::NamespaceBoundary,
    &isolation::ServiceSysctls,
    &escalation::RoleEscalation,
    &certificates::Certificates,
    &crd_status::CrdStatus,
    &routes::Routes,
    &policy::CelValidation,
    &type_checking::TypeChecking,
    &subjects::PlainSubjects,
    &warnings::Warnings,
];

impl Request<'_> {
    /// The mutating phase of a create or update.
    pub(crate) async fn mutate(&self, object: &mut Object) -> Result<()> {
        self.mutate_built_in(object).await?;
        if self.is_extensible() {
            let (before, target) = (object.clone(), Target::for_object(self.kind, object));
            let mut subject = Some(object.clone());
            policy::mutate(self, &target, &mut subject).await?;
            webhook::mutate(self, &target, &mut subject).await?;
            if let Some(changed) = subject.filter(|changed| *changed != before) {
                *object = changed;
                meta::preserve_system_fields(object, &before);
                if self.kind.namespaced {
                    object.set(&["metadata", "namespace"], before.namespace());
                }
                self.strategy.decode(object, FieldValidation::Ignore)?;
                self.strategy.apply_defaults(object);
                // An injected container needs its token and its default limits too.
                self.mutate_built_in(object).await?;
            }
        }
        if self.creates(&POD) {
            object.set(&["status", "qosClass"], qos_class(object));
            isolation::fail_if_forbidden(self, object);
        }
        if self.kind == &RESOURCE_QUOTA && self.subresource.is_empty() {
            quota::initialize(self.cluster, object, self.old.is_none()).await?;
        }
        Ok(())
    }

    async fn mutate_built_in(&self, object: &mut Object) -> Result<()> {
        for plugin in PLUGINS {
            if plugin.handles(self) {
                plugin.mutate(self, object).await?;
            }
        }
        Ok(())
    }

    /// The validating phase.
    pub(crate) async fn validate(&self, object: &Object) -> Result<()> {
        for plugin in PLUGINS {
            if plugin.handles(self) {
                plugin.validate(self, object).await?;
            }
        }
        self.validate_external(&Target::for_object(self.kind, object), Some(object))
            .await
    }

    /// Runs both phases for a delete, eviction, binding, token or connect request, which cannot be mutated.
    pub(crate) async fn check(&self, target: &Target, object: Option<&Object>) -> Result<()> {
        scoped::check_connection(self, target).await?;
        if self.is_extensible() {
            webhook::mutate(self, target, &mut object.cloned()).await?;
        }
        self.validate_external(target, object).await
    }

    async fn validate_external(&self, target: &Target, object: Option<&Object>) -> Result<()> {
        optional::check(self, target).await?;
        if self.is_extensible() {
            policy::validate(self, target, object).await?;
            webhook::validate(self, target, object).await?;
        }
        Ok(())
    }

    /// Whether policies and webhooks apply. A broken webhook must not block its own removal or the leader's
    /// start-up.
    fn is_extensible(&self) -> bool {
        // A restore suspends credentials before any webhook runs.
        let is_bookkeeping = self.user.is_none()
            && ([&LEASE, &CORE_EVENT].contains(&self.kind)
                || self.options.manager == orc_kube::credentials::FIELD_MANAGER);
        self.kind.group != VALIDATING_WEBHOOKS.group && !is_bookkeeping
    }
}
