//! PriorityClass and RuntimeClass.

use k8s_openapi::api::{node, scheduling};

use crate::field::Path;
use crate::kind::ObjectKind;
use crate::kinds::checks::immutable;
use crate::kinds::columns::{AGE, NAME, boolean, count_column, text, text_column};
use crate::kinds::plain::{cluster_scoped, plain};

/// The built-in priority classes, and their values.
pub const SYSTEM_PRIORITIES: [(&str, i64); 2] = [
    ("system-cluster-critical", 2_000_000_000),
    ("system-node-critical", 2_000_001_000),
];

/// `priorityclasses.scheduling.k8s.io`.
pub static PRIORITY_CLASS: ObjectKind = ObjectKind {
    short_names: &["pc"],
    has_generation: true,
    undeletable_names: &[SYSTEM_PRIORITIES[0].0, SYSTEM_PRIORITIES[1].0],
    columns: &[
        NAME,
        count_column!("Value", ["value"]),
        boolean("Global-Default", |class, _| {
            class.flag(&["globalDefault"]).into()
        }),
        AGE,
        text_column!(text, "PreemptionPolicy", ["preemptionPolicy"]),
    ],
    set_defaults: |class| {
        class.set_default(&["value"], 0);
        class.set_default(&["preemptionPolicy"], "PreemptLowerPriority");
    },
    validate: |class, causes| {
        let value = class.number(&["value"]).unwrap_or_default();
        if SYSTEM_PRIORITIES.contains(&(class.name(), value)) {
            return;
        }
        if class.name().starts_with("system-") {
            let message =
                "priority class names with 'system-' prefix are reserved for system use only";
            causes.forbidden(&Path::new("metadata.name"), message);
        } else if value > 1_000_000_000 {
            causes.forbidden(
                &Path::new("value"),
                "maximum allowed value of a user defined priority is 1000000000",
            );
        }
    },
    validate_update: |new, old, causes| {
        if new.at(&["value"]) != old.at(&["value"]) {
            causes.forbidden(&Path::new("value"), "may not be changed in an update.");
        }
        immutable(new, old, &["preemptionPolicy"], causes);
    },
    ..cluster_scoped(plain::<scheduling::v1::PriorityClass>("priorityclass"))
};

/// `runtimeclasses.node.k8s.io`.
pub static RUNTIME_CLASS: ObjectKind = ObjectKind {
    create_on_update: true,
    columns: &[NAME, text_column!(text, "Handler", ["handler"]), AGE],
    validate_update: |new, old, causes| immutable(new, old, &["handler"], causes),
    ..cluster_scoped(plain::<node::v1::RuntimeClass>("runtimeclass"))
};
