//! How soon the cluster has to know something.
//!
//! Pure. What others act upon is told at once: that a pod is ready, or no longer, or has ended, or cannot start.
//! The steps of a start are told only when it takes long, which saves a write for most pods.

use std::time::Duration;

use serde_json::Value;

use crate::agent::unit::DesiredPod;
use crate::object::Facts;

/// How long the steps of a start and of an end may stay untold.
const STEPS: Duration = Duration::from_secs(1);

/// How long a change of the status may wait for what follows it.
pub(crate) fn patience(wish: &DesiredPod, old: &Value, new: &Value) -> Duration {
    if wish.leaves_within().is_some() {
        let awaited = wish.pod.meta().finalizers.iter().flatten().count() > 0;
        return if awaited { Duration::ZERO } else { STEPS };
    }
    let pending = |status: &Value| matches!(status["phase"].as_str(), None | Some("" | "Pending"));
    let plain = |status: &Value| {
        let reason = status["state"]["waiting"]["reason"].as_str();
        matches!(reason, None | Some("ContainerCreating" | "PodInitializing"))
    };
    let lists = [
        "initContainerStatuses",
        "containerStatuses",
        "ephemeralContainerStatuses",
    ];
    let mut containers = lists
        .into_iter()
        .flat_map(|list| new[list].as_array().into_iter().flatten());
    match pending(old) && pending(new) && containers.all(plain) {
        true => STEPS,
        false => Duration::ZERO,
    }
}
