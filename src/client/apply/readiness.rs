//! Computes from an object's status whether it is ready, and if not, why.

use orc_kube::Object;
use serde_json::Value;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    /// Not ready yet, with the reason.
    Waiting(String),
    /// Will never become ready, with the reason.
    Failed(String),
}

use Readiness::{Failed, Ready, Waiting};

/// Kinds that run no pods are ready as soon as they exist.
pub(crate) fn readiness(object: &Object) -> Readiness {
    let observed = object.number(&["status", "observedGeneration"]);
    let is_stale = || observed.unwrap_or_default() < object.generation();
    match object.kind() {
        "Deployment" | "DaemonSet" | "StatefulSet" | "ReplicaSet" | "ReplicationController"
            if is_stale() =>
        {
            Waiting("not yet observed by its controller".into())
        }
        "Deployment" => deployment(object),
        "DaemonSet" => daemon_set(object),
        "StatefulSet" => stateful_set(object),
        "ReplicaSet" | "ReplicationController" => {
            let (ready, desired) = (
                status_count(object, "readyReplicas"),
                desired_replicas(object),
            );
            ready_if_reached(ready, desired, "ready")
        }
        "Job" => job(object),
        "Pod" => pod(object),
        _ => Ready,
    }
}

fn stateful_set(set: &Object) -> Readiness {
    let partition = set.number(&["spec", "updateStrategy", "rollingUpdate", "partition"]);
    let to_update = match set.text(&["spec", "updateStrategy", "type"]) {
        "OnDelete" => 0,
        _ => desired_replicas(set) - partition.unwrap_or(0),
    };
    match ready_if_reached(status_count(set, "updatedReplicas"), to_update, "updated") {
        Ready => ready_if_reached(
            status_count(set, "availableReplicas"),
            desired_replicas(set),
            "ready",
        ),
        waiting => waiting,
    }
}

fn status_count(object: &Object, field: &str) -> i64 {
    object.number(&["status", field]).unwrap_or_default()
}

fn desired_replicas(object: &Object) -> i64 {
    object.number(&["spec", "replicas"]).unwrap_or(1)
}

fn ready_if_reached(actual: i64, desired: i64, state: &str) -> Readiness {
    match actual >= desired {
        true => Ready,
        false => Waiting(format!("{actual} of {desired} {state}")),
    }
}

/// Returns whether the condition is `True`, its reason and its message.
fn condition<'o>(object: &'o Object, kind: &str) -> Option<(bool, &'o str, &'o str)> {
    let mut all = object.list(&["status", "conditions"]).iter();
    let found = all.find(|condition| condition["type"] == kind)?;
    let text = |field: &str| found[field].as_str().unwrap_or_default();
    Some((text("status") == "True", text("reason"), text("message")))
}

/// Follows the logic of `kubectl rollout status`.
fn deployment(object: &Object) -> Readiness {
    if let Some((false, "ProgressDeadlineExceeded", message)) = condition(object, "Progressing") {
        return Failed(message.to_owned());
    }
    let (updated, desired) = (
        status_count(object, "updatedReplicas"),
        desired_replicas(object),
    );
    let old = status_count(object, "replicas") - updated;
    if updated < desired {
        return Waiting(format!("{updated} of {desired} updated"));
    }
    if old > 0 {
        return Waiting(format!("{old} old replicas pending termination"));
    }
    ready_if_reached(status_count(object, "availableReplicas"), desired, "ready")
}

fn daemon_set(object: &Object) -> Readiness {
    let desired = status_count(object, "desiredNumberScheduled");
    let updated = status_count(object, "updatedNumberScheduled");
    match updated < desired {
        true => Waiting(format!("{updated} of {desired} updated")),
        false => ready_if_reached(status_count(object, "numberAvailable"), desired, "ready"),
    }
}

fn job(object: &Object) -> Readiness {
    if let Some((true, reason, message)) = condition(object, "Failed") {
        return Failed(match message {
            "" => reason.to_owned(),
            message => message.to_owned(),
        });
    }
    let desired = object.number(&["spec", "completions"]).unwrap_or(1);
    match condition(object, "Complete") {
        Some((true, ..)) => Ready,
        _ => Waiting(format!(
            "{} of {desired} completed",
            status_count(object, "succeeded")
        )),
    }
}

fn pod(object: &Object) -> Readiness {
    match object.text(&["status", "phase"]) {
        "Succeeded" => Ready,
        "Failed" => Failed(pod_problem(object).unwrap_or_else(|| "pod failed".into())),
        _ if matches!(condition(object, "Ready"), Some((true, ..))) => Ready,
        _ => Waiting(pod_problem(object).unwrap_or_else(|| "pod is starting".into())),
    }
}

