//! Computes the replica count that one resource metric calls for. No I/O.
//!
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#algorithm-details>

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::Time;
use orc_kube::json::{items, text};
use orc_kube::usage::{NodeUsage, Usage, pod_node};
use orc_kube::{Object, Quantity};
use serde_json::{Value, json};

/// For how long after its start a pod's CPU usage counts only if the pod was ready during the whole measurement.
const CPU_INITIALIZATION: Duration = Duration::from_secs(300);
/// A pod whose readiness last changed within this time of its start has never been ready.
const INITIAL_READINESS: Duration = Duration::from_secs(30);

/// The relative deviations from the target, down and up, that cause no scaling.
#[derive(Clone, Copy)]
pub(super) struct Tolerance([f64; 2]);

impl Tolerance {
    pub(super) fn new(behavior: &Value) -> Self {
        Self(["scaleDown", "scaleUp"].map(|direction| {
            Quantity::from_json(&behavior[direction]["tolerance"])
                .map_or(0.1, |value| value.nanos() as f64 / 1e9)
        }))
    }

    pub(super) fn allows(self, ratio: f64) -> bool {
        (1.0 - self.0[0]..=1.0 + self.0[1]).contains(&ratio)
    }
}

/// One metric of the target's pods.
#[derive(Default)]
pub(super) struct Samples {
    /// The usage and the target of each pod. The other lists hold only targets.
    measured: Vec<(f64, f64)>,
    missing: Vec<f64>,
    unready: Vec<f64>,
}

impl Samples {
    pub(super) fn add(&mut self, usage: Option<f64>, target: f64, is_ready: bool) {
        match usage {
            _ if !is_ready => self.unready.push(target),
            None => self.missing.push(target),
            Some(usage) => self.measured.push((usage, target)),
        }
    }

    pub(super) fn count(&self) -> f64 {
        self.measured.len() as f64
    }

    /// The usage and the target of all measured pods.
    pub(super) fn totals(&self) -> Result<(f64, f64), &'static str> {
        let totals = self
            .measured
            .iter()
            .fold((0.0, 0.0), |sum, pod| (sum.0 + pod.0, sum.1 + pod.1));
        (totals.1 > 0.0)
            .then_some(totals)
            .ok_or("did not receive metrics for targeted pods (pods might be unready)")
    }

    /// Pods without a measurement are assumed to work against the change: to use nothing, or `busy` times their target.
    pub(super) fn replicas(
        mut self,
        current: i64,
        busy: f64,
        tolerance: Tolerance,
    ) -> Result<i64, &'static str> {
        let (used, target) = self.totals()?;
        let scales_up = used > target;
        let is_estimate = !self.missing.is_empty() || scales_up && !self.unready.is_empty();
        if scales_up {
            self.measured.extend(
                self.missing
                    .iter()
                    .chain(&self.unready)
                    .map(|target| (0.0, *target)),
            );
        } else {
            self.measured
                .extend(self.missing.iter().map(|target| (target * busy, *target)));
        }
        let (used, target) = self.totals()?;
        let proposed = (used * self.count() / target).ceil() as i64;
        let is_unchanged = tolerance.allows(used / target)
            || is_estimate && ((used > target) != scales_up || (proposed > current) != scales_up);
        Ok(if is_unchanged { current } else { proposed })
    }
}

pub(super) fn is_active(pod: &Object) -> bool {
    !pod.is_being_deleted() && !matches!(pod.text(&["status", "phase"]), "Failed" | "Succeeded")
}

