//! Measures scheduler throughput on 5,000 simulated nodes.
//!
//! Only scheduling decisions are timed; no objects are read or written. The cost depends on the pods'
//! constraints, so there are cases for resource requests only, zone topology spread, and pod anti-affinity.
//! Batches have the same size as in the scheduler's driver.

use std::time::Instant;

use k8s_openapi::api::core::v1::{Node, Pod};
use orc_scheduler::{Assignments, PodInfo, decide};
use serde_json::{Value, json};

use crate::measure::report_metric;

const NODES: usize = 5000;
const PODS: usize = 10_000;
const BATCH: usize = 256;
/// Number of ReplicaSets that own the pods.
const OWNERS: usize = 100;

pub(crate) fn main() {
    run("resources only", &json!({}), ">= 4000");
    run("soft zone spread", &spread("ScheduleAnyway", "zone"), "");
    run("required zone spread", &spread("DoNotSchedule", "zone"), "");
    run("anti-affinity", &anti_affinity(), "");
}

fn run(name: &str, extra: &Value, target: &str) {
    let mut assignments = Assignments::new();
    for number in 0..NODES {
        assignments.set_node(&node(number));
    }
    let pods: Vec<PodInfo> = (0..PODS)
        .map(|number| PodInfo::new(&pod(number, extra)))
        .collect();
    let start = Instant::now();
    let mut placed = 0;
    for batch in pods.chunks(BATCH) {
        let placements = decide(&mut assignments, batch.to_vec(), 1);
        placed += placements
            .iter()
            .filter(|placement| placement.outcome.is_ok())
            .count();
    }
    let rate = placed as f64 / start.elapsed().as_secs_f64();
    assert_eq!(placed, PODS, "not all pods were scheduled");
    let details = format!("{PODS} pods on {NODES} simulated nodes");
    report_metric(
        &format!("pods scheduled: {name}"),
        rate,
        "a second",
        target,
        &details,
    );
}

fn node(number: usize) -> Node {
    let name = format!("node-{number}");
    let node = json!({
        "metadata": { "name": name, "labels": {
            "kubernetes.io/hostname": name,
            "zone": format!("zone-{}", number % 10),
        } },
        "status": { "allocatable": {
            "cpu": (4 + number % 8).to_string(), "memory": format!("{}Gi", 8 + number % 16), "pods": "110",
        } },
    });
    serde_json::from_value(node).expect("parse the node")
}

fn pod(number: usize, extra: &Value) -> Pod {
    let owner = format!("owner-{}", number % OWNERS);
    let mut pod = json!({
        "metadata": {
            "name": format!("pod-{number}"), "namespace": "default", "uid": format!("uid-{number}"),
            "labels": { "app": owner },
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner,
                "controller": true,
            }],
        },
        "spec": { "containers": [{ "name": "main", "resources": { "requests": {
            "cpu": "100m", "memory": "128Mi",
        } } }] },
    });
    if let Some(fields) = extra.as_object() {
        for (field, value) in fields {
            let text = value.to_string().replace("OWNER", &owner);
            pod["spec"][field] = serde_json::from_str(&text).expect("JSON");
        }
    }
    serde_json::from_value(pod).expect("parse the pod")
}

fn spread(when_unsatisfiable: &str, topology: &str) -> Value {
    json!({ "topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": topology, "whenUnsatisfiable": when_unsatisfiable,
        "labelSelector": { "matchLabels": { "app": "OWNER" } },
    }] })
}

fn anti_affinity() -> Value {
    json!({ "affinity": { "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [{
            "topologyKey": "kubernetes.io/hostname",
            "labelSelector": { "matchLabels": { "app": "OWNER" } },
        }],
    } } })
}
