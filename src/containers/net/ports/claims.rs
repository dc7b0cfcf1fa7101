//! Lets another part of the daemon listen on host ports only as long as no container or service wants them.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a claimed port counts as taken while its container starts.
const CLAIM_TIME: Duration = Duration::from_secs(10);

/// Closes its listeners on these TCP ports.
pub type ReleasePorts =
    Box<dyn Fn(BTreeSet<u16>) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// The TCP ports of the host that starting containers and the cluster's services want.
#[derive(Default)]
pub struct PortClaims {
    release: OnceLock<ReleasePorts>,
    recent: Mutex<BTreeMap<u16, Instant>>,
    node_ports: Mutex<BTreeSet<u16>>,
}

impl PortClaims {
    /// Has `release` called before any port is published. Only the first call has an effect.
    pub fn on_claim(&self, release: ReleasePorts) {
        let _ = self.release.set(release);
    }

    /// Frees these ports for a container that is about to start.
    pub async fn claim(&self, ports: BTreeSet<u16>) {
        if let Some(release) = self.release.get() {
            let now = Instant::now();
            (self.recent.lock()).extend(ports.iter().map(|port| (*port, now)));
            release(ports).await;
        }
    }

    pub(crate) async fn set_node_ports(&self, ports: BTreeSet<u16>) {
        let previous = std::mem::replace(&mut *self.node_ports.lock(), ports.clone());
        self.claim(&ports - &previous).await;
    }

    pub(crate) fn current(&self) -> BTreeSet<u16> {
        let mut all = self.node_ports.lock().clone();
        let mut recent = self.recent.lock();
        recent.retain(|_, since| since.elapsed() < CLAIM_TIME);
        all.extend(recent.keys());
        all
    }
}
