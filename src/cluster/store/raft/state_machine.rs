//! Implements openraft's state machine and snapshots on the map.
//!
//! The map is held only in memory. Snapshots are written in the background from a clone of it. After a
//! restart, the newest snapshot is loaded and the later log entries are replayed.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use orc_base::{Error, Result};
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::keys::Keyring;
use crate::map::{Limits, Map};
use crate::raft::format::{self, SnapshotHeader, Stored};
use crate::raft::pending::{PendingProposals, ProposalState, TrackedProposal};
use crate::raft::types::{Entry, LogId, Membership, Outcome, Proposal, SnapshotMeta, Types};
use crate::snapshot::{self, SnapshotImage};
use crate::transport::NodeId;
use crate::watch::SharedMap;
use crate::watch_channel;

/// The maximum number of entries applied per lock acquisition.
const APPLY_BATCH_SIZE: usize = 256;

pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotImage>;

/// The state machine of one member. Clones share it.
#[derive(Clone)]
pub(crate) struct StateMachine {
    map: SharedMap,
    state: Arc<Mutex<State>>,
    applied: watch_channel::Sender<u64>,
    pub(crate) pending: PendingProposals,
    snapshots: SnapshotStore,
}

/// The raft metadata of the state machine. It is updated atomically with the map.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The last entry that was applied.
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Membership,
    /// Former members, whose messages are permanently rejected.
    pub(crate) removed: BTreeSet<NodeId>,
}

impl Stored for State {
    type Record = SnapshotHeader;

    fn to_record(&self) -> SnapshotHeader {
        let Self {
            applied,
            membership,
            removed,
        } = self;
        SnapshotHeader {
            applied: applied.to_record(),
            membership_entry: membership.log_id().to_record(),
            membership: membership.membership().to_record(),
            removed: removed.clone(),
        }
    }

    fn from_record(header: SnapshotHeader) -> Result<Self> {
        Ok(Self {
            applied: Stored::from_record(header.applied)?,
            membership: Membership::new(
                Stored::from_record(header.membership_entry)?,
                Stored::from_record(header.membership)?,
            ),
            removed: header.removed,
        })
    }
}

impl State {
    /// Combines this state and `map` into a snapshot image.
    pub(crate) fn to_image(&self, map: Map) -> SnapshotImage {
        let metadata = format::encode(self);
        SnapshotImage { map, metadata }
    }

    pub(crate) fn from_image(image: &SnapshotImage) -> Result<Self> {
        format::decode(&image.metadata)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }

    /// The name of this state's snapshot file. Later states sort after earlier ones.
    pub(crate) fn snapshot_name(&self) -> String {
        let (term, index) = self
            .applied
            .map_or((0, 0), |id| (id.leader_id.term, id.index));
        format!("snapshot-{term:020}-{index:020}")
    }

    pub(crate) fn apply(&mut self, map: &mut Map, entry: &Entry) -> Result<Outcome> {
        self.applied = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Blank => Ok(Outcome::Done),
            EntryPayload::Normal(command) => Ok(match command.decode()? {
                Proposal::Transaction(transaction) => Outcome::Transaction(map.apply(&transaction)),
                Proposal::Compact(revision) => {
                    map.compact(revision);
                    Outcome::Done
                }
            }),
            EntryPayload::Membership(membership) => {
                let current_nodes: BTreeSet<NodeId> =
                    membership.nodes().map(|(node, _)| *node).collect();
                let previous_nodes = self.membership.nodes().map(|(node, _)| *node);
                self.removed
                    .extend(previous_nodes.filter(|node| !current_nodes.contains(node)));
                self.membership = Membership::new(Some(entry.log_id), membership.clone());
                Ok(Outcome::Done)
            }
        }
    }
}

/// Reads and writes snapshot files.
#[derive(Clone)]
struct SnapshotStore {
    disk: Arc<dyn Disk>,
    keys: Arc<Keyring>,
    limits: Limits,
}

impl SnapshotStore {
    /// Writes a snapshot without blocking the async runtime.
    async fn write(&self, state: &State, image: SnapshotImage) -> Result<()> {
        let (snapshots, name) = (self.clone(), state.snapshot_name());
        run_blocking(move || snapshot::write(&*snapshots.disk, &snapshots.keys, &name, image)).await
    }

    async fn newest(&self) -> Result<Option<SnapshotImage>> {
        let snapshots = self.clone();
        let read = move || {
            let name = snapshot::newest(&*snapshots.disk)?;
            name.map(|name| {
                snapshot::read(&*snapshots.disk, &snapshots.keys, &name, snapshots.limits)
            })
            .transpose()
        };
        run_blocking(read).await
    }
}

