//! Implements [`Store`] on a raft cluster.
//!
//! Every member accepts reads and writes, and forwards them to the leader. A write is retried until the
//! request timeout if it did not reach a leader, or if a failed leader lost it (`pending.rs`).

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::RaftError;
use orc_base::task::Tasks;
use orc_base::{Error, Kind, Result};
use tokio::time::Instant;

use crate::Store;
use crate::disk::{Directory, Disk};
use crate::keys::{Keyring, SecretKey, finish_rotation};
use crate::metrics;
use crate::model::{
    CommitResult, Consistency, GetResult, IndexHint, Key, Listing, Range, Revision, Transaction,
};
use crate::raft::compaction::{expire_history, limit_log_size};
use crate::raft::leader::{ProposeResult, Raft, propose, read_index, stopped_error};
use crate::raft::log::{LogCache, LogStore};
use crate::raft::members::Status;
use crate::raft::message::{MemberChange, Request, Response};
use crate::raft::network::{AddressResolver, Network};
use crate::raft::options::{ClusterId, Options};
use crate::raft::pending::ProposalState;
use crate::raft::read_scope;
use crate::raft::reads::ReadIndexBatcher;
use crate::raft::receive::RpcHandler;
use crate::raft::recovery::{self, Backup, LogPosition};
use crate::raft::rpc::{RpcClient, unexpected_response};
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Address, Command, Outcome, Proposal, Tag, Types};
use crate::transport::{NodeId, Peer, Transport};
use crate::wal::Wal;
use crate::watch::Watch;
use crate::writer::Writer;

/// The delay before retrying when the leader is unknown.
const RETRY_INTERVAL: Duration = Duration::from_millis(15);
/// How long a deposed leader may take to respond after a new one is elected.
const OLD_LEADER_GRACE: Duration = Duration::from_millis(100);
/// There is no grace period beyond this time since the request was sent.
const OLD_LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stopping leader waits for its successor.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// One member of the replicated store. Clones refer to the same member.
#[derive(Clone)]
pub struct RaftStore(Arc<Inner>);

struct Inner {
    raft: Raft,
    log: LogStore,
    keys: Arc<Keyring>,
    state_machine: StateMachine,
    rpc: RpcClient,
    handler: RpcHandler,
    reads: ReadIndexBatcher,
    failure: crate::watch_channel::Receiver<Option<Error>>,
    options: Options,
    _tasks: Tasks,
}

impl std::fmt::Debug for RaftStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftStore")
            .field("node", &self.0.options.node)
            .finish_non_exhaustive()
    }
}

impl RaftStore {
    /// Opens the data directory. A new member waits for [`RaftStore::bootstrap`] or for a leader to add it.
    /// Fails with `Invalid` if the log or snapshot is corrupt, and `Conflict` if the directory is in use or
    /// belongs to another member.
    pub async fn open(options: Options, transport: Arc<dyn Transport>) -> Result<Self> {
        let disk = Directory::open_locked(&options.directory).await?;
        recovery::claim_directory(&options)?;
        let keyring_path = options.directory.join("keys");
        let keys = if disk.list()?.iter().any(|name| name.starts_with("log-")) {
            recovery::existing_keys(&options.directory, &options.key)?
        } else {
            Keyring::open(&keyring_path, &options.key)?
        };
        finish_rotation(&keyring_path, &options.key.read()?)?;
        Self::start(
            options,
            transport,
            Arc::new(disk),
            Arc::new(keys),
            Writer::spawn_thread,
        )
        .await
    }

