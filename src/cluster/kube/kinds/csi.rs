//! The kinds through which CSI drivers, their sidecars, the scheduler and nodes cooperate.

use k8s_openapi::api::storage::v1 as api;
use serde_json::{Value, json};

use crate::json::{strings, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::columns::{AGE, NAME, boolean, number, or_none, or_unset, text, text_column};
use crate::kinds::plain::{cluster_scoped, plain, with_status};
use crate::object::Object;

/// `csidrivers`.
pub static CSI_DRIVER: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        boolean("AttachRequired", |driver, _| {
            flag(driver, "spec", "attachRequired")
        }),
        boolean("PodInfoOnMount", |driver, _| {
            flag(driver, "spec", "podInfoOnMount")
        }),
        boolean("StorageCapacity", |driver, _| {
            flag(driver, "spec", "storageCapacity")
        }),
        text("TokenRequests", |driver, _| {
            match driver.list(&["spec", "tokenRequests"]) {
                [] => "<unset>".into(),
                requests => {
                    let audiences = requests.iter().map(|request| text_of(request, "audience"));
                    Vec::from_iter(audiences).join(",").into()
                }
            }
        }),
        boolean("RequiresRepublish", |driver, _| {
            flag(driver, "spec", "requiresRepublish")
        }),
        text("Modes", |driver, _| {
            let modes = strings(driver.get(&["spec"]), "volumeLifecycleModes");
            or_none(Vec::from_iter(modes).join(",")).into()
        }),
        AGE,
    ],
    set_defaults: |driver| {
        driver.set_default(&["spec", "attachRequired"], true);
        driver.set_default(&["spec", "fsGroupPolicy"], "ReadWriteOnceWithFSType");
        driver.set_default(&["spec", "volumeLifecycleModes"], ["Persistent"]);
        for field in [
            "podInfoOnMount",
            "requiresRepublish",
            "seLinuxMount",
            "storageCapacity",
        ] {
            driver.set_default(&["spec", field], false);
        }
    },
    ..cluster_scoped(plain::<api::CSIDriver>("csidriver"))
};

/// `csinodes`.
pub static CSI_NODE: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        number("Drivers", |node, _| {
            node.list(&["spec", "drivers"]).len().into()
        }),
        AGE,
    ],
    ..cluster_scoped(plain::<api::CSINode>("csinode"))
};

/// `csistoragecapacities`.
pub static CSI_CAPACITY: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        text_column!(text, "StorageClassName", ["storageClassName"]),
        text("Capacity", |capacity, _| {
            or_unset(capacity.text(&["capacity"]))
        }),
    ],
    ..plain::<api::CSIStorageCapacity>("csistoragecapacity")
};

/// `volumeattachments`.
pub static VOLUME_ATTACHMENT: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        text_column!(text, "Attacher", ["spec", "attacher"]),
        text_column!(text, "PV", ["spec", "source", "persistentVolumeName"]),
        text_column!(text, "Node", ["spec", "nodeName"]),
        boolean("Attached", |attachment, _| {
            flag(attachment, "status", "attached")
        }),
        AGE,
    ],
    prepare_create: |attachment| attachment.set(&["status"], json!({ "attached": false })),
    ..cluster_scoped(with_status::<api::VolumeAttachment>("volumeattachment"))
};

fn flag(object: &Object, section: &str, field: &str) -> Value {
    object.flag(&[section, field]).into()
}
