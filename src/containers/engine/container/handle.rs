//! The in-memory state of one container: its records, its current run, and its waiters.
//!
//! `op_lock` is held for the duration of each operation on the container; readers never wait for it. The
//! phase changes only through [`ContainerHandle::transition`], which applies [`crate::container::lifecycle`]
//! and wakes all waiters. Only [`ContainerHandle::save`] performs I/O.

use std::sync::Arc;

use orc_base::fs::Durability;
use orc_base::{Error, Id, Result, Time};
use orc_host::container::{
    Exit, HEALTH_ON_FAILURE_LABEL, Health, HealthStatus, Probe, RestartPolicy, UserIds,
};
use orc_net::model::Sandbox;
use orc_runtime::ShimHandle;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::container::lifecycle::{self, Action, Event, Phase};
use crate::state::records::{ContainerRecord, StateRecord};
use crate::state::store::Store;
use crate::stdio::early_clients::EarlyClients;

pub(crate) struct ContainerHandle {
    id: Id,
    /// Serializes operations on the container.
    pub op_lock: Arc<tokio::sync::Mutex<()>>,
    pub early_clients: EarlyClients,
    inner: Mutex<Inner>,
    /// Held while the state is written, so that an older one never replaces a newer one.
    save_lock: Mutex<()>,
    wait_state: watch::Sender<WaitState>,
}

struct Inner {
    record: Arc<ContainerRecord>,
    state: StateRecord,
    run: Option<Arc<Run>>,
    /// See [`ContainerHandle::set_phase_override`].
    phase_override: Option<Phase>,
    next_run: Option<Time>,
    has_run: bool,
    user_ids: Option<UserIds>,
}

impl Inner {
    fn should_restart_unhealthy(&self) -> bool {
        let action = self.record.effective.labels.get(HEALTH_ON_FAILURE_LABEL);
        // The node agent replaces the containers of pods.
        self.record.sandbox.is_none()
            && action.is_some_and(|action| action == "restart")
            && self
                .state
                .health
                .as_ref()
                .is_some_and(|health| health.status == HealthStatus::Unhealthy)
    }
}

/// One execution of a container's main process.
pub(crate) struct Run {
    pub shim: ShimHandle,
}

/// The state that waiters watch.
#[derive(Debug, Clone, Default)]
pub(crate) struct WaitState {
    /// The number of exits and failed starts since the daemon started.
    pub exit_count: u64,
    pub starting: bool,
    pub running: bool,
    /// The container is not running and will not restart by itself.
    pub stopped: bool,
    /// No resources of an earlier run remain.
    pub torn_down: bool,
    pub removed: bool,
    /// The most recent exit.
    pub exit: Option<Exit>,
}

impl WaitState {
    /// Whether the run that followed `exit_count` exits is over, or will never begin.
    pub(crate) fn has_exited_since(&self, exit_count: u64) -> bool {
        self.removed || self.exit_count > exit_count
    }

    /// Whether the container runs, has run, or has failed to start.
    pub(crate) fn has_started(&self) -> bool {
        self.running || self.exit.is_some()
    }
}

impl ContainerHandle {
    /// Creates the handle from the container's stored records.
    pub(crate) fn new(record: ContainerRecord, state: StateRecord) -> Self {
        let phase = &state.lifecycle.phase;
        let wait_state = WaitState {
            starting: matches!(phase, Phase::Starting { .. }),
            running: phase.is_running(),
            stopped: phase.is_stopped(),
            torn_down: !phase.may_have_process(),
            exit: phase.exit().cloned(),
            ..WaitState::default()
        };
        Self {
            id: record.id.clone(),
            op_lock: Arc::default(),
            early_clients: EarlyClients::default(),
            inner: Mutex::new(Inner {
                record: Arc::new(record),
                state,
                run: None,
                phase_override: None,
                next_run: None,
                has_run: false,
                user_ids: None,
            }),
            save_lock: Mutex::new(()),
            wait_state: watch::Sender::new(wait_state),
        }
    }

    pub(crate) fn id(&self) -> &Id {
        &self.id
    }

    pub(crate) fn record(&self) -> Arc<ContainerRecord> {
        self.inner.lock().record.clone()
    }

    /// Replaces the record. Call this only after the new record has been saved.
    pub(crate) fn set_record(&self, record: ContainerRecord) {
        self.inner.lock().record = Arc::new(record);
    }

    pub(crate) fn state(&self) -> StateRecord {
        self.inner.lock().state.clone()
    }

    /// The state as reported to clients, with the phase override applied.
    pub(crate) fn reported_state(&self) -> StateRecord {
        let inner = self.inner.lock();
        let mut state = inner.state.clone();
        if let (Some(before), false) = (&inner.phase_override, state.lifecycle.phase.is_running()) {
            state.lifecycle.phase = before.clone();
        }
        state
    }

    /// Reports `phase` to clients whenever the container is not running. `None` clears the override.
    pub(crate) fn set_phase_override(&self, phase: Option<Phase>) {
        self.inner.lock().phase_override = phase;
    }

    /// Whether the container is unhealthy and labelled to restart in that case, regardless of its restart
    /// policy.
    pub(crate) fn should_restart_unhealthy(&self) -> bool {
        self.inner.lock().should_restart_unhealthy()
    }

    /// The time of the next scheduled run.
    pub(crate) fn next_run(&self) -> Option<Time> {
        self.inner.lock().next_run
    }

