//! The simulated cluster: its members, their disks and the network.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use orc_base::{Error, Result};
use parking_lot::{Mutex, MutexGuard};

use crate::keys::Keyring;
use crate::map::Limits;
use crate::raft::{ClusterId, Options, RaftStore, Role};
use crate::sim::disk::SimDisk;
use crate::sim::runtime::SimRng;
use crate::transport::{NodeId, Peer, Transport};
use crate::writer::Writer;

/// A handle to the simulation. Clones share its state.
#[derive(Clone)]
pub(crate) struct World(Arc<(Mutex<State>, tokio::time::Instant)>);

#[derive(Default)]
struct State {
    nodes: BTreeMap<NodeId, Node>,
    /// Directed links, as sender and recipient, that drop messages.
    blocked_links: BTreeSet<(NodeId, NodeId)>,
    /// The upper bound of a message's usual random delay.
    max_jitter: Duration,
    /// A fixed one-way latency added to every message.
    latency: Duration,
    violations: Vec<String>,
    incarnations: u64,
    /// Members that were removed and must never be restarted.
    decommissioned: BTreeSet<NodeId>,
}

struct Node {
    disk: SimDisk,
    keys: Arc<Keyring>,
    store: Option<RaftStore>,
    /// Identifies this run of the member. Unique across the simulation.
    incarnation: u64,
    /// The member is being stopped, or its disk was made to fail.
    failure_expected: bool,
    starting: bool,
}

