//! Converts pods into Swarm tasks. Performs no I/O.
//!
//! ```text
//! Pending ─node─▶ Assigned ─image─▶ Preparing ─start─▶ Starting ─healthy─▶ Running ─exit─▶ Complete | Failed
//!                                      └─no image─▶ Rejected
//! ```
//!
//! A pod restarts its container in place, whereas Swarm creates a new task. A container's last termination is
//! therefore reported as a task of its own, which gives the history that `docker service ps` shows.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use orc_base::Time;
use orc_host::network::EndpointSpec;
use orc_host::swarm::{ServiceMode, Sidecar, Task, TaskSpec, TaskState};
use orc_kube::Object;
use orc_kube::annotation::or_warn;
use orc_reconcile::pods;
use orc_swarm::extras::Extras;
use orc_swarm::keys::{EARLY_PROBE, MOVED_FROM, SLOT, UNHEALTHY};
use orc_swarm::{id, lift};
use serde_json::Value;

use crate::find::Named;
use crate::view::ServiceGroup;

/// The annotation with the completion index of a Job's pod.
const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The waiting reasons of a container that its node is still preparing.
const PREPARING_REASONS: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];
/// The reason of a pod that the scheduler has not considered yet.
const GATED: &str = "SchedulingGated";
/// The reason of a container that has exited and is waiting to be restarted.
const BACKOFF: &str = "CrashLoopBackOff";

impl Named for Task {
    fn name(&self) -> &str {
        &self.name
    }

    fn id(&self) -> &str {
        &self.id
    }
}

/// The service that a pod belongs to, and the pod's role in it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskOwner<'a> {
    pub(crate) group: &'a ServiceGroup,
    /// Whether the pod runs the service's current spec.
    pub(crate) is_current: bool,
    /// The slot to use if the pod has no annotation with one.
    pub(crate) default_slot: u64,
    /// Whether the pod's node has stopped reporting, so that the pod's status is outdated.
    pub(crate) is_node_down: bool,
}

/// The task for a pod, followed by its history: the run before the last restart, and the evicted task it
/// replaces. `nodes` maps node names to IDs.
pub(crate) fn tasks(
    pod: &Object,
    owner: TaskOwner<'_>,
    nodes: &BTreeMap<String, String>,
) -> Vec<Task> {
    let mut current = task(pod, owner, nodes);
    let previous = previous_run(pod, owner, &current);
    let evicted = evicted_task(pod, &current, nodes);
    if let Some(previous) = &previous {
        // Clients order tasks by creation time to tell which is history, and pod timestamps have only whole
        // seconds.
        current.created = previous.since.plus(Duration::from_nanos(1));
        let waiting = &container_status(pod, owner.group.container.as_deref())["state"]["waiting"];
        if owner.group.service.spec.is_compose() && waiting["reason"] == BACKOFF {
            (current.exit_code, current.error) = (previous.exit_code, previous.error.clone());
        }
    }
    std::iter::once(current)
        .chain(previous)
        .chain(evicted)
        .collect()
}

fn task(pod: &Object, owner: TaskOwner<'_>, nodes: &BTreeMap<String, String>) -> Task {
    let container_name = owner.group.container.as_deref();
    let (state, desired) = (
        ObservedState::from_pod(pod, container_name, owner.is_node_down),
        desired_state(pod, owner),
    );
    let node = match pod.text(&["spec", "nodeName"]) {
        "" => target_node(pod),
        node => node.to_owned(),
    };
    let created = pod.creation_time().unwrap_or(Time::EPOCH);
    let since = state.since.unwrap_or(created);
    let container = state.status["containerID"].as_str().unwrap_or_default();
    let container = container.split_once("://").map_or("", |(_, id)| id);
    let terminated = &state.status["state"]["terminated"];
    let typed: PodTemplateSpec = pod.to().unwrap_or_default();
    let mut conditions = pod.list(&["status", "conditions"]).iter();
    let is_early = conditions.any(|condition| condition["reason"] == EARLY_PROBE);
    let message = match state.state {
        TaskState::Running if is_early => Task::EARLY_HEALTH,
        state => message(state),
    };
    Task {
        id: task_id(pod, container_name),
        name: match container_name {
            Some(container) => format!("{}/{container}", pod.name()),
            None => pod.name().to_owned(),
        },
        version: pod.revision().map_or(0, |revision| revision.0),
        created,
        updated: since,
        service: owner.group.service.id.clone(),
        slot: slot(pod, owner),
        node: nodes.get(&node).cloned().unwrap_or_default(),
        spec: match owner.is_current {
            true => owner.group.service.spec.task.clone(),
            false => outdated_spec(pod, &typed, owner.group),
        },
        is_current: owner.is_current,
        state: state.state,
        desired,
        since,
        message: message.to_owned(),
        error: state.error,
        container: container.to_owned(),
        pid: None,
        exit_code: exit_code(terminated),
        address: pod.text(&["status", "podIP"]).parse().ok(),
        ports: match container_name {
            Some(_) => Vec::new(),
            None => lift::host_ports(&typed),
        },
    }
}

