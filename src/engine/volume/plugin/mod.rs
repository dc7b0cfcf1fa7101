//! Volumes of plugins that speak Docker's `VolumeDriver` protocol on a Unix socket.

mod client;
mod discovery;
mod name_locks;
pub(crate) mod volumes;
