//! Lease: used for leader election and heartbeats.

use k8s_openapi::api::coordination::v1 as api;

use crate::kind::ObjectKind;
use crate::kinds::columns::{AGE, NAME, text, text_column};

/// `leases.coordination.k8s.io`.
pub static LEASE: ObjectKind = ObjectKind {
    group: "coordination.k8s.io",
    kind: "Lease",
    plural: "leases",
    singular: "lease",
    create_on_update: true,
    requires_resource_version: true,
    storage_prefix: "coordination.k8s.io/leases",
    columns: &[
        NAME,
        text_column!(text, "Holder", ["spec", "holderIdentity"]),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<api::Lease>(),
    ..ObjectKind::BASE
};
