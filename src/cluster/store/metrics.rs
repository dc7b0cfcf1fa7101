//! Prometheus metrics of a store member.

use orc_base::metrics::{Collector, Counter, Gauge, Histogram};

/// All metrics of this crate.
pub static METRICS: &[&dyn Collector] = &[
    &HAS_LEADER,
    &IS_LEADER,
    &TERM,
    &APPLIED,
    &PROPOSALS,
    &FSYNC_DURATION,
];

static HAS_LEADER: Gauge = Gauge::new(
    "orc_store_has_leader",
    "Whether this store member knows of a raft leader (1) or not (0).",
);
static IS_LEADER: Gauge = Gauge::new(
    "orc_store_is_leader",
    "Whether this store member is the raft leader (1) or not (0).",
);
static TERM: Gauge = Gauge::new("orc_store_term", "Current raft term.");
static APPLIED: Gauge = Gauge::new(
    "orc_store_applied_index",
    "Index of the last raft log entry applied by this member.",
);
pub(crate) static PROPOSALS: Counter = Counter::new(
    "orc_store_proposals_total",
    "Raft proposals submitted through this member, by result.",
);
pub(crate) static FSYNC_DURATION: Histogram = Histogram::seconds(
    "orc_store_fsync_duration_seconds",
    "Latency of raft log fsync calls, in seconds.",
);

/// Sets the gauges from the member's status.
pub(crate) fn update(status: &crate::Status) {
    HAS_LEADER.with(&[]).set(status.leader.is_some().into());
    IS_LEADER
        .with(&[])
        .set((status.leader == Some(status.node)).into());
    TERM.with(&[]).set(status.term as i64);
    APPLIED.with(&[]).set(status.applied as i64);
}
