//! Images between registries and this machine.
//!
//! `resolve` goes from a name to the one manifest and config that fit, `download` fetches one blob,
//! `layer` unpacks it on its way, `pull` runs these for a whole image; `push` is the way back. What is
//! on disk already is not moved again, and an image becomes visible only after all of it is here.
//! `artifact` is for what is no image.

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
