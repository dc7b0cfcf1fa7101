//! Cluster membership of this host: it is a worker, a manager, or not in a cluster.
//!
//! Start reading at [`Member`], which owns the state machine below, and starts and stops the node's cluster
//! components. `membership.rs` has the `orc swarm` operations, `running.rs` the components of every node, and
//! `manager.rs` those of a manager.
//!
//! ```text
//! inactive ──init, join──▶ active ──role change──▶ active ──leave──▶ inactive
//!                            │ removed from the cluster, or failed to start
//!                            ▼
//!                          halted ──leave──▶ inactive     (a failed start is retried)
//! locked ──unlock──▶ active                               (a manager with autolock, after a restart)
//! damaged ──leave──▶ inactive, ──restore──▶ active        (unreadable member record; pods keep running)
//! ```
//!
//! The membership is stored in one file, the member record. Everything else is derived from it and from the
//! cluster's objects, so the daemon may exit at any point. Only [`Member`] changes the state, one transition
//! at a time.

mod adapters;
mod address_change;
mod addresses;
mod admin_config;
pub mod allocator;
mod api_addresses;
pub mod audit;
mod autolock;
mod cluster_port;
mod conditions;
mod damage;
mod duty_condition;
#[cfg(test)]
mod endpoint_tests;
#[cfg(test)]
#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;
#[cfg(test)]
mod format_tests;
mod in_use;
mod init_networks;
mod joining;
mod kubelet;
mod leader;
mod leaving;
mod listeners;
pub mod lock;
pub mod log;
mod manager;
mod manager_context;
mod manager_search;
mod manifests;
mod membership;
mod metrics;
mod network_sync;
mod node_watch;
mod nodes;
mod overlays;
mod paths;
mod peer_images;
mod peers;
mod pipe;
mod prefetches;
mod record;
mod record_file;
mod recovery;
mod renewal;
mod running;
mod session;
mod settings;
mod takeover;
mod task_logs;
mod telemetry;
#[cfg(test)]
mod test_support;
mod tokens;
mod transition;
mod usage;
mod vip;
mod withdrawal;
mod withdrawal_client;

pub use crate::session::{JobSlot, serve_session};
pub use manager::ManagerOptions;
pub use orc_apiserver::config::Config as ApiConfig;
pub use orc_ingress_controller::certificate_store;
pub use orc_kubelet::NodeLimits;
pub use orc_mesos::scheduler::Settings as MesosSettings;
pub use paths::probe::probe_peers;
pub use withdrawal::ProxyEndpoints;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use orc_base::clock::SystemClock;
use orc_base::dirs::Dirs;
use orc_base::duty::Duty;
use orc_base::task::Tasks;
use orc_base::{Clock, Error, Result, fs};
use orc_engine::Engine;
use orc_host::System as _;
use orc_kube::pki::identity::Role;
use orc_telemetry::Meter;
use tokio::sync::{Mutex, mpsc};

use crate::manager::{Manager, check_space, store_directory};
use crate::manager_context::ManagerContext;
use crate::record::Identity;
use crate::running::{RunningNode, StartMode};
use crate::takeover::FormerCluster;
use crate::tokens::TokenCache;
use crate::transition::Transition;

/// The delay before a node that failed to start tries again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_PENDING_TRANSITIONS: usize = 1;

/// This host's membership in a cluster.
pub struct Member {
    directory: PathBuf,
    /// The daemon's API socket.
    socket: PathBuf,
    engine: Arc<Engine>,
    clock: Arc<dyn Clock>,
    meter: Arc<Meter>,
    state: Mutex<MemberState>,
    is_shutting_down: AtomicBool,
    /// The cluster has removed this node, so leaving loses nothing.
    is_removed: AtomicBool,
    former: Arc<FormerCluster>,
    tokens: TokenCache,
    options: ManagerOptions,
    transitions: mpsc::Sender<Transition>,
    tasks: Tasks,
}

#[expect(clippy::large_enum_variant, reason = "a daemon has only one")]
enum MemberState {
    Inactive,
    Active(RunningNode),
    Halted(Arc<Identity>, Error),
    Locked,
    Damaged(Error),
}

impl MemberState {
    async fn load(directory: &Path, engine: &Engine, clock: Arc<dyn Clock>) -> Result<Self> {
        if Identity::is_locked(directory)? {
            tracing::warn!("this manager is locked: run `orc swarm unlock`");
            return Ok(Self::Locked);
        }
        match Identity::load(directory, None, clock)? {
            Some(identity) => Ok(Self::starting(identity)),
            None if store_directory(directory).exists()
                || directory.exists()
                    && !kubelet::containers::pod_containers(engine)
                        .await?
                        .is_empty() =>
            {
                Err(damage::missing_record_error(directory))
            }
            None => Ok(Self::Inactive),
        }
    }

    fn starting(identity: Arc<Identity>) -> Self {
        Self::Halted(identity, Error::unavailable("the node is starting"))
    }
}