impl World {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock()
    }

    /// Creates a cluster of `count` voters.
    pub(crate) async fn new(count: u64) -> Self {
        let started = tokio::time::Instant::now();
        let world = Self(Arc::new((Mutex::default(), started)));
        world.state().max_jitter = Duration::from_millis(1 + SimRng::below(5));
        world.start(1).await;
        let first = world.store(1).expect("the first member is running");
        first.bootstrap().await.expect("bootstrap the cluster");
        for node in 2..=count {
            world.start(node).await;
            first
                .add_learner(peer(node))
                .await
                .expect("add the learner");
            first.promote(node).await.expect("promote the learner");
        }
        world
    }

    /// Starts a member, reusing its disk if it has one.
    pub(crate) async fn start(&self, node: NodeId) {
        let (disk, keys, incarnation) = {
            let mut state = self.state();
            if state.decommissioned.contains(&node) {
                return;
            }
            state.incarnations += 1;
            let incarnation = state.incarnations;
            let member = state.nodes.entry(node).or_insert_with(|| Node {
                disk: SimDisk::default(),
                keys: Arc::new(Keyring::ephemeral()),
                store: None,
                incarnation,
                failure_expected: false,
                starting: false,
            });
            if member.store.is_some() || member.starting {
                return;
            }
            (member.incarnation, member.failure_expected, member.starting) =
                (incarnation, false, true);
            (member.disk.clone(), member.keys.clone(), incarnation)
        };
        let options = Options {
            address: format!("node-{node}"),
            limits: Limits {
                events: 150,
                bytes: 1 << 20,
            },
            snapshot_threshold: 50,
            trailing_logs: 10,
            ..Options::new(node, ClusterId([7; 16]), PathBuf::new())
        };
        let transport = Arc::new(SimTransport {
            from: node,
            incarnation,
            world: self.clone(),
        });
        let writer_disk = disk.clone();
        let writer = move |wal| {
            Ok(Writer::spawn_task(wal, move || {
                writer_disk.next_sync_delay()
            }))
        };
        match RaftStore::start(options, transport, Arc::new(disk), keys, writer).await {
            Ok(store) if self.is_alive(node, incarnation) => {
                let (applied, last) = (store.status().applied, store.status().last_log_index);
                self.trace(&format!("started {node}: applied {applied}, last {last}"));
                self.monitor(node, incarnation, store.clone());
                if let Some(member) = self.state().nodes.get_mut(&node) {
                    member.store = Some(store);
                    member.starting = false;
                }
            }
            // The member crashed while it was starting.
            Ok(store) => store.abort().await,
            Err(error) if self.is_alive(node, incarnation) => {
                self.report_violation(format!("node {node} does not start: {error}"));
            }
            Err(_) => {}
        }
    }

    /// Whether this incarnation of the member is starting or running.
    fn is_alive(&self, node: NodeId, incarnation: u64) -> bool {
        let state = self.state();
        let member = state.nodes.get(&node);
        member.is_some_and(|member| {
            member.incarnation == incarnation && (member.starting || member.store.is_some())
        })
    }

    /// Reports a violation if the member fails without an injected fault.
    fn monitor(&self, node: NodeId, incarnation: u64, store: RaftStore) {
        let world = self.clone();
        tokio::spawn(async move {
            let error = store.wait_for_failure().await;
            drop(store);
            let should_be_healthy = |member: &Node| {
                member.incarnation == incarnation
                    && member.store.is_some()
                    && !member.failure_expected
            };
            let is_unexpected = world
                .state()
                .nodes
                .get(&node)
                .is_some_and(should_be_healthy);
            if is_unexpected {
                world.report_violation(format!("node {node} died by itself: {error}"));
            }
        });
    }

    /// Logs an event if `SIM_SEED` is set.
    pub(crate) fn trace(&self, text: &str) {
        if std::env::var_os("SIM_SEED").is_some() {
            let current = tokio::time::Instant::now().duration_since(self.0.1);
            println!("{:>8.3} {text}", current.as_secs_f64());
        }
    }

    pub(crate) fn report_violation(&self, text: String) {
        self.state().violations.push(text);
    }

    /// Returns the first reported violation as an error.
    pub(crate) fn check_violations(&self) -> Result<(), String> {
        match self.state().violations.first() {
            Some(violation) => Err(violation.clone()),
            None => Ok(()),
        }
    }

    /// Simulates a power failure.
    pub(crate) fn crash(&self, node: NodeId) {
        self.trace(&format!("crash {node}"));
        let store = self.state().nodes.get_mut(&node).and_then(|member| {
            member.disk = member.disk.crash();
            member.starting = false;
            member.store.take()
        });
        if let Some(store) = store {
            tokio::spawn(async move { store.abort().await });
        }
    }

    /// Stops a member gracefully.
    pub(crate) async fn stop(&self, node: NodeId) {
        self.trace(&format!("stop {node}"));
        if let Some(store) = self.store(node) {
            if let Some(member) = self.state().nodes.get_mut(&node) {
                member.failure_expected = true;
            }
            let _ = store.stop().await;
            self.crash(node);
        }
    }

    /// Makes the member's next sync fail.
    pub(crate) fn fail_disk(&self, node: NodeId) {
        self.trace(&format!("fail the disk of {node}"));
        if let Some(member) = self.state().nodes.get_mut(&node)
            && member.store.is_some()
        {
            member.failure_expected = true;
            member.disk.inject_sync_failure();
        }
    }

    pub(crate) fn slow_disk(&self, node: NodeId, delay: Duration) {
        self.trace(&format!(
            "slow the disk of {node} to {} ms",
            delay.as_millis()
        ));
        if let Some(member) = self.state().nodes.get(&node) {
            member.disk.set_delay(delay);
        }
    }

    pub(crate) fn set_round_trip(&self, time: Duration) {
        self.state().latency = time / 2;
    }

    /// Blocks messages from `from` to `to`.
    pub(crate) fn block_link(&self, from: NodeId, to: NodeId) {
        self.trace(&format!("cut {from} from {to}"));
        self.state().blocked_links.insert((from, to));
    }

    pub(crate) fn heal_network(&self) {
        self.trace("mend");
        self.state().blocked_links.clear();
    }

    /// All members that have been started and not removed, whether or not they are running.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.state().nodes.keys().copied().collect()
    }

    pub(crate) fn store(&self, node: NodeId) -> Option<RaftStore> {
        self.state().nodes.get(&node)?.store.clone()
    }

    pub(crate) fn random_store(&self) -> Option<RaftStore> {
        let state = self.state();
        let running: Vec<_> = state
            .nodes
            .values()
            .filter_map(|member| member.store.as_ref())
            .collect();
        let at = SimRng::below(running.len() as u64) as usize;
        running.get(at).map(|store| (*store).clone())
    }

    /// Deletes a member from the simulation after its removal from the cluster.
    pub(crate) fn decommission(&self, node: NodeId) {
        self.trace(&format!("forget {node}"));
        self.crash(node);
        let mut state = self.state();
        state.nodes.remove(&node);
        state.decommissioned.insert(node);
    }

    /// Clears all faults and restarts all stopped members.
    pub(crate) async fn heal(&self) {
        self.heal_network();
        for node in self.nodes() {
            self.slow_disk(node, Duration::ZERO);
            let failure_expected = self
                .state()
                .nodes
                .get(&node)
                .is_some_and(|member| member.failure_expected);
            if failure_expected {
                self.crash(node);
            }
            self.start(node).await;
        }
    }

    /// Waits until a write succeeds through every voter.
    pub(crate) async fn wait_until_writable(&self, timeout: Duration) -> Result<(), String> {
        let current_node = std::sync::atomic::AtomicU64::new(0);
        let write_through_all = async {
            for node in self.voters().await {
                current_node.store(node, std::sync::atomic::Ordering::Relaxed);
                let Some(store) = self.store(node) else {
                    continue;
                };
                let key = crate::Key::new("settled").expect("the key is valid");
                let second = Duration::from_secs(1);
                let read = || crate::Store::get(&store, &key, crate::Consistency::Latest);
                while !matches!(tokio::time::timeout(second, read()).await, Ok(Ok(_))) {
                    // A removal that was in progress when the faults ended may have completed.
                    if !self.voters().await.contains(&node) {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                if !self.voters().await.contains(&node) {
                    continue;
                }
                let write = crate::Transaction {
                    preconditions: Vec::new(),
                    changes: vec![crate::Change::Put(key, Bytes::from_static(b"settled"))],
                };
                crate::Store::commit(&store, write).await.map_err(|error| {
                    format!("node {node} takes no writes after all is well: {error}")
                })?;
            }
            Ok(())
        };
        let result = tokio::time::timeout(timeout, write_through_all).await;
        result.unwrap_or_else(|_| {
            Err(format!(
                "node {current_node:?} takes no writes {} s after all was well: {}",
                timeout.as_secs(),
                self.describe()
            ))
        })
    }

    /// Summarizes each member's status, for failure messages.
    fn describe(&self) -> String {
        let state = self.state();
        let describe_node = |(node, member): (&NodeId, &Node)| match &member.store {
            Some(store) => {
                let status = store.status();
                format!(
                    "{node}: leader {:?} term {} last {} applied {} of {}",
                    status.leader,
                    status.term,
                    status.last_log_index,
                    status.applied,
                    status.members.len()
                )
            }
            None => format!("{node}: down"),
        };
        state
            .nodes
            .iter()
            .map(describe_node)
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// The voters, according to the running member with the highest applied index.
    pub(crate) async fn voters(&self) -> Vec<NodeId> {
        let mut best = None;
        for node in self.nodes() {
            if let Some(store) = self.store(node) {
                let status = store.status();
                if best
                    .as_ref()
                    .is_none_or(|member: &crate::Status| member.applied < status.applied)
                {
                    best = Some(status);
                }
            }
        }
        let members = best.map(|status| status.members).unwrap_or_default();
        let voters = members
            .into_iter()
            .filter(|member| member.role == Role::Voter);
        voters.map(|member| member.peer.node).collect()
    }

    /// Waits until all voters have the same applied index and checksum.
    pub(crate) async fn wait_until_converged(&self, timeout: Duration) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            let members = self.voters().await;
            let stores: Vec<_> = members
                .iter()
                .filter_map(|node| self.store(*node))
                .collect();
            let applied: BTreeSet<u64> =
                stores.iter().map(|store| store.status().applied).collect();
            let checksums: BTreeSet<[u8; 32]> = stores.iter().map(RaftStore::checksum).collect();
            if checksums.len() == 1 && applied.len() == 1 {
                return Ok(());
            }
            if tokio::time::Instant::now() > deadline {
                return Err(match applied.len() {
                    1 => format!(
                        "members differ at the same entry: {}; {:?}",
                        self.describe(),
                        stores
                            .iter()
                            .map(RaftStore::debug_summary)
                            .collect::<Vec<_>>()
                    ),
                    _ => format!("members do not catch up: {}", self.describe()),
                });
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

pub(crate) fn peer(node: NodeId) -> Peer {
    Peer {
        node,
        address: format!("node-{node}"),
    }
}

/// The transport of one incarnation of a member.
struct SimTransport {
    from: NodeId,
    incarnation: u64,
    world: World,
}

impl SimTransport {
    fn is_blocked(&self, from: NodeId, to: NodeId) -> bool {
        self.world.state().blocked_links.contains(&(from, to))
    }

    async fn network_delay(&self) {
        let longest = self.world.state().max_jitter.as_micros() as u64;
        let slowdown = match SimRng::chance(2) {
            true => 20,
            false => 1,
        };
        let time = 50 + SimRng::below(longest) * slowdown;
        let latency = self.world.state().latency;
        tokio::time::sleep(latency + Duration::from_micros(time)).await;
    }

    fn running_member(&self, to: NodeId) -> Option<(RaftStore, u64)> {
        let state = self.world.state();
        let member = state.nodes.get(&to)?;
        Some((member.store.clone()?, member.incarnation))
    }
}

#[async_trait]
impl Transport for SimTransport {
    async fn call(&self, to: &Peer, message: Bytes) -> Result<Bytes> {
        let unreachable = || Error::unavailable(format!("node {} cannot be reached", to.node));
        self.network_delay().await;
        if !self.world.is_alive(self.from, self.incarnation) {
            std::future::pending::<()>().await;
        }
        if self.is_blocked(self.from, to.node) {
            if SimRng::chance(50) {
                return Err(unreachable());
            }
            std::future::pending::<()>().await;
        }
        let (store, incarnation) = self.running_member(to.node).ok_or_else(unreachable)?;
        let from = self.from;
        // Spawned so that the recipient keeps processing if the caller gives up.
        let response = tokio::spawn(async move { store.receive(from, message).await }).await;
        let lost = || Error::timeout(format!("the answer of node {} was lost", to.node));
        let response = response.map_err(|_| lost())?;
        self.network_delay().await;
        if self.is_blocked(to.node, self.from)
            || self
                .running_member(to.node)
                .is_none_or(|(_, current)| current != incarnation)
        {
            match SimRng::chance(50) {
                true => return Err(lost()),
                false => std::future::pending::<()>().await,
            }
        }
        Ok(response)
    }
}
