//! Decides how long a pod status update may be delayed.
//!
//! Changes that other components act on are written immediately: readiness, termination and start failures.
//! The intermediate steps of a start are written only if it is slow, which saves a write for most pods.

use std::time::Duration;

use serde_json::Value;

use crate::desired::DesiredPod;

/// How long the intermediate steps of a start or a termination may go unreported.
const INTERMEDIATE_STATUS_DELAY: Duration = Duration::from_secs(1);

/// How long a status change may wait to be combined with later ones.
pub(crate) fn max_delay(desired: &DesiredPod, old: &Value, new: &Value) -> Duration {
    if desired.deletion_grace_period().is_some() {
        return if desired.needs_final_status() {
            Duration::ZERO
        } else {
            INTERMEDIATE_STATUS_DELAY
        };
    }
    let pending = |status: &Value| matches!(status["phase"].as_str(), None | Some("" | "Pending"));
    let is_starting_normally = |status: &Value| {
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
    match pending(old) && pending(new) && containers.all(is_starting_normally) {
        true => INTERMEDIATE_STATUS_DELAY,
        false => Duration::ZERO,
    }
}