    /// Starts a member on any [`Disk`].
    pub(crate) async fn start(
        options: Options,
        transport: Arc<dyn Transport>,
        disk: Arc<dyn Disk>,
        keys: Arc<Keyring>,
        writer: impl FnOnce(Wal) -> Result<Writer>,
    ) -> Result<Self> {
        let (wal, contents) = Wal::open(disk.clone(), keys.clone())?;
        let cache = LogCache::from_wal(&contents)?;
        let writer = writer(wal)?;
        let failure = writer.failure();
        let state_machine = StateMachine::new(disk, keys.clone(), options.limits);
        let rpc = RpcClient::new(transport, options.cluster);
        let config = options.config().validate();
        let config = config.map_err(|error| Error::invalid(error.to_string()))?;
        let log = LogStore::new(cache, writer);
        let resolver = AddressResolver::default();
        let raft = Raft::new(
            options.node,
            Arc::new(config),
            Network(rpc.clone(), resolver.clone()),
            log.clone(),
            state_machine.clone(),
        );
        let raft = raft
            .await
            .map_err(|error| Error::invalid(format!("cannot start this store member: {error}")))?;
        let metrics = raft.server_metrics();
        let _ = resolver.set(Box::new(move |node| {
            let metrics = metrics.borrow_watched();
            Some(metrics.membership_config.get_node(&node)?.0.clone())
        }));
        let identity = (options.node, options.cluster);
        let handler = RpcHandler::new(
            raft.clone(),
            state_machine.clone(),
            identity,
            options.limits,
        );
        let leader = LeaderClient {
            raft: raft.clone(),
            rpc: rpc.clone(),
            node: options.node,
        };
        let timeout = options.timing.request_timeout;
        let (reads, read_index_worker) = ReadIndexBatcher::new(move || {
            let leader = leader.clone();
            async move { leader.read_index(timeout).await }
        });
        let tasks = Tasks::default();
        tasks.spawn("store-reads", read_index_worker);
        let (max_bytes, age) = (options.max_log_bytes, options.history_age);
        tasks.supervise("store-log", {
            let (raft, log, state_machine) = (raft.clone(), log.clone(), state_machine.clone());
            move || limit_log_size(raft.clone(), log.clone(), state_machine.clone(), max_bytes)
        });
        tasks.supervise("store-history", {
            let (raft, state_machine) = (raft.clone(), state_machine.clone());
            move || expire_history(raft.clone(), state_machine.clone(), age)
        });
        Ok(Self(Arc::new(Inner {
            raft,
            log,
            keys,
            state_machine,
            rpc,
            handler,
            reads,
            failure,
            options,
            _tasks: tasks,
        })))
    }

