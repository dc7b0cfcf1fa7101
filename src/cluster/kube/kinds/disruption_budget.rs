//! PodDisruptionBudget: limits how many of an application's pods evictions may take down.

use k8s_openapi::api::policy::v1 as api;
use serde_json::{Value, json};

use crate::field::Path;
use crate::json::has;
use crate::kind::ObjectKind;
use crate::kinds::checks::validate_label_selector;
use crate::kinds::columns::{AGE, NAME, count_column, text};
use crate::kinds::plain::with_status;
use crate::object::Object;

/// `poddisruptionbudgets.policy`.
pub static DISRUPTION_BUDGET: ObjectKind = ObjectKind {
    short_names: &["pdb"],
    columns: &[
        NAME,
        text("Min Available", |budget, _| {
            limit_cell(budget, "minAvailable")
        }),
        text("Max Unavailable", |budget, _| {
            limit_cell(budget, "maxUnavailable")
        }),
        count_column!("Allowed Disruptions", ["status", "disruptionsAllowed"]),
        AGE,
    ],
    prepare_create: |budget| {
        let status = json!({ "currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0 });
        budget.set(&["status"], status);
    },
    validate: |budget, causes| {
        let (spec, path) = (budget.get(&["spec"]), Path::new("spec"));
        if has(spec, "minAvailable") && has(spec, "maxUnavailable") {
            causes.invalid(
                &path,
                spec.clone(),
                "minAvailable and maxUnavailable cannot be both set",
            );
        }
        validate_label_selector(&spec["selector"], &path.child("selector"), causes);
    },
    ..with_status::<api::PodDisruptionBudget>("poddisruptionbudget")
};

fn limit_cell(budget: &Object, field: &str) -> Value {
    match budget.get(&["spec", field]) {
        Value::Null => "N/A".into(),
        Value::Number(number) => number.to_string().into(),
        percent => percent.clone(),
    }
}
