//! This machine's part in a cluster: none, a worker's or a manager's.
//!
//! ```text
//! none ──init, join──▶ at work ──role changed──▶ at work ──left──▶ none
//!                        │ removed by others, or it cannot begin
//!                        ▼
//!                      halted ──left──▶ none      (what only could not begin is tried again)
//! locked ──unlock──▶ at work                    (a manager with autolock, after a restart)
//! ```
//!
//! What it is stands in one file (`record`); everything else follows from that and from the cluster's objects,
//! so the daemon may end at any point. Only [`Member`] moves it, one step at a time.

mod address;
mod addresses;
pub mod allocator;
mod autolock;
mod duty;
#[cfg(test)]
#[path = "../../tests/fixtures/mod.rs"]
mod fixtures;
mod follow;
#[cfg(test)]
mod format_tests;
mod founding;
mod joining;
mod leaving;
mod listeners;
pub mod lock;
pub mod log;
mod manager;
mod manifests;
mod metrics;
mod node;
mod nodes;
mod outreach;
mod overlays;
mod peers;
mod pipe;
mod record;
mod record_file;
mod recovery;
mod running;
mod settings;
mod task_logs;
mod telemetry;
mod tokens;
mod usage;
mod vip;
mod wiring;

pub use manager::ManagerOptions;
pub use orc_apiserver::config::Config as ApiConfig;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use orc_apiserver::join::{self, JoinResponse, ListenAddress, new_member};
use orc_apiserver::membership::{Founding, check_certificate_life};
use orc_apiserver::server::kubeconfig;
use orc_base::clock::SystemClock;
use orc_base::dirs::Dirs;
use orc_base::task::Tasks;
use orc_base::{Clock, Context as _, Error, Result, fs};
use orc_cluster::swarm::{self, Swarm};
use orc_cluster::volume::{NodeDaemon, Volumes};
use orc_docker::Client;
use orc_engine::Engine;
use orc_host::Host;
use orc_host::System as _;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::volumes::ClusterVolumes;
use orc_host::swarm::{
    Cluster, ClusterSettings, InitSpec, Invitation, JoinSpec, LocalNode, LocalState, Membership,
    Node, NodeSpec, PORT, Rotate, Services, Survivors,
};
use orc_host::telemetry::Telemetry;
use orc_kube::pki::authority::NODE_LIFE;
use orc_kube::pki::identity::Role;
use orc_kube::pki::token::JoinToken;
use orc_net::cluster::wireguard;
use orc_net::doctor::probe::check_node;
use orc_store::SecretKey;
use orc_swarm::id;
use orc_telemetry::Meter;
use tokio::sync::{Mutex, mpsc};

use crate::addresses::Wanted;
use crate::follow::Turn;
use crate::manager::{Manager, check_space, store_directory};
use crate::node::OtherDaemon;
use crate::outreach::Outreach;
use crate::record::{Identity, Record};
use crate::running::{Beginning, Running};
use crate::telemetry::Sources;
use crate::tokens::Tokens;

/// How long after a failure a node tries again to begin.
const AGAIN: Duration = Duration::from_secs(2);
/// How long an administrator's certificate lasts.
const ADMINISTRATOR: Duration = Duration::from_secs(365 * 24 * 3600);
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
}

