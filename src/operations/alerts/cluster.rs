//! Derives the problems of nodes, workloads and pods from their status, without I/O.
//!
//! Termination messages and the messages of probes and hooks are omitted, because they contain container
//! output.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use orc_base::Time;
use orc_docker_api::health::Problem;
use orc_host::container::SCHEDULE_LABEL;
use orc_kube::Object;
use orc_kube::json::text;
use orc_swarm::keys::UNHEALTHY;
use orc_swarm::restarts::crash_loop;
use serde_json::Value;

use crate::conditions::{condition, conditions};
use crate::{problem, stalled};

fn not_ready_condition(node: &Object) -> Option<&Value> {
    condition(node, "Ready", "Unknown").or_else(|| condition(node, "Ready", "False"))
}

/// A Service whose Ingress or EndpointSlice cannot be created, as under a quota.
fn refused_route(event: &Object) -> Option<Problem> {
    let [kind, name] = ["kind", "name"].map(|key| event.text(&["involvedObject", key]));
    let reason = event.text(&["message"]);
    (kind == "Service").then(|| {
        problem::new(
            "service",
            event.namespace(),
            name,
            stalled::FAILED_CREATE,
            reason,
        )
    })
}

/// `objects` are nodes, pods, workloads and `FailedCreate` Events.
pub(crate) fn problems(objects: &[Object], now: Time) -> Vec<Problem> {
    let (mut problems, mut down_nodes, mut workloads) = (Vec::new(), BTreeSet::new(), Vec::new());
    let mut pods = BTreeMap::<_, Vec<&Object>>::new();
    let refusals = stalled::refusals(objects, now);
    problems.extend(refusals.values().filter_map(|event| refused_route(event)));
    for object in objects {
        match object.kind() {
            "Node" => {
                let outage =
                    not_ready_condition(object).map(|ready| ("Down", text(ready, "message")));
                down_nodes.extend(outage.map(|_| object.name()));
                for (status, reason) in outage.into_iter().chain(orc_swarm::node::problems(object))
                {
                    problems.push(problem::new("node", "", object.name(), status, reason));
                }
            }
            "Pod" => pods
                .entry((object.namespace(), owner(object)))
                .or_default()
                .push(object),
            "Event" => {}
            // Its Deployment reports for it.
            "ReplicaSet" if owner(object).0 == "Deployment" => {}
            _ => workloads.push(object),
        }
    }
    // Only the last finished run of a CronJob counts.
    workloads.sort_by_key(|workload| Reverse(workload.creation_time()));
    let mut finished = BTreeSet::new();
    for workload in workloads {
        let namespace = workload.namespace();
        let pods = pods
            .remove(&(namespace, (workload.kind(), workload.name())))
            .unwrap_or_default();
        let (kind, parent) = owner(workload);
        let name = if kind == "CronJob" {
            parent
        } else {
            workload.name()
        };
        let has_finished = ["Complete", "Failed"]
            .iter()
            .any(|kind| condition(workload, kind, "True").is_some());
        if kind == "CronJob" && has_finished && !finished.insert((namespace, name)) {
            continue;
        }
        let refusal = refusals
            .get(workload.uid())
            .copied()
            .filter(|_| !has_finished && stalled::lacks_pods(workload, &pods));
        let current = current_pods(workload, pods);
        problems.extend(
            current
                .iter()
                .filter_map(|pod| pod_problem(pod, "service", name, &down_nodes, now)),
        );
        let failures = [
            ("ReplicaFailure", "True"),
            ("UpdateBlocked", "True"),
            ("Progressing", "False"),
            ("Failed", "True"),
        ];
        let failure = failures
            .iter()
            .find_map(|(kind, status)| condition(workload, kind, status));
        let failure = failure
            .map(|entry| (text(entry, "reason"), text(entry, "message")))
            .or(refusal.map(|event| (stalled::FAILED_CREATE, event.text(&["message"]))));
        problems.extend(
            failure
                .map(|(status, reason)| problem::new("service", namespace, name, status, reason)),
        );
    }
    let unowned = pods.into_values().flatten();
    problems
        .extend(unowned.filter_map(|pod| pod_problem(pod, "pod", pod.name(), &down_nodes, now)));
    for problem in &mut problems {
        problem.cluster = true;
    }
    problems
}

/// The kind and name of an object's owner. A ReplicaSet is mapped to its Deployment.
fn owner(object: &Object) -> (&str, &str) {
    let Some(owner) = object.list(&["metadata", "ownerReferences"]).first() else {
        return ("", "");
    };
    let (kind, name) = (text(owner, "kind"), text(owner, "name"));
    let hash = object
        .label("pod-template-hash")
        .filter(|_| kind == "ReplicaSet");
    let deployment = hash.and_then(|hash| name.strip_suffix(hash)?.strip_suffix('-'));
    deployment.map_or((kind, name), |name| ("Deployment", name))
}

