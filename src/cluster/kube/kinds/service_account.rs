//! ServiceAccount: the identity of a pod towards the API.

use k8s_openapi::api::core::v1 as api;
use serde_json::Value;

use crate::kind::ObjectKind;
use crate::kinds::columns::{AGE, NAME};
use crate::object::Object;

/// `serviceaccounts`.
pub static SERVICE_ACCOUNT: ObjectKind = ObjectKind {
    kind: "ServiceAccount",
    plural: "serviceaccounts",
    singular: "serviceaccount",
    short_names: &["sa"],
    storage_prefix: "core/serviceaccounts",
    columns: &[NAME, AGE],
    schema: |generator| generator.subschema_for::<api::ServiceAccount>(),
    prepare_create: keep_only_secret_names,
    prepare_update: |new, _| keep_only_secret_names(new),
    ..ObjectKind::BASE
};

/// An account can only refer to Secrets of its own namespace.
fn keep_only_secret_names(account: &mut Object) {
    let secrets = account.field_mut("secrets").and_then(Value::as_array_mut);
    for secret in secrets
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        secret.retain(|field, _| field == "name");
    }
}
