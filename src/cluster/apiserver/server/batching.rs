//! Aligns the background traffic of a large cluster's nodes to a common tick.
//!
//! Lease renewals and Events that start together share their raft round trips and syncs. Changes that every
//! node watches share one message per node, instead of waking each node for each change.

use std::time::Duration;

use crate::auth::decision::Attributes;
use crate::server::state::State;
use orc_kube::user::User;

/// Adds to the time that a node takes to stop using a pod, for which a rolling update allows one second.
const TICK: Duration = Duration::from_millis(200);
/// The watches of about ten nodes. With fewer, the delay would save little.
const MIN_WATCHES: usize = 80;

/// Whether a request, or each event of a watch, may wait for the next tick.
pub(super) fn can_wait(user: &User, access: &Attributes) -> bool {
    user.node().is_some()
        && match (access.verb.as_str(), access.resource.as_str()) {
            ("patch", "leases") | ("create" | "patch", "events") => true,
            ("watch", "endpointslices" | "nodes") => access.fields.is_empty(),
            _ => false,
        }
}

/// Returns at once in a small cluster. Ticks follow the wall clock, so that managers tend to share them.
pub(super) async fn next_tick(state: &State) {
    if state.open_watches() >= MIN_WATCHES {
        let elapsed =
            Duration::from_nanos(state.now().nanos().unsigned_abs() % TICK.as_nanos() as u64);
        tokio::time::sleep(TICK.saturating_sub(elapsed)).await;
    }
}