/// The task ID of a pod's container. `None` means the first container.
pub(crate) fn task_id(pod: &Object, container: Option<&str>) -> String {
    match container {
        Some(name) => id::from_uid(&format!("{}/{name}", pod.uid())),
        None => id::from_uid(pod.uid()),
    }
}

/// The task spec of a pod created from an earlier template.
fn outdated_spec(pod: &Object, typed: &PodTemplateSpec, group: &ServiceGroup) -> TaskSpec {
    let mut task = lift::task(typed, pod.namespace());
    let extras = or_warn(Extras::KEY.get(pod));
    let networks = extras.unwrap_or_default().networks.into_keys();
    let to_endpoint = |network| EndpointSpec {
        network,
        ..EndpointSpec::default()
    };
    task.container.networks = networks.map(to_endpoint).collect();
    let is_this_service = |sidecar: &Sidecar| sidecar.name == group.service.spec.name;
    match task.sidecars.iter().position(is_this_service) {
        Some(index) => task.sidecars.swap_remove(index).task,
        None => task,
    }
}

/// The node that a global service's task was created for. Empty for other services.
fn target_node(pod: &Object) -> String {
    let pod: Option<Pod> = pod.to().ok();
    let node = pod.as_ref().and_then(pods::target_node);
    node.unwrap_or_default().to_owned()
}

/// The finished task that represents the container's run before its last restart.
fn previous_run(pod: &Object, owner: TaskOwner<'_>, current: &Task) -> Option<Task> {
    let status = container_status(pod, owner.group.container.as_deref());
    let terminated = &status["lastState"]["terminated"];
    let code = exit_code(terminated)?;
    let number = status["restartCount"].as_u64().unwrap_or(0);
    let time = |field: &str| {
        terminated[field]
            .as_str()
            .and_then(|text| text.parse().ok())
    };
    let state = match code {
        0 => TaskState::Complete,
        _ => TaskState::Failed,
    };
    let since = time("finishedAt").unwrap_or(current.created);
    let id = id::from_uid(&format!("{}/{number}", current.id));
    Some(Task {
        name: format!("{}/{number}", current.name),
        id,
        created: time("startedAt").unwrap_or(current.created),
        updated: since,
        state,
        desired: TaskState::Shutdown,
        since,
        message: message(state).to_owned(),
        error: failure_message(terminated),
        container: String::new(),
        exit_code: Some(code),
        address: None,
        ports: Vec::new(),
        ..current.clone()
    })
}

/// The task that this one replaces after an eviction. Its pod is deleted once its node is back.
fn evicted_task(pod: &Object, current: &Task, nodes: &BTreeMap<String, String>) -> Option<Task> {
    let reason = pod.annotation(MOVED_FROM)?;
    let (node, _) = reason.split_once(' ')?;
    Some(Task {
        name: format!("{}/moved", current.name),
        id: id::from_uid(&format!("{}/moved", current.id)),
        node: nodes.get(node).cloned().unwrap_or_default(),
        created: Time::from_nanos(current.created.nanos() - 1),
        updated: current.created,
        is_current: false,
        state: TaskState::Shutdown,
        desired: TaskState::Shutdown,
        since: current.created,
        message: message(TaskState::Shutdown).to_owned(),
        error: format!("node {reason}"),
        container: String::new(),
        exit_code: None,
        address: None,
        ports: Vec::new(),
        ..current.clone()
    })
}

fn slot(pod: &Object, owner: TaskOwner<'_>) -> u64 {
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok());
    match owner.group.service.spec.mode {
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
        ServiceMode::ReplicatedJob { .. } => {
            number(pod.annotation(COMPLETION_INDEX)).map_or(owner.default_slot, |index| index + 1)
        }
        ServiceMode::Replicated(_) => {
            number(pod.annotation(SLOT.name)).unwrap_or(owner.default_slot)
        }
    }
}

fn desired_state(pod: &Object, owner: TaskOwner<'_>) -> TaskState {
    let job = matches!(
        owner.group.service.spec.mode,
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
    );
    let is_finished = matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
    match pod.is_being_deleted() {
        true => TaskState::Shutdown,
        false if job => TaskState::Complete,
        false if is_finished => TaskState::Shutdown,
        false => TaskState::Running,
    }
}

fn is_evicted(pod: &Object) -> bool {
    pod.text(&["status", "reason"]) == pods::EVICTED
}

