//! Node-level duties of the agent: the heartbeat lease, status reporting, image garbage collection and
//! pressure eviction.

pub(crate) mod csi;
pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod pressure;
pub(crate) mod reclaim;
pub(crate) mod report;
pub(crate) mod status;
