//! One lab, opened to be changed: its record, its machines and the wire between them.
//!
//! The record is written before what it allows: a command that is killed anywhere leaves nothing that the
//! next one does not find. Nothing here talks to people.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use orc_base::{Error, Name, Result};
use orc_docker::Client;
use orc_node::log::last_line;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::boot;
use crate::node::{Nodes, Power, within};
use crate::record::{LabDirs, Lock, Node, Record, Shelf};
use crate::target::{self, Target};
use crate::wires::{self, Wires};

/// How long the daemon of a machine may take until it answers.
const PATIENCE: Duration = Duration::from_secs(30);
/// Between two tries to reach it.
const BETWEEN_TRIES: Duration = Duration::from_millis(5);

/// A lab that no other command changes meanwhile.
pub struct Site {
    /// What is known of it.
    pub record: Record,
    /// Its machines.
    pub nodes: Nodes,
    shelf: Shelf,
    places: LabDirs,
    wires: OnceCell<Wires>,
    _lock: Lock,
}

/// Opens the lab that is meant, and finds the machines in it.
pub fn open(shelf: &Shelf, words: &[String]) -> Result<(Site, Vec<Node>)> {
    let target = Target::parse(words)?;
    let labs = shelf.all()?;
    let lab = target::lab(&labs, target.lab.as_deref())?;
    let site = Site::open(shelf, &lab.name)?;
    let nodes = site.nodes(&target.nodes)?;
    Ok((site, nodes))
}

impl Site {
    /// Opens a lab that exists.
    pub fn open(shelf: &Shelf, name: &Name) -> Result<Self> {
        let places = shelf.places(name);
        let gone = || Error::not_found(format!("lab `{name}` not found"));
        if places.load()?.is_none() {
            return Err(gone());
        }
        let lock = places.lock(false)?;
        // Somebody may have changed it before we had the lock.
        let record = places.load()?.ok_or_else(gone)?;
        Self::new(shelf, places, record, lock)
    }

    /// Begins a lab: from now on it exists, without anything in it.
    pub fn begin(shelf: &Shelf, record: Record) -> Result<Self> {
        let places = shelf.places(&record.name);
        wires::check_ports(&record, &shelf.all()?)?;
        let lock = places.lock(true)?;
        if places.load()?.is_some() {
            return Err(Error::conflict(format!(
                "lab `{0}` already exists: remove it with `orc lab rm {0}`, or choose another name",
                record.name
            )));
        }
        places.save(&record)?;
        Self::new(shelf, places, record, lock)
    }

    fn new(shelf: &Shelf, places: LabDirs, record: Record, lock: Lock) -> Result<Self> {
        Ok(Self {
            nodes: Nodes::open(&record, &places)?,
            record,
            shelf: shelf.clone(),
            places,
            wires: OnceCell::new(),
            _lock: lock,
        })
    }

    async fn wires(&self) -> Result<&Wires> {
        let open = || Wires::open(&self.record, &self.places);
        self.wires.get_or_try_init(open).await
    }

    /// The machines of these names, all when there is none.
    pub fn nodes(&self, names: &[String]) -> Result<Vec<Node>> {
        match names {
            [] => Ok(self.record.nodes.clone()),
            names => names
                .iter()
                .map(|name| self.record.node(name).cloned())
                .collect(),
        }
    }