/// The status of the named container, or of the first one for `None`.
pub(crate) fn container_status<'p>(pod: &'p Object, name: Option<&str>) -> &'p Value {
    static NULL: LazyLock<Value> = LazyLock::new(|| Value::Null);
    let first = pod.list(&["spec", "containers"]).first();
    let name = name.or_else(|| first?["name"].as_str());
    let statuses = pod.list(&["status", "containerStatuses"]);
    let found = statuses
        .iter()
        .find(|status| status["name"].as_str() == name);
    found.unwrap_or(&NULL)
}

/// The task state derived from a pod's status.
struct ObservedState<'p> {
    state: TaskState,
    since: Option<Time>,
    error: String,
    status: &'p Value,
}

impl<'p> ObservedState<'p> {
    fn from_pod(pod: &'p Object, name: Option<&str>, is_node_down: bool) -> Self {
        let status = container_status(pod, name);
        let (running, waiting, terminated) = (
            &status["state"]["running"],
            &status["state"]["waiting"],
            &status["state"]["terminated"],
        );
        let time = |value: &Value| value.as_str().and_then(|text| text.parse().ok());
        let observed = |state, since: Option<Time>, error: String| Self {
            state,
            since,
            error,
            status,
        };
        let finished = time(&terminated["finishedAt"]);
        match pod.text(&["status", "phase"]) {
            "Succeeded" => return observed(TaskState::Complete, finished, String::new()),
            "Failed" => {
                let reason = pod.text(&["status", "message"]).to_owned();
                let error = if terminated.is_null() || is_evicted(pod) {
                    reason
                } else {
                    failure_message(terminated)
                };
                return observed(TaskState::Failed, finished, error);
            }
            _ => {}
        }
        if pod.text(&["spec", "nodeName"]).is_empty() {
            return observed(TaskState::Pending, None, scheduling_error(pod));
        }
        let mut conditions = pod.list(&["status", "conditions"]).iter();
        if is_node_down
            || conditions.any(|condition| {
                condition["status"] == "False" && condition["reason"] == "NodeNotReady"
            })
        {
            let node = pod.text(&["spec", "nodeName"]);
            return observed(
                TaskState::Pending,
                None,
                format!("node {node} is not responding"),
            );
        }
        let started = time(&running["startedAt"]);
        let reason = waiting["reason"].as_str().unwrap_or_default();
        let detail = waiting["message"].as_str().unwrap_or(reason);
        if !running.is_null() {
            // A container with a health check is ready once the check has passed.
            let state = match status["ready"] == true {
                true => TaskState::Running,
                false => TaskState::Starting,
            };
            let mut conditions = pod.list(&["status", "conditions"]).iter();
            let unhealthy = conditions
                .find(|condition| state == TaskState::Starting && condition["reason"] == UNHEALTHY);
            let error = unhealthy.and_then(|condition| condition["message"].as_str());
            observed(state, started, error.unwrap_or_default().to_owned())
        } else if !terminated.is_null() || reason == BACKOFF {
            observed(TaskState::Starting, finished, failure_message(terminated))
        } else if !PREPARING_REASONS.contains(&reason) {
            observed(TaskState::Rejected, None, detail.to_owned())
        } else if status.is_null() {
            observed(TaskState::Assigned, None, String::new())
        } else {
            observed(
                TaskState::Preparing,
                None,
                waiting["message"].as_str().unwrap_or_default().to_owned(),
            )
        }
    }
}

/// Why the pod is unschedulable, or which scheduling gate it is waiting for.
fn scheduling_error(pod: &Object) -> String {
    let conditions = pod.list(&["status", "conditions"]).iter();
    let mut unscheduled =
        conditions.filter(|one| one["type"] == "PodScheduled" && one["status"] == "False");
    let Some(unscheduled) = unscheduled.next() else {
        return String::new();
    };
    let message = unscheduled["message"].as_str().unwrap_or_default();
    match unscheduled["reason"] == GATED {
        true => message.to_owned(),
        false => format!("no suitable node ({message})"),
    }
}

fn exit_code(terminated: &Value) -> Option<i32> {
    let code = terminated["exitCode"].as_i64()?;
    i32::try_from(code).ok()
}

/// Docker's error message for a failed container.
fn failure_message(terminated: &Value) -> String {
    let message = terminated["message"].as_str().unwrap_or_default();
    match (exit_code(terminated), message) {
        (None | Some(0), _) => String::new(),
        _ if terminated["reason"] == "StartError" => {
            format!("starting container failed: {message}")
        }
        (Some(code), "") => format!("task: non-zero exit ({code})"),
        (Some(code), message) => format!("task: non-zero exit ({code}): {message}"),
    }
}

/// Docker's status message for a task state.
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