impl Part {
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
        let part = if Identity::is_locked(&directory)? {
            tracing::warn!("this manager is locked: run `orc swarm unlock`");
            Part::Locked
        } else {
            Identity::load(&directory, None, clock.clone())?.map_or(Part::None, Part::starting)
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
        match self.start(identity.clone(), Beginning::Again).await {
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
            Turn::Removed => {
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

fn taken(part: &Part) -> Result<()> {
    match part {
        Part::None => Ok(()),
        _ => Err(Error::unavailable(
            "This node is already part of a swarm. Use \"orc swarm leave\" to leave this swarm and join another one.",
        )),
    }
}

#[async_trait]
impl Membership for Member {
    async fn state(&self) -> Result<LocalState> {
        let (identity, why, manager) = match &*self.part.lock().await {
            Part::None => return Ok(LocalState::Inactive),
            Part::Locked => {
                let node = LocalNode {
                    is_locked: true,
                    ..LocalNode::default()
                };
                let error = record_file::locked().to_string();
                return Ok(LocalState::Error { node, error });
            }
            Part::AtWork(running) => (running.identity.clone(), None, running.manager.clone()),
            Part::Halted(identity, why) => (identity.clone(), Some(why.to_string()), None),
        };
        let record = identity.record();
        let managers = record.welcome.managers.iter();
        let node = LocalNode {
            id: id::of(&record.node),
            cluster: record.cluster().to_owned(),
            address: Some(record.welcome.address),
            has_lost_address: record.has_lost_address(),
            is_locked: false,
            is_manager: record.role() == Role::Manager,
            managers: managers
                .map(|manager| (id::of(&manager.node), manager.address))
                .collect(),
            nodes: match manager {
                Some(manager) => nodes::count(&*manager.objects).await,
                None => 0,
            },
            name: record.node,
        };
        Ok(match why {
            None => LocalState::Active(node),
            Some(error) => LocalState::Error { node, error },
        })
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        let mut part = self.part.lock().await;
        taken(&part)?;
        check_node()?;
        let (listen, address) = addresses::choose(&Wanted {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })?;
        let name = self.name(spec.name.as_deref()).await?;
        let networks = founding::networks(spec)?;
        check_certificate_life(spec.settings.certificate_life)?;
        addresses::check(&networks)?;
        // One node needs no overlay, so this must not keep a cluster from starting.
        if networks.encrypted
            && let Err(error) = wireguard::check_host()
        {
            tracing::warn!(%error, "containers on this node will not reach those on other nodes");
        }
        let unlock_key = (spec.settings.autolock == Some(true)).then(SecretKey::generate);
        let cluster = orc_store::ClusterId::random().to_string();
        let number = new_member();
        let now = self.clock.now();
        let founding = Founding::new(
            &cluster,
            &name,
            number,
            address,
            networks,
            unlock_key.clone(),
            now,
        )?;
        let record = Record {
            node: name.clone(),
            listen,
            key: founding.key.clone(),
            store_key: None,
            owns_address: false,
            welcome: JoinResponse {
                unlock_key,
                answer: founding.answer.clone(),
                address,
                member: Some(number),
                store: cluster.clone(),
                networks,
                managers: vec![join::Manager {
                    node: name.clone(),
                    address,
                }],
            },
        };
        if let Some(address) = networks.vip {
            vip::check(address, &record)?;
        }
        let begun = async {
            let identity = Identity::begin(&self.directory, record, self.clock.clone())?;
            self.start(identity, Beginning::Founding(&founding)).await
        };
        let running = match begun.await {
            Ok(running) => running,
            Err(error) => {
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("initialize the cluster"));
            }
        };
        if let Some(manager) = &running.manager {
            let objects = &*manager.objects;
            nodes::set_availability(objects, &name, spec.availability).await?;
            if let Some(every) = spec.heartbeat {
                manager.members.set_heartbeat(every).await?;
            }
            if !spec.settings.is_empty() {
                settings::update(manager, &running.identity, &spec.settings).await?;
            }
        }
        *part = Part::AtWork(running);
        Ok(id::of(&name))
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        let mut part = self.part.lock().await;
        taken(&part)?;
        check_node()?;
        if orc_base::bridge_net::is_separate() {
            return Err(addresses::single_node());
        }
        let token: JoinToken = spec.token.parse()?;
        let (listen, address) = addresses::choose(&Wanted {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })
        .or_else(|error| match spec.advertise {
            // The manager sees where it comes from.
            None => Ok((
                (std::net::Ipv4Addr::UNSPECIFIED, PORT).into(),
                ([0, 0, 0, 0], 0).into(),
            )),
            Some(_) => Err(error),
        })?;
        let is_known = !address.ip().is_unspecified() && !address.ip().is_loopback();
        let place = ListenAddress {
            address: is_known.then_some(address.ip()),
            port: if address.port() == 0 {
                listen.port()
            } else {
                address.port()
            },
        };
        let name = self.name(spec.name.as_deref()).await?;
        let (welcome, key) = joining::request(&self.clock, &token, spec, &name, place).await?;
        let record = Record {
            node: name.clone(),
            listen,
            welcome,
            key,
            owns_address: false,
            store_key: None,
        };
        let networks = record.welcome.networks;
        let identity = Identity::begin(&self.directory, record, self.clock.clone());
        let begun = async {
            let identity = identity.clone()?;
            addresses::check(&networks)?;
            if networks.encrypted {
                wireguard::check_host()?;
            }
            self.start(identity, Beginning::Joining).await
        };
        let running = match begun.await {
            Ok(running) => running,
            Err(error) => {
                // Nothing half-made: the cluster forgets it as well.
                if let Ok(identity) = &identity {
                    leaving::tell(identity).await;
                }
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("join the cluster"));
            }
        };
        *part = Part::AtWork(running);
        Ok(())
    }

    async fn leave(&self, force: bool) -> Result<()> {
        let mut part = self.part.lock().await;
        let is_manager = match &*part {
            Part::None => return Err(Error::unavailable("This node is not part of a swarm")),
            Part::AtWork(running) => running.manager.as_ref().map(|manager| {
                let members = manager.store.status().members;
                members.len()
            }),
            Part::Locked if !force => {
                return Err(Error::unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.",
                ));
            }
            Part::Halted(..) | Part::Locked => None,
        };
        if let (Some(managers), false) = (is_manager, force) {
            let what = match managers {
                1 => "Removing the last manager erases all current state of the swarm.",
                _ => "The remaining managers keep running as long as they have quorum.",
            };
            return Err(Error::unavailable(format!(
                "You are attempting to leave the swarm on a node that is participating as a manager. {what} Use `--force` to ignore this message."
            )));
        }
        if let Part::AtWork(Running { identity, .. }) | Part::Halted(identity, _) = &*part
            && is_manager != Some(1)
        {
            leaving::tell(identity).await;
        }
        if let Part::AtWork(running) = std::mem::replace(&mut *part, Part::None)
            && let Err(error) = running.stop().await
        {
            tracing::debug!(%error, "stop cluster components before leaving");
        }
        leaving::clear(&self.engine).await;
        fs::remove_dir_all(&self.directory).context(|| "remove the local cluster state")
    }

    async fn cluster(&self) -> Result<Cluster> {
        let manager = self.manager().await?;
        let members = &manager.members;
        let record = members.cluster().await?;
        let roots = members.roots().await?;
        let networks = record.networks;
        let tokens = self.tokens.current(members, self.clock.now()).await?;
        Ok(Cluster {
            id: record.id,
            version: members.version().await?,
            created: record.created,
            worker_token: tokens.worker,
            manager_token: tokens.manager,
            roots: roots.trusted().concat(),
            is_rotating: roots.trusted().len() > 1,
            task_addresses: networks.all_pods().to_string(),
            task_prefix: networks.share,
            certificate_life: record.certificate_life.unwrap_or(NODE_LIFE),
            heartbeat: record.heartbeat,
            data_port: networks.data_port,
            encrypted: networks.encrypted,
            autolock: record.unlock_key.is_some(),
            vip: networks.vip,
            recorded: record.recorded,
        })
    }

    async fn rotate(&self, what: Rotate) -> Result<()> {
        let members = self.manager().await?.members;
        match what {
            Rotate::WorkerToken => members
                .rotate_token(Role::Worker, None, None)
                .await
                .map(drop),
            Rotate::ManagerToken => members
                .rotate_token(Role::Manager, None, None)
                .await
                .map(drop),
            Rotate::Root => members.rotate_root().await,
            Rotate::UnlockKey => {
                let Outreach {
                    manager, identity, ..
                } = self.outreach().await?;
                settings::rotate_unlock_key(&manager, &identity).await
            }
        }
    }

    async fn unlock_key(&self) -> Result<Option<String>> {
        let cluster = self.manager().await?.members.cluster().await?;
        Ok(cluster.unlock_key.as_ref().map(autolock::format_key))
    }

    async fn unlock(&self, key: &str) -> Result<()> {
        let mut part = self.part.lock().await;
        if !matches!(*part, Part::Locked) {
            drop(part);
            self.manager().await?;
            return Err(Error::conflict("swarm is not locked"));
        }
        let key = autolock::parse_key(key)?;
        let identity = Identity::load(&self.directory, Some(&key), self.clock.clone())?;
        let identity = identity.ok_or_else(|| Error::not_found("the node's record is missing"))?;
        // A crash may have left the store's key file. A full disk must not keep the manager locked.
        let _ = identity.update(|_| ());
        *part = Part::starting(identity);
        drop(part);
        // Also if the client goes away meanwhile.
        let _ = self.turns.try_send(Turn::Again);
        self.resume().await;
        Ok(())
    }

    async fn invite(&self, invitation: &Invitation) -> Result<String> {
        let role = match invitation.is_manager {
            true => Role::Manager,
            false => Role::Worker,
        };
        let members = self.manager().await?.members;
        let token = members.create_token(role, invitation.life, invitation.uses);
        Ok(token.await?.reveal())
    }

    async fn set_heartbeat(&self, every: Duration) -> Result<()> {
        self.manager().await?.members.set_heartbeat(every).await
    }

    async fn update_settings(&self, settings: &ClusterSettings) -> Result<()> {
        let Outreach {
            manager, identity, ..
        } = self.outreach().await?;
        settings::update(&manager, &identity, settings).await
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let manager = self.manager().await?;
        nodes::list(&manager).await
    }

    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()> {
        let manager = self.manager().await?;
        nodes::update(&manager, node, spec).await
    }

    async fn remove_node(&self, node: &str, force: bool) -> Result<()> {
        let manager = self.manager().await?;
        nodes::remove(&manager, node, force).await
    }

    async fn kubeconfig(&self) -> Result<String> {
        let manager = self.manager().await?;
        let issued = manager
            .members
            .administrator("orc-admin", ADMINISTRATOR)
            .await?;
        let roots = manager.members.known_roots().await?.trusted().concat();
        let identity = self.outreach().await?.identity;
        let record = identity.record();
        let server = if let Some(vip) = record.welcome.networks.vip {
            (vip, record.listen.port()).into()
        } else if record.has_lost_address() {
            identity.local()
        } else {
            record.welcome.address
        };
        let server = format!("https://{server}");
        Ok(kubeconfig::render("orc", &server, &roots, &issued).to_string())
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        let Outreach { manager, calls, .. } = self.outreach().await?;
        let streams = Arc::new(calls);
        Ok(Arc::new(Swarm::new(
            manager.objects,
            streams,
            self.clock.clone(),
        )))
    }

    async fn volumes(&self) -> Result<Arc<dyn ClusterVolumes>> {
        let Outreach {
            manager,
            identity,
            calls,
        } = self.outreach().await?;
        let (own, engine) = (identity.record().node, self.engine.clone());
        let name = own.clone();
        let connect = move |node: &str| -> Arc<dyn NodeDaemon> {
            if node == name {
                return engine.clone();
            }
            let (calls, node) = (calls.clone(), node.to_owned());
            Arc::new(Client::through(OtherDaemon { calls, node }))
        };
        Ok(Arc::new(Volumes::new(
            manager.objects,
            self.clock.clone(),
            Arc::new(connect),
            own,
        )))
    }

    async fn set_address(&self, spec: &InitSpec) -> Result<SocketAddr> {
        let (identity, manager) = match &*self.part.lock().await {
            Part::None => return Err(Error::unavailable("This node is not part of a swarm")),
            Part::AtWork(running) => (running.identity.clone(), running.manager.clone()),
            Part::Halted(identity, _) => (identity.clone(), None),
            Part::Locked => return Err(record_file::locked()),
        };
        let (listen, address) = address::choose(&identity.record(), spec)?;
        let is_alone = match &manager {
            Some(manager) => nodes::count(&*manager.objects).await == 1,
            None => false,
        };
        if address.ip().is_loopback() && !is_alone {
            return Err(Error::invalid(format!(
                "other nodes cannot reach {address}"
            )));
        }
        let status = manager.map(|manager| manager.store.status());
        let leads = status.is_some_and(|status| status.leader == Some(status.node));
        address::register(&identity, listen, address, leads).await?;
        self.halt(Error::unavailable("the node's address is being changed"))
            .await;
        if !self.resume().await {
            let _ = self.turns.send(Turn::Again).await;
            if let Part::Halted(_, why) = &*self.part.lock().await {
                return Err(why
                    .clone()
                    .within("the address was changed, but the node is still trying to rejoin"));
            }
        }
        if let Ok(outreach) = self.outreach().await {
            outreach.visit_all(true).await?;
        }
        Ok(address)
    }

    async fn host_of(&self, container: &str) -> Result<Option<Arc<dyn Host>>> {
        let (objects, calls, own) = match &*self.part.lock().await {
            Part::AtWork(Running {
                manager: Some(manager),
                calls,
                identity,
                ..
            }) => (
                manager.objects.clone(),
                calls.clone(),
                identity.record().node,
            ),
            _ => return Ok(None),
        };
        let node = swarm::node_of(&objects.pods_by_container(container).await?, container)?;
        let other = node.filter(|node| *node != own);
        Ok(other.map(|node| Arc::new(Client::through(OtherDaemon { calls, node })) as _))
    }

    async fn telemetry(&self) -> Result<Arc<dyn Telemetry>> {
        let (node, manager) = match &*self.part.lock().await {
            Part::None | Part::Locked => (String::new(), None),
            Part::Halted(identity, _) => (identity.record().node, None),
            Part::AtWork(running) => (running.identity.record().node, running.collector.clone()),
        };
        Ok(Arc::new(Sources {
            engine: self.engine.clone(),
            meter: self.meter.clone(),
            clock: self.clock.clone(),
            node,
            manager,
        }))
    }

    async fn back_up(&self, key: &str) -> Result<Stream<Bytes>> {
        recovery::back_up(&self.manager().await?, key).await
    }

    async fn recover(&self, meant: bool) -> Result<Survivors> {
        let Outreach {
            manager, identity, ..
        } = self.outreach().await?;
        let found = recovery::look(&manager, &identity).await?;
        drop(manager);
        if !meant {
            return Ok(found);
        }
        if found.best != identity.record().node {
            return Err(Error::conflict(format!(
                "{} has a newer raft log than this manager: run `orc swarm recover` on that node",
                found.best
            )));
        }
        self.begin_again().await?;
        Ok(found)
    }

    async fn restore(&self, spec: &InitSpec, key: &str, backup: Stream<Bytes>) -> Result<()> {
        let mut part = self.part.lock().await;
        taken(&part)?;
        let (listen, address) = addresses::choose(&Wanted {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })?;
        let wanted = recovery::Wanted {
            node: self.name(spec.name.as_deref()).await?,
            listen,
            address,
        };
        let clock = self.clock.clone();
        let begun = async {
            let directory = &self.directory;
            let record = recovery::restore(directory, wanted, key, backup, clock.clone()).await?;
            let identity = Identity::begin(directory, record, clock)?;
            self.start(identity, Beginning::Again).await
        };
        match begun.await {
            Ok(running) => *part = Part::AtWork(running),
            Err(error) => {
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("restore the cluster"));
            }
        }
        Ok(())
    }
}

impl Member {
    /// Stops this manager, lets its store begin again without the others, and goes on, also when that failed.
    async fn begin_again(&self) -> Result<()> {
        let why = Error::unavailable("cluster recovery is in progress");
        let Some(identity) = self.halt(why).await else {
            return Err(Error::unavailable("this node is leaving the cluster"));
        };
        let begun = recovery::begin_again(&self.directory, &identity).await;
        if !self.resume().await {
            // It is tried on.
            let _ = self.turns.send(Turn::Again).await;
        }
        begun.context(|| "recover the cluster")
    }
}