/// Runs `work` on the blocking pool. A single-threaded runtime is a simulation and runs it inline, to stay
/// deterministic.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    use tokio::runtime::{Handle, RuntimeFlavor};
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => work(),
        _ => tokio::task::spawn_blocking(work)
            .await
            .unwrap_or_else(|error| Err(Error::internal(error.to_string()))),
    }
}

impl StateMachine {
    /// Creates an empty state machine that stores its snapshots on `disk`.
    pub(crate) fn new(disk: Arc<dyn Disk>, keys: Arc<Keyring>, limits: Limits) -> Self {
        Self {
            map: SharedMap::new(Map::new(limits)),
            state: Arc::default(),
            applied: watch_channel::Sender::new(0),
            pending: PendingProposals::default(),
            snapshots: SnapshotStore { disk, keys, limits },
        }
    }

    pub(crate) fn map(&self) -> &SharedMap {
        &self.map
    }

    pub(crate) fn state(&self) -> State {
        self.with_state(|state| state.clone())
    }

    /// Whether `node` has been removed from the cluster.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.with_state(|state| state.removed.contains(&node))
    }

    /// Subscribes to the index of the last applied entry.
    pub(crate) fn applied(&self) -> watch_channel::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits for the final outcome of a proposal that was sent to the leader of `term`.
    pub(crate) async fn resolve(&self, proposal: &TrackedProposal, term: u64) -> ProposalState {
        let mut applied = self.applied();
        loop {
            let last = self.with_state(|state| state.applied);
            let term_is_over = last.is_some_and(|id| id.leader_id.term > term);
            match proposal.state() {
                ProposalState::NotApplied if !term_is_over => {}
                progress => return progress,
            }
            let index = last.map_or(0, |id| id.index);
            if applied
                .wait_for(|applied_index| *applied_index > index)
                .await
                .is_err()
            {
                return ProposalState::Unknown;
            }
        }
    }

    fn with_state<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        f(&mut self.state.lock())
    }

    fn apply_batch(
        &self,
        batch: Vec<(Entry, Option<ApplyResponder<Types>>)>,
    ) -> Result<(), io::Error> {
        let Some((last, _)) = batch.last() else {
            return Ok(());
        };
        let last = last.log_id.index;
        let outcomes = self.map.write(|map| {
            self.with_state(|state| {
                let apply = |(entry, responder)| {
                    let outcome = state.apply(map, &entry)?;
                    self.pending.mark_applied(&entry, &outcome);
                    Ok((outcome, responder))
                };
                batch.into_iter().map(apply).collect::<Result<Vec<_>>>()
            })
        });
        let outcomes = outcomes.map_err(io::Error::other)?;
        self.applied.send_replace(last);
        for (outcome, responder) in outcomes {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotImage;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok(self.with_state(|state| (state.applied, state.membership.clone())))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        while let Some(entry) = entries.next().await {
            batch.push(entry?);
            if batch.len() == APPLY_BATCH_SIZE {
                self.apply_batch(std::mem::take(&mut batch))?;
            }
        }
        self.apply_batch(batch)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            map: self.map.read(Map::clone),
            state: self.state(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        image: SnapshotImage,
    ) -> Result<(), io::Error> {
        let install = async {
            let mut state = State::from_image(&image)?;
            state.applied = meta.last_log_id;
            state.membership = meta.last_membership.clone();
            if !self.snapshots.disk.list()?.contains(&state.snapshot_name()) {
                self.snapshots
                    .write(&state, state.to_image(image.map.clone()))
                    .await?;
            }
            self.pending.mark_unknown();
            let index = state.applied.map_or(0, |id| id.index);
            self.map.write(|map| {
                self.with_state(|current| *current = state);
                *map = image.map;
            });
            self.applied.send_replace(index);
            Ok::<_, Error>(())
        };
        install.await.map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let image = self.snapshots.newest().await.map_err(io::Error::other)?;
        let snapshot = image.map(|image| {
            let meta = State::from_image(&image)?.meta();
            Ok::<_, Error>(Snapshot {
                meta,
                snapshot: image,
            })
        });
        snapshot.transpose().map_err(io::Error::other)
    }
}

pub(crate) struct SnapshotBuilder {
    map: Map,
    state: State,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotImage;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let image = self.state.to_image(self.map.clone());
        let written = self.snapshots.write(&self.state, image.clone()).await;
        written.map_err(io::Error::other)?;
        Ok(Snapshot {
            meta: self.state.meta(),
            snapshot: image,
        })
    }
}
