//! LimitRange and ResourceQuota: limits on each container of a namespace, and on their total.

use k8s_openapi::api::core::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::{fields, items, items_mut, set_default};
use crate::kind::ObjectKind;
use crate::kinds::checks::{immutable, one_of};
use crate::kinds::columns::{AGE, NAME, text, text_column};
use crate::kinds::plain::{plain, with_status};
use crate::names;
use crate::object::Object;
use crate::quantity::Quantity;

/// `limitranges`.
pub static LIMIT_RANGE: ObjectKind = ObjectKind {
    short_names: &["limits"],
    columns: &[
        NAME,
        text_column!(text, "Created At", ["metadata", "creationTimestamp"]),
    ],
    create_on_update: true,
    set_defaults: default_range,
    validate: validate_range,
    ..plain::<api::LimitRange>("limitrange")
};

/// `resourcequotas`.
pub static RESOURCE_QUOTA: ObjectKind = ObjectKind {
    short_names: &["quota"],
    has_generation: false,
    columns: &[
        NAME,
        text("Request", |quota, _| usage_cell(quota, false)),
        text("Limit", |quota, _| usage_cell(quota, true)),
        AGE,
    ],
    validate: validate_quota,
    validate_update: |new, old, causes| immutable(new, old, &["spec", "scopes"], causes),
    ..with_status::<api::ResourceQuota>("resourcequota")
};

fn default_range(range: &mut Object) {
    let limits = range
        .field_mut("spec")
        .into_iter()
        .flat_map(|spec| items_mut(spec, "limits"));
    for limit in limits.filter(|limit| limit["type"] == "Container") {
        for (from, to) in [
            ("max", "default"),
            ("default", "defaultRequest"),
            ("min", "defaultRequest"),
        ] {
            for (name, amount) in limit[from].as_object().cloned().unwrap_or_default() {
                set_default(limit, to, json!({}));
                set_default(&mut limit[to], &name, amount);
            }
        }
    }
}

fn validate_range(range: &Object, causes: &mut Causes) {
    const ORDER: [(&str, &str); 4] = [
        ("min", "min"),
        ("defaultRequest", "default request"),
        ("default", "default"),
        ("max", "max"),
    ];
    for (index, limit) in items(range.get(&["spec"]), "limits").iter().enumerate() {
        let path = Path::new("spec.limits").index(index);
        // A qualified type belongs to another admission plugin.
        if let Some(name) = limit["type"].as_str().filter(|name| name.contains('/')) {
            causes.check(&path.child("type"), name, names::qualified(name));
        } else {
            one_of(
                &limit["type"],
                &["Container", "PersistentVolumeClaim", "Pod"],
                &path.child("type"),
                causes,
            );
        }
        for (position, (low, low_label)) in ORDER.into_iter().enumerate() {
            for (name, amount) in fields(limit, low) {
                for (high, high_label) in &ORDER[position + 1..] {
                    if let (Some(low_value), Some(high_value)) = (
                        Quantity::from_json(amount),
                        Quantity::from_json(&limit[high][name]),
                    ) && low_value > high_value
                    {
                        let message = format!(
                            "{low_label} value {low_value} is greater than {high_label} value {high_value}"
                        );
                        causes.invalid(&path.child(low).key(name), amount.clone(), &message);
                    }
                }
            }
        }
    }
}

fn validate_quota(quota: &Object, causes: &mut Causes) {
    const STANDARD: &str = "configmaps cpu ephemeral-storage limits.cpu limits.ephemeral-storage limits.memory memory persistentvolumeclaims pods replicationcontrollers requests.cpu requests.ephemeral-storage requests.memory requests.storage resourcequotas secrets services services.loadbalancers services.nodeports";
    let spec = quota.get(&["spec"]);
    for (name, _) in fields(spec, "hard") {
        let path = Path::new("spec.hard").key(name);
        let is_standard =
            STANDARD.split(' ').any(|known| known == name) || name.contains("hugepages-");
        if !is_standard && !name.contains('/') {
            causes.invalid(
                &path,
                name.as_str(),
                "must be a standard resource for quota",
            );
        }
    }
}

fn usage_cell(quota: &Object, limits: bool) -> Value {
    let used = quota.string_map(&["status", "used"]);
    let hard = quota.string_map(&["status", "hard"]).into_iter();
    let shown = hard.filter(|(name, _)| name.starts_with("limits.") == limits);
    let cells =
        shown.map(|(name, hard)| format!("{name}: {}/{hard}", used.get(name).unwrap_or(&"0")));
    cells.collect::<Vec<_>>().join(", ").into()
}