    /// Gives these machines power, all at once, and waits until their daemons answer. They are off.
    pub async fn start(&mut self, nodes: &[Node]) -> Result<()> {
        wires::check_ports(&self.record, &self.shelf.all()?)?;
        for node in nodes {
            self.plug(node.clone()).await?;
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

    async fn plug(&mut self, mut node: Node) -> Result<()> {
        if self.record.network.is_none() {
            let network = self.wires().await?.create(&self.record).await?;
            self.record.network = Some(network);
            self.places.save(&self.record)?;
        }
        let Some(network) = &self.record.network else {
            return Err(Error::internal("the lab has no network"));
        };
        let place = self.wires().await?.plug(network, &node).await?;
        node.ports = wires::fixed(&place.ports);
        node.place = Some(place);
        node.plugged = true;
        self.record.set(node);
        self.places.save(&self.record)
    }

    /// Cuts the power of these machines.
    pub async fn kill(&mut self, nodes: &[Node]) -> Result<()> {
        let kills = nodes.iter().map(|node| self.nodes.kill(node));
        try_join_all(kills).await?;
        for node in nodes {
            self.wires().await?.unplug(node).await?;
            let mut node = node.clone();
            node.plugged = false;
            self.record.set(node);
        }
        self.places.save(&self.record)
    }

    /// Freezes or thaws a node. Returns `false` if it is off, so that there is nothing to thaw.
    pub async fn set_paused(&self, node: &Node, paused: bool) -> Result<bool> {
        let group = self.nodes.group(node)?;
        match self.nodes.look(node).await? {
            Power::Off if paused => {
                return Err(Error::conflict(format!(
                    "cannot pause node `{0}` because it is off: start it with `orc lab start {1}{0}`",
                    node.name,
                    crate::target::prefix(self.record.name.as_str())
                )));
            }
            Power::Off => return Ok(false),
            Power::On(_) | Power::Paused(_) if paused => group.freeze()?,
            Power::On(_) | Power::Paused(_) => group.thaw()?,
        }
        Ok(true)
    }

    /// Makes these all the cuts between machines: who speaks and who does not hear it.
    pub async fn cut(&mut self, cuts: impl IntoIterator<Item = (Name, Name)>) -> Result<()> {
        self.record.cuts = cuts.into_iter().collect();
        self.places.save(&self.record)?;
        self.wires().await?.cut(&self.record).await
    }

    /// Removes all there is of the lab. What cannot be removed is told, and the record stays.
    pub async fn remove(self) -> Result<()> {
        let nodes = self.record.nodes.iter();
        let killed = join_all(nodes.map(|node| self.nodes.kill(node))).await;
        // A second layer would see the first one's rules as somebody else's.
        drop(self.wires);
        let unwired = Wires::remove(&self.record, &self.places).await;
        let errors = killed.into_iter().chain([unwired]);
        Error::all(errors.filter_map(Result::err))?;
        self.nodes.remove_empty_groups();
        let places = self.places.clone();
        let removed = tokio::task::spawn_blocking(move || places.remove()).await;
        removed.map_err(|error| Error::internal(error.to_string()))?
    }

    /// The daemon of a machine, as soon as it answers.
    pub(crate) async fn client(&self, node: &Node) -> Result<Arc<Client>> {
        client(&self.nodes, &self.places, node).await
    }
}

/// The daemon of a machine, as soon as it answers.
pub(crate) async fn client(nodes: &Nodes, places: &LabDirs, node: &Node) -> Result<Arc<Client>> {
    let off = || {
        let text = format!("node `{}` is off{}", node.name, last_words(places, node));
        Error::unavailable(text)
    };
    let monitor = match nodes.look(node).await? {
        Power::On(monitor) | Power::Paused(monitor) => monitor,
        Power::Off => return Err(off()),
    };
    let socket = within(&monitor, boot::SOCKET);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let error = match Client::connect(&socket).await {
            Ok(client) => return Ok(Arc::new(client)),
            Err(error) => error,
        };
        if monitor.exited().is_some() {
            return Err(off());
        }
        if Instant::now() >= deadline {
            return Err(error.within(format!(
                "the daemon on node `{}` did not respond within {}s{}",
                node.name,
                PATIENCE.as_secs(),
                last_words(places, node)
            )));
        }
        tokio::time::sleep(BETWEEN_TRIES).await;
    }
}

/// The last line that the daemon of a machine wrote, to be put behind what went wrong.
fn last_words(places: &LabDirs, node: &Node) -> String {
    let log = places.node(node).join("data/daemon.log");
    match last_line(&log, 0) {
        Some(line) => format!("; last line of {}: {line}", log.display()),
        None => String::new(),
    }
}