/// Returns the relevant pods, newest first. Failed pods are dropped once they have been replaced or their Job
/// has completed.
fn current_pods<'a>(workload: &Object, mut pods: Vec<&'a Object>) -> Vec<&'a Object> {
    let desired = match workload.kind() {
        "DaemonSet" => workload.number(&["status", "desiredNumberScheduled"]),
        "Job" => workload.number(&["spec", "completions"]),
        _ => workload.number(&["spec", "replicas"]),
    };
    let desired = usize::try_from(desired.unwrap_or(1)).unwrap_or(0);
    let ready = pods
        .iter()
        .filter(|pod| condition(pod, "Ready", "True").is_some())
        .count();
    pods.sort_by_key(|pod| Reverse(pod.creation_time()));
    if workload.annotation(SCHEDULE_LABEL).is_some() {
        pods.truncate(desired);
    } else if ready >= desired || condition(workload, "Complete", "True").is_some() {
        pods.retain(|pod| pod.is_being_deleted() || pod.text(&["status", "phase"]) != "Failed");
    }
    pods
}

fn pod_problem(
    pod: &Object,
    kind: &str,
    name: &str,
    down_nodes: &BTreeSet<&str>,
    now: Time,
) -> Option<Problem> {
    let (status, reason) = pod_failure(pod, down_nodes, now)?;
    Some(Problem {
        instance: pod.name().to_owned(),
        ..problem::new(kind, pod.namespace(), name, status, &reason)
    })
}

fn pod_failure<'a>(
    pod: &'a Object,
    down_nodes: &BTreeSet<&str>,
    now: Time,
) -> Option<(&'a str, String)> {
    let (phase, node) = (
        pod.text(&["status", "phase"]),
        pod.text(&["spec", "nodeName"]),
    );
    if pod.is_being_deleted() {
        return Some(("Terminating", stalled::terminating(pod, now)?));
    }
    if phase == "Succeeded" {
        return None;
    }
    if phase != "Failed" && down_nodes.contains(node) {
        return Some(("Unknown", format!("its node {node} is down")));
    }
    if pod.text(&["status", "reason"]) == "Evicted" {
        return Some(("Evicted", pod.text(&["status", "message"]).to_owned()));
    }
    let init = pod.list(&["status", "initContainerStatuses"]).iter();
    let mut containers = init.chain(pod.list(&["status", "containerStatuses"]));
    if let Some(failure) = containers.find_map(|status| container_failure(status, now)) {
        return Some(failure);
    }
    if phase == "Failed" {
        return Some(("Failed", pod.text(&["status", "reason"]).to_owned()));
    }
    conditions(pod)
        .iter()
        .find_map(|entry| match text(entry, "reason") {
            "Unschedulable" => Some(("Unschedulable", text(entry, "message").to_owned())),
            UNHEALTHY => Some((UNHEALTHY, "its health check fails".to_owned())),
            _ => None,
        })
        .or_else(|| Some(("Pending", stalled::pending(pod, now)?)))
        .or_else(|| Some(("NotReady", stalled::unready(pod, now)?)))
}

