//! The built-in kinds. To add one, create a file here and list it in [`KINDS`].

mod admission;
mod autoscaler;
mod certificate_request;
mod checks;
mod columns;
mod config;
mod cron_job;
mod csi;
mod daemon_set;
mod deployment;
mod disruption_budget;
mod endpoints;
mod event;
mod extension;
mod ingress;
mod job;
mod lease;
mod limits;
mod namespace;
mod network_policy;
mod node;
mod plain;
mod pod;
mod pod_classes;
mod pod_columns;
mod pod_defaults;
mod pod_placement;
mod pod_spec;
mod pod_update;
mod rbac;
mod replica_set;
mod replication_controller;
mod revision;
mod service;
mod service_account;
mod stateful_set;
mod storage;
mod storage_class;
mod stored_only;
mod workload;

use crate::kind::ObjectKind;

pub use admission::{
    MUTATING_BINDING, MUTATING_POLICY, MUTATING_WEBHOOKS, VALIDATING_BINDING, VALIDATING_POLICY,
    VALIDATING_WEBHOOKS,
};
pub use autoscaler::AUTOSCALER;
pub use certificate_request::{
    CERTIFICATE_REQUEST, CLIENT_SIGNER, has_condition as csr_has_condition,
};
pub use columns::format_age;
pub use config::{CONFIG_MAP, SECRET};
pub use cron_job::CRON_JOB;
pub use csi::{CSI_CAPACITY, CSI_DRIVER, CSI_NODE, VOLUME_ATTACHMENT};
pub use daemon_set::DAEMON_SET;
pub use deployment::DEPLOYMENT;
pub use disruption_budget::DISRUPTION_BUDGET;
pub use endpoints::{ENDPOINT_SLICE, ENDPOINTS};
pub use event::last_seen;
pub use event::{CORE_EVENT, EVENT};
pub use extension::{API_SERVICE, CRD};
pub use ingress::{INGRESS, INGRESS_CLASS};
pub use job::JOB;
pub use lease::LEASE;
pub use limits::{LIMIT_RANGE, RESOURCE_QUOTA};
pub use namespace::NAMESPACE;
pub use network_policy::{NETWORK_POLICY, POLICY_PEERS};
pub use node::NODE;
pub use pod::POD;
pub use pod::{qos_class, validate_resize};
pub use pod_classes::{PRIORITY_CLASS, RUNTIME_CLASS, SYSTEM_PRIORITIES};
pub use pod_defaults::{default_pod, default_pull_policy};
pub use rbac::{CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE, ROLE_BINDING};
pub use replica_set::REPLICA_SET;
pub use replication_controller::REPLICATION_CONTROLLER;
pub use revision::CONTROLLER_REVISION;
pub use service::SERVICE;
pub use service::VIRTUAL_IP;
pub use service_account::SERVICE_ACCOUNT;
pub use stateful_set::STATEFUL_SET;
pub use storage::{PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM};
pub use storage_class::STORAGE_CLASS;

/// The built-in kinds, in discovery order. If two share their storage, the first is the storage version.
pub static KINDS: &[&ObjectKind] = &[
    &CONFIG_MAP,
    &ENDPOINTS,
    &CORE_EVENT,
    &LIMIT_RANGE,
    &NAMESPACE,
    &NODE,
    &PERSISTENT_VOLUME_CLAIM,
    &PERSISTENT_VOLUME,
    &POD,
    &stored_only::POD_TEMPLATE,
    &REPLICATION_CONTROLLER,
    &RESOURCE_QUOTA,
    &SECRET,
    &SERVICE_ACCOUNT,
    &SERVICE,
    &CONTROLLER_REVISION,
    &DAEMON_SET,
    &DEPLOYMENT,
    &REPLICA_SET,
    &STATEFUL_SET,
    &AUTOSCALER,
    &autoscaler::AUTOSCALER_V1,
    &CRON_JOB,
    &JOB,
    &LEASE,
    &ENDPOINT_SLICE,
    &EVENT,
    &CLUSTER_ROLE_BINDING,
    &CLUSTER_ROLE,
    &ROLE_BINDING,
    &ROLE,
    &STORAGE_CLASS,
    &MUTATING_POLICY,
    &MUTATING_BINDING,
    &MUTATING_WEBHOOKS,
    &VALIDATING_POLICY,
    &VALIDATING_BINDING,
    &VALIDATING_WEBHOOKS,
    &CRD,
    &API_SERVICE,
    &CERTIFICATE_REQUEST,
    &INGRESS_CLASS,
    &INGRESS,
    &NETWORK_POLICY,
    &RUNTIME_CLASS,
    &DISRUPTION_BUDGET,
    &PRIORITY_CLASS,
    &CSI_DRIVER,
    &CSI_NODE,
    &CSI_CAPACITY,
    &VOLUME_ATTACHMENT,
    &stored_only::VOLUME_ATTRIBUTES,
    &stored_only::DEVICE_CLASS,
    &stored_only::RESOURCE_CLAIM,
    &stored_only::RESOURCE_CLAIM_TEMPLATE,
    &stored_only::RESOURCE_SLICE,
    &stored_only::FLOW_SCHEMA,
    &stored_only::PRIORITY_LEVEL,
    &stored_only::IP_ADDRESS,
    &stored_only::SERVICE_CIDR,
];

/// Looks up a kind by the segments of its API path.
pub fn by_resource(group: &str, version: &str, plural: &str) -> Option<&'static ObjectKind> {
    let wanted = (group, version, plural);
    KINDS
        .iter()
        .copied()
        .find(|kind| (kind.group, kind.version, kind.plural) == wanted)
}

/// Looks up a kind by an object's `apiVersion` and `kind`.
pub fn by_kind(api_version: &str, kind: &str) -> Option<&'static ObjectKind> {
    KINDS
        .iter()
        .copied()
        .find(|candidate| candidate.kind == kind && candidate.api_version() == api_version)
}

/// The built-in kinds in their storage versions only, so each stored object belongs to exactly one.
pub fn stored() -> impl Iterator<Item = &'static ObjectKind> {
    let converted = [&EVENT, &autoscaler::AUTOSCALER_V1];
    KINDS
        .iter()
        .copied()
        .filter(move |kind| !converted.contains(kind))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn kinds_are_complete_and_unique() {
        let mut seen = BTreeSet::new();
        for kind in KINDS {
            assert!(seen.insert(*kind), "duplicate kind {kind:?}");
            assert_eq!(kind.kind.to_lowercase(), kind.singular);
            assert_eq!(
                kind.has_subresource(crate::Subresource::Scale),
                kind.scale.is_some()
            );
            assert!(!kind.columns.is_empty(), "{kind:?}");
            let found = by_resource(kind.group, kind.version, kind.plural);
            assert_eq!(found, Some(*kind));
            assert_eq!(by_kind(&kind.api_version(), kind.kind), Some(*kind));
        }
        let prefixes: BTreeSet<String> = KINDS.iter().map(|kind| kind.storage()).collect();
        assert_eq!(prefixes.len(), stored().count());
        assert_eq!(by_resource("", "v2", "pods"), None);
    }
}
