//! Tasks: pods as Docker's users know them. Pure.
//!
//! ```text
//! Pending ─node─▶ Assigned ─image─▶ Preparing ─start─▶ Starting ─healthy─▶ Running ─end─▶ Complete | Failed
//!                                      └─no image─▶ Rejected
//! ```
//!
//! A pod starts its container again in place, where Swarm makes a new task. So the last end of a container
//! is told as a task of its own: the history that `docker service ps` shows.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use orc_base::Time;
use orc_host::swarm::{ServiceMode, Sidecar, Task, TaskSpec, TaskState};
use orc_kube::Object;
use serde_json::Value;

use crate::control::daemon_set;
use crate::swarm::find::Named;
use crate::swarm::view::Group;
use orc_host::network::EndpointSpec;
use orc_swarm::extras::Extras;
use orc_swarm::id;
use orc_swarm::keys::{MOVED_FROM, SLOT, UNHEALTHY};
use orc_swarm::lift;

/// Which number a pod of a job has.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// What a container waits for while its node gets ready.
const GETS_READY: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];
/// No node was looked for yet.
const GATED: &str = "SchedulingGated";
/// It ended, and waits to be started again.
const BACKOFF: &str = "CrashLoopBackOff";

impl Named for Task {
    fn name(&self) -> &str {
        &self.name
    }

    fn id(&self) -> &str {
        &self.id
    }
}

/// Whose task a pod is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Whose<'a> {
    /// The service.
    pub(crate) group: &'a Group,
    /// Whether it runs what the service wants now.
    pub(crate) is_current: bool,
    /// Its number, when nothing on it says one.
    pub(crate) place: u64,
}

/// The task that a pod is, and the one that it was before its container last ended. `nodes` are ids by names.
pub(crate) fn tasks(pod: &Object, whose: Whose<'_>, nodes: &BTreeMap<String, String>) -> Vec<Task> {
    let mut now = task(pod, whose, nodes);
    let before = before(pod, whose, &now);
    let moved = moved(pod, &now, nodes);
    if let Some(before) = &before {
        // Clients tell by this which of the two is history; pods know whole seconds only.
        now.created = before.since.plus(Duration::from_nanos(1));
        let waiting = &container(pod, whose.group.container.as_deref())["state"]["waiting"];
        if whose.group.service.spec.is_compose() && waiting["reason"] == BACKOFF {
            (now.exit_code, now.error) = (before.exit_code, before.error.clone());
        }
    }
    std::iter::once(now).chain(before).chain(moved).collect()
}

fn task(pod: &Object, whose: Whose<'_>, nodes: &BTreeMap<String, String>) -> Task {
    let own = whose.group.container.as_deref();
    let (state, desired) = (Seen::of(pod, own), desired(pod, whose));
    let node = match pod.text(&["spec", "nodeName"]) {
        "" => meant_for(pod),
        node => node.to_owned(),
    };
    let created = pod.creation_time().unwrap_or(Time::EPOCH);
    let since = state.since.unwrap_or(created);
    let container = state.status["containerID"].as_str().unwrap_or_default();
    let container = container.split_once("://").map_or("", |(_, id)| id);
    let ended = &state.status["state"]["terminated"];
    let typed: PodTemplateSpec = pod.to().unwrap_or_default();
    Task {
        id: id_of(pod, own),
        name: match own {
            Some(container) => format!("{}/{container}", pod.name()),
            None => pod.name().to_owned(),
        },
        version: pod.revision().map_or(0, |revision| revision.0),
        created,
        updated: since,
        service: whose.group.service.id.clone(),
        slot: slot(pod, whose),
        node: nodes.get(&node).cloned().unwrap_or_default(),
        spec: match whose.is_current {
            true => whose.group.service.spec.task.clone(),
            false => was(pod, &typed, whose.group),
        },
        is_current: whose.is_current,
        state: state.state,
        desired,
        since,
        message: message(state.state).to_owned(),
        error: state.error,
        container: container.to_owned(),
        pid: None,
        exit_code: exit_code(ended),
        address: pod.text(&["status", "podIP"]).parse().ok(),
        ports: match own {
            Some(_) => Vec::new(),
            None => lift::on_host(&typed),
        },
    }
}

/// The id of the task that a container of a pod is; the first when it is not named.
pub(crate) fn id_of(pod: &Object, container: Option<&str>) -> String {
    match container {
        Some(name) => id::of(&format!("{}/{name}", pod.uid())),
        None => id::of(pod.uid()),
    }
}

