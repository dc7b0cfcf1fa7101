//! The columns of `kubectl get pods`.

use orc_base::Time;
use serde_json::Value;

use crate::json::{has, text as text_of};
use crate::kind::Column;
use crate::kinds::columns::{AGE, NAME, format_age, or_none, text, wide};
use crate::object::Object;

pub(super) const COLUMNS: &[Column] = &[
    NAME,
    text("Ready", |pod, _| ready(pod).into()),
    text("Status", |pod, _| status(pod).into()),
    text("Restarts", |pod, now| restarts(pod, now).into()),
    AGE,
    wide("IP", |pod, _| {
        let first = pod.list(&["status", "podIPs"]).first();
        or_none(first.map(|ip| text_of(ip, "ip")).unwrap_or_default()).into()
    }),
    wide("Node", |pod, _| {
        or_none(pod.text(&["spec", "nodeName"])).into()
    }),
    wide("Nominated Node", |pod, _| {
        or_none(pod.text(&["status", "nominatedNodeName"])).into()
    }),
    wide("Readiness Gates", |pod, _| readiness_gates(pod).into()),
];

fn is_sidecar(pod: &Object, name: &Value) -> bool {
    let mut specs = pod.list(&["spec", "initContainers"]).iter();
    specs.any(|spec| spec["name"] == *name && spec["restartPolicy"] == "Always")
}

fn has_condition(pod: &Object, name: &str) -> bool {
    let mut conditions = pod.list(&["status", "conditions"]).iter();
    conditions.any(|condition| condition["type"] == name && condition["status"] == "True")
}

/// The position of the first init container that holds up the next one.
fn pending_init(pod: &Object) -> Option<usize> {
    pod.list(&["status", "initContainerStatuses"])
        .iter()
        .position(|status| {
            let has_started = status["started"] == true && is_sidecar(pod, &status["name"]);
            status["state"]["terminated"]["exitCode"] != 0 && !has_started
        })
}

/// The statuses that the columns summarize: those of the init containers so far, and after the
/// initialization those of the sidecars and the main containers.
fn counted_statuses(pod: &Object) -> Vec<&Value> {
    let pending = pending_init(pod);
    let init = pod.list(&["status", "initContainerStatuses"]).iter();
    let init = init.take(pending.map_or(usize::MAX, |index| index + 1));
    if pending.is_some() && !has_condition(pod, "Initialized") {
        return init.collect();
    }
    let sidecars = init.filter(|status| is_sidecar(pod, &status["name"]));
    sidecars
        .chain(pod.list(&["status", "containerStatuses"]))
        .collect()
}

fn ready(pod: &Object) -> String {
    let statuses = counted_statuses(pod).into_iter();
    let ready =
        statuses.filter(|status| status["ready"] == true && has(&status["state"], "running"));
    let specs = pod.list(&["spec", "initContainers"]).iter();
    let sidecars = specs
        .filter(|spec| spec["restartPolicy"] == "Always")
        .count();
    format!(
        "{}/{}",
        ready.count(),
        sidecars + pod.list(&["spec", "containers"]).len()
    )
}

/// The `STATUS` column of `kubectl get pods`; see `printPod` in
/// `k8s.io/kubernetes/pkg/printers/internalversion/printers.go`.
fn status(pod: &Object) -> String {
    let mut reason = match pod.text(&["status", "reason"]) {
        "" => pod.text(&["status", "phase"]).to_owned(),
        reason => reason.to_owned(),
    };
    let gated = pod.list(&["status", "conditions"]).iter().any(|condition| {
        condition["type"] == "PodScheduled" && condition["reason"] == "SchedulingGated"
    });
    if gated {
        reason = "SchedulingGated".to_owned();
    }
    let initializing = pending_init(pod).map(|index| init_status(pod, index));
    if initializing.is_none() || has_condition(pod, "Initialized") {
        reason = containers_status(pod, initializing.unwrap_or(reason));
    } else {
        reason = initializing.unwrap_or(reason);
    }
    if pod.is_being_deleted() {
        reason = match pod.text(&["status", "reason"]) {
            "NodeLost" => "Unknown".to_owned(),
            _ if matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed") => reason,
            _ => "Terminating".to_owned(),
        };
    }
    reason
}

fn init_status(pod: &Object, index: usize) -> String {
    let state = &pod.list(&["status", "initContainerStatuses"])[index]["state"];
    match text_of(&state["waiting"], "reason") {
        _ if has(state, "terminated") => {
            format!("Init:{}", termination_reason(&state["terminated"]))
        }
        "" | "PodInitializing" => format!(
            "Init:{index}/{}",
            pod.list(&["spec", "initContainers"]).len()
        ),
        reason => format!("Init:{reason}"),
    }
}

fn containers_status(pod: &Object, mut reason: String) -> String {
    let (mut is_running, mut failure) = (false, None);
    for status in pod.list(&["status", "containerStatuses"]).iter().rev() {
        let state = &status["state"];
        let waiting_reason = text_of(&state["waiting"], "reason");
        if !waiting_reason.is_empty() {
            reason = waiting_reason.to_owned();
        } else if has(state, "terminated") {
            reason = termination_reason(&state["terminated"]);
            if state["terminated"]["exitCode"] != 0 {
                failure = Some(reason.clone());
            }
        } else if status["ready"] == true && has(state, "running") {
            is_running = true;
        }
    }
    match failure {
        _ if reason != "Completed" => reason,
        _ if is_running && has_condition(pod, "Ready") => "Running".to_owned(),
        Some(failure) => failure,
        None if is_running => "NotReady".to_owned(),
        None => reason,
    }
}

fn termination_reason(terminated: &Value) -> String {
    let signal = terminated["signal"].as_i64().unwrap_or_default();
    match (text_of(terminated, "reason"), signal) {
        ("", 0) => format!(
            "ExitCode:{}",
            terminated["exitCode"].as_i64().unwrap_or_default()
        ),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn restarts(pod: &Object, now: Time) -> String {
    let (mut count, mut last) = (0, None);
    for status in counted_statuses(pod) {
        count += status["restartCount"].as_i64().unwrap_or_default();
        let finished = text_of(&status["lastState"]["terminated"], "finishedAt");
        last = last.max(finished.parse::<Time>().ok());
    }
    match last.filter(|_| count > 0) {
        Some(last) => format!("{count} ({} ago)", format_age(Some(last), now)),
        None => count.to_string(),
    }
}

fn readiness_gates(pod: &Object) -> String {
    let gates = pod.list(&["spec", "readinessGates"]);
    if gates.is_empty() {
        return or_none("");
    }
    let passed = gates
        .iter()
        .filter(|gate| has_condition(pod, text_of(gate, "conditionType")));
    format!("{}/{}", passed.count(), gates.len())
}