pub(super) fn is_ready(pod: &Object) -> bool {
    pod.list(&["status", "conditions"])
        .iter()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Whether a pod's CPU usage over the last `window` may be that of its start.
fn is_starting(pod: &Object, window: Duration, now: Time) -> bool {
    let mut conditions = pod.list(&["status", "conditions"]).iter();
    let ready = conditions.find(|condition| condition["type"] == "Ready");
    let (Some(ready), Some(started)) = (ready, pod.time(&["status", "startTime"])) else {
        return true;
    };
    let changed: Time = text(ready, "lastTransitionTime").parse().unwrap_or(started);
    if now < started.plus(CPU_INITIALIZATION) {
        ready["status"] == "False" || now < changed.plus(window)
    } else {
        ready["status"] == "False" && changed < started.plus(INITIAL_READINESS)
    }
}

/// The proposed replica count, and the metric's entry in `status.currentMetrics`.
pub(super) fn propose(
    metric: &Value,
    replicas: i64,
    pods: &[Object],
    nodes: &BTreeMap<String, NodeUsage>,
    tolerance: Tolerance,
    now: Time,
) -> Result<(i64, Value), String> {
    let field = match text(metric, "type") {
        "Resource" => "resource",
        "ContainerResource" => "containerResource",
        other => return Err(format!("metrics of the type {other} are not supported")),
    };
    let source = &metric[field];
    let (resource, container_name) = (text(source, "name"), source["container"].as_str());
    // In thousandths of a core or of a byte, like the requests.
    let read: fn(&Usage) -> f64 = match resource {
        "cpu" => |usage| usage.cpu_nanocores as f64 / 1e6,
        "memory" => |usage| usage.memory_bytes as f64 * 1e3,
        other => return Err(format!("the resource {other} is not measured")),
    };
    let percent = source["target"]["averageUtilization"].as_f64();
    let mut samples = Samples::default();
    for pod in pods.iter().filter(|pod| is_active(pod)) {
        let target = match percent {
            Some(percent) => requests(pod, resource, container_name)? * percent / 100.0,
            None => Quantity::from_json(&source["target"]["averageValue"])
                .map_or(0.0, |value| value.millis() as f64),
        };
        let node = nodes.get(pod_node(pod));
        let containers = node
            .and_then(|node| node.pods.get(pod.uid()))
            .filter(|containers| container_name.is_none_or(|name| containers.contains_key(name)));
        let usage: Option<f64> = containers.map(|containers| {
            let counted = containers
                .iter()
                .filter(|(name, _)| container_name.is_none_or(|wanted| wanted == *name));
            counted.map(|(_, usage)| read(usage)).sum()
        });
        let window = Duration::from_millis(node.map_or(0, |node| node.window_ms));
        let is_unready = pod.text(&["status", "phase"]) == "Pending"
            || resource == "cpu" && usage.is_some() && is_starting(pod, window, now);
        samples.add(usage, target, !is_unready);
    }
    let (used, total_target) = samples.totals()?;
    let average: Option<Quantity> = format!("{}m", (used / samples.count()).round())
        .parse()
        .ok();
    let current = json!({ "averageValue": average.map(|value| value.to_string()), "averageUtilization": percent.map(|percent| (used / total_target * percent) as i64) });
    let proposed = samples.replicas(
        replicas,
        percent.map_or(1.0, |percent| (100.0 / percent).max(1.0)),
        tolerance,
    )?;
    let status = json!({ "type": metric["type"], field: { "name": resource, "container": container_name, "current": current } });
    Ok((proposed, status))
}

fn requests(pod: &Object, resource: &str, container_name: Option<&str>) -> Result<f64, String> {
    let spec = pod.get(&["spec"]);
    if container_name.is_none()
        && let Some(amount) = Quantity::from_json(&spec["resources"]["requests"][resource])
    {
        return Ok(amount.millis() as f64);
    }
    let sidecars = items(spec, "initContainers")
        .iter()
        .filter(|container| container["restartPolicy"] == "Always");
    let mut containers = items(spec, "containers")
        .iter()
        .chain(sidecars)
        .filter(|container| {
            container_name.is_none_or(|container_name| container["name"] == container_name)
        })
        .peekable();
    if let (Some(name), None) = (container_name, containers.peek()) {
        return Err(format!("container {name} not found in Pod {}", pod.name()));
    }
    let request = |container: &Value| match Quantity::from_json(
        &container["resources"]["requests"][resource],
    ) {
        Some(amount) => Ok(amount.millis() as f64),
        None => Err(format!(
            "missing request for {resource} in container {} of Pod {}",
            text(container, "name"),
            pod.name()
        )),
    };
    containers.map(request).sum()
}

#[test]
fn follows_the_documented_algorithm() {
    // Each pod requests 200m, and the target is 100m.
    let metric = json!({ "type": "Resource", "resource": { "name": "cpu", "target": { "averageUtilization": 50 } } });
    let cases: [(&[Option<u64>], i64); 6] = [
        (&[Some(200), Some(200)], 4),
        (&[Some(50), Some(50)], 1),
        (&[Some(109), Some(109)], 2),
        // Without a measurement a pod counts as idle when scaling up, and as using its request when scaling down.
        (&[Some(300), None], 3),
        (&[Some(150), None], 2),
        (&[Some(10), Some(10), Some(10), None], 3),
    ];
    for (millis, expected) in cases {
        let (mut node, mut pods) = (NodeUsage::default(), Vec::new());
        for (uid, millis) in millis.iter().enumerate() {
            let usage = millis.map(|millis| Usage {
                cpu_nanocores: millis * 1_000_000,
                memory_bytes: 0,
            });
            node.pods
                .extend(usage.map(|usage| (uid.to_string(), [("c".to_owned(), usage)].into())));
            let spec = json!({ "nodeName": "n", "containers": [{ "name": "c", "resources": { "requests": { "cpu": "200m" } } }] });
            let status = json!({ "phase": "Running", "startTime": Time::EPOCH.to_string(), "conditions": [{ "type": "Ready", "status": "True" }] });
            pods.push(Object::from_value(json!({ "metadata": { "uid": uid.to_string() }, "spec": spec, "status": status })).unwrap());
        }
        let proposed = propose(
            &metric,
            millis.len() as i64,
            &pods,
            &[("n".to_owned(), node)].into(),
            Tolerance::new(&Value::Null),
            Time::from_secs(60),
        );
        assert_eq!(proposed.unwrap().0, expected, "{millis:?}");
    }
}

#[test]
fn ignores_the_cpu_usage_of_a_start() {
    let at = |seconds| Time::from_secs(seconds).to_string();
    for (ready, changed, now, expected) in [
        ("False", 100, 200, true),
        ("True", 100, 105, true),
        ("True", 100, 110, false),
        ("False", 10, 400, true),
        ("False", 350, 400, false),
        ("True", 399, 400, false),
    ] {
        let condition =
            json!({ "type": "Ready", "status": ready, "lastTransitionTime": at(changed) });
        let pod =
            json!({ "metadata": {}, "status": { "startTime": at(0), "conditions": [condition] } });
        let (pod, window) = (Object::from_value(pod).unwrap(), Duration::from_secs(10));
        let found = is_starting(&pod, window, Time::from_secs(now));
        assert_eq!(found, expected, "{ready} {changed} {now}");
    }
}
