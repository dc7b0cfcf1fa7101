//! Aligns the background traffic of a large cluster's nodes to a common tick.
//!
//! Lease renewals and Events that start together share their raft round trips and syncs. Changes that every
//! node watches share one message per node, instead of waking each node for each change.

use std::time::Duration;

use crate::auth::decision::Attributes;
use crate::server::state::State;
use orc_kube::user::User;

const TICK: Duration = Duration::from_millis(200);
/// The most ticks that a watch waits. A terminating pod waits for the nodes' watches, so it stops that much later.
const MAX_WATCH_TICKS: usize = 5;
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

/// Delays a request. Returns at once in a small cluster.
pub(super) async fn delay_request(state: &State) {
    wait(state, 1).await;
}

/// Delays the events of a watch. The interval grows with the number of watches, so that the rate of messages does not.
pub(super) async fn delay_events(state: &State) {
    wait(state, MAX_WATCH_TICKS).await;
}

async fn wait(state: &State, max_ticks: usize) {
    let now = Duration::from_nanos(state.now().nanos().unsigned_abs());
    if let Some(delay) = delay(now, state.open_watches(), max_ticks) {
        tokio::time::sleep(delay).await;
    }
}

/// Ticks follow the wall clock, so that managers tend to share them.
fn delay(now: Duration, watches: usize, max_ticks: usize) -> Option<Duration> {
    let interval = TICK * (watches / MIN_WATCHES).min(max_ticks) as u32;
    let elapsed = now.as_nanos().checked_rem(interval.as_nanos())?;
    Some(interval - Duration::from_nanos(elapsed as u64))
}

#[test]
fn the_interval_grows_with_the_watches_up_to_a_limit() {
    let now = Duration::from_millis(60_050);
    for (watches, max_ticks, expected) in [
        (79, MAX_WATCH_TICKS, None),
        (80, MAX_WATCH_TICKS, Some(150)),
        (300, MAX_WATCH_TICKS, Some(550)),
        (9000, MAX_WATCH_TICKS, Some(950)),
        (9000, 1, Some(150)),
    ] {
        let expected = expected.map(Duration::from_millis);
        assert_eq!(delay(now, watches, max_ticks), expected, "{watches}");
    }
}
