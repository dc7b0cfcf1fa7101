//! A worker's state for one pod: the desired state, the state observed in the engine, and transient
//! bookkeeping.
//!
//! The API and the engine are authoritative. The transient state may be lost at any time; failed operations
//! are then retried immediately and probes start over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_host::container::sandbox::Sandbox;
use orc_host::image::Image;
use orc_kube::pod_rules::is_static;
use orc_reconcile::object::ResourceExt as _;

use crate::attempt::Attempt;
use crate::desired::{DesiredPod, PodContainer};
use crate::probe::schedule::ProbeState;
use crate::projected::Projected;

/// The desired state of a pod, according to the API.
#[derive(Debug, Clone, Default)]
pub(crate) enum DesiredState {
    /// The API has not been read yet. Running containers are left alone.
    #[default]
    Unknown,
    Pod(Arc<DesiredPod>),
    /// The pod no longer exists in the API.
    Gone {
        /// When that was observed.
        since: Time,
        /// The deletion itself was observed. Otherwise the managers may have lost the pod, for example by
        /// restoring an older backup.
        is_deleted: bool,
    },
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PodState {
    pub(crate) desired: DesiredState,
    pub(crate) sandbox: Option<Sandbox>,
    /// The pod's engine containers, by ID.
    pub(crate) attempts: BTreeMap<String, Attempt>,
    pub(crate) has_volumes: bool,
    /// CSI volumes may be published. Unlike the others, they are released when the pod completes.
    pub(crate) has_csi_volumes: bool,
    pub(crate) transient: TransientState,
}

/// What an operation works on. At most one operation runs per key, and backoff is tracked per key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OperationKey {
    /// The sandbox, and the final cleanup.
    Sandbox,
    Volumes,
    /// The image of the container with this name.
    Image(String),
    /// Starting or stopping the container with this name.
    Container(String),
    /// Stopping the container with this ID along with its pod.
    Termination(String),
    /// A probe of the container with this ID.
    Probe(String, crate::probe::schedule::ProbeKind),
    /// Killing, resizing or removing the container with this ID, or resizing the sandbox with it.
    Attempt(String),
    /// The Pod object in the API.
    Object,
}

/// The retry state of a failed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backoff {
    /// A Kubernetes reason, such as `ErrImagePull`.
    pub(crate) reason: String,
    pub(crate) message: String,
    /// The number of consecutive failures.
    pub(crate) failures: u32,
    /// When to retry.
    pub(crate) until: Time,
}

/// An operation in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InFlight {
    /// Any operation other than a graceful stop.
    Active,
    /// A graceful stop, which kills the container at this time.
    Stopping(Time),
}

/// State that exists only in the agent's memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct TransientState {
    pub(crate) in_flight: BTreeMap<OperationKey, InFlight>,
    pub(crate) backoffs: BTreeMap<OperationKey, Backoff>,
    /// The resolved images for the next attempts, by container name.
    pub(crate) images: BTreeMap<String, Arc<Image>>,
    /// What has been written to the volumes.
    pub(crate) projected: Option<Arc<Projected>>,
    /// Probe state by container ID.
    pub(crate) probes: BTreeMap<String, ProbeState>,
    /// The IDs of containers that were stopped for a failed probe or an image change. They restart regardless
    /// of their exit code.
    pub(crate) forced_restarts: BTreeSet<String>,
    /// The run before the current one of each container that was restarted in place.
    pub(crate) previous_runs: BTreeMap<String, Attempt>,
    /// Containers whose start or `postStart` hook failed. They are not restarted in place.
    pub(crate) failed_starts: BTreeSet<String>,
    /// A rule with the action `RestartAllContainers` has matched, and the containers are being stopped.
    pub(crate) is_restarting_all: bool,
    /// The IDs of the containers that such a rule has discarded. They count as if they had never run.
    pub(crate) discarded: BTreeSet<String>,
    /// Whether this agent has admitted the pod.
    pub(crate) is_admitted: bool,
    /// Why the requests in the API are not granted yet. The desired pod then has the previous resources.
    pub(crate) deferred_resize: Option<String>,
    /// The grace period and the deadline of the pod's deletion.
    pub(crate) termination: Option<(Duration, Time)>,
    /// After a boot, no container starts while this is set.
    pub(crate) awaits_dependencies: bool,
    /// Whether the API has the last status of a deleted pod.
    pub(crate) is_status_final: bool,
    /// Whether the final delete request succeeded. Finalizers may still hold the object.
    pub(crate) deleted: bool,
}

