//! The configuration of a store member.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use orc_base::{Error, Result, id};
use serde::{Deserialize, Serialize};

use crate::keys::KeySource;
use crate::map::Limits;
use crate::transport::NodeId;

/// A unique cluster ID, written as 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    pub fn random() -> Self {
        Self(id::random_bytes())
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&id::hex(&self.0))
    }
}

impl FromStr for ClusterId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let is_hex = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
        match u128::from_str_radix(text, 16) {
            Ok(number) if is_hex => Ok(Self(number.to_be_bytes())),
            _ => Err(Error::invalid(
                "invalid cluster ID: expected 32 hexadecimal digits",
            )),
        }
    }
}

/// The configuration of one member.
#[derive(Debug, Clone)]
pub struct Options {
    /// This member's raft ID.
    pub node: NodeId,
    /// This member's address, in the transport's format.
    pub address: String,
    pub cluster: ClusterId,
    /// The data directory, which must not be shared. Created if missing.
    pub directory: PathBuf,
    /// The key that encrypts the data keys.
    pub key: KeySource,
    /// The history limits, which must be the same on every member.
    pub limits: Limits,
    /// The raft timers and the request timeout.
    pub timing: Timing,
    /// The number of log entries between snapshots.
    pub snapshot_threshold: u64,
    /// The number of entries kept in the log after a snapshot, for followers that lag slightly.
    pub trailing_logs: u64,
    /// The size at which the log is compacted, unless the state is larger.
    pub max_log_bytes: usize,
    /// How long changes stay available to watches, within `limits`.
    pub history_age: Duration,
}

impl Options {
    /// Creates options with the default settings.
    pub fn new(node: NodeId, cluster: ClusterId, directory: PathBuf) -> Self {
        Self {
            node,
            address: String::new(),
            cluster,
            key: KeySource::File(directory.with_extension("key")),
            directory,
            limits: Limits::default(),
            timing: Timing::default(),
            snapshot_threshold: 10_000,
            trailing_logs: 1_000,
            max_log_bytes: 16 << 20,
            history_age: Duration::from_secs(300),
        }
    }

    pub(crate) fn config(&self) -> Config {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let timing = &self.timing;
        Config {
            cluster_name: self.cluster.to_string(),
            heartbeat_interval: millis(timing.heartbeat),
            election_timeout_min: millis(timing.election),
            election_timeout_max: millis(timing.lease),
            install_snapshot_timeout: 600_000,
            max_payload_entries: 512,
            replication_lag_threshold: self.snapshot_threshold * 2,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_threshold),
            max_in_snapshot_log_to_keep: self.trailing_logs,
            purge_batch_size: (self.trailing_logs / 4).max(1),
            enable_pre_vote: Some(true),
            // A leader replicates entries before they are on its own disk. If it resumed leadership after a
            // crash that lost them, it would write different entries at the same index in the same term
            // (simulation seed 10).
            enable_leader_restore: Some(false),
            // A follower that was reverted to a VM snapshot is sent the entries again, as any new leader
            // would do.
            allow_log_reversion: Some(true),
            // A leader that can send but not receive releases its followers.
            quorum_loss_probe_interval: Some(2 * millis(timing.lease)),
            backoff: Some("20ms 50ms 100ms 100ms 100ms".to_owned()),
            ..Config::default()
        }
    }
}

/// The timers of a member. They must satisfy `heartbeat < election < lease`.
///
/// After a leader's last message, followers wait for `lease` plus a random time between `election` and
/// `lease`, and then start an election. With the defaults, failover takes at most 1 s, plus a few
/// milliseconds for the pre-vote and vote rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The leader's heartbeat interval. openraft also uses it as the heartbeat timeout, so it bounds the
    /// round-trip time between members.
    pub heartbeat: Duration,
    /// The minimum election timeout.
    pub election: Duration,
    /// How long followers consider the leader alive after its last message.
    pub lease: Duration,
    /// How long reads and writes wait for a leader and a quorum.
    pub request_timeout: Duration,
}

impl Timing {
    /// Validates the heartbeat interval and the leader lease, and derives the other timers from them.
    pub fn new(heartbeat: Duration, lease: Duration) -> Result<Self> {
        if heartbeat < Duration::from_millis(10)
            || lease > Duration::from_secs(60)
            || lease / 2 < heartbeat
        {
            return Err(Error::invalid(
                "the heartbeat interval must be at least 10ms, and the election timeout at least twice as long and at most 1m",
            ));
        }
        Ok(Self::derive(heartbeat, lease))
    }

    fn derive(heartbeat: Duration, lease: Duration) -> Self {
        Self {
            heartbeat,
            // openraft's timer may send a heartbeat a fifth of the interval late.
            election: (heartbeat * 13 / 10).max(lease / 2),
            lease,
            request_timeout: (lease * 4).max(Duration::from_secs(5)),
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::derive(Duration::from_millis(225), Duration::from_millis(500))
    }
}
