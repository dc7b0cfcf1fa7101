//! Recognizes pods and workloads that make no progress, although their status shows no failure. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::Time;
use orc_kube::Object;
use orc_kube::json::text;
use serde_json::Value;

use crate::conditions::condition;

pub(crate) const FAILED_CREATE: &str = "FailedCreate";

/// How long a pod may be pending or unready. It equals the default progress deadline of a rollout.
const MAX_UNREADY: Duration = Duration::from_secs(600);
/// How long its volumes or its sandbox may fail. A Secret or an attachment often arrives after the pod.
const MAX_SETUP: Duration = Duration::from_secs(60);
/// Counted from the end of the grace period.
const MAX_TERMINATING: Duration = Duration::from_secs(300);
/// A controller repeats a refused creation, and its Event, at least every 30 seconds.
const MAX_EVENT_AGE: Duration = Duration::from_secs(120);

fn containers(pod: &Object) -> impl Iterator<Item = &Value> {
    let init = pod.list(&["status", "initContainerStatuses"]).iter();
    init.chain(pod.list(&["status", "containerStatuses"]))
}

fn unready_since(pod: &Object) -> Option<Time> {
    text(condition(pod, "Ready", "False")?, "lastTransitionTime")
        .parse()
        .ok()
}

/// Why a pod is overdue to start. None of its containers may have failed, because their messages hold output.
pub(crate) fn pending(pod: &Object, now: Time) -> Option<String> {
    let since = unready_since(pod).or(pod.creation_time())?;
    let error = containers(pod)
        .map(|status| text(&status["state"]["waiting"], "message"))
        .find(|message| !message.is_empty());
    if let Some(error) = error {
        return (now.since(since) >= MAX_SETUP).then(|| error.to_owned());
    }
    let is_waiting = pod.text(&["status", "phase"]) == "Pending"
        || containers(pod).any(|status| status["state"]["waiting"].is_object());
    let awaited = if !pod.list(&["spec", "schedulingGates"]).is_empty() {
        "its scheduling gates"
    } else if pod.text(&["spec", "nodeName"]).is_empty() {
        "its scheduler"
    } else if condition(pod, "Initialized", "False").is_some() {
        "its init containers"
    } else {
        "its node to create its containers"
    };
    (is_waiting && now.since(since) >= MAX_UNREADY)
        .then(|| format!("it has been waiting for {awaited} since {since}"))
}

pub(crate) fn unready(pod: &Object, now: Time) -> Option<String> {
    let is_old = |time: Time| now.since(time) >= MAX_UNREADY;
    let since = unready_since(pod).filter(|since| is_old(*since))?;
    let container = containers(pod).find(|status| {
        let started = text(&status["state"]["running"], "startedAt");
        status["ready"] == false && started.parse::<Time>().is_ok_and(is_old)
    });
    if let Some(container) = container {
        let name = text(container, "name");
        return Some(format!("{name} has not been ready since {since}"));
    }
    let gates = pod.list(&["spec", "readinessGates"]).iter();
    let gate = gates
        .map(|gate| text(gate, "conditionType"))
        .find(|gate| condition(pod, gate, "True").is_none())?;
    Some(format!("its readiness gate {gate} is not met"))
}

pub(crate) fn terminating(pod: &Object, now: Time) -> Option<String> {
    if now.since(pod.deletion_time()?) < MAX_TERMINATING {
        return None;
    }
    let (finalizers, node) = (pod.finalizers(), pod.text(&["spec", "nodeName"]));
    Some(if finalizers.is_empty() {
        format!("its node {node} has not terminated it")
    } else {
        format!("blocked by finalizers: {}", finalizers.join(", "))
    })
}

/// The latest recent Event among `objects`, by the UID of its workload. Only Deployments and ReplicaSets have
/// a condition for a refused creation.
pub(crate) fn refusals(objects: &[Object], now: Time) -> BTreeMap<&str, &Object> {
    let time = |event: &Object| event.time(&["lastTimestamp"]);
    let mut events = Vec::from_iter(objects.iter().filter(|object| {
        object.kind() == "Event" && time(object).is_some_and(|at| now.since(at) < MAX_EVENT_AGE)
    }));
    events.sort_by_key(|event| time(event));
    events
        .into_iter()
        .map(|event| (event.text(&["involvedObject", "uid"]), event))
        .collect()
}

/// Whether an unfinished workload still has something to create.
pub(crate) fn lacks_pods(workload: &Object, pods: &[&Object]) -> bool {
    if workload.is_being_deleted() || workload.flag(&["spec", "suspend"]) {
        return false;
    }
    let spec = |name: &str| workload.number(&["spec", name]);
    let status = |name: &str| workload.number(&["status", name]);
    let desired = match workload.kind() {
        "CronJob" => return workload.list(&["status", "active"]).is_empty(),
        "DaemonSet" => {
            return status("updatedNumberScheduled").unwrap_or(0)
                < status("desiredNumberScheduled").unwrap_or(1);
        }
        "Job" => {
            let left = spec("completions")
                .unwrap_or(i64::MAX)
                .saturating_sub(status("succeeded").unwrap_or(0));
            spec("parallelism").unwrap_or(1).min(left)
        }
        _ => spec("replicas").unwrap_or(1),
    };
    let active = pods.iter().filter(|pod| {
        !pod.is_being_deleted() && !matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
    });
    active.count() < usize::try_from(desired).unwrap_or(0)
}
