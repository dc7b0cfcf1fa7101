//! Decides whether a new pod fits this node. No I/O.
//!
//! `nodeName` and other schedulers bypass orc's scheduler, so the node repeats the checks that concern only itself.

use k8s_openapi::api::core::v1::{Node, Taint};
use orc_reconcile::conditions::node_condition;
use orc_reconcile::pods::EVICTED;
use orc_reconcile::predicates::{matches_node_affinity, tolerated};
use orc_scheduler::{PodInfo, Resources};

use crate::desired::DesiredPod;

/// The priority of `system-cluster-critical`.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
const OS_LABEL: &str = "kubernetes.io/os";
/// Pods get no default tolerations for these taints, and a node that admits a pod is evidently reachable.
const IGNORED_TAINTS: [&str; 2] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// The pod's `status.reason`, such as `OutOfcpu`.
    pub(crate) reason: String,
    pub(crate) message: String,
}

fn reject(reason: &str, message: impl Into<String>) -> Result<(), Rejection> {
    Err(Rejection {
        reason: reason.to_owned(),
        message: message.into(),
    })
}

/// `others` are the pods that the node has admitted.
pub(crate) fn check(
    desired: &DesiredPod,
    node: &Node,
    others: &[&PodInfo],
) -> Result<(), Rejection> {
    let pod = PodInfo::new(&desired.pod);
    if pod.labels.get(OS_LABEL).is_some_and(|os| os != "linux") {
        let message =
            format!("Failed to admit pod as the `{OS_LABEL}` label doesn't match node label");
        return reject("PodOSSelectorNodeLabelDoesNotMatch", message);
    }
    if desired
        .spec()
        .os
        .as_ref()
        .is_some_and(|os| os.name != "linux")
    {
        let message = "Failed to admit pod as the OS field doesn't match node OS";
        return reject("PodOSNotSupported", message);
    }
    if pod.priority < CRITICAL_PRIORITY {
        check_pressure(desired, node)?;
        let allocatable = node
            .status
            .as_ref()
            .and_then(|all| all.allocatable.as_ref());
        let max_pods =
            allocatable.and_then(|all| all.get("pods")?.0.parse::<orc_kube::Quantity>().ok());
        let max_pods = max_pods.map_or(i64::MAX, orc_kube::Quantity::value);
        check_amount("pods", 1, others.len() as i64, max_pods)?;
        check_resources(&pod.resources, others, &Resources::parse(allocatable))?;
    }
    let fail = |name, why| reject(name, format!("Predicate {name} failed: node(s) {why}"));
    if !matches_node_affinity(desired.spec(), node) {
        return fail("NodeAffinity", "didn't match Pod's node affinity/selector");
    }
    let mut taken = others.iter().flat_map(|other| &other.ports);
    if taken.any(|taken| pod.ports.iter().any(|port| port.conflicts_with(taken))) {
        return fail(
            "NodePorts",
            "didn't have free ports for the requested pod ports",
        );
    }
    let mut taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    if taints.any(|taint| {
        taint.effect == "NoExecute"
            && !IGNORED_TAINTS.contains(&taint.key.as_str())
            && !tolerates(desired, taint)
    }) {
        return fail("TaintToleration", "had taints that the pod didn't tolerate");
    }
    Ok(())
}

