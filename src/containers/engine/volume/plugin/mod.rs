//! Volumes of plugins that speak Docker's `VolumeDriver` protocol on a Unix socket.

mod client;
mod discovery;
pub(crate) mod volumes;
