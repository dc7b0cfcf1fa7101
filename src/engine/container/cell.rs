//! One container in memory: its records, its present run, and who waits for it.
//!
//! `turn` is held by whoever carries out an operation on the container, for as long as that takes;
//! reading never waits for it. The phase changes only through [`Cell::step`], which asks
//! [`crate::container::lifecycle`] and wakes everyone who waits. Nothing here does input or output but
//! [`Cell::save`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orc_base::fs::Durability;
use orc_base::{Error, Id, Result, Time};
use orc_host::container::{Exit, HEALTH_ON_FAILURE_LABEL, Health, HealthStatus, RestartPolicy};
use orc_net::model::Sandbox;
use orc_runtime::Monitor;
use tokio::sync::watch;

use crate::container::lifecycle::{self, Action, Event, Phase};
use crate::state::records::{ContainerRecord, StateRecord};
use crate::state::store::Store;

/// One container.
pub(crate) struct Cell {
    id: Id,
    /// Whose turn it is to change the container.
    pub turn: Arc<tokio::sync::Mutex<()>>,
    inner: Mutex<Inner>,
    /// Held while the state is written, so that an older one never replaces a newer one.
    disk: Mutex<()>,
    pulse: watch::Sender<Pulse>,
}

struct Inner {
    record: Arc<ContainerRecord>,
    state: StateRecord,
    run: Option<Arc<Run>>,
    /// See [`Cell::bridge`].
    bridged: Option<Phase>,
    next_run: Option<Time>,
    has_run: bool,
}

impl Inner {
    fn restarts_as_unhealthy(&self) -> bool {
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

/// A container's program while it runs.
pub(crate) struct Run {
    /// The runtime's hold on it.
    pub monitor: Monitor,
}

/// What those who wait look at.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pulse {
    /// How many runs, and starts that failed, have ended since the daemon began.
    pub ends: u64,
    /// Its program runs.
    pub running: bool,
    /// It neither runs nor will without someone asking.
    pub at_rest: bool,
    /// Nothing of an earlier run is left to tear down.
    pub settled: bool,
    /// It is gone.
    pub removed: bool,
    /// How it last ended.
    pub exit: Option<Exit>,
}

impl Cell {
    /// A container with its records as they are on disk.
    pub(crate) fn new(record: ContainerRecord, state: StateRecord) -> Self {
        let phase = &state.life.phase;
        let pulse = Pulse {
            running: phase.is_running(),
            at_rest: phase.is_at_rest(),
            settled: !phase.is_running() && !matches!(phase, Phase::Starting { .. }),
            exit: phase.exit().cloned(),
            ..Pulse::default()
        };
        Self {
            id: record.id.clone(),
            turn: Arc::default(),
            inner: Mutex::new(Inner {
                record: Arc::new(record),
                state,
                run: None,
                bridged: None,
                next_run: None,
                has_run: false,
            }),
            disk: Mutex::new(()),
            pulse: watch::Sender::new(pulse),
        }
    }

    /// Its identifier.
    pub(crate) fn id(&self) -> &Id {
        &self.id
    }

    /// What it is.
    pub(crate) fn record(&self) -> Arc<ContainerRecord> {
        self.lock().record.clone()
    }

    /// Replaces what it is, after the change is on disk.
    pub(crate) fn set_record(&self, record: ContainerRecord) {
        self.lock().record = Arc::new(record);
    }

    /// Where it is in its life.
    pub(crate) fn state(&self) -> StateRecord {
        self.lock().state.clone()
    }

    /// Where it is in its life, as others are told.
    pub(crate) fn shown_state(&self) -> StateRecord {
        let inner = self.lock();
        let mut state = inner.state.clone();
        if let (Some(before), false) = (&inner.bridged, state.life.phase.is_running()) {
            state.life.phase = before.clone();
        }
        state
    }

    /// Shows `phase` to others whenever it does not run, until this is told nothing.
    pub(crate) fn bridge(&self, phase: Option<Phase>) {
        self.lock().bridged = phase;
    }

    /// Whether it is unhealthy and has asked to be restarted then, whatever its restart policy.
    pub(crate) fn restarts_as_unhealthy(&self) -> bool {
        self.lock().restarts_as_unhealthy()
    }

    /// When its schedule starts it next.
    pub(crate) fn next_run(&self) -> Option<Time> {
        self.lock().next_run
    }

    /// Sets the time of the next scheduled run, in memory.
    pub(crate) fn set_next_run(&self, time: Option<Time>) {
        self.lock().next_run = time;
    }

