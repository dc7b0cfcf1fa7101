//! The container addresses that relays forward to, shared between their tasks.

use std::net::IpAddr;

use parking_lot::RwLock;

/// In the order in which they are tried.
#[derive(Debug, Default)]
pub(super) struct Targets(RwLock<Vec<IpAddr>>);

impl Targets {
    pub(super) fn list(&self) -> Vec<IpAddr> {
        self.0.read().clone()
    }

    pub(super) fn set(&self, targets: Vec<IpAddr>) {
        *self.0.write() = targets;
    }
}
