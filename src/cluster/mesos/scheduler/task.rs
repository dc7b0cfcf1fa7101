//! Derives a task's status updates from its pod. Performs no I/O.
//!
//! An update is stored on the pod before it is sent, and the next one waits for its acknowledgement. A finalizer
//! keeps the pod until the terminal update is acknowledged. Updates therefore arrive in order and at least once,
//! also from a new leader.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::Time;
use orc_kube::annotation::{Key, or_warn};
use orc_kube::json::text;
use orc_kube::kinds::POD;
use orc_kube::{Object, Patch, Target, Write};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::pods;
use crate::scheduler::wire::FrameworkInfo;

/// The annotation with the [`TaskRecord`], and the finalizer.
pub(super) const TASK: Key<TaskRecord> = Key::json("orc.dev/mesos-task");

/// How long the pod of a finished task is kept for its log.
const RETENTION: Duration = Duration::from_secs(600);
const LAUNCH_FAILURES: [&str; 5] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "CreateContainerConfigError",
    "CreateContainerError",
];

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TaskRecord {
    pub(super) id: String,
    pub(super) agent: String,
    pub(super) role: String,
    pub(super) ports: BTreeSet<u16>,
    pub(super) update: Option<Update>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) state: String,
    pub(super) reason: Option<String>,
    pub(super) message: String,
    pub(super) healthy: Option<bool>,
    pub(super) time: Time,
    /// Set while the update awaits its acknowledgement.
    pub(super) uuid: Option<String>,
}

impl Update {
    pub(super) fn new(state: &str, reason: &str, message: &str, time: Time) -> Self {
        Self {
            state: state.into(),
            reason: (!reason.is_empty()).then(|| reason.into()),
            message: message.into(),
            healthy: None,
            time,
            uuid: None,
        }
    }

    fn is_terminal(&self) -> bool {
        !matches!(
            self.state.as_str(),
            "TASK_RUNNING" | "TASK_KILLING" | "TASK_UNREACHABLE"
        )
    }

    /// The `Update` message.
    pub(super) fn to_json(&self, task_id: &str, task: Option<&Task>) -> Value {
        let address = task.and_then(|task| task.pod.at(&["status", "podIP"]));
        json!({ "status": {
            "task_id": { "value": task_id },
            "agent_id": task.map(|task| json!({ "value": task.record.agent })),
            "state": self.state,
            "reason": self.reason,
            "message": Some(&self.message).filter(|message| !message.is_empty()),
            "healthy": self.healthy,
            "source": if self.uuid.is_some() { "SOURCE_EXECUTOR" } else { "SOURCE_MASTER" },
            "timestamp": self.time.nanos() as f64 / 1e9,
            "uuid": self.uuid,
            "container_status": address.map(|ip| json!({ "network_infos": [{ "ip_addresses": [{ "ip_address": ip }] }] })),
        } })
    }
}

pub(super) struct Task {
    pub(super) pod: Object,
    pub(super) framework: String,
    pub(super) record: TaskRecord,
}

impl Task {
    pub(super) fn from_pod(pod: &Object) -> Option<Self> {
        Some(Self {
            record: or_warn(TASK.get(pod))?,
            framework: pod.controller().map(|owner| owner.uid).unwrap_or_default(),
            pod: pod.clone(),
        })
    }

    /// `owner` is a framework's ConfigMap.
    pub(super) fn belongs_to(&self, owner: &Object) -> bool {
        self.framework == owner.uid() && self.pod.namespace() == owner.namespace()
    }

    /// Whether the framework has acknowledged the task's end.
    pub(super) fn is_complete(&self) -> bool {
        let update = self.record.update.as_ref();
        update.is_some_and(|update| update.is_terminal() && update.uuid.is_none())
    }

    /// The next change to the pod. The arguments are `None` if the framework or the node no longer exists.
    pub(super) fn next_write(
        &self,
        framework: Option<&FrameworkInfo>,
        is_node_ready: Option<bool>,
        now: Time,
    ) -> Option<Write> {
        let (pod, last) = (&self.pod, self.record.update.as_ref());
        if let Some(end) = last.filter(|update| update.is_terminal())
            && !pod.is_being_deleted()
            && (!pods::is_terminated(pod) || now.since(end.time) > RETENTION)
        {
            return Some(pods::deletion(&POD, pod, None));
        }
        let Some(framework) = framework.filter(|_| !self.is_complete()) else {
            let mut finalizers = pod.finalizers();
            finalizers.remove(finalizers.iter().position(|name| *name == TASK.name)?);
            return Some(self.patch(
                &json!({ "resourceVersion": pod.resource_version(), "finalizers": finalizers }),
            ));
        };
        if last.is_some_and(|update| update.uuid.is_some()) {
            return None;
        }
        let mut next = self.observe(framework, is_node_ready, now)?;
        if let Some(last) = last.filter(|last| last.state == next.state) {
            next.healthy.filter(|_| next.healthy != last.healthy)?;
            next.reason = Some("REASON_TASK_HEALTH_CHECK_STATUS_UPDATED".into());
        }
        next.uuid = Some(random_uuid());
        Some(self.store(next))
    }

