//! Metrics of the types `Pods`, `Object` and `External`: reads them from an adapter, and computes the replica count.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use orc_base::url::{append_parameter, encode};
use orc_base::{Error, Result};
use orc_kube::json::{items, text};
use orc_kube::{LabelSelector, Object, ObjectKind, Quantity};
use serde_json::{Value, json};

use crate::autoscale::measure::{Samples, Tolerance, is_active, is_ready};

/// Reads a path below the API group that an APIService serves.
pub(super) type MetricsApi<'a> =
    &'a (dyn Fn(&'static str, String) -> BoxFuture<'static, Result<Value>> + Sync);

pub(super) enum Reading {
    /// By pod name.
    PerPod(BTreeMap<String, f64>),
    Total(f64),
}

fn number(quantity: &Value) -> Option<f64> {
    Quantity::from_json(quantity).map(|quantity| quantity.nanos() as f64 / 1e9)
}

/// The part of a metric that its type selects.
pub(super) fn source(metric: &Value) -> &Value {
    &metric[text(metric, "type").to_lowercase()]
}

/// The request has the control plane's rights, so a name must not lead out of the namespace.
fn segment(name: &str) -> Result<String> {
    if matches!(name, "" | "." | "..") || name.contains(['/', '%']) {
        return Err(Error::invalid(format!("invalid name {name:?}")));
    }
    Ok(encode(name).to_string())
}

/// `pods` selects the target's pods, and `described` is the kind of an `Object` metric's object.
pub(super) async fn fetch(
    api: MetricsApi<'_>,
    metric: &Value,
    namespace: &str,
    pods: &str,
    described: Option<&ObjectKind>,
) -> Result<Reading> {
    let source = source(metric);
    let name = segment(text(&source["metric"], "name"))?;
    let is_external = metric["type"] == "External";
    let mut path = match described {
        None if is_external => name,
        None => format!("pods/*/{name}?labelSelector={}", encode(pods)),
        Some(kind) if kind == &orc_kube::kinds::NAMESPACE => format!("metrics/{name}"),
        Some(kind) => {
            let resource = format!("{}.{}", kind.plural, kind.group);
            format!(
                "{}/{}/{name}",
                resource.trim_end_matches('.'),
                segment(text(&source["describedObject"], "name"))?
            )
        }
    };
    let (group, parameter) = if is_external {
        ("external.metrics.k8s.io", "labelSelector")
    } else {
        ("custom.metrics.k8s.io", "metricLabelSelector")
    };
    if let Some(selector) = LabelSelector::from_json(source["metric"].get("selector"))? {
        append_parameter(&mut path, parameter, &selector.to_string());
    }
    let list = api(group, format!("namespaces/{namespace}/{path}")).await?;
    let values = Vec::from_iter(items(&list, "items").iter().filter_map(|item| {
        Some((
            text(&item["describedObject"], "name").to_owned(),
            number(&item["value"])?,
        ))
    }));
    match text(metric, "type") {
        _ if values.is_empty() => Err(Error::not_found(format!(
            "no metrics returned from {group}"
        ))),
        "Pods" => Ok(Reading::PerPod(values.into_iter().collect())),
        _ => Ok(Reading::Total(values.iter().map(|(_, value)| value).sum())),
    }
}

/// The proposed replica count, and the metric's entry in `status.currentMetrics`.
pub(super) fn propose(
    metric: &Value,
    reading: &Reading,
    replicas: i64,
    pods: &[Object],
    tolerance: Tolerance,
) -> Result<(i64, Value), String> {
    let source = source(metric);
    let key = if source["target"]["averageValue"].is_null() {
        "value"
    } else {
        "averageValue"
    };
    let target = number(&source["target"][key])
        .filter(|target| *target > 0.0)
        .ok_or("the target must be more than 0")?;
    let (proposed, current) = match reading {
        Reading::PerPod(values) => {
            let mut samples = Samples::default();
            for pod in pods.iter().filter(|pod| is_active(pod)) {
                samples.add(
                    values.get(pod.name()).copied(),
                    target,
                    pod.text(&["status", "phase"]) != "Pending",
                );
            }
            let average = samples.totals()?.0 / samples.count();
            (samples.replicas(replicas, 1.0, tolerance)?, average)
        }
        Reading::Total(total) => {
            let ready = pods.iter().filter(|pod| is_ready(pod)).count();
            let (current, factor) = if key == "value" {
                (*total, ready as f64)
            } else {
                (total / replicas as f64, 1.0)
            };
            (
                if tolerance.allows(current / target) {
                    replicas
                } else {
                    (total * factor / target).ceil() as i64
                },
                current,
            )
        }
    };
    let current = format!("{}m", (current * 1e3).round())
        .parse::<Quantity>()
        .map_err(|error| error.to_string())?;
    let mut status = json!({ "metric": source["metric"], "current": { key: current.to_string() } });
    if let Some(described) = source.get("describedObject") {
        status["describedObject"] = described.clone();
    }
    Ok((
        proposed,
        json!({ "type": metric["type"], text(metric, "type").to_lowercase(): status }),
    ))
}

#[test]
fn follows_the_documented_algorithm() {
    let pods = [("a", "True"), ("b", "True"), ("c", "False")].map(|(name, ready)| {
        let status =
            json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": ready }] });
        Object::from_value(json!({ "metadata": { "name": name }, "status": status })).unwrap()
    });
    let per_pod = |values: &[f64]| {
        Reading::PerPod(
            pods.iter()
                .map(|pod| pod.name().to_owned())
                .zip(values.iter().copied())
                .collect(),
        )
    };
    for (key, reading, expected) in [
        ("averageValue", Reading::Total(41.0), 5),
        ("averageValue", Reading::Total(32.0), 3),
        ("value", Reading::Total(30.0), 6),
        ("averageValue", per_pod(&[20.0, 20.0, 20.0]), 6),
        // A pod without a value counts as idle when scaling up, and as at the target when scaling down.
        ("averageValue", per_pod(&[20.0, 20.0]), 4),
        ("averageValue", per_pod(&[1.0, 1.0]), 2),
    ] {
        let metric = json!({ "type": "Pods", "pods": { "target": { key: "10" } } });
        assert_eq!(
            propose(&metric, &reading, 3, &pods, Tolerance::new(&Value::Null))
                .unwrap()
                .0,
            expected
        );
    }
}
