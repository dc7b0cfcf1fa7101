//! Provides the images of pods: from the local engine, from another node, or from a registry.
//!
//! `source` decides where to pull from, `credentials` finds the registry credentials, and `pull` does the
//! transfer. `ledger` records the images that the cluster pulled, and `gc` removes them.

pub(crate) mod credentials;
mod fan_out;
pub(crate) mod gc;
pub(crate) mod ledger;
pub(crate) mod mounted;
pub(crate) mod pull;
pub(crate) mod source;