impl PodState {
    pub(crate) fn desired_pod(&self) -> Option<&Arc<DesiredPod>> {
        match &self.desired {
            DesiredState::Pod(desired) => Some(desired),
            DesiredState::Unknown | DesiredState::Gone { .. } => None,
        }
    }

    /// The attempts of the named container, oldest first.
    pub(crate) fn attempts_of(&self, container: &str) -> Vec<&Attempt> {
        let all = self.attempts.values();
        let mut attempts: Vec<_> = all
            .filter(|attempt| attempt.meta.container == container)
            .collect();
        attempts.sort_by_key(|attempt| attempt.meta.restart_count);
        attempts
    }

    pub(crate) fn last_attempt(&self, container: &str) -> Option<&Attempt> {
        let all = self.attempts.values();
        all.filter(|attempt| attempt.meta.container == container)
            .max_by_key(|attempt| attempt.meta.restart_count)
    }

    /// The container's latest attempt, unless a restart of all containers has discarded it.
    pub(crate) fn current_attempt(&self, container: &str) -> Option<&Attempt> {
        self.last_attempt(container)
            .filter(|last| !self.transient.discarded.contains(&last.id))
    }

    /// Whether the container's start, including its hooks, is still in progress.
    pub(crate) fn is_starting(&self, container: &PodContainer) -> bool {
        let key = OperationKey::Container(container.name().to_owned());
        self.transient.in_flight.get(&key) == Some(&InFlight::Active)
    }

    /// Whether the node has yet to decide if it runs the pod. A pod is admitted only once. Tasks are placed only
    /// by the scheduler, and static pods must start without the API.
    pub(crate) fn needs_admission(&self, desired: &DesiredPod) -> bool {
        let is_exempt = desired.is_task() || is_static(desired.pod.uid());
        let is_known = self.transient.is_admitted
            || desired.container_statuses().next().is_some()
            || !self.is_cleaned_up();
        !is_exempt && !is_known
    }

    /// The container's latest attempt, if it is running.
    pub(crate) fn running_attempt(&self, container: &PodContainer) -> Option<&Attempt> {
        self.last_attempt(container.name())
            .filter(|attempt| attempt.is_running())
    }

    /// The exited container that the next run reuses, along with its writable layer.
    pub(crate) fn reusable_attempt(&self, container: &PodContainer) -> Option<&Attempt> {
        let (last, sandbox) = (self.last_attempt(container.name())?, self.sandbox.as_ref()?);
        let is_intact =
            last.exit()?.started_at.is_some() && !self.transient.failed_starts.contains(&last.id);
        let is_current = last.sandbox == sandbox.id && last.meta.image == container.image();
        (container.is_compose && is_intact && is_current).then_some(last)
    }

    /// Whether nothing of the pod is left in the engine.
    pub(crate) fn is_cleaned_up(&self) -> bool {
        self.sandbox.is_none() && self.attempts.is_empty() && !self.has_volumes
    }

    /// Whether no container runs or is being started.
    pub(crate) fn has_stopped(&self) -> bool {
        !self.attempts.values().any(Attempt::is_running)
            && !self
                .transient
                .in_flight
                .iter()
                .any(|entry| matches!(entry, (OperationKey::Container(_), InFlight::Active)))
    }

    pub(crate) fn is_in_flight(&self, key: &OperationKey) -> bool {
        self.transient.in_flight.contains_key(key)
    }

    /// When the backoff for `key` expires, if it is still in effect.
    pub(crate) fn backoff_until(&self, key: &OperationKey, now: Time) -> Option<Time> {
        let backoff = self.transient.backoffs.get(key)?;
        (backoff.until > now).then_some(backoff.until)
    }
}
