//! What a node says of itself: that it is alive, what it has, and how it is.

pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod pressure;
pub(crate) mod reclaim;
pub(crate) mod report;
pub(crate) mod status;
