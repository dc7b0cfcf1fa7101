//! This machine's part in a cluster: none, a worker's or a manager's.
//!
//! ```text
//! none ──init, join──▶ at work ──role changed──▶ at work ──left──▶ none
//!                        │ removed by others, or it cannot begin
//!                        ▼
//!                      halted ──left──▶ none      (what only could not begin is tried again)
//! locked ──unlock──▶ at work                    (a manager with autolock, after a restart)
//! damaged ──left──▶ none, ──restore──▶ at work  (its record cannot be read; pods keep running)
//! ```
//!
//! What it is stands in one file (`record`); everything else follows from that and from the cluster's objects,
//! so the daemon may end at any point. Only [`Member`] moves it, one step at a time.

mod address;
mod addresses;
pub mod allocator;
pub mod audit;
mod autolock;
mod conditions;
mod damage;
mod duty;
#[cfg(test)]
#[path = "../../tests/fixtures/mod.rs"]
mod fixtures;
mod follow;
#[cfg(test)]
mod format_tests;
mod founding;
mod in_use;
mod joining;
mod leaving;
mod listeners;
pub mod lock;
pub mod log;
mod manager;
mod manifests;
mod membership;
mod metrics;
mod node;
mod nodes;
mod outreach;
mod overlays;
mod paths;
mod peers;
mod pipe;
mod record;
mod record_file;
mod recovery;
mod renewal;
mod running;
mod session;
mod settings;
mod task_logs;
mod telemetry;
mod tokens;
mod usage;
mod vip;
mod wiring;

pub use manager::ManagerOptions;
pub use orc_apiserver::config::Config as ApiConfig;
pub use orc_cluster::agent::NodeLimits;
pub use paths::probe::probe_peers;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use orc_base::clock::SystemClock;
use orc_base::dirs::Dirs;
use orc_base::task::Tasks;
use orc_base::{Clock, Error, Result, fs};
use orc_engine::Engine;
use orc_host::System as _;
use orc_kube::pki::identity::Role;
use orc_telemetry::Meter;
use tokio::sync::{Mutex, mpsc};

use crate::follow::Turn;
use crate::manager::{Manager, check_space, store_directory};
use crate::outreach::Outreach;
use crate::record::Identity;
use crate::running::{Beginning, Running};
use crate::tokens::Tokens;

/// How long after a failure a node tries again to begin.
const AGAIN: Duration = Duration::from_secs(2);
/// Turns that wait to be taken: a node has one at a time.
const TURNS: usize = 1;

/// A machine's part in a cluster.
pub struct Member {
    directory: PathBuf,
    /// Where this daemon listens.
    socket: PathBuf,
    engine: Arc<Engine>,
    clock: Arc<dyn Clock>,
    meter: Arc<Meter>,
    part: Mutex<Part>,
    is_ending: AtomicBool,
    /// The cluster has removed this node, so leaving loses nothing.
    is_removed: AtomicBool,
    tokens: Tokens,
    options: ManagerOptions,
    turns: mpsc::Sender<Turn>,
    tasks: Tasks,
}

enum Part {
    None,
    AtWork(Running),
    Halted(Arc<Identity>, Error),
    Locked,
    Damaged(Error),
}

impl Part {
    async fn load(directory: &Path, engine: &Engine, clock: Arc<dyn Clock>) -> Result<Self> {
        if Identity::is_locked(directory)? {
            tracing::warn!("this manager is locked: run `orc swarm unlock`");
            return Ok(Self::Locked);
        }
        match Identity::load(directory, None, clock)? {
            Some(identity) => Ok(Self::starting(identity)),
            None if store_directory(directory).exists()
                || directory.exists() && !leaving::pod_containers(engine).await?.is_empty() =>
            {
                Err(damage::missing_record(directory))
            }
            None => Ok(Self::None),
        }
    }

    fn starting(identity: Arc<Identity>) -> Self {
        Self::Halted(identity, Error::unavailable("the node is starting"))
    }
}

