//! PersistentVolume and PersistentVolumeClaim.

use k8s_openapi::api::core::v1 as api;
use serde_json::json;

use crate::kind::{Column, ObjectKind, Subresource};
use crate::kinds::checks::immutable;
use crate::kinds::columns::{AGE, NAME, or_unset, text, text_column, wide};
use crate::object::Object;
use crate::volume_keys::{LOCAL_PROVISIONER, NODE_LABEL};

const ACCESS_MODES: [(&str, &str); 4] = [
    ("ReadOnlyMany", "ROX"),
    ("ReadWriteMany", "RWX"),
    ("ReadWriteOnce", "RWO"),
    ("ReadWriteOncePod", "RWOP"),
];
const STORAGE_CLASS: Column = text("StorageClass", |object, _| {
    let legacy = object.annotation("volume.beta.kubernetes.io/storage-class");
    legacy
        .unwrap_or(object.text(&["spec", "storageClassName"]))
        .into()
});
const ATTRIBUTES_CLASS: Column = text("VolumeAttributesClass", |object, _| {
    or_unset(object.text(&["spec", "volumeAttributesClassName"]))
});
const RECLAIM_POLICY: [&str; 2] = ["spec", "persistentVolumeReclaimPolicy"];

/// `persistentvolumes`.
pub static PERSISTENT_VOLUME: ObjectKind = ObjectKind {
    kind: "PersistentVolume",
    plural: "persistentvolumes",
    singular: "persistentvolume",
    short_names: &["pv"],
    namespaced: false,
    subresources: &[Subresource::Status],
    storage_prefix: "core/persistentvolumes",
    columns: &[
        NAME,
        text_column!(text, "Capacity", ["spec", "capacity", "storage"]),
        text("Access Modes", |volume, _| {
            access_modes(volume, "spec").into()
        }),
        text("Reclaim Policy", |volume, _| {
            volume.text(&RECLAIM_POLICY).into()
        }),
        text("Status", |volume, _| phase(volume).into()),
        text("Claim", |volume, _| {
            let part = |field| volume.text(&["spec", "claimRef", field]);
            match part("name") {
                "" => "".into(),
                name => format!("{}/{name}", part("namespace")).into(),
            }
        }),
        STORAGE_CLASS,
        ATTRIBUTES_CLASS,
        text_column!(text, "Reason", ["status", "reason"]),
        AGE,
        text_column!(wide, "VolumeMode", ["spec", "volumeMode"]),
    ],
    schema: |generator| generator.subschema_for::<api::PersistentVolume>(),
    set_defaults: |volume| {
        volume.set_default(&RECLAIM_POLICY, "Retain");
        volume.set_default(&["spec", "volumeMode"], "Filesystem");
    },
    prepare_create: |volume| volume.set(&["status"], json!({ "phase": "Pending" })),
    validate_update: |new, old, causes| {
        for field in [
            "csi",
            "hostPath",
            "local",
            "nfs",
            "nodeAffinity",
            "volumeMode",
        ] {
            // `orc volume move` changes the node of a local volume.
            let is_moved = field == "nodeAffinity"
                && old.text(&["spec", "csi", "driver"]) == LOCAL_PROVISIONER
                && old.label(NODE_LABEL) != new.label(NODE_LABEL);
            if old.at(&["spec", field]).is_some() && !is_moved {
                immutable(new, old, &["spec", field], causes);
            }
        }
    },
    ..ObjectKind::BASE
};

/// `persistentvolumeclaims`.
pub static PERSISTENT_VOLUME_CLAIM: ObjectKind = ObjectKind {
    kind: "PersistentVolumeClaim",
    plural: "persistentvolumeclaims",
    singular: "persistentvolumeclaim",
    short_names: &["pvc"],
    subresources: &[Subresource::Status],
    storage_prefix: "core/persistentvolumeclaims",
    columns: &[
        NAME,
        text("Status", |claim, _| phase(claim).into()),
        text_column!(text, "Volume", ["spec", "volumeName"]),
        text_column!(text, "Capacity", ["status", "capacity", "storage"]),
        text("Access Modes", |claim, _| {
            access_modes(claim, "status").into()
        }),
        STORAGE_CLASS,
        ATTRIBUTES_CLASS,
        AGE,
        text_column!(wide, "VolumeMode", ["spec", "volumeMode"]),
    ],
    schema: |generator| generator.subschema_for::<api::PersistentVolumeClaim>(),
    set_defaults: |claim| claim.set_default(&["spec", "volumeMode"], "Filesystem"),
    prepare_create: |claim| claim.set(&["status"], json!({ "phase": "Pending" })),
    validate_update: |new, old, causes| {
        for field in [
            "accessModes",
            "storageClassName",
            "volumeMode",
            "volumeName",
        ] {
            let value = old.at(&["spec", field]);
            if value.is_some_and(|value| field != "volumeName" || value != "") {
                immutable(new, old, &["spec", field], causes);
            }
        }
    },
    ..ObjectKind::BASE
};

fn phase(object: &Object) -> &str {
    if object.is_being_deleted() {
        "Terminating"
    } else {
        object.text(&["status", "phase"])
    }
}

fn access_modes(object: &Object, section: &str) -> String {
    let modes = object.list(&[section, "accessModes"]);
    let present = ACCESS_MODES
        .iter()
        .filter(|(name, _)| modes.iter().any(|mode| mode == name));
    let mut short = Vec::from_iter(present.map(|(_, short)| *short));
    short.sort_by_key(|mode| *mode != "RWO");
    short.join(",")
}
