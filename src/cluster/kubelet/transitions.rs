//! Updates a pod's state from operation results, engine observations and API changes.
//!
//! These methods change [`PodState`] and do no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ContainerStateTerminated;
use orc_base::{Error, Time};
use orc_host::container::Exit;
use orc_reconcile::object::ResourceExt as _;

use crate::allocations::is_resized;
use crate::attempt::{Attempt, AttemptState, Health, strip_runtime_prefix};
use crate::desired::{DesiredPod, PodContainer, RestartPolicy};
use crate::execute::outcome::{Failure, Outcome};
use crate::lifecycle::operation::{Operation, StopKind};
use crate::naming::AttemptMeta;
use crate::pod_state::{Backoff, InFlight, OperationKey, PodState};
use crate::probe::schedule::ProbeState;
use crate::restart::{self, RestartDecision};
use crate::translate::volumes;

/// Initial and maximum backoff after a failed image pull, as in the kubelet.
const PULL_BACKOFF: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));
/// Initial and maximum backoff after any other failure.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// The termination reason of a container that disappeared while it ran.
const STATUS_UNKNOWN: &str = "ContainerStatusUnknown";

impl PodState {
    /// Records that an operation has started.
    pub(crate) fn on_operation_started(&mut self, operation: &Operation) {
        let in_flight = match operation {
            Operation::Stop {
                until, kind, id, ..
            } => {
                if *kind == StopKind::Restart {
                    self.transient.forced_restarts.insert(id.clone());
                }
                InFlight::Stopping(*until)
            }
            Operation::Start { container, .. } => {
                let mut containers = self
                    .desired_pod()
                    .into_iter()
                    .flat_map(|desired| &desired.containers);
                let container = containers.find(|candidate| candidate.name() == container);
                if let Some(last) = container
                    .and_then(|container| self.reusable_attempt(container))
                    .cloned()
                {
                    self.transient.previous_runs.insert(last.id.clone(), last);
                }
                InFlight::Active
            }
            Operation::SyncVolumes => {
                self.has_csi_volumes |= self.desired_pod().is_some_and(|desired| {
                    volumes::mounted_volumes(desired).any(volumes::is_external)
                });
                InFlight::Active
            }
            _ => InFlight::Active,
        };
        self.transient.in_flight.insert(operation.key(), in_flight);
    }