impl Member {
    /// Takes up what this machine was before. What keeps it from that is tried again, and told meanwhile.
    pub async fn open(
        dirs: &Dirs,
        socket: &Path,
        engine: Arc<Engine>,
        options: ManagerOptions,
    ) -> Result<Arc<Self>> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let directory = dirs.cluster();
        let part = match Part::load(&directory, &engine, clock.clone()).await {
            Err(error) if error.kind() != orc_base::Kind::Unsupported => {
                tracing::error!("{}", damage::unreadable_record(&error));
                Part::Damaged(error)
            }
            part => part?,
        };
        let begins = matches!(part, Part::Halted(..));
        let (turns, taken) = mpsc::channel(TURNS);
        let member = Arc::new(Self {
            directory,
            socket: socket.to_owned(),
            meter: Meter::open(engine.clone(), dirs, clock.clone()),
            engine,
            clock,
            part: Mutex::new(part),
            is_ending: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
            tokens: Tokens::default(),
            options,
            turns,
            tasks: Tasks::default(),
        });
        let turning = keep(Arc::downgrade(&member), taken, begins);
        member.tasks.spawn("node state transitions", turning);
        member
            .tasks
            .spawn("resource meter", member.meter.clone().run());
        Ok(member)
    }

    /// The metrics of the daemon and of its containers, for Prometheus.
    pub async fn scrape(&self) -> Result<String> {
        let store = self.manager().await.ok().map(|manager| manager.store);
        Ok(metrics::of(store)() + &orc_telemetry::cadvisor::scrape(self.engine.clone()).await?)
    }

    /// `system check` for the cluster's files.
    pub async fn check_files(&self, repair: bool) -> Vec<orc_host::storage::CheckFinding> {
        let (identity, is_running) = match &*self.part.lock().await {
            Part::None | Part::Locked => return Vec::new(),
            Part::Damaged(error) => {
                return vec![damage::record_finding(
                    &self.directory,
                    error,
                    damage::RECORD_FIX,
                )];
            }
            Part::AtWork(running) => (running.identity.clone(), true),
            Part::Halted(identity, _) => (identity.clone(), false),
        };
        damage::check(&self.directory, &identity, is_running, repair).await
    }

    /// The cluster's API, with this node's permissions.
    pub async fn cluster_objects(self: Arc<Self>) -> Result<Arc<dyn orc_kube::Objects>> {
        match &*self.part.lock().await {
            Part::AtWork(running) => Ok(running.objects.clone()),
            _ => Err(Error::unavailable(
                "this node is not connected to a cluster",
            )),
        }
    }

    /// Stops the cluster components; a leader hands over. The node still reports that it is a member.
    pub async fn end(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
        self.halt(Error::unavailable("the daemon is shutting down"))
            .await;
        if let Err(error) = self.meter.close().await {
            tracing::warn!(%error, "save the usage ledger");
        }
    }

    async fn start(&self, identity: Arc<Identity>, beginning: Beginning<'_>) -> Result<Running> {
        if identity.record().role() == Role::Manager {
            check_space(&self.directory)?;
        }
        let (directory, socket, turns) = (&self.directory, &self.socket, self.turns.clone());
        let is_new = !matches!(beginning, Beginning::Again);
        let started = Running::start(
            directory,
            socket,
            &self.engine,
            identity,
            beginning,
            turns,
            &self.options,
        )
        .await;
        if started.is_err() {
            self.engine.set_cluster_port(None).await;
            if is_new && let Err(error) = self.engine.set_cluster_network(None).await {
                tracing::warn!(%error, "remove the cluster network");
            }
        }
        started
    }

    /// Begins again after a halt that may pass; whether there is nothing more to try.
    async fn resume(&self) -> bool {
        let mut part = self.part.lock().await;
        let Part::Halted(identity, why) = &*part else {
            return true;
        };
        if self.is_ending.load(Ordering::Relaxed) {
            return true;
        }
        let (identity, logged) = (identity.clone(), why.to_string());
        let start = self.start(identity.clone(), Beginning::Again);
        match damage::diagnose(&self.directory, &identity.record(), start).await {
            Ok(running) => *part = Part::AtWork(running),
            Err(error) => {
                if error.to_string() != logged {
                    tracing::warn!(%error, "rejoin the cluster");
                }
                *part = Part::Halted(identity, error);
                return false;
            }
        }
        true
    }

    /// Becomes what the others say; whether that is done.
    async fn take(&self, turn: Turn) -> bool {
        match turn {
            Turn::Again => self.resume().await,
            Turn::StoreFailed => {
                // A store that was stopped on purpose reports that too.
                let manager = self.manager().await.ok();
                let Some(error) = manager.and_then(|manager| manager.store.failed().now_or_never())
                else {
                    return true;
                };
                let why = check_space(&self.directory).err().unwrap_or(error);
                tracing::error!(error = %why, "the cluster store has stopped");
                self.halt(why).await;
                tokio::time::sleep(AGAIN).await;
                false
            }
            Turn::ClockSetBack => {
                tracing::warn!("the clock was set back: restarting the cluster components");
                let why = Error::unavailable("the node is restarting after a clock change");
                self.halt(why).await.is_none()
            }
            Turn::Removed => {
                self.is_removed.store(true, Ordering::Relaxed);
                let why = Error::denied(
                    "this node was removed from the cluster: run `orc swarm leave` before joining another",
                );
                if self.halt(why).await.is_some() {
                    tracing::warn!("this node was removed from the cluster");
                    leaving::clear(&self.engine).await;
                }
                true
            }
            Turn::Role => {
                let why = Error::unavailable("the node is changing its role");
                if let Some(identity) = self.halt(why).await {
                    let role = identity.record().role();
                    tracing::info!(%role, "node role changed");
                    if role == Role::Worker {
                        // What it knew as a manager is another's now.
                        let _ = fs::remove_dir_all(&store_directory(&self.directory));
                    }
                }
                self.resume().await
            }
        }
    }

    /// Stops the work of a node, which is halted then; nothing when it does not work.
    async fn halt(&self, why: Error) -> Option<Arc<Identity>> {
        let mut part = self.part.lock().await;
        match std::mem::replace(&mut *part, Part::None) {
            Part::AtWork(running) => {
                let identity = running.identity.clone();
                if let Err(error) = running.stop().await {
                    tracing::warn!(%error, "stop the node's cluster components");
                }
                *part = Part::Halted(identity.clone(), why);
                Some(identity)
            }
            other => {
                *part = other;
                None
            }
        }
    }

    /// The manager's part, or Docker's words for there being none.
    async fn manager(&self) -> Result<Manager> {
        match &*self.part.lock().await {
            Part::AtWork(Running {
                manager: Some(manager),
                ..
            }) => Ok(manager.clone()),
            Part::AtWork(_) => Err(Error::unavailable(
                "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.",
            )),
            Part::Halted(_, why) => Err(Error::unavailable(format!(
                "this node is currently unavailable for cluster operations: {why}"
            ))),
            Part::Locked => Err(record_file::locked()),
            Part::Damaged(error) => Err(damage::unreadable_record(error)),
            Part::None => Err(Error::unavailable(
                "This node is not a swarm manager. Use \"orc swarm init\" or \"orc swarm join\" to connect this node to swarm and try again.",
            )),
        }
    }

    /// The manager's part, with its way to other nodes.
    async fn outreach(&self) -> Result<Outreach> {
        let manager = self.manager().await?;
        let Part::AtWork(running) = &*self.part.lock().await else {
            return Err(Error::unavailable("this node is leaving the cluster"));
        };
        Ok(Outreach {
            manager,
            identity: running.identity.clone(),
            calls: running.calls.clone(),
        })
    }

    async fn agent(&self) -> Result<Arc<orc_cluster::agent::Agent>> {
        match &*self.part.lock().await {
            Part::AtWork(running) => Ok(running.agent.clone()),
            _ => Err(Error::unavailable("this node is not active in a cluster")),
        }
    }

    async fn name(&self, wanted: Option<&str>) -> Result<String> {
        let name = match wanted {
            Some(name) => name.to_owned(),
            None => self.engine.info().await?.name,
        };
        // Host names may have what names of nodes may not.
        Ok(name.to_ascii_lowercase().replace('_', "-"))
    }
}

/// Takes turns and tries again, as long as there is a member.
async fn keep(member: Weak<Member>, mut turns: mpsc::Receiver<Turn>, begins: bool) {
    let mut is_done = !begins;
    loop {
        if !is_done {
            let Some(member) = member.upgrade() else {
                return;
            };
            is_done = member.resume().await;
            if !is_done {
                drop(member);
                tokio::time::sleep(AGAIN).await;
                continue;
            }
        }
        let Some(turn) = turns.recv().await else {
            return;
        };
        let Some(member) = member.upgrade() else {
            return;
        };
        is_done = member.take(turn).await;
    }
}
