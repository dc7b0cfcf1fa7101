//! The worker for one pod: applies updates to its state, decides on operations, runs them, and reports the
//! pod's status.
//!
//! ```text
//! mailbox, finished operations, timers ──▶ PodState ──▶ decide ──▶ operations (one task each)
//!                                             └───────▶ status ──▶ one patch at a time
//! ```
//!
//! Operations that have started run to completion even if the worker is dropped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use orc_base::metrics::GaugeGuard;
use orc_base::{Error, Result, Time};
use orc_kube::kinds::POD;
use orc_kube::pod_rules::is_static;
use orc_kube::{Object, Patch, Subresource, Target, WriteOptions};
use orc_reconcile::informer::into_cached_value;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::execute::inspect::inspect_attempt;
use crate::execute::outcome::Outcome;
use crate::execute::run::execute;
use crate::lifecycle::decide::decide;
use crate::lifecycle::operation::{Operation, Step};
use crate::lifecycle::restart_all;
use crate::mailbox::Mailbox;
use crate::pod_events::{self, ResizeStep};
use crate::pod_state::{DesiredState, PodState};
use crate::probe::handler::ProbeResult;
use crate::probe::schedule::ProbeKind;
use crate::resizer::Resizer;
use crate::shared::Shared;
use crate::snapshot::{PodSnapshot, ProbeCounts};
use crate::status::{patch, phase};
use crate::{dependencies, metrics, status_delay};

/// How long to sleep when no timer is pending.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);
/// Timers do not advance while the host is suspended, but tokens still expire.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// The delay before retrying a failed status update.
const STATUS_RETRY_DELAY: Duration = Duration::from_secs(1);
const STATUS_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A finished piece of asynchronous work.
enum Completion {
    Operation(Box<(Operation, Option<Outcome>)>),
    StatusUpdate(Result<Object>),
    Dependencies,
}

pub(crate) struct Worker {
    shared: Arc<Shared>,
    uid: String,
    mailbox: Arc<Mailbox>,
    state: PodState,
    resizer: Resizer,
    tasks: FuturesUnordered<BoxFuture<'static, Completion>>,
    /// A status update is in progress.
    is_updating_status: bool,
    /// When the status first differed from the reported one.
    dirty_since: Option<Time>,
    /// No status update is sent before this time.
    retry_status_at: Time,
    /// When the worker was created.
    created_at: Time,
    /// Counts the pod in the running-pods gauge while it is held.
    running_gauge: Option<GaugeGuard>,
    probe_counts: Arc<ProbeCounts>,
}

impl Worker {
    pub(crate) fn new(shared: Arc<Shared>, uid: String, mailbox: Arc<Mailbox>) -> Self {
        Self {
            created_at: shared.now(),
            running_gauge: None,
            probe_counts: Arc::default(),
            shared,
            uid,
            mailbox,
            state: PodState::default(),
            resizer: Resizer::default(),
            tasks: FuturesUnordered::new(),
            is_updating_status: false,
            dirty_since: None,
            retry_status_at: Time::EPOCH,
        }
    }

