//! ServiceAccount: the identity of a pod towards the API.

use k8s_openapi::api::core::v1 as api;

use crate::kind::ObjectKind;
use crate::kinds::columns::{AGE, NAME};

/// `serviceaccounts`.
pub static SERVICE_ACCOUNT: ObjectKind = ObjectKind {
    kind: "ServiceAccount",
    plural: "serviceaccounts",
    singular: "serviceaccount",
    short_names: &["sa"],
    storage_prefix: "core/serviceaccounts",
    columns: &[NAME, AGE],
    schema: |generator| generator.subschema_for::<api::ServiceAccount>(),
    ..ObjectKind::BASE
};
