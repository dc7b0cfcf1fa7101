//! Idle detection for scale-to-zero: tracks when a service last received a request.

use std::time::Duration;

use orc_base::Time;
use orc_host::ingress::traffic::UpstreamTraffic;

/// Tracks the request counters of a service's upstreams across all nodes.
#[derive(Debug, Clone, Copy)]
pub struct Activity {
    requests: u64,
    last_active: Time,
    /// Whether the proxy is holding a request until the service has a ready replica.
    pub has_waiting_requests: bool,
}

impl Activity {
    /// Counts the service as active at `now`.
    pub fn new(now: Time) -> Self {
        Self {
            requests: 0,
            last_active: now,
            has_waiting_requests: false,
        }
    }

    /// Records the current counters and returns how long the service has been idle. A service without ready
    /// replicas is never idle, because it may be starting.
    pub fn observe<'a>(
        &mut self,
        traffic: impl Iterator<Item = &'a UpstreamTraffic>,
        is_ready: bool,
        now: Time,
    ) -> Duration {
        let (mut requests, mut is_active) = (0, !is_ready);
        self.has_waiting_requests = false;
        for upstream in traffic {
            requests += upstream.requests;
            is_active |= upstream.active > 0;
            self.has_waiting_requests |= upstream.waiting > 0;
        }
        if is_active || requests != self.requests {
            (self.requests, self.last_active) = (requests, now);
        }
        now.since(self.last_active)
    }
}

#[test]
fn open_stream_or_slow_start_is_not_idle() {
    let mut activity = Activity::new(Time::EPOCH);
    for (second, requests, active, is_ready, idle) in [
        (5, 0, 0, true, 5),
        (6, 1, 0, true, 0),
        (9, 1, 0, true, 3),
        (20, 1, 1, true, 0),
        (30, 1, 0, false, 0),
        (31, 1, 0, true, 1),
    ] {
        let traffic = UpstreamTraffic {
            requests,
            active,
            ..UpstreamTraffic::default()
        };
        let found = activity.observe([&traffic].into_iter(), is_ready, Time::from_secs(second));
        assert_eq!(found.as_secs(), idle, "at {second}");
    }
}