/// What a task of an earlier template runs.
fn was(pod: &Object, typed: &PodTemplateSpec, group: &Group) -> TaskSpec {
    let mut task = lift::task(typed, pod.namespace());
    let extras = pod.annotation(orc_swarm::keys::EXTRAS);
    let extras: Option<Extras> = extras.and_then(|text| serde_json::from_str(text).ok());
    let networks = extras.unwrap_or_default().networks.into_keys();
    let place = |network| EndpointSpec {
        network,
        ..EndpointSpec::default()
    };
    task.container.networks = networks.map(place).collect();
    let own = |one: &Sidecar| one.name == group.service.spec.name;
    match task.beside.iter().position(own) {
        Some(at) => task.beside.swap_remove(at).task,
        None => task,
    }
}

/// The node that a task of a global service is made for; nothing for others.
fn meant_for(pod: &Object) -> String {
    let pod: Option<Pod> = pod.to().ok();
    let node = pod.as_ref().and_then(daemon_set::meant_for);
    node.unwrap_or_default().to_owned()
}

/// A task that is over: what a container was before it was started again.
fn before(pod: &Object, whose: Whose<'_>, now: &Task) -> Option<Task> {
    let status = container(pod, whose.group.container.as_deref());
    let ended = &status["lastState"]["terminated"];
    let code = exit_code(ended)?;
    let number = status["restartCount"].as_u64().unwrap_or(0);
    let time = |field: &str| ended[field].as_str().and_then(|text| text.parse().ok());
    let state = match code {
        0 => TaskState::Complete,
        _ => TaskState::Failed,
    };
    let since = time("finishedAt").unwrap_or(now.created);
    let id = id::of(&format!("{}/{number}", now.id));
    Some(Task {
        name: format!("{}/{number}", now.name),
        id,
        created: time("startedAt").unwrap_or(now.created),
        updated: since,
        state,
        desired: TaskState::Shutdown,
        since,
        message: message(state).to_owned(),
        error: failure(ended),
        container: String::new(),
        exit_code: Some(code),
        address: None,
        ports: Vec::new(),
        ..now.clone()
    })
}

/// The task that this one replaces after an eviction. Its pod is deleted once its node is back.
fn moved(pod: &Object, now: &Task, nodes: &BTreeMap<String, String>) -> Option<Task> {
    let reason = pod.annotation(MOVED_FROM)?;
    let (node, _) = reason.split_once(' ')?;
    Some(Task {
        name: format!("{}/moved", now.name),
        id: id::of(&format!("{}/moved", now.id)),
        node: nodes.get(node).cloned().unwrap_or_default(),
        created: Time::from_nanos(now.created.nanos() - 1),
        updated: now.created,
        is_current: false,
        state: TaskState::Shutdown,
        desired: TaskState::Shutdown,
        since: now.created,
        message: message(TaskState::Shutdown).to_owned(),
        error: format!("node {reason}"),
        container: String::new(),
        exit_code: None,
        address: None,
        ports: Vec::new(),
        ..now.clone()
    })
}

fn slot(pod: &Object, whose: Whose<'_>) -> u64 {
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok());
    match whose.group.service.spec.mode {
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
        ServiceMode::ReplicatedJob { .. } => {
            number(pod.annotation(INDEX)).map_or(whose.place, |index| index + 1)
        }
        ServiceMode::Replicated(_) => number(pod.annotation(SLOT)).unwrap_or(whose.place),
    }
}

fn desired(pod: &Object, whose: Whose<'_>) -> TaskState {
    let job = matches!(
        whose.group.service.spec.mode,
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
    );
    let over = matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
    match pod.is_being_deleted() {
        true => TaskState::Shutdown,
        false if job => TaskState::Complete,
        false if over => TaskState::Shutdown,
        false => TaskState::Running,
    }
}

fn is_evicted(pod: &Object) -> bool {
    pod.text(&["status", "reason"]) == crate::control::pods::EVICTED
}

/// What the node says of a container; of the first when it is not named.
pub(crate) fn container<'p>(pod: &'p Object, name: Option<&str>) -> &'p Value {
    static NOTHING: LazyLock<Value> = LazyLock::new(|| Value::Null);
    let first = pod.list(&["spec", "containers"]).first();
    let name = name.or_else(|| first?["name"].as_str());
    let statuses = pod.list(&["status", "containerStatuses"]);
    let own = statuses
        .iter()
        .find(|status| status["name"].as_str() == name);
    own.unwrap_or(&NOTHING)
}

