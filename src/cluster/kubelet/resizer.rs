//! Holds back a pod's resize until the node has room for it.
//!
//! Meanwhile the worker sees the pod with its previous resources, so a container that restarts keeps them too.

use std::sync::Arc;
use std::time::Duration;

use orc_scheduler::Resources;

use crate::allocations::{before_pending_resize, is_resized, with_resources_of};
use crate::desired::DesiredPod;
use crate::lifecycle::resize;
use crate::node::limits::Resource;
use crate::pod_events::{ResizeStep, on_resize};
use crate::pod_state::{DesiredState, PodState};
use crate::shared::Shared;

/// How often a deferred resize is checked again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Resizer {
    /// The pod as it is in the API, while its resources are not granted.
    requested: Option<Arc<DesiredPod>>,
    /// A resize was granted, and its completion is not announced yet.
    is_started: bool,
}

impl Resizer {
    /// Returns a new version of the pod as the worker should see it.
    pub(crate) fn on_pod_updated(
        &mut self,
        state: &mut PodState,
        desired: &Arc<DesiredPod>,
    ) -> Arc<DesiredPod> {
        let held_back = match state.desired_pod() {
            None => before_pending_resize(desired),
            Some(old) if is_resized(old, desired) && !state.needs_admission(desired) => {
                with_resources_of(desired, old)
            }
            Some(_) => None,
        };
        self.requested = held_back.is_some().then(|| desired.clone());
        if self.requested.is_none() {
            state.transient.deferred_resize = None;
        }
        held_back.map_or_else(|| desired.clone(), Arc::new)
    }

    /// Grants a requested resize if it fits. Otherwise returns when to try again.
    pub(crate) fn sync(&mut self, shared: &Shared, state: &mut PodState) -> Option<Duration> {
        let current = state.desired_pod()?.clone();
        if let Some(requested) = self.requested.clone() {
            let allocations = &shared.allocations;
            if let Err(rejection) = allocations.resize(&current, &requested, &allocatable(shared)) {
                if state.transient.deferred_resize.as_ref() != Some(&rejection.message) {
                    on_resize(shared, &requested, ResizeStep::Deferred(&rejection.message));
                }
                state.transient.deferred_resize = Some(rejection.message);
                return Some(RETRY_INTERVAL);
            }
            on_resize(shared, &requested, ResizeStep::Started);
            (self.requested, self.is_started) = (None, true);
            state.transient.deferred_resize = None;
            state.on_pod_updated(&requested, shared.now());
            state.desired = DesiredState::Pod(requested);
        }
        let current = state.desired_pod()?;
        if self.is_started && !resize::is_in_progress(state, current) {
            self.is_started = false;
            on_resize(shared, current, ResizeStep::Completed);
        }
        None
    }
}

fn allocatable(shared: &Shared) -> Resources {
    let (limits, info) = (&shared.deps.settings.limits, shared.host_info.borrow());
    let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
    Resources {
        cpu_milli: signed(limits.allocatable_cpu(&info)),
        memory_bytes: signed(limits.allocatable(Resource::Memory, &info)),
        ..Resources::default()
    }
}