    /// Its phase.
    pub(crate) fn phase(&self) -> Phase {
        self.lock().state.life.phase.clone()
    }

    /// Its program, when it runs.
    pub(crate) fn run(&self) -> Option<Arc<Run>> {
        let inner = self.lock();
        match inner.state.life.phase.is_running() {
            true => inner.run.clone(),
            false => None,
        }
    }

    /// Its program, or `Conflict` when it does not run.
    pub(crate) fn running(&self) -> Result<Arc<Run>> {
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

    /// Gives it its program.
    pub(crate) fn set_run(&self, run: Option<Arc<Run>>) {
        let mut inner = self.lock();
        inner.has_run |= run.is_some();
        inner.run = run;
    }

    /// Whether this daemon has started it or found it running.
    pub(crate) fn has_run(&self) -> bool {
        self.lock().has_run
    }

    /// Its places on networks.
    pub(crate) fn set_sandbox(&self, sandbox: Option<Sandbox>) {
        self.lock().state.sandbox = sandbox;
    }

    /// What the probes found.
    pub(crate) fn set_health(&self, health: Option<Health>) {
        self.lock().state.health = health;
    }

    /// Forgets all that is only true while it runs.
    pub(crate) fn forget_run(&self) {
        let mut inner = self.lock();
        inner.run = None;
        inner.state.sandbox = None;
        inner.state.health = None;
    }

    /// Says that its kernel objects are of the present boot.
    pub(crate) fn set_boot(&self, boot: &str) {
        self.lock().state.boot = boot.into();
    }

    /// Makes one step in its life and tells those who wait. The actions are the caller's to do.
    pub(crate) fn step(&self, event: Event, now: Time) -> Result<Vec<Action>> {
        let ends = matches!(event, Event::Ended { .. } | Event::StartFailed { .. });
        let mut inner = self.lock();
        let mut rules = inner.record.rules();
        if matches!(event, Event::Ended { .. }) && inner.restarts_as_unhealthy() {
            rules.restart = RestartPolicy::Always;
        }
        let (life, actions) = lifecycle::step(&inner.state.life, rules, event, now)?;
        inner.state.life = life;
        let phase = &inner.state.life.phase;
        self.pulse.send_modify(|pulse| {
            pulse.ends += u64::from(ends);
            pulse.running = phase.is_running();
            pulse.at_rest = phase.is_at_rest();
            if matches!(phase, Phase::Starting { .. }) {
                pulse.settled = false;
            }
            if let Some(exit) = phase.exit() {
                pulse.exit = Some(exit.clone());
            }
        });
        Ok(actions)
    }

    /// Says that nothing of the last run is left.
    pub(crate) fn settle(&self) {
        self.pulse.send_modify(|pulse| pulse.settled = true);
    }

    /// Says that it is gone.
    pub(crate) fn remove(&self) {
        self.pulse.send_modify(|pulse| {
            pulse.removed = true;
            pulse.running = false;
            pulse.at_rest = true;
            pulse.settled = true;
        });
    }

    /// What those who wait look at, now.
    pub(crate) fn pulse(&self) -> Pulse {
        self.pulse.borrow().clone()
    }

    /// Waits until `look` holds.
    pub(crate) async fn until(&self, look: impl FnMut(&Pulse) -> bool) -> Pulse {
        let mut pulse = self.pulse.subscribe();
        // The sender lives in `self`, so the channel is open.
        match pulse.wait_for(look).await {
            Ok(seen) => seen.clone(),
            Err(_) => Pulse::default(),
        }
    }

    /// Waits until nothing of an earlier run is left.
    pub(crate) async fn until_settled(&self) {
        self.until(|pulse| pulse.settled).await;
    }

    /// Writes where it is in its life. Nothing is written once it is gone.
    pub(crate) fn save(&self, store: &Store, durability: Durability) -> Result<()> {
        let _writing = self.disk.lock().unwrap_or_else(PoisonError::into_inner);
        if self.pulse.borrow().removed {
            return Ok(());
        }
        let state = self.state();
        store.save_state(&self.id, &state, durability)
    }

    /// [`Cell::save`] where what happened has happened, and a full disk must not stand in the way of
    /// what comes next.
    pub(crate) fn save_or_warn(&self, store: &Store, durability: Durability) {
        if let Err(error) = self.save(store, durability) {
            tracing::error!(
                "{}",
                error.within(format!("save the state of container {}", self.id.short()))
            );
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