    /// Initializes a new cluster with this member as its only voter. Fails with `Conflict` if it already
    /// belongs to a cluster.
    pub async fn bootstrap(&self) -> Result<()> {
        let options = &self.0.options;
        let members = BTreeMap::from([(options.node, Address(options.address.clone()))]);
        match self.0.raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(error)) => Err(Error::conflict(format!(
                "this member already belongs to a cluster: {error}"
            ))),
            Err(RaftError::Fatal(fatal)) => Err(stopped_error(fatal)),
        }
    }

    /// Handles a message from a member that the transport has authenticated, and returns the response.
    pub async fn receive(&self, from: NodeId, message: Bytes) -> Bytes {
        self.0.handler.receive(from, &message).await
    }

    /// This member's current view of the cluster.
    pub fn status(&self) -> Status {
        Status::from_metrics(&self.0.raft.metrics().borrow_watched())
    }

    /// Waits until the status satisfies `predicate`.
    pub async fn wait(&self, predicate: impl Fn(&Status) -> bool) -> Result<Status> {
        let mut metrics = self.0.raft.metrics();
        loop {
            let status = Status::from_metrics(&metrics.borrow_and_update());
            if predicate(&status) {
                return Ok(status);
            }
            metrics
                .changed()
                .await
                .map_err(|_| stopped_error("the store is closed"))?;
        }
    }

    /// Waits until the known leader satisfies `predicate`. Unlike [`RaftStore::wait`], writes do not wake it.
    pub async fn wait_for_leader(&self, predicate: impl Fn(Option<NodeId>) -> bool) -> Result<()> {
        let mut metrics = self.0.raft.server_metrics();
        while !predicate(metrics.borrow_and_update().current_leader) {
            metrics
                .changed()
                .await
                .map_err(|_| stopped_error("the store is closed"))?;
        }
        Ok(())
    }

    /// Waits until this member is the leader, or until it is not.
    pub async fn wait_for_leadership(&self, is_leader: bool) -> Result<()> {
        self.wait_for_leader(|leader| (leader == Some(self.0.options.node)) == is_leader)
            .await
    }

    /// Adds a non-voting member, or updates a member's address.
    pub async fn add_learner(&self, peer: Peer) -> Result<()> {
        self.change_membership(MemberChange::AddLearner {
            node: peer.node,
            address: peer.address,
        })
        .await
    }

    /// Promotes a learner to voter once it has caught up. Fails with `NotFound` if it is not a member, and
    /// `Timeout` if it does not catch up.
    pub async fn promote(&self, node: NodeId) -> Result<()> {
        self.change_membership(MemberChange::Promote(node)).await
    }

    /// Removes a member permanently. Members that have applied the removal reject its messages.
    pub async fn remove(&self, node: NodeId) -> Result<()> {
        self.change_membership(MemberChange::Remove(node)).await
    }

    async fn change_membership(&self, change: MemberChange) -> Result<()> {
        let leader = self.leader();
        let raft = &self.0.raft;
        let local = || crate::raft::members::change(raft, change.clone());
        let remote = || Request::Change(change.clone());
        match leader
            .call(
                local,
                remote,
                MEMBERSHIP_CHANGE_TIMEOUT + self.0.options.timing.request_timeout,
            )
            .await?
        {
            Response::Done => Ok(()),
            _ => Err(unexpected_response()),
        }
    }

    /// Takes a linearizable backup, to be encrypted with `key` (64 hexadecimal digits).
    /// [`restore`](crate::restore) needs the same key.
    pub async fn backup(&self, key: &str) -> Result<Backup> {
        self.read_barrier().await?;
        let map = self.0.state_machine.map().read(crate::map::Map::clone);
        Backup::new(self.0.state_machine.state().to_image(map), key)
    }

    /// Encrypts all later writes of this member with a new data key, and replaces its `current` key-encryption key.
    /// `commit` must store the new one atomically and durably; until it has, the store opens with the current one.
    /// Blocks, and must not be called concurrently.
    pub fn rotate_keys(
        &self,
        current: &SecretKey,
        commit: impl FnOnce(SecretKey) -> Result<()>,
    ) -> Result<()> {
        let keyring_path = self.0.options.directory.join("keys");
        self.0.keys.rotate(&keyring_path, current, commit)
    }

    pub fn cluster(&self) -> ClusterId {
        self.0.options.cluster
    }

    /// This member's log position, for comparing survivors after a loss of quorum.
    pub fn log_position(&self) -> LogPosition {
        let Options { node, cluster, .. } = &self.0.options;
        let state = self.0.state_machine.state();
        LogPosition::new(*node, cluster.to_string(), &state, &self.0.log.cache())
    }

    /// The SHA-256 of this member's entries, revision and history.
    pub fn checksum(&self) -> [u8; 32] {
        let map = self.0.state_machine.map().read(crate::map::Map::clone);
        crate::snapshot::checksum(&map)
    }

    /// Triggers a snapshot and log compaction in the background.
    pub async fn snapshot(&self) -> Result<()> {
        self.0
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(stopped_error)
    }

    /// Waits for a fatal error and returns it. The member must then be reopened, because the state of its
    /// disk is unknown.
    pub async fn wait_for_failure(&self) -> Error {
        let mut failure = self.0.failure.clone();
        let mut metrics = self.0.raft.metrics();
        let disk = async {
            match failure.wait_for(Option::is_some).await {
                Ok(error) => error.clone(),
                Err(_) => None,
            }
        };
        let raft = async {
            loop {
                let state = metrics.borrow_and_update().running_state.clone();
                if let Err(fatal) = state {
                    return stopped_error(fatal);
                }
                if metrics.changed().await.is_err() {
                    return stopped_error("the store is closed");
                }
            }
        };
        tokio::select! {
            biased;
            Some(error) = disk => error,
            error = raft => error,
        }
    }

    /// Shuts down. A leader first transfers leadership to another voter, if there is one.
    pub async fn stop(&self) -> Result<()> {
        let node = self.0.options.node;
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        if let Some(next) = successor(&metrics)
            && self.0.raft.trigger().transfer_leader(next).await.is_ok()
        {
            let transferred =
                self.wait(|status| status.leader.is_some_and(|leader| leader != node));
            let _ = tokio::time::timeout(LEADER_TRANSFER_TIMEOUT, transferred).await;
        }
        let stopped = self.0.raft.shutdown().await;
        // The caller may remove the directory next.
        self.0.log.close().await;
        stopped.map_err(|error| Error::internal(format!("stop the store: {error}")))
    }

    /// Describes the history and the entries, for test failure messages.
    #[cfg(test)]
    pub(crate) fn debug_summary(&self) -> String {
        self.0.state_machine.map().read(|map| {
            let entries = map
                .entries_after(None)
                .map(|e| format!("{}@{}", e.key, e.modified));
            let events = map
                .events_after(map.compacted_revision())
                .map(|event| match &**event {
                    crate::Event::Put { entry, .. } => {
                        format!("{}={:?}", entry.key, entry.value)
                    }
                    crate::Event::Removed { previous, .. } => format!("-{}", previous.key),
                });
            let changes: Vec<String> = events.collect();
            let entries: Vec<String> = entries.collect();
            format!(
                "{}..{} {changes:?} {}",
                map.compacted_revision(),
                map.revision(),
                entries.join(" ")
            )
        })
    }

    /// Shuts down without transferring leadership.
    #[cfg(test)]
    pub(crate) async fn abort(&self) {
        let _ = self.0.raft.shutdown().await;
    }

    fn leader(&self) -> LeaderClient {
        LeaderClient {
            raft: self.0.raft.clone(),
            rpc: self.0.rpc.clone(),
            node: self.0.options.node,
        }
    }

    /// Refreshes this member's Prometheus gauges.
    pub fn update_metrics(&self) {
        metrics::update(&self.status());
    }

    async fn propose(&self, proposal: &Proposal) -> Result<Outcome> {
        let outcome = self.propose_with_retry(proposal).await;
        let label = if outcome.is_ok() { "decided" } else { "failed" };
        metrics::PROPOSALS.with(&[("result", label)]).inc();
        outcome
    }

    async fn propose_with_retry(&self, proposal: &Proposal) -> Result<Outcome> {
        let command = Command::encode(proposal)?;
        let deadline = Instant::now() + self.0.options.timing.request_timeout;
        loop {
            let (tracked, term) = (self.0.state_machine.pending.track(), AtomicU64::new(0));
            let tagged = || {
                let tag = Tag {
                    request: tracked.id,
                    term: self.0.raft.metrics().borrow_watched().current_term,
                };
                term.store(tag.term, Ordering::Relaxed);
                command.tagged(tag)
            };
            let timeout_error = match self.submit(tagged).await {
                Err(error) if error.kind() == Kind::Timeout => error,
                outcome => return outcome,
            };
            tokio::select! {
                biased;
                progress = self.0.state_machine.resolve(&tracked, term.into_inner()) => match progress {
                    ProposalState::Applied(outcome) => return Ok(outcome),
                    ProposalState::NotApplied if Instant::now() < deadline => {}
                    ProposalState::NotApplied | ProposalState::Unknown => return Err(timeout_error),
                },
                error = self.wait_for_failure() => {
                    let error = error.within("the write may or may not have been committed");
                    return Err(error.with_kind(Kind::Timeout));
                }
                () = tokio::time::sleep_until(deadline) => return Err(timeout_error),
            }
        }
    }

    /// Sends a command to the leader. Fails with `Timeout` if the outcome is unknown.
    async fn submit(&self, command: impl Fn() -> Command) -> Result<Outcome> {
        let raft = &self.0.raft;
        let local = || {
            let command = command();
            async move {
                Ok(match propose(raft, command).await? {
                    ProposeResult::Committed(outcome, index) => Response::Committed(outcome, index),
                    ProposeResult::NotLeader(leader) => Response::NotLeader(leader),
                })
            }
        };
        let remote = || Request::Propose(command());
        let timeout = self.0.options.timing.request_timeout;
        match self.leader().call(local, remote, timeout).await? {
            Response::Committed(outcome, index) => {
                // Wait briefly for the entry to be applied locally, so that callers read their own writes
                // unless this member lags.
                let mut applied = self.0.state_machine.applied();
                let reached = applied.wait_for(|applied| *applied >= index);
                drop(tokio::time::timeout(self.0.options.timing.lease, reached).await);
                Ok(outcome)
            }
            _ => Err(unexpected_response()),
        }
    }

    /// Waits until every previously acknowledged write has been applied locally.
    async fn read_barrier(&self) -> Result<()> {
        let index = self.0.reads.index().await?;
        let mut applied = self.0.state_machine.applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        match tokio::time::timeout(self.0.options.timing.request_timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(stopped_error("the store is closed")),
            Err(_) => Err(Error::unavailable(
                "this store member is lagging behind the others",
            )),
        }
    }

    /// Waits until the consistency level is met. Returns the revision to read at, or `None` for the current
    /// one.
    async fn prepare_read(&self, read: Consistency) -> Result<Option<Revision>> {
        match read {
            Consistency::Local => Ok(None),
            Consistency::Latest => read_scope::catch_up(self.read_barrier())
                .await
                .map(|()| None),
            Consistency::AtLeast(revision) => {
                let reached = self.0.state_machine.map().wait_for_revision(revision);
                match tokio::time::timeout(self.0.options.timing.request_timeout, reached).await {
                    Ok(reached) => reached.map(|()| None),
                    Err(_) => Err(Error::timeout(format!(
                        "this store member has not reached revision {revision} yet"
                    ))),
                }
            }
            Consistency::Exactly(revision) => {
                // This member may lag behind a revision that is already committed.
                if self
                    .0
                    .state_machine
                    .map()
                    .read(|map| map.revision() < revision)
                {
                    self.read_barrier().await?;
                }
                Ok(Some(revision))
            }
        }
    }
}