impl Member {
    /// Loads the stored membership and starts the node in the background. A failed start is retried, and its
    /// error is reported in the meantime.
    pub async fn open(
        dirs: &Dirs,
        socket: &Path,
        engine: Arc<Engine>,
        options: ManagerOptions,
    ) -> Result<Arc<Self>> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let directory = dirs.cluster();
        let state = match MemberState::load(&directory, &engine, clock.clone()).await {
            Err(error) if error.kind() != orc_base::Kind::Unsupported => {
                tracing::error!("{}", damage::unreadable_record_error(&error));
                MemberState::Damaged(error)
            }
            state => state?,
        };
        let needs_start = matches!(state, MemberState::Halted(..));
        let (transitions, receiver) = mpsc::channel(MAX_PENDING_TRANSITIONS);
        let member = Arc::new(Self {
            former: FormerCluster::new(
                directory.with_file_name(takeover::DIRECTORY),
                clock.clone(),
            ),
            directory,
            socket: socket.to_owned(),
            meter: Meter::open(engine.clone(), dirs, clock.clone()),
            engine,
            clock,
            state: Mutex::new(state),
            is_shutting_down: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
            tokens: TokenCache::default(),
            options,
            transitions,
            tasks: Tasks::default(),
        });
        let transition_loop = run_transitions(Arc::downgrade(&member), receiver, needs_start);
        member
            .tasks
            .spawn("node state transitions", transition_loop);
        member
            .tasks
            .spawn("resource meter", member.meter.clone().run());
        member
            .tasks
            .spawn("failover notice", member.former.clone().run());
        Ok(member)
    }

    /// The metrics of the daemon and of its containers, for Prometheus.
    pub async fn encode_metrics(&self) -> Result<String> {
        let store = self.manager().await.ok().map(|manager| manager.store);
        Ok(metrics::exporter(store)()
            + &orc_telemetry::cadvisor::scrape(self.engine.clone()).await?)
    }

    /// `system check` for the cluster's files.
    pub async fn check_files(&self, repair: bool) -> Vec<orc_host::storage::CheckFinding> {
        let (identity, is_running) = match &*self.state.lock().await {
            MemberState::Inactive | MemberState::Locked => return Vec::new(),
            MemberState::Damaged(error) => {
                return vec![damage::record_finding(
                    &self.directory,
                    error,
                    damage::RECORD_HINT,
                )];
            }
            MemberState::Active(running) => (running.identity.clone(), true),
            MemberState::Halted(identity, _) => (identity.clone(), false),
        };
        damage::check(&self.directory, &identity, is_running, repair).await
    }

    /// The cluster's API, with this node's permissions.
    pub async fn cluster_objects(self: Arc<Self>) -> Result<Arc<dyn orc_kube::Objects>> {
        match &*self.state.lock().await {
            MemberState::Active(running) => Ok(running.objects.clone()),
            _ => Err(Error::unavailable(
                "this node is not connected to a cluster",
            )),
        }
    }

    /// Stops the cluster components; a leader hands over. The node still reports that it is a member.
    pub async fn shutdown(&self) {
        self.is_shutting_down.store(true, Ordering::Relaxed);
        self.halt(Error::unavailable("the daemon is shutting down"))
            .await;
        if let Err(error) = self.meter.close().await {
            tracing::warn!(%error, "save the usage ledger");
        }
    }

    async fn start(&self, identity: Arc<Identity>, mode: StartMode<'_>) -> Result<RunningNode> {
        if identity.record().role() == Role::Manager {
            check_space(&self.directory)?;
        }
        let (directory, socket, transitions) =
            (&self.directory, &self.socket, self.transitions.clone());
        let is_new = !matches!(mode, StartMode::Restart);
        let started = RunningNode::start(
            directory,
            socket,
            &self.engine,
            identity,
            mode,
            transitions,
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

    /// Restarts a halted node. Returns `false` if that failed and should be retried.
    async fn resume(&self) -> bool {
        let mut state = self.state.lock().await;
        let MemberState::Halted(identity, reason) = &*state else {
            return true;
        };
        if self.is_shutting_down.load(Ordering::Relaxed) {
            return true;
        }
        let (identity, logged) = (identity.clone(), reason.to_string());
        let start = self.start(identity.clone(), StartMode::Restart);
        match damage::diagnose(&self.directory, &identity.record(), start).await {
            Ok(running) => *state = MemberState::Active(running),
            Err(error) => {
                if error.to_string() != logged {
                    tracing::warn!(%error, "rejoin the cluster");
                }
                *state = MemberState::Halted(identity, error);
                return false;
            }
        }
        true
    }

    /// Returns `false` if the node is left halted and must be resumed.
    async fn apply_transition(&self, transition: Transition) -> bool {
        match transition {
            Transition::Retry => self.resume().await,
            Transition::StoreFailed => {
                // A store that was stopped on purpose triggers this transition too.
                let manager = self.manager().await.ok();
                let Some(error) =
                    manager.and_then(|manager| manager.store.wait_for_failure().now_or_never())
                else {
                    return true;
                };
                let reason = check_space(&self.directory).err().unwrap_or(error);
                tracing::error!(error = %reason, "the cluster store has stopped");
                self.halt(reason).await;
                tokio::time::sleep(RETRY_DELAY).await;
                false
            }
            Transition::ClockSetBack => {
                tracing::warn!("the clock was set back: restarting the cluster components");
                let reason = Error::unavailable("the node is restarting after a clock change");
                self.halt(reason).await.is_none()
            }
            Transition::Removed => {
                self.is_removed.store(true, Ordering::Relaxed);
                let reason = Error::denied(
                    "this node was removed from the cluster: run `orc swarm leave` before joining another",
                );
                if self.halt(reason).await.is_some() {
                    tracing::warn!("this node was removed from the cluster");
                    leaving::clean_up(&self.engine).await;
                }
                true
            }
            Transition::RoleChanged => {
                let reason = Error::unavailable("the node is changing its role");
                if let Some(identity) = self.halt(reason).await {
                    let role = identity.record().role();
                    tracing::info!(%role, "node role changed");
                    self.remove_store_of_previous_role();
                }
                self.resume().await
            }
        }
    }

    /// A demoted node must not keep its copy of the cluster store. A promoted one has a copy if it missed its
    /// demotion, and cannot open that under its new raft ID.
    fn remove_store_of_previous_role(&self) {
        if let Err(error) = fs::remove_dir_all(&store_directory(&self.directory)) {
            tracing::warn!(%error, "remove the cluster store of the previous role");
        }
    }

    /// Stops the cluster components and enters `Halted`. Returns `None` if the node was not active.
    async fn halt(&self, reason: Error) -> Option<Arc<Identity>> {
        let mut state = self.state.lock().await;
        match std::mem::replace(&mut *state, MemberState::Inactive) {
            MemberState::Active(running) => {
                let identity = running.identity.clone();
                if let Err(error) = running.stop().await {
                    tracing::warn!(%error, "stop the node's cluster components");
                }
                *state = MemberState::Halted(identity.clone(), reason);
                Some(identity)
            }
            other => {
                *state = other;
                None
            }
        }
    }

    /// The manager components. If there are none, the error uses Docker's wording.
    async fn manager(&self) -> Result<Manager> {
        match &*self.state.lock().await {
            MemberState::Active(RunningNode {
                manager: Some(manager),
                ..
            }) => Ok(manager.clone()),
            MemberState::Active(_) => Err(Error::unavailable(
                "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.",
            )),
            MemberState::Halted(_, reason) => Err(Error::unavailable(format!(
                "this node is currently unavailable for cluster operations: {reason}"
            ))),
            MemberState::Locked => Err(record_file::locked_error()),
            MemberState::Damaged(error) => Err(damage::unreadable_record_error(error)),
            MemberState::Inactive => Err(Error::unavailable(
                "This node is not a swarm manager. Use \"orc swarm init\" or \"orc swarm join\" to connect this node to swarm and try again.",
            )),
        }
    }

    /// The manager components, with the client for other nodes.
    async fn manager_context(&self) -> Result<ManagerContext> {
        let manager = self.manager().await?;
        let MemberState::Active(running) = &*self.state.lock().await else {
            return Err(Error::unavailable("this node is leaving the cluster"));
        };
        Ok(ManagerContext {
            manager,
            identity: running.identity.clone(),
            node_client: running.node_client.clone(),
        })
    }

    async fn agent(&self) -> Result<Arc<orc_kubelet::Agent>> {
        match &*self.state.lock().await {
            MemberState::Active(running) => Ok(running.agent.clone()),
            _ => Err(Error::unavailable("this node is not active in a cluster")),
        }
    }

    async fn node_name(&self, requested: Option<&str>) -> Result<String> {
        let name = match requested {
            Some(name) => name.to_owned(),
            None => self.engine.info().await?.name,
        };
        // Host names may contain characters that node names may not.
        Ok(name.to_ascii_lowercase().replace('_', "-"))
    }
}

/// Applies transitions and retries failed starts until the `Member` is dropped.
async fn run_transitions(
    member: Weak<Member>,
    mut transitions: mpsc::Receiver<Transition>,
    needs_start: bool,
) {
    let mut duty = Duty::new("node-transitions", RETRY_DELAY);
    let mut is_settled = !needs_start;
    while duty
        .attempt(apply_transitions(
            &member,
            &mut transitions,
            &mut is_settled,
        ))
        .await
        .is_none()
    {}
}

/// A failed start is not a failure of the duty: the node reports it as its state.
async fn apply_transitions(
    member: &Weak<Member>,
    transitions: &mut mpsc::Receiver<Transition>,
    is_settled: &mut bool,
) -> Result<()> {
    loop {
        if !*is_settled {
            let Some(member) = member.upgrade() else {
                return Ok(());
            };
            *is_settled = member.resume().await;
            if !*is_settled {
                drop(member);
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        }
        let Some(transition) = transitions.recv().await else {
            return Ok(());
        };
        let Some(member) = member.upgrade() else {
            return Ok(());
        };
        // A panic may leave the node halted.
        *is_settled = false;
        *is_settled = member.apply_transition(transition).await;
    }
}
