//! The entry point of the lifecycle logic: selects the handler for the pod's current state.

use orc_base::Time;

use crate::lifecycle::operation::Decision;
use crate::lifecycle::outcome::{PodOutcome, outcome};
use crate::lifecycle::{sync, terminate};
use crate::pod_state::{DesiredState, PodState};

/// Returns the next operations for a pod. Keeps no state.
pub(crate) fn decide(state: &PodState, now: Time) -> Decision {
    let mut decision = Decision::default();
    match &state.desired {
        DesiredState::Unknown => {}
        DesiredState::Gone { since, .. } => {
            terminate::sync_orphaned_pod(state, *since, now, &mut decision);
        }
        DesiredState::Pod(desired) if desired.deletion_grace_period().is_some() => {
            terminate::sync_deleted_pod(state, desired, now, &mut decision);
        }
        DesiredState::Pod(desired) => match outcome(state, desired, now) {
            PodOutcome::Active if state.transient.is_restarting_all => {
                terminate::sync_restarting_pod(state, now, &mut decision);
            }
            PodOutcome::Active => sync::sync_pod(state, desired, now, &mut decision),
            _ => terminate::sync_completed_pod(state, desired, now, &mut decision),
        },
    }
    decision
}