/// Why a pod is not running, as reported by the scheduler or in a container status.
pub(crate) fn pod_problem(pod: &Object) -> Option<String> {
    if let Some((false, _, message)) = condition(pod, "PodScheduled") {
        return Some(message.to_owned());
    }
    let mut containers = ["initContainerStatuses", "containerStatuses"]
        .into_iter()
        .flat_map(|list| pod.list(&["status", list]));
    containers.find_map(|container| {
        let name = container["name"].as_str().unwrap_or_default();
        Some(format!("{name}: {}", container_problem(container)?))
    })
}

fn container_problem(container: &Value) -> Option<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (waiting, terminated) = (
        &container["state"]["waiting"],
        &container["state"]["terminated"],
    );
    let (reason, message) = (text(&waiting["reason"]), text(&waiting["message"]));
    let last = container["lastState"]["terminated"]["exitCode"].as_i64();
    match (reason.as_str(), last) {
        ("" | "ContainerCreating" | "PodInitializing", _) => {}
        ("CrashLoopBackOff", Some(code)) => {
            return Some(format!("exited with code {code}, waiting to restart"));
        }
        _ if message.is_empty() => return Some(reason),
        _ => return Some(format!("{reason}: {message}")),
    }
    let code = terminated["exitCode"].as_i64().filter(|code| *code != 0)?;
    Some(format!("exited with code {code}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: &str, spec: Value, status: Value) -> Object {
        let mut object = Object::new("v1", kind, "a", "x");
        object.set(&["metadata", "generation"], 2);
        object.set(&["spec"], spec);
        object.set(&["status"], status);
        object
    }

    #[test]
    fn reports_rollout_progress() {
        let three = json!({"replicas": 3});
        for (status, expected) in [
            (
                json!({"observedGeneration": 1}),
                "not yet observed by its controller",
            ),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 1}),
                "1 of 3 updated",
            ),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 3, "replicas": 4}),
                "1 old replicas pending termination",
            ),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 3, "replicas": 3, "availableReplicas": 2}),
                "2 of 3 ready",
            ),
        ] {
            let found = readiness(&object("Deployment", three.clone(), status));
            assert_eq!(found, Waiting(expected.into()));
        }
        let complete = json!({"observedGeneration": 2, "updatedReplicas": 3, "replicas": 3, "availableReplicas": 3});
        assert_eq!(readiness(&object("Deployment", three, complete)), Ready);
        let stuck = json!({"observedGeneration": 2, "conditions": [
            {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded", "message": "stuck"},
        ]});
        assert_eq!(
            readiness(&object("Deployment", json!({}), stuck)),
            Failed("stuck".into())
        );
        let set = json!({"observedGeneration": 2, "desiredNumberScheduled": 2, "updatedNumberScheduled": 2, "numberAvailable": 1});
        assert_eq!(
            readiness(&object("DaemonSet", json!({}), set)),
            Waiting("1 of 2 ready".into())
        );
        assert_eq!(readiness(&object("ConfigMap", json!({}), json!({}))), Ready);
    }

    #[test]
    fn jobs_complete_or_fail() {
        let job = |status| readiness(&object("Job", json!({"completions": 2}), status));
        assert_eq!(
            job(json!({"succeeded": 1})),
            Waiting("1 of 2 completed".into())
        );
        let terminated =
            |kind: &str| json!({"conditions": [{"type": kind, "status": "True", "reason": "R"}]});
        assert_eq!(job(terminated("Complete")), Ready);
        assert_eq!(job(terminated("Failed")), Failed("R".into()));
    }

    #[test]
    fn pods_report_why_they_are_waiting() {
        let pod = |status| readiness(&object("Pod", json!({}), status));
        let unschedulable = json!({"phase": "Pending", "conditions": [
            {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0 of 1 nodes fit"},
        ]});
        assert_eq!(pod(unschedulable), Waiting("0 of 1 nodes fit".into()));
        let container = |state: Value, last: Value| {
            json!({"phase": "Pending", "containerStatuses": [
                {"name": "web", "state": state, "lastState": last},
            ]})
        };
        let pulling =
            json!({"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}});
        assert_eq!(
            pod(container(pulling, json!({}))),
            Waiting("web: ImagePullBackOff: no such image".into())
        );
        let crashing =
            json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}});
        assert_eq!(
            pod(container(crashing, json!({"terminated": {"exitCode": 3}}))),
            Waiting("web: exited with code 3, waiting to restart".into())
        );
        let creating = json!({"waiting": {"reason": "ContainerCreating"}});
        assert_eq!(
            pod(container(creating, json!({}))),
            Waiting("pod is starting".into())
        );
    }
}
