//! Transfers images between registries and the local store.
//!
//! `resolve` finds the manifest and config for a name, `download` fetches one blob, `layer` unpacks it while
//! it downloads, and `pull` runs these for a whole image. `push` uploads an image, and `artifact` handles OCI
//! artifacts. Data already on disk is not transferred again, and an image becomes visible only when it is
//! complete.

pub mod artifact;
pub(crate) mod download;
pub mod flight;
pub mod layer;
pub mod pull;
pub mod push;
pub(crate) mod refetch;
pub mod relay;
pub mod resolve;
pub(crate) mod tail;
pub mod writeback;

#[cfg(test)]
mod tests;