/// What is seen of a pod.
struct Seen<'p> {
    state: TaskState,
    since: Option<Time>,
    error: String,
    status: &'p Value,
}

impl<'p> Seen<'p> {
    fn of(pod: &'p Object, name: Option<&str>) -> Self {
        let status = container(pod, name);
        let (running, waiting, ended) = (
            &status["state"]["running"],
            &status["state"]["waiting"],
            &status["state"]["terminated"],
        );
        let time = |value: &Value| value.as_str().and_then(|text| text.parse().ok());
        let seen = |state, since: Option<Time>, error: String| Self {
            state,
            since,
            error,
            status,
        };
        let finished = time(&ended["finishedAt"]);
        match pod.text(&["status", "phase"]) {
            "Succeeded" => return seen(TaskState::Complete, finished, String::new()),
            "Failed" => {
                let reason = pod.text(&["status", "message"]).to_owned();
                let error = if ended.is_null() || is_evicted(pod) {
                    reason
                } else {
                    failure(ended)
                };
                return seen(TaskState::Failed, finished, error);
            }
            _ => {}
        }
        if pod.text(&["spec", "nodeName"]).is_empty() {
            return seen(TaskState::Pending, None, refusal(pod));
        }
        let mut conditions = pod.list(&["status", "conditions"]).iter();
        if conditions.any(|one| one["status"] == "False" && one["reason"] == "NodeNotReady") {
            let node = pod.text(&["spec", "nodeName"]);
            return seen(
                TaskState::Pending,
                None,
                format!("node {node} is not responding"),
            );
        }
        let started = time(&running["startedAt"]);
        let reason = waiting["reason"].as_str().unwrap_or_default();
        let said = waiting["message"].as_str().unwrap_or(reason);
        if !running.is_null() {
            // One with a health check is ready when that has been good.
            let state = match status["ready"] == true {
                true => TaskState::Running,
                false => TaskState::Starting,
            };
            let mut conditions = pod.list(&["status", "conditions"]).iter();
            let unhealthy =
                conditions.find(|one| state == TaskState::Starting && one["reason"] == UNHEALTHY);
            let error = unhealthy.and_then(|one| one["message"].as_str());
            seen(state, started, error.unwrap_or_default().to_owned())
        } else if !ended.is_null() || reason == BACKOFF {
            seen(TaskState::Starting, finished, failure(ended))
        } else if !GETS_READY.contains(&reason) {
            seen(TaskState::Rejected, None, said.to_owned())
        } else if status.is_null() {
            seen(TaskState::Assigned, None, String::new())
        } else {
            seen(TaskState::Preparing, None, String::new())
        }
    }
}

/// Why no node takes it, or what it waits for.
fn refusal(pod: &Object) -> String {
    let conditions = pod.list(&["status", "conditions"]).iter();
    let mut refused =
        conditions.filter(|one| one["type"] == "PodScheduled" && one["status"] == "False");
    let Some(refused) = refused.next() else {
        return String::new();
    };
    let message = refused["message"].as_str().unwrap_or_default();
    match refused["reason"] == GATED {
        true => message.to_owned(),
        false => format!("no suitable node ({message})"),
    }
}

fn exit_code(ended: &Value) -> Option<i32> {
    let code = ended["exitCode"].as_i64()?;
    i32::try_from(code).ok()
}

/// Docker's words for a bad end.
fn failure(ended: &Value) -> String {
    let message = ended["message"].as_str().unwrap_or_default();
    match (exit_code(ended), message) {
        (None | Some(0), _) => String::new(),
        _ if ended["reason"] == "StartError" => format!("starting container failed: {message}"),
        (Some(code), "") => format!("task: non-zero exit ({code})"),
        (Some(code), message) => format!("task: non-zero exit ({code}): {message}"),
    }
}

/// Docker's words for what a task does.
fn message(state: TaskState) -> &'static str {
    match state {
        TaskState::Pending => "pending task scheduling",
        TaskState::Assigned => "scheduler assigned task to node",
        TaskState::Preparing => "preparing",
        TaskState::Starting => "starting",
        TaskState::Running => "started",
        TaskState::Complete => "finished",
        TaskState::Shutdown => "shutdown",
        TaskState::Failed => "started",
        TaskState::Rejected => "preparing",
        TaskState::Remove => "removed",
        TaskState::Orphaned => "orphaned",
    }
}