    /// Records that an operation has finished. `outcome` is `None` if it was no longer needed.
    pub(crate) fn on_operation_finished(
        &mut self,
        operation: &Operation,
        outcome: Option<Outcome>,
        now: Time,
    ) {
        let key = operation.key();
        self.transient.in_flight.remove(&key);
        let failure = match (outcome, operation) {
            (None, _) => None,
            (Some(Outcome::Admission(result)), _) => {
                self.transient.is_admitted = matches!(result, Ok(true));
                // The backoff of a rejected pod lasts until its new phase has arrived.
                let rejected = || Error::conflict("the pod was rejected");
                let error = result.map_or_else(Some, |is_admitted| (!is_admitted).then(rejected));
                error.map(Failure::with_reason("UnexpectedAdmissionError"))
            }
            (Some(Outcome::Sandbox(result)), _) => {
                result.map(|sandbox| self.sandbox = Some(sandbox)).err()
            }
            (Some(Outcome::Projected(result)), _) => {
                self.has_volumes = true;
                result
                    .map(|result| self.transient.projected = Some(Arc::new(result)))
                    .err()
            }
            (Some(Outcome::SandboxRemoved(Ok(()))), _) => {
                self.has_csi_volumes = false;
                self.sandbox = None;
                None
            }
            (Some(Outcome::Image(result)), Operation::PullImage { container }) => result
                .map(|image| drop(self.transient.images.insert(container.clone(), image)))
                .err(),
            (Some(Outcome::Started { attempt, result }), Operation::Start { container, .. }) => {
                self.transient.images.remove(container);
                // If a container was created, its exit status determines the restart backoff.
                match attempt {
                    Some(attempt) => {
                        // A forced restart stays due until it has happened.
                        if result.is_err() {
                            self.transient.failed_starts.insert(attempt.id.clone());
                        } else {
                            self.transient.forced_restarts.remove(&attempt.id);
                        }
                        self.observe(attempt, now);
                        None
                    }
                    None => result.err(),
                }
            }
            (Some(Outcome::Resized(result)), Operation::Resize { id, resources, .. }) => {
                if let (Ok(()), Some(attempt)) = (&result, self.attempts.get_mut(id)) {
                    attempt.resources.clone_from(resources);
                }
                result.err().map(Failure::with_reason("ResizeError"))
            }
            (Some(Outcome::Resized(result)), Operation::ResizeSandbox { resources, .. }) => {
                if let (Ok(()), Some(sandbox)) = (&result, &mut self.sandbox) {
                    sandbox.spec.resources = Some(resources.clone());
                }
                result.err().map(Failure::with_reason("ResizeError"))
            }
            (Some(Outcome::Removed(Ok(()))), Operation::Remove { id, .. }) => {
                self.forget(id);
                None
            }
            (Some(Outcome::CleanedUp(Ok(()))), _) => {
                self.sandbox = None;
                self.attempts.clear();
                self.has_volumes = false;
                self.has_csi_volumes = false;
                None
            }
            (Some(Outcome::Deleted(Ok(_))), _) => {
                self.transient.deleted = true;
                None
            }
            (
                Some(
                    Outcome::Stopped(result)
                    | Outcome::Removed(result)
                    | Outcome::SandboxRemoved(result)
                    | Outcome::CleanedUp(result),
                ),
                _,
            ) => result.err().map(Failure::with_reason("FailedKillPod")),
            (Some(Outcome::Deleted(Err(error))), _) => Some(Failure {
                reason: "FailedDelete",
                error,
            }),
            (Some(Outcome::Panicked), _) => Some(Failure {
                reason: "InternalError",
                error: Error::internal("internal error in orc: see the node's log"),
            }),
            (Some(_), _) => None,
        };
        match failure {
            Some(failure) => self.back_off(key, &failure, now),
            None => drop(self.transient.backoffs.remove(&key)),
        }
    }

    /// Records a failure and schedules the retry, with exponential backoff.
    fn back_off(&mut self, key: OperationKey, failure: &Failure, now: Time) {
        let previous = self.transient.backoffs.get(&key);
        let failures = previous.map_or(0, |backoff| backoff.failures) + 1;
        let (initial, max) = match key {
            OperationKey::Image(_) => PULL_BACKOFF,
            _ => RETRY_BACKOFF,
        };
        let delay = (initial * 2_u32.saturating_pow(failures - 1)).min(max);
        let backoff = Backoff {
            reason: failure.reason.to_owned(),
            message: failure.error.to_string(),
            failures,
            until: now.plus(delay),
        };
        self.transient.backoffs.insert(key, backoff);
    }

    /// Records the state of a container as observed in the engine.
    pub(crate) fn observe(&mut self, mut attempt: Attempt, now: Time) {
        // The labels of a container describe its first run.
        if let Some(existing) = self.attempts.get(&attempt.id)
            && existing.meta.restart_count > attempt.meta.restart_count
        {
            attempt.meta = existing.meta.clone();
        }
        // The restart delay counts from the exit time, which may come from a clock that was wrong.
        if let AttemptState::Exited(exit) = &mut attempt.state
            && exit.finished_at.is_far_ahead_of(now)
        {
            let existing = self.attempts.get(&attempt.id).and_then(Attempt::exit);
            exit.finished_at = existing.map_or(now, |existing| existing.finished_at.min(now));
        }
        let previous_start = self.attempts.get(&attempt.id).and_then(Attempt::started_at);
        let is_restarted = previous_start.is_some() && previous_start < attempt.started_at();
        if let AttemptState::Running { since } = attempt.state
            && (is_restarted || !self.transient.probes.contains_key(&attempt.id))
            && let Some(desired) = self.desired_pod().cloned()
            && let Some(container) = desired
                .containers
                .iter()
                .find(|candidate| candidate.name() == attempt.meta.container)
        {
            let previous = reported_probe_state(&desired, &attempt.id)
                .filter(|_| !is_restarted && !container.is_compose);
            let mut probes = ProbeState::new(&container.spec, since, previous, now);
            if desired.is_task() {
                probes.delay_first_failure(&container.spec);
            } else {
                probes.spare_first_period(&container.spec, since.min(now));
            }
            self.transient.probes.insert(attempt.id.clone(), probes);
        }
        if !attempt.is_running() {
            self.transient.probes.remove(&attempt.id);
        }
        self.attempts.insert(attempt.id.clone(), attempt);
    }

