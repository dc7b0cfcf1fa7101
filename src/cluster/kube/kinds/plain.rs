//! Constructors that derive an [`ObjectKind`] from its `k8s_openapi` type.

use k8s_openapi::Resource;
use k8s_openapi::schemars::JsonSchema;
use serde_json::json;

use crate::kind::{Column, ObjectKind, Subresource};
use crate::kinds::columns::{AGE, NAME};

const COLUMNS: &[Column] = &[NAME, AGE];

/// A namespaced kind without a status.
pub(super) const fn plain<T: Resource + JsonSchema>(singular: &'static str) -> ObjectKind {
    ObjectKind {
        group: T::GROUP,
        version: T::VERSION,
        kind: T::KIND,
        plural: T::URL_PATH_SEGMENT,
        singular,
        columns: COLUMNS,
        schema: |generator| generator.subschema_for::<T>(),
        ..ObjectKind::BASE
    }
}

/// A namespaced kind with a generation and the `status` subresource.
pub(super) const fn with_status<T: Resource + JsonSchema>(singular: &'static str) -> ObjectKind {
    ObjectKind {
        subresources: &[Subresource::Status],
        has_generation: true,
        prepare_create: |object| object.set(&["status"], json!({})),
        ..plain::<T>(singular)
    }
}

pub(super) const fn cluster_scoped(mut kind: ObjectKind) -> ObjectKind {
    kind.namespaced = false;
    kind
}