    /// Sets the time of the next scheduled run. It is not persisted.
    pub(crate) fn set_next_run(&self, time: Option<Time>) {
        self.inner.lock().next_run = time;
    }

    pub(crate) fn phase(&self) -> Phase {
        self.inner.lock().state.lifecycle.phase.clone()
    }

    /// The current run, if the container is running.
    pub(crate) fn run(&self) -> Option<Arc<Run>> {
        let inner = self.inner.lock();
        match inner.state.lifecycle.phase.is_running() {
            true => inner.run.clone(),
            false => None,
        }
    }

    /// The current run, or a `Conflict` error if the container is not running.
    pub(crate) fn require_running(&self) -> Result<Arc<Run>> {
        self.run().ok_or_else(|| {
            let name = self.record().name.clone();
            if self.phase().is_running() {
                return Error::unavailable(format!(
                    "the shim of container {name} is not responding"
                ));
            }
            Error::conflict(format!("container {name} is not running"))
        })
    }

    pub(crate) fn set_run(&self, run: Option<Arc<Run>>) {
        let mut inner = self.inner.lock();
        if let Some(run) = &run {
            inner.has_run = true;
            inner.user_ids = run.shim.user().cloned();
        }
        inner.run = run;
    }

    /// The IDs of the latest run that this daemon has seen.
    pub(crate) fn user_ids(&self) -> Option<UserIds> {
        self.inner.lock().user_ids.clone()
    }

    /// Whether this daemon has started the container or found it running.
    pub(crate) fn has_run(&self) -> bool {
        self.inner.lock().has_run
    }

    /// Sets the network sandbox, which holds the container's endpoints.
    pub(crate) fn set_sandbox(&self, sandbox: Option<Sandbox>) {
        self.inner.lock().state.sandbox = sandbox;
    }

    pub(crate) fn set_health(&self, health: Health, early_success: Option<Probe>) {
        let state = &mut self.inner.lock().state;
        (state.health, state.early_success) = (Some(health), early_success);
    }

    /// Clears all state that is valid only while the container runs.
    pub(crate) fn clear_run(&self) {
        let mut inner = self.inner.lock();
        inner.run = None;
        inner.state.sandbox = None;
        inner.state.health = None;
        inner.state.early_success = None;
    }

    /// Records the boot that the container's kernel objects belong to.
    pub(crate) fn set_boot_id(&self, boot: &str) {
        self.inner.lock().state.boot = boot.into();
    }

    /// Applies an event to the state machine and notifies waiters. The caller must execute the returned
    /// actions.
    pub(crate) fn transition(&self, event: Event, now: Time) -> Result<Vec<Action>> {
        let is_exit = matches!(event, Event::Ended { .. } | Event::StartFailed { .. });
        let mut inner = self.inner.lock();
        let mut rules = inner.record.exit_policy();
        if matches!(event, Event::Ended { .. }) && inner.should_restart_unhealthy() {
            rules.restart = RestartPolicy::Always;
        }
        let (life, actions) = lifecycle::transition(&inner.state.lifecycle, rules, event, now)?;
        inner.state.lifecycle = life;
        let phase = &inner.state.lifecycle.phase;
        self.wait_state.send_modify(|wait_state| {
            wait_state.exit_count += u64::from(is_exit);
            wait_state.running = phase.is_running();
            wait_state.stopped = phase.is_stopped();
            wait_state.starting = matches!(phase, Phase::Starting { .. });
            if wait_state.starting {
                wait_state.torn_down = false;
            }
            if let Some(exit) = phase.exit() {
                wait_state.exit = Some(exit.clone());
            }
        });
        Ok(actions)
    }

    /// Notifies waiters that the last run has been torn down.
    pub(crate) fn mark_torn_down(&self) {
        self.wait_state
            .send_modify(|wait_state| wait_state.torn_down = true);
    }

    pub(crate) fn mark_removed(&self) {
        self.wait_state.send_modify(|wait_state| {
            wait_state.removed = true;
            wait_state.starting = false;
            wait_state.running = false;
            wait_state.stopped = true;
            wait_state.torn_down = true;
        });
    }

    pub(crate) fn wait_state(&self) -> WaitState {
        self.wait_state.borrow().clone()
    }

    pub(crate) async fn wait_until(&self, condition: impl FnMut(&WaitState) -> bool) -> WaitState {
        let mut wait_state = self.wait_state.subscribe();
        // Cannot fail, because `self` holds the sender.
        match wait_state.wait_for(condition).await {
            Ok(state) => state.clone(),
            Err(_) => WaitState::default(),
        }
    }

    /// Waits until no resources of an earlier run remain.
    pub(crate) async fn wait_for_teardown(&self) {
        self.wait_until(|wait_state| wait_state.torn_down).await;
    }

    /// Persists the state record, unless the container has been removed.
    pub(crate) fn save(&self, store: &Store, durability: Durability) -> Result<()> {
        let _guard = self.save_lock.lock();
        if self.wait_state.borrow().removed {
            return Ok(());
        }
        let state = self.state();
        store.save_state(&self.id, &state, durability)
    }

    /// Like [`ContainerHandle::save`], but only logs a failure. Used after a change that cannot be undone,
    /// where a full disk must not block the next step.
    pub(crate) fn save_or_warn(&self, store: &Store, durability: Durability) {
        if let Err(error) = self.save(store, durability) {
            tracing::error!(
                "{}",
                error.within(format!("save the state of container {}", self.id.short()))
            );
        }
    }
}
