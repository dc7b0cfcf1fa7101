//! The Events that a pod worker derives from changes of its pod's state.

use orc_base::Time;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};

use crate::attempt::Attempt;
use crate::desired::{DesiredPod, PodContainer, Role};
use crate::pod_state::PodState;
use crate::probe::handler::ProbeResult;
use crate::probe::schedule::ProbeKind;
use crate::restart::{self, RestartDecision};
use crate::shared::Shared;

/// Records a `BackOff` if a container that has just exited must wait before it restarts.
pub(crate) fn on_container_seen(shared: &Shared, state: &PodState, attempt: &Attempt, now: Time) {
    let previous = state.attempts.get(&attempt.id);
    if attempt.exit().is_none() || previous.is_some_and(|previous| previous.exit().is_some()) {
        return;
    }
    if let Some(desired) = state.desired_pod()
        && let Some(container) = desired.container(&attempt.meta.container)
        && let RestartDecision::Start { at, .. } =
            restart::decide(container, desired.restart_policy(), Some(attempt), false)
        && at > now
        && desired.deletion_grace_period().is_none()
    {
        let (name, pod) = (container.name(), &desired.pod);
        let message = format!(
            "Back-off restarting failed container {name} in pod {}_{}({})",
            pod.name(),
            pod.namespace(),
            pod.uid()
        );
        shared.record_container_event(pod, container, true, "BackOff", message);
    }
}

pub(crate) fn on_probe(
    shared: &Shared,
    desired: &DesiredPod,
    container: &PodContainer,
    kind: ProbeKind,
    result: &ProbeResult,
) {
    let (reason, what, detail) = match result {
        ProbeResult::Success => return,
        ProbeResult::Warning(output) => ("ProbeWarning", "warning", output),
        ProbeResult::Failure(output) => ("Unhealthy", "failed", output),
        ProbeResult::Unknown(error) | ProbeResult::Skipped(error) => {
            ("Unhealthy", "errored and resulted in unknown state", error)
        }
    };
    let message = format!("{} probe {what}: {detail}", kind.name());
    shared.record_container_event(&desired.pod, container, true, reason, message);
}

/// A step of an in-place resize.
#[derive(Clone, Copy)]
pub(crate) enum ResizeStep<'a> {
    Deferred(&'a str),
    Started,
    Failed(&'a str),
    Completed,
}

/// The message ends with the containers' resources as JSON.
pub(crate) fn on_resize(shared: &Shared, desired: &DesiredPod, step: ResizeStep<'_>) {
    let (reason, what, error) = match step {
        ResizeStep::Deferred(why) => ("ResizeDeferred", "Deferred", Some(why)),
        ResizeStep::Started => ("ResizeStarted", "started", None),
        ResizeStep::Failed(error) => ("ResizeError", "error", Some(error)),
        ResizeStep::Completed => ("ResizeCompleted", "completed", None),
    };
    let describe = |container: &PodContainer| {
        let resources = container.spec.resources.clone().unwrap_or_default();
        json!({ "name": container.name(), "resources": resources })
    };
    let mut summary = json!({
        "containers": Value::from_iter(desired.with_role(Role::Main).map(describe)),
        "generation": desired.pod.generation(),
    });
    if desired.init_containers().next().is_some() {
        summary["initContainers"] = desired.init_containers().map(describe).collect();
    }
    if let Some(error) = error {
        summary["error"] = error.into();
    }
    let message = format!("Pod resize {what}: {summary}");
    shared.record_event(&desired.pod, error.is_some(), reason, message);
}
