//! A locked handle to one lab, through which its nodes and network are changed.
//!
//! The record is written before the changes that it covers, so a command that is killed at any point leaves
//! nothing that the next one cannot find. This module prints nothing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use orc_base::{Error, Name, Result};
use orc_docker_api::Client;
use orc_membership::log::last_line;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::boot;
use crate::network::{self, LabNetwork};
use crate::node::{NodeRuntime, PowerState, path_from_host};
use crate::record::{LabDirs, LabRecord, LabStore, Lock, Node};
use crate::target::{self, Target};

const DAEMON_START_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// An open lab. It holds the lab's lock, so no other command can change it.
pub struct Lab {
    pub record: LabRecord,
    pub nodes: NodeRuntime,
    store: LabStore,
    dirs: LabDirs,
    network: OnceCell<LabNetwork>,
    _lock: Lock,
}

/// Opens the lab that `args` select, and resolves the nodes that they name.
pub fn open(store: &LabStore, args: &[String]) -> Result<(Lab, Vec<Node>)> {
    let target = Target::parse(args)?;
    let labs = store.list()?;
    let lab = target::find_lab(&labs, target.lab.as_deref())?;
    let opened = Lab::open(store, &lab.name)?;
    let nodes = opened.nodes(&target.nodes)?;
    Ok((opened, nodes))
}

impl Lab {
    /// Opens an existing lab.
    pub fn open(store: &LabStore, name: &Name) -> Result<Self> {
        let dirs = store.lab_dirs(name);
        let not_found = || Error::not_found(format!("lab `{name}` not found"));
        if dirs.load()?.is_none() {
            return Err(not_found());
        }
        let lock = dirs.lock(false)?;
        // Reload the record, which may have changed before the lock was taken.
        let record = dirs.load()?.ok_or_else(not_found)?;
        Self::new(store, dirs, record, lock)
    }

    /// Creates a lab by writing its record. Nothing is started yet.
    pub fn create(store: &LabStore, record: LabRecord) -> Result<Self> {
        let dirs = store.lab_dirs(&record.name);
        network::check_ports(&record, &store.list()?)?;
        let lock = dirs.lock(true)?;
        if dirs.load()?.is_some() {
            return Err(Error::conflict(format!(
                "lab `{0}` already exists: remove it with `orc lab rm {0}`, or choose another name",
                record.name
            )));
        }
        dirs.save(&record)?;
        Self::new(store, dirs, record, lock)
    }

    fn new(store: &LabStore, dirs: LabDirs, record: LabRecord, lock: Lock) -> Result<Self> {
        Ok(Self {
            nodes: NodeRuntime::open(&record, &dirs)?,
            record,
            store: store.clone(),
            dirs,
            network: OnceCell::new(),
            _lock: lock,
        })
    }

    async fn network(&self) -> Result<&LabNetwork> {
        let open = || LabNetwork::open(&self.record, &self.dirs);
        self.network.get_or_try_init(open).await
    }

    /// The nodes with these names, or all nodes if `names` is empty.
    pub fn nodes(&self, names: &[String]) -> Result<Vec<Node>> {
        match names {
            [] => Ok(self.record.nodes.clone()),
            names => names
                .iter()
                .map(|name| self.record.node(name).cloned())
                .collect(),
        }
    }

    /// Starts these nodes concurrently and waits until their daemons respond. The nodes must be off.
    pub async fn start(&mut self, nodes: &[Node]) -> Result<()> {
        network::check_ports(&self.record, &self.store.list()?)?;
        for node in nodes {
            self.attach(node.clone()).await?;
        }
        let nodes = nodes
            .iter()
            .map(|node| self.record.node(node.name.as_str()));
        let starts = nodes.map(|node| async {
            let node = node?;
            self.nodes.start(&self.record, node).await?;
            self.client(node).await.map(drop)
        });
        Error::all(join_all(starts).await.into_iter().filter_map(Result::err))
    }

    async fn attach(&mut self, mut node: Node) -> Result<()> {
        if self.record.network.is_none() {
            let network = self.network().await?.create(&self.record).await?;
            self.record.network = Some(network);
            self.dirs.save(&self.record)?;
        }
        let Some(network) = &self.record.network else {
            return Err(Error::internal("the lab has no network"));
        };
        let sandbox = self.network().await?.attach(network, &node).await?;
        node.ports = network::pinned_ports(&sandbox.ports);
        node.sandbox = Some(sandbox);
        node.attached = true;
        self.record.update_node(node);
        self.dirs.save(&self.record)
    }