/// Memory pressure alone keeps out only BestEffort pods that do not tolerate it.
fn check_pressure(desired: &DesiredPod, node: &Node) -> Result<(), Rejection> {
    let mut conditions = vec!["MemoryPressure", "DiskPressure", "PIDPressure"];
    conditions.retain(|kind| node_condition(node, kind) == Some("True"));
    let taint = Taint {
        key: "node.kubernetes.io/memory-pressure".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    let is_best_effort = desired.status().qos_class.as_deref() == Some("BestEffort");
    match conditions[..] {
        [] => Ok(()),
        ["MemoryPressure"] if !is_best_effort || tolerates(desired, &taint) => Ok(()),
        _ => reject(
            EVICTED,
            format!("The node had condition: [{}]. ", conditions.join(" ")),
        ),
    }
}

/// As in the kubelet, an extended resource that the node does not list is taken to be managed by the cluster.
pub(crate) fn check_resources(
    requests: &Resources,
    others: &[&PodInfo],
    allocatable: &Resources,
) -> Result<(), Rejection> {
    let mut used = Resources::default();
    for other in others {
        used.add(&other.resources);
    }
    let check = |name: &str, amount: &dyn Fn(&Resources) -> i64| {
        check_amount(name, amount(requests), amount(&used), amount(allocatable))
    };
    check("cpu", &|all| all.cpu_milli)?;
    check("memory", &|all| all.memory_bytes)?;
    check("ephemeral-storage", &|all| all.disk_bytes)?;
    for name in requests.extended.keys() {
        if allocatable.extended.contains_key(name) || !name.contains('/') {
            check(name, &|all| all.extended.get(name).copied().unwrap_or(0))?;
        }
    }
    Ok(())
}

fn check_amount(name: &str, requested: i64, used: i64, capacity: i64) -> Result<(), Rejection> {
    if requested == 0 || requested <= capacity.saturating_sub(used) {
        return Ok(());
    }
    let message = format!(
        "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
    );
    reject(&format!("OutOf{name}"), message)
}

fn tolerates(desired: &DesiredPod, taint: &Taint) -> bool {
    let mut tolerations = desired.spec().tolerations.iter().flatten();
    tolerations.any(|toleration| tolerated(toleration, taint))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(mut spec: Value, container: &Value) -> DesiredPod {
        spec["containers"] = json!([container]);
        spec["containers"][0]["name"] = "c".into();
        let qos = if container["resources"].is_null() {
            "BestEffort"
        } else {
            "Burstable"
        };
        let metadata = json!({ "labels": spec["labels"].take() });
        let pod = json!({ "metadata": metadata, "spec": spec, "status": { "qosClass": qos } });
        DesiredPod::from_object(pod).unwrap()
    }

    fn node(max_pods: &str, pressure: &str, taint: (&str, &str)) -> Node {
        let node = json!({
            "metadata": { "name": "n1", "labels": { "zone": "a" } },
            "spec": { "taints": [{ "key": taint.0, "effect": taint.1 }] },
            "status": {
                "conditions": [{ "type": pressure, "status": "True" }],
                "allocatable": {
                    "cpu": "2", "memory": "1Gi", "ephemeral-storage": "1Gi", "pods": max_pods,
                    "example.com/card": "1",
                },
            },
        });
        serde_json::from_value(node).unwrap()
    }

    /// The reason of the rejection. The node has a pod with one CPU and the port 127.0.0.1:80.
    fn reason(node: &Node, spec: &Value, container: &Value) -> String {
        let other = json!({
            "resources": { "requests": { "cpu": "1" } },
            "ports": [{ "containerPort": 80, "hostPort": 80, "hostIP": "127.0.0.1" }],
        });
        let other = PodInfo::new(&pod(json!({}), &other).pod);
        let result = check(&pod(spec.clone(), container), node, &[&other]);
        result.err().map(|error| error.reason).unwrap_or_default()
    }

    fn requests(name: &str, amount: &str) -> Value {
        json!({ "resources": { "requests": { name: amount } } })
    }

    #[test]
    fn checks_resources_labels_and_ports() {
        let port = |protocol: &str, address: &str| json!({ "ports": [{ "containerPort": 1, "hostPort": 80, "protocol": protocol, "hostIP": address }] });
        let affinity = json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{ "matchExpressions": [{ "key": "zone", "operator": "DoesNotExist" }] }],
        } } } });
        let (none, node) = (json!({}), node("9", "Ready", ("a", "NoSchedule")));
        for (spec, container, expected) in [
            (&none, &requests("cpu", "1"), ""),
            (&none, &requests("cpu", "1001m"), "OutOfcpu"),
            (&none, &requests("memory", "2Gi"), "OutOfmemory"),
            (
                &none,
                &requests("ephemeral-storage", "2Gi"),
                "OutOfephemeral-storage",
            ),
            (
                &none,
                &requests("example.com/card", "2"),
                "OutOfexample.com/card",
            ),
            (&none, &requests("example.com/none", "1"), ""),
            (
                &none,
                &requests("hugepages-2Mi", "2Mi"),
                "OutOfhugepages-2Mi",
            ),
            (&json!({ "overhead": { "cpu": "2" } }), &none, "OutOfcpu"),
            (
                &json!({ "priority": CRITICAL_PRIORITY }),
                &requests("cpu", "2"),
                "",
            ),
            (&json!({ "nodeSelector": { "zone": "a" } }), &none, ""),
            (
                &json!({ "nodeSelector": { "zone": "b" } }),
                &none,
                "NodeAffinity",
            ),
            (&affinity, &none, "NodeAffinity"),
            (
                &json!({ "labels": { OS_LABEL: "windows" } }),
                &none,
                "PodOSSelectorNodeLabelDoesNotMatch",
            ),
            (&none, &port("TCP", ""), "NodePorts"),
            (&none, &port("UDP", ""), ""),
            (&none, &port("TCP", "127.0.0.2"), ""),
            (
                &json!({ "hostNetwork": true }),
                &json!({ "ports": [{ "containerPort": 80 }] }),
                "NodePorts",
            ),
        ] {
            assert_eq!(
                reason(&node, spec, container),
                expected,
                "{spec} {container}"
            );
        }
    }

    #[test]
    fn checks_the_state_of_the_node() {
        let (none, all) = (
            json!({}),
            json!({ "tolerations": [{ "operator": "Exists" }] }),
        );
        let (soft, burstable) = (("a", "NoSchedule"), requests("cpu", "1"));
        let critical = json!({ "priority": CRITICAL_PRIORITY });
        for (node, spec, container, expected) in [
            (node("1", "Ready", soft), &none, &none, "OutOfpods"),
            (
                node("9", "Ready", ("a", "NoExecute")),
                &none,
                &none,
                "TaintToleration",
            ),
            (node("9", "Ready", ("a", "NoExecute")), &all, &none, ""),
            (
                node("9", "Ready", (IGNORED_TAINTS[0], "NoExecute")),
                &none,
                &none,
                "",
            ),
            (node("9", "MemoryPressure", soft), &none, &none, "Evicted"),
            (node("9", "MemoryPressure", soft), &all, &none, ""),
            (node("9", "MemoryPressure", soft), &none, &burstable, ""),
            (node("9", "DiskPressure", soft), &all, &burstable, "Evicted"),
            (node("9", "DiskPressure", soft), &critical, &none, ""),
        ] {
            assert_eq!(reason(&node, spec, container), expected, "{node:?} {spec}");
        }
    }
}