/// Includes the time for a learner to catch up.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(65);

/// The other voter with the longest replicated log, if this member is the leader.
fn successor(metrics: &RaftMetrics<Types>) -> Option<NodeId> {
    let replication = metrics.replication.as_ref()?;
    let voters = metrics.membership_config.voter_ids();
    voters
        .filter(|voter| *voter != metrics.id)
        .max_by_key(|voter| replication.get(voter).copied().flatten().map(|id| id.index))
}

/// Routes requests to the current leader.
#[derive(Clone)]
struct LeaderClient {
    raft: Raft,
    rpc: RpcClient,
    node: NodeId,
}

impl LeaderClient {
    /// Runs `local` if this member is the leader, and otherwise sends `remote` to the leader, retrying until
    /// one responds. Fails with `Unavailable` if no leader was found in time and nothing was done, and
    /// `Timeout` if the outcome is unknown.
    async fn call<F: Future<Output = Result<Response>>>(
        &self,
        local: impl Fn() -> F,
        remote: impl Fn() -> Request,
        timeout: Duration,
    ) -> Result<Response> {
        let deadline = Instant::now() + timeout;
        let mut hint = None;
        let mut last_error = None;
        loop {
            self.ensure_running()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(self.no_leader_error(timeout, last_error.as_ref()));
            }
            let response = match self.current_leader(hint.take()) {
                None => Ok(Response::NotLeader(None)),
                Some(peer) if peer.node == self.node => {
                    let response = tokio::time::timeout(remaining, local()).await;
                    response.unwrap_or_else(|_| Err(unknown_outcome_error(timeout)))
                }
                Some(peer) => tokio::select! {
                    biased;
                    response = self.rpc.call(&peer, remote(), remaining) => response,
                    () = self.wait_until_replaced(peer.node) => Err(Error::timeout(
                        "the write may or may not have been committed: the leader changed",
                    )),
                },
            };
            match response {
                Ok(Response::NotLeader(leader)) => hint = leader,
                Err(error) if error.kind() == Kind::Unavailable => last_error = Some(error),
                response => return response,
            }
            if hint.is_none() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Completes shortly after another member replaces `old_leader`. Needed because a leader that lost power
    /// never responds.
    async fn wait_until_replaced(&self, old_leader: NodeId) {
        let deadline = Instant::now() + OLD_LEADER_TIMEOUT;
        let mut metrics = self.raft.server_metrics();
        drop(metrics.borrow_and_update());
        while metrics.changed().await.is_ok() {
            let leader = metrics.borrow_and_update().current_leader;
            if leader.is_some_and(|leader| leader != old_leader) {
                return tokio::time::sleep_until(deadline.min(Instant::now() + OLD_LEADER_GRACE))
                    .await;
            }
        }
        // This member has stopped, which the request itself reports.
        std::future::pending::<()>().await;
    }

    /// Gets the read index from the leader. This is idempotent, so timeouts are retried too.
    async fn read_index(&self, timeout: Duration) -> Result<u64> {
        let deadline = Instant::now() + timeout;
        loop {
            self.ensure_running()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            let attempt_timeout = remaining.min(timeout / 4).max(RETRY_INTERVAL);
            let response = self.call(
                || read_index(&self.raft),
                || Request::ReadIndex,
                attempt_timeout,
            );
            match response.await {
                Ok(Response::Index(index)) => return Ok(index),
                Ok(_) => return Err(unexpected_response()),
                Err(_) if remaining.is_zero() => return Err(self.no_leader_error(timeout, None)),
                Err(error) if matches!(error.kind(), Kind::Unavailable | Kind::Timeout) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Fails if raft has stopped, because this member would then never find a leader.
    fn ensure_running(&self) -> Result<()> {
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.map_err(stopped_error)
    }

    /// The hinted leader if there is one, otherwise the leader known to this member.
    fn current_leader(&self, hint: Option<NodeId>) -> Option<Peer> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let node = hint.or(metrics.current_leader)?;
        let address = metrics.membership_config.get_node(&node)?;
        Some(Peer {
            node,
            address: address.0.clone(),
        })
    }

    fn no_leader_error(&self, timeout: Duration, last_error: Option<&Error>) -> Error {
        let metrics = self.raft.metrics();
        let voters = metrics
            .borrow_watched()
            .membership_config
            .voter_ids()
            .count();
        let seconds = timeout.as_secs_f32();
        let text = match voters {
            0 => "this store member has not joined a cluster yet".to_owned(),
            _ => format!(
                "the cluster has had no leader for {seconds:.1}s: more than half of its {voters} managers must be running and able to reach each other; if they are lost, run `orc swarm recover`"
            ),
        };
        let error = match last_error {
            Some(last_error) => Error::unavailable(last_error.to_string()).within(text),
            None => Error::unavailable(text),
        };
        error.with_kind(Kind::Unavailable)
    }
}

fn unknown_outcome_error(timeout: Duration) -> Error {
    Error::timeout(format!(
        "the write may or may not have been committed: not confirmed by a quorum within {:.1}s",
        timeout.as_secs_f32()
    ))
}

#[async_trait]
impl Store for RaftStore {
    async fn get(&self, key: &Key, read: Consistency) -> Result<GetResult> {
        let at = self.prepare_read(read).await?;
        self.0.state_machine.map().read(|map| map.get(key, at))
    }

    async fn list(&self, range: &Range, read: Consistency) -> Result<Listing> {
        let at = self.prepare_read(read).await?;
        self.0.state_machine.map().list(range, at)
    }

    async fn commit(&self, transaction: Transaction) -> Result<CommitResult> {
        transaction.validate()?;
        read_scope::record_write();
        match self.propose(&Proposal::Transaction(transaction)).await? {
            Outcome::Transaction(result) => Ok(result),
            Outcome::Done => Err(unexpected_response()),
        }
    }

    async fn watch_hinted(
        &self,
        prefix: &str,
        hint: Option<IndexHint>,
        after: Revision,
    ) -> Result<Watch> {
        self.0.state_machine.map().watch(prefix, hint, after)
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.propose(&Proposal::Compact(revision)).await.map(|_| ())
    }
}