    /// Kills these nodes, as in a power failure.
    pub async fn kill(&mut self, nodes: &[Node]) -> Result<()> {
        let kills = nodes.iter().map(|node| self.nodes.kill(node));
        try_join_all(kills).await?;
        for node in nodes {
            self.network().await?.detach(node).await?;
            let mut node = node.clone();
            node.attached = false;
            self.record.update_node(node);
        }
        self.dirs.save(&self.record)
    }

    /// Freezes or thaws a node. Returns `false` if it is off and so has nothing to thaw.
    pub async fn set_paused(&self, node: &Node, paused: bool) -> Result<bool> {
        let cgroup = self.nodes.node_cgroup(node)?;
        match self.nodes.power_state(node).await? {
            PowerState::Off if paused => {
                return Err(Error::conflict(format!(
                    "cannot pause node `{0}` because it is off: start it with `orc lab start {1}{0}`",
                    node.name,
                    crate::target::prefix(self.record.name.as_str())
                )));
            }
            PowerState::Off => return Ok(false),
            PowerState::On(_) | PowerState::Paused(_) if paused => cgroup.freeze()?,
            PowerState::On(_) | PowerState::Paused(_) => cgroup.thaw()?,
        }
        Ok(true)
    }

    /// Replaces the network partitions with these `(from, to)` pairs.
    pub async fn set_partitions(
        &mut self,
        partitions: impl IntoIterator<Item = (Name, Name)>,
    ) -> Result<()> {
        self.record.partitions = partitions.into_iter().collect();
        self.dirs.save(&self.record)?;
        self.network().await?.apply_partitions(&self.record).await
    }

    /// Removes the lab completely. If anything cannot be removed, returns the errors and keeps the record.
    pub async fn remove(self) -> Result<()> {
        let nodes = self.record.nodes.iter();
        let killed = join_all(nodes.map(|node| self.nodes.kill(node))).await;
        // Close this network instance first: a second one would treat its rules as foreign.
        drop(self.network);
        let network_removed = LabNetwork::remove(&self.record, &self.dirs).await;
        let errors = killed.into_iter().chain([network_removed]);
        Error::all(errors.filter_map(Result::err))?;
        self.nodes.remove_empty_cgroups();
        let dirs = self.dirs.clone();
        let removed = tokio::task::spawn_blocking(move || dirs.remove()).await;
        removed.map_err(|error| Error::internal(error.to_string()))?
    }

    /// Connects to a node's daemon, waiting until it responds.
    pub(crate) async fn client(&self, node: &Node) -> Result<Arc<Client>> {
        client(&self.nodes, &self.dirs, node).await
    }
}

/// Connects to a node's daemon, waiting until it responds.
pub(crate) async fn client(
    nodes: &NodeRuntime,
    dirs: &LabDirs,
    node: &Node,
) -> Result<Arc<Client>> {
    let off = || {
        let text = format!("node `{}` is off{}", node.name, log_tail(dirs, node));
        Error::unavailable(text)
    };
    let shim = match nodes.power_state(node).await? {
        PowerState::On(shim) | PowerState::Paused(shim) => shim,
        PowerState::Off => return Err(off()),
    };
    let socket = path_from_host(&shim, boot::SOCKET);
    let deadline = Instant::now() + DAEMON_START_TIMEOUT;
    loop {
        let error = match Client::connect(&socket).await {
            Ok(client) => return Ok(Arc::new(client)),
            Err(error) if error.kind() == orc_base::Kind::Unsupported => return Err(error),
            Err(error) => error,
        };
        if shim.exit_status().is_some() {
            return Err(off());
        }
        if Instant::now() >= deadline {
            return Err(error.within(format!(
                "the daemon on node `{}` did not respond within {}s{}",
                node.name,
                DAEMON_START_TIMEOUT.as_secs(),
                log_tail(dirs, node)
            )));
        }
        tokio::time::sleep(CONNECT_RETRY_INTERVAL).await;
    }
}

/// The last line of the node's daemon log, formatted as a suffix for an error message.
fn log_tail(dirs: &LabDirs, node: &Node) -> String {
    let log = dirs.node_dir(node).join("data/daemon.log");
    match last_line(&log, 0) {
        Some(line) => format!("; last line of {}: {line}", log.display()),
        None => String::new(),
    }
}
