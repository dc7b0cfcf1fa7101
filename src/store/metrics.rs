//! What a member of the store counts.

use orc_base::metrics::{Metric, Number, Times};

/// All of them.
pub static FIGURES: &[&dyn Metric] =
    &[&HAS_LEADER, &IS_LEADER, &TERM, &APPLIED, &PROPOSALS, &SYNCS];

static HAS_LEADER: Number = Number::gauge(
    "orc_store_has_leader",
    "Whether this store member knows of a raft leader (1) or not (0).",
);
static IS_LEADER: Number = Number::gauge(
    "orc_store_is_leader",
    "Whether this store member is the raft leader (1) or not (0).",
);
static TERM: Number = Number::gauge("orc_store_term", "Current raft term.");
static APPLIED: Number = Number::gauge(
    "orc_store_applied_index",
    "Index of the last raft log entry applied by this member.",
);
/// Changes that were put to the leader.
pub(crate) static PROPOSALS: Number = Number::counter(
    "orc_store_proposals_total",
    "Raft proposals submitted through this member, by result.",
);
/// Syncs of the log.
pub(crate) static SYNCS: Times = Times::new(
    "orc_store_fsync_duration_seconds",
    "Latency of raft log fsync calls, in seconds.",
);

/// Brings what a member knows of the cluster up to date.
pub(crate) fn note(status: &crate::Status) {
    let flag = |is: bool| f64::from(u8::from(is));
    HAS_LEADER.set("", flag(status.leader.is_some()));
    IS_LEADER.set("", flag(status.leader == Some(status.node)));
    TERM.set("", status.term as f64);
    APPLIED.set("", status.applied as f64);
}