fn container_failure(status: &Value, now: Time) -> Option<(&str, String)> {
    if let Some(restarts) = crash_loop(status, now) {
        return Some((problem::CRASH_LOOP, restarts.to_string()));
    }
    let exit = |terminated: &Value| {
        let cause = if terminated["reason"] == "OOMKilled" {
            " (out of memory)"
        } else {
            ""
        };
        Some(format!(
            "exited with code {}{cause}",
            terminated["exitCode"].as_i64()?
        ))
    };
    let (waiting, terminated) = (&status["state"]["waiting"], &status["state"]["terminated"]);
    match text(waiting, "reason") {
        "" if terminated["exitCode"] != 0 => Some(("Error", exit(terminated)?)),
        "" | "ContainerCreating" | "PodInitializing" => None,
        reason if reason.contains("Image") || reason == "CreateContainerConfigError" => {
            Some((reason, text(waiting, "message").to_owned()))
        }
        reason => Some((
            reason,
            exit(&status["lastState"]["terminated"]).unwrap_or_default(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: &str, name: &str, owner: (&str, &str), day: u32, status: Value) -> Object {
        let mut object = Object::new("v1", kind, "shop", name);
        object.set(
            &["metadata", "ownerReferences"],
            json!([{ "kind": owner.0, "name": owner.1 }]),
        );
        object.set(
            &["metadata", "creationTimestamp"],
            format!("2026-01-0{day}T00:00:00Z"),
        );
        object.set(&["status"], status);
        object
    }

    fn problems(objects: &[Object]) -> Vec<Problem> {
        super::problems(objects, Time::EPOCH)
    }

    #[test]
    fn a_running_pod_can_be_in_a_crash_loop_or_stay_unready() {
        let time = |seconds| Time::from_secs(seconds).to_string();
        let container = json!({
            "name": "main", "ready": false, "restartCount": 5,
            "state": { "running": { "startedAt": time(20) } },
            "lastState": { "terminated": { "exitCode": 1, "startedAt": time(7), "finishedAt": time(19) } },
        });
        let ready = json!({ "type": "Ready", "status": "False", "lastTransitionTime": time(19) });
        let status = json!({ "containerStatuses": [container], "conditions": [ready] });
        let pods = [object("Pod", "web", ("", ""), 1, status)];
        let at = |seconds| super::problems(&pods, Time::from_secs(seconds));
        assert_eq!(
            at(30)[0].detail(),
            "CrashLoop: 5 restarts, last exit code 1 after 12s"
        );
        assert!(at(300).is_empty());
        assert_eq!(at(620)[0].status, "NotReady");
    }

    fn with_condition(kind: &str) -> Value {
        json!({ "conditions": [{ "type": kind, "status": "True" }] })
    }

    #[test]
    fn replaced_failed_pod_is_not_reported() {
        let terminated =
            json!({ "state": { "terminated": { "exitCode": 3, "message": "hunter2" } } });
        let failed = json!({ "phase": "Failed", "containerStatuses": [terminated] });
        let owner = ("DaemonSet", "web");
        let mut objects = vec![
            object("DaemonSet", "web", ("", ""), 1, json!({})),
            object("Pod", "web-a", owner, 1, failed),
        ];
        let found = &problems(&objects)[0];
        assert_eq!(
            (&*found.name, &*found.reason),
            ("web", "exited with code 3")
        );
        objects.push(object("Pod", "web-b", owner, 2, with_condition("Ready")));
        assert!(problems(&objects).is_empty());
    }

    #[test]
    fn a_cron_job_fails_until_a_run_succeeds() {
        let run = |day, status| {
            object(
                "Job",
                &format!("backup-{day}"),
                ("CronJob", "backup"),
                day,
                status,
            )
        };
        assert_eq!(
            problems(&[run(1, with_condition("Failed")), run(2, json!({}))])[0].name,
            "backup"
        );
        assert!(
            problems(&[
                run(1, with_condition("Failed")),
                run(2, with_condition("Complete"))
            ])
            .is_empty()
        );
    }

    #[test]
    fn every_waiting_state_of_a_pod_has_a_bound() {
        let start = Time::EPOCH.to_string();
        let creating = |message: &str| json!([{ "state": { "waiting": { "reason": "ContainerCreating", "message": message } } }]);
        let running = json!([{ "ready": false, "state": { "running": { "startedAt": start } } }]);
        let gates = json!([{ "conditionType": "a" }]);
        let containers = ["status", "containerStatuses"];
        let init = ["status", "initContainerStatuses"];
        let deletion = ["metadata", "deletionTimestamp"];
        for (phase, path, value, seconds, expected) in [
            ("Pending", containers, creating("no secret"), 60, "Pending"),
            ("Running", containers, creating("no secret"), 60, "Pending"),
            ("Pending", containers, creating(""), 600, "Pending"),
            ("Pending", containers, json!([]), 600, "Pending"),
            ("Pending", init, running.clone(), 600, "Pending"),
            ("Running", init, running, 600, "NotReady"),
            (
                "Running",
                ["spec", "readinessGates"],
                gates,
                600,
                "NotReady",
            ),
            ("Running", deletion, json!(start), 300, "Terminating"),
            ("Succeeded", deletion, json!(start), 300, "Terminating"),
        ] {
            let ready = json!({ "type": "Ready", "status": "False", "lastTransitionTime": start });
            let status = json!({ "phase": phase, "conditions": [ready] });
            let mut pods = [object("Pod", "web", ("", ""), 1, status)];
            pods[0].set(&path, value);
            let at = |seconds| super::problems(&pods, Time::from_secs(seconds));
            assert!(at(seconds - 1).is_empty(), "{pods:?}");
            assert_eq!(at(seconds)[0].status, expected, "{pods:?}");
        }
    }

    #[test]
    fn every_workload_reports_refused_pods() {
        let mut event = Object::new("v1", "Event", "shop", "web.1");
        event.set(&["involvedObject", "uid"], "1");
        event.set(&["lastTimestamp"], Time::EPOCH.to_string());
        event.set(&["message"], "exceeded quota");
        for kind in "Deployment ReplicaSet StatefulSet DaemonSet Job CronJob".split(' ') {
            let mut objects = vec![object(kind, "web", ("", ""), 1, json!({})), event.clone()];
            objects[0].set(&["metadata", "uid"], "1");
            assert_eq!(
                problems(&objects)[0].detail(),
                "FailedCreate: exceeded quota"
            );
            assert!(super::problems(&objects, Time::from_secs(120)).is_empty());
            let status = json!({ "active": [{}], "updatedNumberScheduled": 1 });
            objects[0].set(&["status"], status);
            objects.push(object("Pod", "web-a", (kind, "web"), 1, json!({})));
            assert!(problems(&objects).is_empty(), "{kind}");
        }
    }
}
