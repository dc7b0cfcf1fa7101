//! The container addresses that relays forward to, shared between their tasks.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

/// In the order in which they are tried.
#[derive(Debug, Default)]
pub(super) struct Targets {
    addresses: RwLock<Vec<IpAddr>>,
    pub(super) is_restricted: AtomicBool,
}

impl Targets {
    pub(super) fn list(&self) -> Vec<IpAddr> {
        self.addresses.read().clone()
    }

    pub(super) fn set(&self, targets: Vec<IpAddr>) {
        *self.addresses.write() = targets;
    }

    /// A rootless daemon also relays IPv4, for which there is no other way in.
    pub(super) fn serves(&self, client: IpAddr) -> bool {
        client.is_ipv4() || client.is_loopback() || !self.is_restricted.load(Ordering::Relaxed)
    }
}