    pub(super) fn store(&self, update: Update) -> Write {
        let record = TaskRecord {
            update: Some(update),
            ..self.record.clone()
        };
        self.patch(
            &json!({ "uid": self.pod.uid(), "annotations": { TASK: json!(record).to_string() } }),
        )
    }

    fn patch(&self, metadata: &Value) -> Write {
        Write::Patch {
            target: Target::for_object(&POD, &self.pod),
            patch: Patch::Merge(json!({ "metadata": metadata })),
        }
    }

    /// `None` while the task is staging.
    fn observe(
        &self,
        framework: &FrameworkInfo,
        is_node_ready: Option<bool>,
        now: Time,
    ) -> Option<Update> {
        let pod = &self.pod;
        let update = |state, reason, message: &str| Some(Update::new(state, reason, message, now));
        let state = &pods::container_status(pod)["state"];
        let scheduled = pods::condition(pod, "PodScheduled");
        if pods::is_terminated(pod) && !pod.is_being_deleted() {
            return Some(self.exit(now));
        }
        match is_node_ready {
            None => {
                return update(
                    framework.or_lost("TASK_GONE_BY_OPERATOR"),
                    "REASON_AGENT_REMOVED",
                    "the node was removed",
                );
            }
            Some(false)
                if pod.is_being_deleted() || framework.has_capability("PARTITION_AWARE") =>
            {
                return update(
                    framework.or_lost("TASK_UNREACHABLE"),
                    "REASON_AGENT_REMOVED",
                    "the node is unreachable",
                );
            }
            Some(false) => return None,
            Some(true) => {}
        }
        if pods::is_terminated(pod)
            || pod.number(&["metadata", "deletionGracePeriodSeconds"]) == Some(0)
        {
            update(
                "TASK_KILLED",
                "",
                text(pods::condition(pod, "DisruptionTarget"), "message"),
            )
        } else if pod.is_being_deleted() {
            update("TASK_KILLING", "", "")
                .filter(|_| framework.has_capability("TASK_KILLING_STATE"))
        } else if scheduled["reason"] == "Unschedulable" {
            update(
                framework.or_lost("TASK_DROPPED"),
                "REASON_INVALID_OFFERS",
                text(scheduled, "message"),
            )
        } else if LAUNCH_FAILURES.contains(&text(&state["waiting"], "reason")) {
            update(
                "TASK_FAILED",
                "REASON_CONTAINER_LAUNCH_FAILED",
                text(&state["waiting"], "message"),
            )
        } else if state["running"].is_object() {
            // The first readiness probe may not have run yet.
            let was_checked = self
                .record
                .update
                .as_ref()
                .is_some_and(|last| last.healthy.is_some());
            let healthy = pods::health(pod).filter(|healthy| *healthy || was_checked);
            Some(Update {
                healthy,
                ..update("TASK_RUNNING", "", "")?
            })
        } else {
            None
        }
    }

    fn exit(&self, now: Time) -> Update {
        let (status, exit) = (
            self.pod.get(&["status"]),
            &pods::container_status(&self.pod)["state"]["terminated"],
        );
        let (state, reason) = match (text(status, "reason"), text(exit, "reason")) {
            ("Evicted", _) => ("TASK_FAILED", "REASON_CONTAINER_LIMITATION"),
            ("DeadlineExceeded", _) => ("TASK_FAILED", "REASON_MAX_COMPLETION_TIME_REACHED"),
            (_, "" | "StartError") => ("TASK_FAILED", "REASON_CONTAINER_LAUNCH_FAILED"),
            // It ended before it was seen running.
            _ if self.record.update.is_none() => return Update::new("TASK_RUNNING", "", "", now),
            (_, "OOMKilled") => ("TASK_FAILED", "REASON_CONTAINER_LIMITATION_MEMORY"),
            _ if status["phase"] == "Succeeded" => ("TASK_FINISHED", ""),
            _ => ("TASK_FAILED", ""),
        };
        let message = status["message"].as_str().or(exit["message"].as_str());
        let default = format!("Container exited with status {}", exit["exitCode"]);
        Update::new(state, reason, message.unwrap_or(&default), now)
    }
}

/// The bytes of a version 4 UUID, in base64. Mesos' own client library checks the version.
fn random_uuid() -> String {
    let mut bytes = orc_base::id::random_bytes::<16>();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    STANDARD.encode(bytes)
}

#[test]
fn reads_a_stored_framework_and_its_task() {
    let text = include_str!("../../../../tests/fixtures/optional-members/mesos-framework.json");
    let stored: [Value; 2] = serde_json::from_str(text).unwrap();
    let [owner, pod] = stored.map(|value| Object::from_value(value).unwrap());
    let task = Task::from_pod(&pod).unwrap();
    assert!(task.belongs_to(&owner));
    assert_eq!(
        pod.annotation(TASK.name),
        Some(&*json!(task.record).to_string())
    );
    let framework = crate::scheduler::framework::Framework::from_object(owner).unwrap();
    assert_eq!(framework.info.roles(), ["a"]);
}