    /// Records that a container was removed externally. The latest attempt is remembered, so that it counts as a
    /// run. For a task, that is only necessary if it must not run again.
    pub(crate) fn on_container_removed(&mut self, id: &str, now: Time) {
        let is_kept = self.desired_pod().is_some_and(|desired| {
            desired.containers.iter().any(|container| {
                let last = self
                    .last_attempt(container.name())
                    .filter(|last| last.id == id && last.state != AttemptState::Created);
                let next = restart::decide(container, desired.restart_policy(), last, false);
                last.is_some()
                    && (!desired.is_task() || matches!(next, RestartDecision::Finished { .. }))
            })
        });
        match self.attempts.get_mut(id) {
            Some(attempt) if is_kept => {
                attempt.sandbox.clear();
                if attempt.is_running() {
                    attempt.state = AttemptState::Exited(lost_exit(now));
                    attempt.reported_reason = Some(STATUS_UNKNOWN.to_owned());
                }
            }
            _ => self.forget(id),
        }
    }

    /// Drops all state of a removed container.
    pub(crate) fn forget(&mut self, id: &str) {
        self.attempts.remove(id);
        self.transient.probes.remove(id);
        self.transient.forced_restarts.remove(id);
        self.transient.previous_runs.remove(id);
        self.transient.failed_starts.remove(id);
        self.transient.discarded.remove(id);
    }

    /// Applies the effects of a new version of the Pod object.
    pub(crate) fn on_pod_updated(&mut self, desired: &DesiredPod, now: Time) {
        let metadata = |desired: &DesiredPod| {
            (
                desired.pod.labels().clone(),
                desired.pod.annotations().clone(),
            )
        };
        let changed = self.desired_pod().is_some_and(|previous| {
            metadata(previous) != metadata(desired) || is_resized(previous, desired)
        });
        if let Some(projected) = self.transient.projected.as_mut().filter(|_| changed) {
            // Downward API files may expose the change, and users also change annotations to force a volume
            // refresh.
            let projected = Arc::make_mut(projected);
            projected.next_refresh = projected.next_refresh.map(|_| now);
        }
        let previous = self.desired_pod().cloned();
        for old in previous.iter().flat_map(|previous| &previous.containers) {
            // A new image does not wait for the backoff of the old one.
            if desired.container(old.name()).map(PodContainer::image) != Some(old.image()) {
                self.transient.images.remove(old.name());
                for key in [OperationKey::Image, OperationKey::Container] {
                    self.transient.backoffs.remove(&key(old.name().to_owned()));
                }
            }
        }
        if let Some(grace) = desired.deletion_grace_period() {
            let until = now.plus(grace);
            match &mut self.transient.termination {
                None => self.transient.termination = Some((grace, until)),
                Some((previous, deadline)) if grace < *previous => {
                    *previous = grace;
                    *deadline = until.min(*deadline);
                }
                Some(_) => {}
            }
        }
    }

