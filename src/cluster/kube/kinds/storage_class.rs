//! StorageClass: selects the provisioner for a claim, and when its volume is bound.

use k8s_openapi::api::storage::v1 as api;

use crate::kind::ObjectKind;
use crate::kinds::checks::immutable;
use crate::kinds::columns::{AGE, NAME, text, text_column};
use crate::volume_keys::IS_DEFAULT_CLASS;

/// `storageclasses.storage.k8s.io`.
pub static STORAGE_CLASS: ObjectKind = ObjectKind {
    group: "storage.k8s.io",
    kind: "StorageClass",
    plural: "storageclasses",
    singular: "storageclass",
    short_names: &["sc"],
    namespaced: false,
    storage_prefix: "storage.k8s.io/storageclasses",
    columns: &[
        crate::kind::Column {
            cell: |class, _| match class.annotation(IS_DEFAULT_CLASS) {
                Some("true") => format!("{} (default)", class.name()).into(),
                _ => class.name().into(),
            },
            ..NAME
        },
        text_column!(text, "Provisioner", ["provisioner"]),
        text_column!(text, "ReclaimPolicy", ["reclaimPolicy"]),
        text_column!(text, "VolumeBindingMode", ["volumeBindingMode"]),
        text("AllowVolumeExpansion", |class, _| {
            class.flag(&["allowVolumeExpansion"]).into()
        }),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<api::StorageClass>(),
    set_defaults: |class| {
        class.set_default(&["reclaimPolicy"], "Delete");
        class.set_default(&["volumeBindingMode"], "Immediate");
    },
    validate_update: |new, old, causes| {
        for field in [
            "provisioner",
            "parameters",
            "reclaimPolicy",
            "volumeBindingMode",
        ] {
            immutable(new, old, &[field], causes);
        }
    },
    ..ObjectKind::BASE
};
