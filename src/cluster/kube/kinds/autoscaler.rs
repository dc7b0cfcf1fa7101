//! HorizontalPodAutoscaler. It is stored as `autoscaling/v2`; `v1` is converted from that and has only a CPU
//! target.

use k8s_openapi::api::autoscaling::{v1, v2};
use serde_json::{Value, json};

use crate::annotation::{Key, or_warn};
use crate::field::{Causes, Path};
use crate::json::{has, items, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::columns::{AGE, NAME, count_column, text};
use crate::kinds::plain::with_status;
use crate::object::Object;

/// The annotation that preserves `v2`-only fields across a round trip through `v1`.
const V2_FIELDS_ANNOTATION: Key<Value> = Key::json("orc.dev/autoscaling-v2");
const CPU_TARGET: &[&str] = &["spec", "targetCPUUtilizationPercentage"];
const DEFAULT_CPU_PERCENT: i64 = 80;

/// `horizontalpodautoscalers.autoscaling`, in `v2`.
pub static AUTOSCALER: ObjectKind = V2;

pub(super) static AUTOSCALER_V1: ObjectKind = ObjectKind {
    version: "v1",
    schema: |generator| generator.subschema_for::<v1::HorizontalPodAutoscaler>(),
    set_defaults: |hpa| hpa.set_default(&["spec", "minReplicas"], 1),
    validate: |hpa, causes| validate(&to_v2(hpa.clone()), causes),
    from_storage: to_v1,
    to_storage: to_v2,
    ..V2
};

const V2: ObjectKind = ObjectKind {
    short_names: &["hpa"],
    categories: &["all"],
    columns: &[
        NAME,
        text("Reference", |hpa, _| {
            let target = hpa.get(&["spec", "scaleTargetRef"]);
            format!("{}/{}", text_of(target, "kind"), text_of(target, "name")).into()
        }),
        text("Targets", |hpa, _| targets_cell(hpa).into()),
        count_column!("MinPods", ["spec", "minReplicas"]),
        count_column!("MaxPods", ["spec", "maxReplicas"]),
        count_column!("Replicas", ["status", "currentReplicas"]),
        AGE,
    ],
    set_defaults: |hpa| {
        hpa.set_default(&["spec", "minReplicas"], 1);
        if hpa.list(&["spec", "metrics"]).is_empty() {
            hpa.set(
                &["spec", "metrics"],
                json!([cpu_metric(DEFAULT_CPU_PERCENT)]),
            );
        }
    },
    prepare_create: |hpa| {
        hpa.set(
            &["status"],
            json!({ "currentReplicas": 0, "desiredReplicas": 0 }),
        );
    },
    validate,
    ..with_status::<v2::HorizontalPodAutoscaler>("horizontalpodautoscaler")
};

fn cpu_metric(percent: i64) -> Value {
    let target = json!({ "type": "Utilization", "averageUtilization": percent });
    json!({ "type": "Resource", "resource": { "name": "cpu", "target": target } })
}

/// The CPU utilization in a metric's `target` or `current`.
fn cpu_percent(metric: &Value, field: &str) -> Option<i64> {
    let resource = &metric["resource"];
    resource[field]["averageUtilization"]
        .as_i64()
        .filter(|_| resource["name"] == "cpu")
}

fn to_v1(mut hpa: Object) -> Object {
    hpa.set(&["apiVersion"], "autoscaling/v1");
    let mut metrics = hpa.list(&["spec", "metrics"]).to_vec();
    if let Some(percent) = metrics
        .iter()
        .find_map(|metric| cpu_percent(metric, "target"))
    {
        hpa.set(CPU_TARGET, percent);
    }
    metrics.retain(|metric| cpu_percent(metric, "target").is_none());
    hpa.remove(&["spec", "metrics"]);
    let behavior = hpa.remove(&["spec", "behavior"]);
    if !metrics.is_empty() || behavior.is_some() {
        let rest = json!({ "metrics": metrics, "behavior": behavior });
        V2_FIELDS_ANNOTATION.set(&mut hpa, &rest);
    }
    let current = hpa
        .list(&["status", "currentMetrics"])
        .iter()
        .find_map(|metric| cpu_percent(metric, "current"));
    if let Some(percent) = current {
        hpa.set(&["status", "currentCPUUtilizationPercentage"], percent);
    }
    hpa.remove(&["status", "currentMetrics"]);
    hpa.remove(&["status", "conditions"]);
    hpa
}

fn to_v2(mut hpa: Object) -> Object {
    hpa.set(&["apiVersion"], "autoscaling/v2");
    let rest = or_warn(V2_FIELDS_ANNOTATION.get(&hpa)).unwrap_or_default();
    hpa.remove(&["metadata", "annotations", V2_FIELDS_ANNOTATION.name]);
    hpa.remove(&["status", "currentCPUUtilizationPercentage"]);
    let cpu = hpa.remove(CPU_TARGET).and_then(|percent| percent.as_i64());
    let others = items(&rest, "metrics").iter().cloned();
    let mut metrics: Vec<Value> = cpu.map(cpu_metric).into_iter().chain(others).collect();
    if metrics.is_empty() {
        metrics.push(cpu_metric(DEFAULT_CPU_PERCENT));
    }
    hpa.set(&["spec", "metrics"], metrics);
    if has(&rest, "behavior") {
        hpa.set(&["spec", "behavior"], rest["behavior"].clone());
    }
    hpa
}

fn targets_cell(hpa: &Object) -> String {
    let amount = |quantity: &Value| match (
        quantity["averageUtilization"].as_i64(),
        quantity["averageValue"]
            .as_str()
            .or(quantity["value"].as_str()),
    ) {
        (Some(percent), _) => format!("{percent}%"),
        (None, value) => value.unwrap_or("<unknown>").to_owned(),
    };
    let current = hpa.get(&["status", "currentMetrics"]);
    let cell = |(index, metric): (usize, &Value)| {
        let field = ["containerResource", "pods", "object", "external"]
            .into_iter()
            .find(|field| has(metric, field))
            .unwrap_or("resource");
        let (observed, target) = (
            amount(&current[index][field]["current"]),
            amount(&metric[field]["target"]),
        );
        match text_of(&metric[field], "name") {
            "" if field != "pods" && has(&metric[field]["target"], "averageValue") => {
                format!("{observed}/{target} (avg)")
            }
            "" => format!("{observed}/{target}"),
            name => format!("{name}: {observed}/{target}"),
        }
    };
    let cells = hpa.list(&["spec", "metrics"]).iter().enumerate().map(cell);
    cells.collect::<Vec<_>>().join(", ")
}

fn validate(hpa: &Object, causes: &mut Causes) {
    let (spec, path) = (hpa.get(&["spec"]), Path::new("spec"));
    let [min, max] =
        ["minReplicas", "maxReplicas"].map(|field| spec[field].as_i64().unwrap_or_default());
    if max < min {
        causes.invalid(
            &path.child("maxReplicas"),
            max,
            "must be greater than or equal to `minReplicas`",
        );
    }
    for (index, metric) in items(spec, "metrics").iter().enumerate() {
        let path = path.child("metrics").index(index);
        for (name, field) in [
            ("Resource", "resource"),
            ("ContainerResource", "containerResource"),
        ] {
            let target = &metric[field]["target"];
            if metric["type"] == name
                && has(target, "averageUtilization") == has(target, "averageValue")
            {
                let message = "must set either a target raw value or a target utilization";
                causes.required(
                    &path.child(field).child("target.averageUtilization"),
                    message,
                );
            }
        }
    }
}
