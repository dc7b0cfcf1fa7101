//! Places a pod with the volumes that it mounts.

pub mod claim_placement;
pub mod placement;