    /// Runs until nothing of the pod is left.
    pub(crate) async fn run(mut self) {
        loop {
            self.process_inbox().await;
            let now = self.shared.now();
            let resize_delay = self.resizer.sync(&self.shared, &mut self.state);
            if let Some(desired) = self.state.desired_pod().cloned() {
                restart_all::advance(&mut self.state, &desired, now);
            }
            // The status comes first: some operations wait until the preceding state has been reported.
            let status_due = self.sync_status(now);
            self.publish_snapshot();
            let decision = decide(&self.state, now);
            if decision.is_finished {
                return;
            }
            for step in decision.steps {
                self.spawn_operation(step);
            }
            let next = [
                decision.requeue_at,
                status_due,
                resize_delay.map(|delay| now.plus(delay)),
            ]
            .into_iter()
            .flatten()
            .min();
            let wait = next.map_or(IDLE_SLEEP, |next| next.since(now).min(MAX_SLEEP));
            tokio::select! {
                () = self.mailbox.arrived() => {}
                Some(completion) = self.tasks.next() => self.on_completion(completion),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    fn publish_snapshot(&self) {
        let mut pods = self.shared.pods();
        match self.state.desired_pod().cloned() {
            Some(desired) => {
                let projected = self
                    .state
                    .transient
                    .projected
                    .clone()
                    .filter(|_| self.state.sandbox.is_some());
                pods.insert(
                    self.uid.clone(),
                    PodSnapshot {
                        progress: dependencies::progress(&self.state, &desired),
                        desired,
                        projected,
                        probes: self.probe_counts.clone(),
                    },
                )
            }
            None => pods.remove(&self.uid),
        };
    }

    async fn process_inbox(&mut self) {
        let inbox = self.mailbox.take();
        let now = self.shared.now();
        if let Some(observed) = inbox.observed {
            self.state.sandbox = observed.sandbox;
            self.state.has_volumes = observed.has_volumes;
            self.state.has_csi_volumes = observed.has_csi_volumes;
            for attempt in observed.attempts {
                self.state.observe(attempt, now);
            }
        }
        match inbox.desired {
            Some(DesiredState::Pod(desired)) => self.apply_pod(&desired, now),
            Some(gone @ DesiredState::Gone { .. }) => self.state.desired = gone,
            Some(DesiredState::Unknown) | None => {}
        }
        let mut changed = inbox.changed;
        if inbox.needs_resync {
            let present = self
                .state
                .attempts
                .values()
                .filter(|candidate| !candidate.is_lost());
            changed.extend(present.map(|attempt| attempt.id.clone()));
        }
        for id in changed {
            self.inspect(&id).await;
        }
    }

    fn apply_pod(&mut self, desired: &Arc<DesiredPod>, now: Time) {
        let previous = self.state.desired_pod();
        let is_stale = previous.is_some_and(|previous| previous.version >= desired.version);
        if is_stale || matches!(self.state.desired, DesiredState::Gone { .. }) {
            return;
        }
        let is_first = previous.is_none();
        let desired = &self.resizer.on_pod_updated(&mut self.state, desired);
        self.state.on_pod_updated(desired, now);
        self.state.desired = DesiredState::Pod(desired.clone());
        if is_first {
            self.state.add_lost_containers(desired, now);
            self.state.restart_interrupted(desired);
            restart_all::restore(&mut self.state, desired);
            let unreported = self.state.restore_from_status(desired);
            self.mailbox.put(|inbox| inbox.changed.extend(unreported));
            // Observe the containers again: setting up their probes needs the pod spec.
            for attempt in self.state.attempts.clone().into_values() {
                self.state.observe(attempt, now);
            }
            if dependencies::must_wait(&self.state, desired) {
                self.state.transient.awaits_dependencies = true;
                let wait = dependencies::wait(self.shared.clone(), desired.clone());
                self.tasks
                    .push(wait.map(|()| Completion::Dependencies).boxed());
            }
        }
    }

    /// Inspects a container after an engine event.
    async fn inspect(&mut self, id: &str) {
        let now = self.shared.now();
        let desired = self.state.desired_pod().cloned();
        let host = &*self.shared.deps.host;
        match inspect_attempt(host, &self.uid, id, desired.as_deref()).await {
            Ok(Some(attempt)) => {
                pod_events::on_container_seen(&self.shared, &self.state, &attempt, now);
                self.state.observe(attempt, now);
            }
            Ok(None) => self.state.on_container_removed(id, now),
            Err(error) => tracing::warn!(%error, container = id, "failed to inspect the container"),
        }
    }

    fn spawn_operation(&mut self, step: Step) {
        tracing::debug!(pod = %self.uid, %step, "agent");
        let operation = step.operation;
        if let Operation::Stop { container, .. } = &operation
            && let Some(desired) = self.state.desired_pod()
            && let Some(container) = desired.container(container)
        {
            self.shared.record_container_event(
                &desired.pod,
                container,
                false,
                "Killing",
                step.cause,
            );
        }
        let ctx = OperationContext {
            shared: self.shared.clone(),
            uid: self.uid.clone(),
            state: self.state.clone(),
        };
        self.state.on_operation_started(&operation);
        let cloned = operation.clone();
        let task = async move { execute(ctx, &cloned).await };
        let task = tokio::spawn(tracing::Instrument::in_current_span(task));
        // A panic is a bug, but it is retried like any other failure.
        let task = task.map(|joined| joined.unwrap_or(Some(Outcome::Panicked)));
        let task = task.map(|outcome| Completion::Operation(Box::new((operation, outcome))));
        self.tasks.push(task.boxed());
    }

    fn on_completion(&mut self, completion: Completion) {
        let now = self.shared.now();
        match completion {
            Completion::Operation(finished) => {
                let (operation, outcome) = *finished;
                if let (
                    Operation::Probe {
                        container,
                        id,
                        kind,
                    },
                    Some(Outcome::Probed {
                        probe_result,
                        started_at,
                    }),
                ) = (&operation, &outcome)
                {
                    self.on_probe_result(container, id, *kind, probe_result, *started_at, now);
                }
                // A container that exits immediately has exited before its event arrives.
                if let Some(Outcome::Started {
                    attempt: Some(attempt),
                    ..
                }) = &outcome
                {
                    pod_events::on_container_seen(&self.shared, &self.state, attempt, now);
                    // The container may have exited since the operation inspected it, and that
                    // event may be handled already. Inspect it again before deciding anything.
                    self.mailbox.put(|inbox| inbox.mark_changed(&attempt.id));
                }
                if let Some(Outcome::Resized(Err(error))) = &outcome
                    && let Some(desired) = self.state.desired_pod()
                {
                    let error = error.to_string();
                    pod_events::on_resize(&self.shared, desired, ResizeStep::Failed(&error));
                }
                self.state.on_operation_finished(&operation, outcome, now);
            }
            Completion::StatusUpdate(result) => self.on_status_written(result, now),
            Completion::Dependencies => self.state.transient.awaits_dependencies = false,
        }
    }

    fn on_probe_result(
        &mut self,
        container: &str,
        id: &str,
        kind: ProbeKind,
        result: &ProbeResult,
        started_at: Time,
        now: Time,
    ) {
        let Some(desired) = self.state.desired_pod().cloned() else {
            return;
        };
        let Some(container) = desired.container(container) else {
            return;
        };
        let Some(probes) = self.state.transient.probes.get_mut(id) else {
            return;
        };
        if let ProbeResult::Unknown(_) | ProbeResult::Skipped(_) = result {
            probes.skip(kind, &container.spec, now);
        } else {
            let success = !matches!(result, ProbeResult::Failure(_));
            if !probes.record(kind, &container.spec, success, started_at, now) && !success {
                return;
            }
            *Arc::make_mut(&mut self.probe_counts)
                .entry((container.name().to_owned(), kind.name(), success))
                .or_default() += 1;
        }
        pod_events::on_probe(&self.shared, &desired, container, kind, result);
    }

    /// Starts a status update if one is due. If one is pending but not due yet, returns when it will be.
    fn sync_status(&mut self, now: Time) -> Option<Time> {
        let desired = self.state.desired_pod()?.clone();
        let is_terminating = desired.deletion_grace_period().is_some();
        // The cleanup removes the containers that the status is computed from.
        if self.state.transient.is_status_final {
            return None;
        }
        if is_terminating && !desired.needs_final_status() && self.state.is_cleaned_up() {
            if is_static(&self.uid) {
                self.state.desired = DesiredState::Gone {
                    since: now,
                    is_deleted: true,
                };
            }
            return None;
        }
        let status = phase::status(
            &self.state,
            &desired,
            self.shared.deps.address,
            self.created_at,
            now,
        );
        let old = &desired.object["status"];
        self.update_metrics(old, &status, now);
        let changed = patch::patch(old, &status);
        self.state.transient.is_status_final = is_terminating
            && desired.needs_final_status()
            && changed.is_none()
            && self.state.has_stopped();
        let Some(changed) = changed else {
            self.dirty_since = None;
            return None;
        };
        if self.is_updating_status {
            return None;
        }
        let since = *self.dirty_since.get_or_insert(now);
        let due = since
            .plus(status_delay::max_delay(&desired, old, &status))
            .max(self.retry_status_at);
        if due > now {
            return Some(due);
        }
        if let (Some(reason), Some(message)) =
            (changed["reason"].as_str(), status["message"].as_str())
        {
            self.shared
                .record_event(&desired.pod, false, reason, message);
        }
        self.is_updating_status = true;
        self.dirty_since = None;
        let write = if is_static(&self.uid) {
            let pod = self.shared.static_pods.set_status(&self.uid, status);
            std::future::ready(pod.ok_or_else(|| Error::not_found("the static pod is gone")))
                .boxed()
        } else {
            patch_status(self.shared.clone(), desired, changed).boxed()
        };
        self.tasks.push(write.map(Completion::StatusUpdate).boxed());
        None
    }

    /// Updates the metrics for running pods and startup latency.
    fn update_metrics(&mut self, old: &Value, new: &Value, now: Time) {
        let is_running = new["phase"] == "Running";
        if is_running && self.running_gauge.is_none() {
            self.running_gauge = Some(metrics::RUNNING_PODS.track(&[]));
            // After an agent restart, the pod may have been running for a long time.
            if old["phase"] != "Running" {
                metrics::POD_START_DURATION.observe(&[], now.since(self.created_at));
            }
        }
        if !is_running {
            self.running_gauge = None;
        }
    }

    fn on_status_written(&mut self, result: Result<Object>, now: Time) {
        self.is_updating_status = false;
        let read = result.and_then(|object| DesiredPod::from_object(into_cached_value(object)));
        match read {
            Ok(desired) => self.apply_pod(&Arc::new(desired), now),
            Err(error) => {
                tracing::debug!(%error, pod = %self.uid, "failed to update pod status");
                self.retry_status_at = now.plus(STATUS_RETRY_DELAY);
            }
        }
    }
}

/// Patches the pod's status. The UID guards against a new pod with the same name.
async fn patch_status(
    shared: Arc<Shared>,
    desired: Arc<DesiredPod>,
    status: Value,
) -> Result<Object> {
    let pod = &desired.pod;
    let target =
        Target::new(&POD, pod.namespace(), pod.name()).with_subresource(Subresource::Status);
    let patch = Patch::Strategic(json!({ "metadata": { "uid": pod.uid() }, "status": status }));
    let options = WriteOptions::by("kubelet");
    let write = shared.deps.objects.patch(&target, &patch, &options);
    match tokio::time::timeout(STATUS_WRITE_TIMEOUT, write).await {
        Ok(written) => Ok(written?.object),
        Err(_) => Err(Error::timeout("the API server did not respond")),
    }
}