    /// Restores restart counts and termination messages from the pod status after an agent restart. Returns
    /// the IDs of exited containers that the status does not report yet.
    pub(crate) fn restore_from_status(&mut self, desired: &DesiredPod) -> BTreeSet<String> {
        let terminated = |attempt: &&Attempt| attempt.exit().is_some() && !attempt.is_lost();
        let terminated = self.attempts.values().filter(terminated);
        let mut unreported: BTreeSet<String> =
            terminated.map(|attempt| attempt.id.clone()).collect();
        for reported in desired.container_statuses() {
            if let Some(attempt) = self
                .attempts
                .get_mut(strip_runtime_prefix(reported.container_id.as_deref()))
            {
                // Only the status counts in-place restarts.
                attempt.meta.restart_count = attempt
                    .meta
                    .restart_count
                    .max(reported.restart_count.unsigned_abs());
                let last = reported.last_state.iter().flat_map(|last| &last.terminated);
                for run in last.filter(|run| run.container_id == reported.container_id) {
                    let run = Attempt {
                        state: AttemptState::Exited(reported_exit(run, Time::EPOCH)),
                        reported_reason: run.reason.clone(),
                        ..attempt.clone()
                    };
                    self.transient.previous_runs.insert(run.id.clone(), run);
                }
            }
            let states = [&reported.state, &reported.last_state];
            for terminated in states
                .into_iter()
                .flatten()
                .filter_map(|candidate| candidate.terminated.as_ref())
            {
                let id = strip_runtime_prefix(terminated.container_id.as_deref());
                unreported.remove(id);
                if let Some(attempt) = self.attempts.get_mut(id)
                    && attempt.message.is_none()
                {
                    attempt.message.clone_from(&terminated.message);
                }
            }
        }
        unreported
    }

    /// A Compose service's restart policy concerns a process that exits. One that has ended with its node's boot, and so
    /// with its sandbox, starts again as it would on another node.
    pub(crate) fn restart_interrupted(&mut self, desired: &DesiredPod) {
        if self.sandbox.is_some() || desired.restart_policy() != RestartPolicy::Always {
            return;
        }
        for container in desired
            .containers
            .iter()
            .filter(|container| container.is_compose)
        {
            if let Some(last) = self.last_attempt(container.name())
                && reported_probe_state(desired, &last.id).is_some()
            {
                self.transient.forced_restarts.insert(last.id.clone());
            }
        }
    }

    /// Adds the containers that the pod status lists but the engine no longer has, because the node was
    /// reinstalled or a user removed them.
    pub(crate) fn add_lost_containers(&mut self, desired: &DesiredPod, now: Time) {
        for reported in desired.container_statuses() {
            let id = strip_runtime_prefix(reported.container_id.as_deref());
            if id.is_empty() || self.last_attempt(&reported.name).is_some() {
                continue;
            }
            let terminated = reported
                .state
                .as_ref()
                .and_then(|state| state.terminated.as_ref());
            let exit = terminated.map_or_else(
                || lost_exit(now),
                |terminated| reported_exit(terminated, now),
            );
            let reason = terminated.map_or(Some(STATUS_UNKNOWN), |terminated| {
                terminated.reason.as_deref()
            });
            let attempt = Attempt {
                resources: Default::default(),
                id: id.to_owned(),
                meta: AttemptMeta {
                    container: reported.name.clone(),
                    restart_count: u32::try_from(reported.restart_count).unwrap_or(0),
                    backoff: Duration::ZERO,
                    image: reported.image.clone(),
                },
                image_id: reported.image_id.clone(),
                user: None,
                sandbox: String::new(),
                state: AttemptState::Exited(exit),
                message: None,
                reported_reason: reason.map(str::to_owned),
                health: Health::Passing,
            };
            self.attempts.insert(id.to_owned(), attempt);
        }
    }
}

/// `default_end` applies if the status does not say when the container finished.
fn reported_exit(terminated: &ContainerStateTerminated, default_end: Time) -> Exit {
    let time = |time: Option<&_>| time.map(orc_reconcile::object::from_kube);
    Exit {
        code: terminated.exit_code,
        error: terminated.message.clone(),
        oom_killed: false,
        started_at: time(terminated.started_at.as_ref()),
        finished_at: time(terminated.finished_at.as_ref()).unwrap_or(default_end),
    }
}

fn lost_exit(now: Time) -> Exit {
    Exit {
        code: 137,
        error: Some("The container could not be located on its node".to_owned()),
        oom_killed: false,
        started_at: None,
        finished_at: now,
    }
}

/// The reported `started` and `ready` of the container with this ID, if it is reported as running.
fn reported_probe_state(desired: &DesiredPod, id: &str) -> Option<(bool, bool)> {
    let reported = desired
        .container_statuses()
        .find(|reported| strip_runtime_prefix(reported.container_id.as_deref()) == id)?;
    let runs = reported.state.as_ref()?.running.is_some();
    runs.then_some((reported.started == Some(true), reported.ready))
}
