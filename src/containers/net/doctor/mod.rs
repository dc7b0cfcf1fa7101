//! Checks of the host's networking, for `orc doctor`.

pub mod diagnose;
pub mod ping;
pub mod probe;
pub mod trace;
