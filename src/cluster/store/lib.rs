//! The cluster's replicated key-value store. As in etcd, every change has a revision. Values are opaque
//! bytes.
//!
//! Start with the [`Store`] trait: reads at a revision, transactions with preconditions, and watches. [`Map`]
//! defines these semantics without any I/O, and every implementation wraps one. [`RaftStore`] replicates the
//! map with openraft over a [`Transport`], and persists it in an encrypted write-ahead log and snapshots.

mod disk;
mod durable;
mod frame;
mod history;
mod index;
mod keys;
#[cfg(any(test, feature = "fake"))]
mod loopback;
mod map;
#[cfg(any(test, feature = "fake"))]
mod memory;
pub mod metrics;
mod model;
mod raft;
#[cfg(test)]
mod sim;
mod snapshot;
mod transport;
mod waiters;
mod wal;
mod watch;
mod watch_channel;
mod writer;

#[cfg(any(test, feature = "fake"))]
pub mod contract;

use async_trait::async_trait;
use orc_base::Result;

pub use keys::{KeySource, SecretKey};
#[cfg(any(test, feature = "fake"))]
pub use loopback::Loopback;
pub use map::{Limits, Map};
#[cfg(any(test, feature = "fake"))]
pub use memory::MemoryStore;
pub use model::{
    Change, CommitResult, Consistency, Entry, Event, GetResult, Index, IndexHint, Key, Listing,
    Precondition, Range, Revision, Transaction, Update,
};
#[cfg(feature = "fuzz")]
pub use raft::fuzz::fuzz;
pub use raft::{
    Backup, ClusterId, LogPosition, Member, Options, RaftStore, RecoveryReport, Role, Status,
    Survivor, Timing, recover, restore, share_read_index, verify,
};
pub use transport::{MAX_MESSAGE_BYTES, NodeId, Peer, Transport};
pub use watch::Watch;

/// A revisioned key-value store for concurrent use.
///
/// An acknowledged change is visible to every later [`Consistency::Latest`] on any member of the cluster.
#[async_trait]
pub trait Store: Send + Sync {
    /// Reads one key. Fails with `Expired` if the requested revision has been compacted, `Invalid` if it is
    /// in the future, and `Unavailable` if the latest revision cannot be confirmed.
    async fn get(&self, key: &Key, read: Consistency) -> Result<GetResult>;

    /// Lists a range in key order, at a single revision. Fails like [`Store::get`].
    async fn list(&self, range: &Range, read: Consistency) -> Result<Listing>;

    /// Applies a transaction atomically. Fails with `Invalid` if [`Transaction::validate`] rejects it,
    /// `Unavailable` if there is no leader and nothing was written, and `Timeout` if the outcome is unknown.
    async fn commit(&self, transaction: Transaction) -> Result<CommitResult>;

    /// Streams all changes under `prefix` after revision `after`, in order and without gaps. An error ends
    /// the stream. It is `Expired` if the required history has been compacted, either at the start or because
    /// the reader fell behind.
    async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch> {
        self.watch_hinted(prefix, None, after).await
    }

    /// Like [`Store::watch`], but may omit a change if the entry matches the hint neither before nor after
    /// it.
    async fn watch_hinted(
        &self,
        prefix: &str,
        hint: Option<IndexHint>,
        after: Revision,
    ) -> Result<Watch>;

    /// Discards the history up to and including `revision`. Current values are kept.
    async fn compact(&self, revision: Revision) -> Result<()>;
}
