//! The replicas of a service: load balancing across them, and the counters that the daemon uses for
//! autoscaling and canary analysis.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize};
use std::time::Duration;

use orc_host::ingress::table::Breaker;
use orc_host::ingress::traffic::UpstreamTraffic;
use tokio::time::Instant;

use crate::backend_tls::Connector;
use crate::endpoint::{Endpoint, Lease};

/// The limit on requests that wait for one upstream. Further requests get 503.
pub(crate) const MAX_WAITING: u32 = 1024;
/// How long other endpoints are preferred to one that failed to connect.
const UNREACHABLE_COOLDOWN: Duration = Duration::from_secs(3);
/// How long waiting requests skip an endpoint after one of them failed to connect to it.
const WAITING_COOLDOWN: Duration = Duration::from_millis(2);

pub(crate) struct Upstream {
    pub(crate) name: String,
    pub(crate) endpoints: Vec<Arc<Endpoint>>,
    pub(crate) tls: Option<Arc<Connector>>,
    pub(crate) h2c: bool,
    pub(crate) wait: Duration,
    pub(crate) counters: Arc<Counters>,
}

/// Preserved across table changes.
#[derive(Default)]
pub(crate) struct Counters {
    successes: AtomicU64,
    errors: AtomicU64,
    active: AtomicU32,
    waiting: AtomicU32,
    /// The round-robin position.
    next: AtomicUsize,
}

/// A request's position among the endpoints of an upstream.
#[derive(Default)]
pub(crate) struct Cursor {
    /// The index after the endpoint of the previous attempt.
    pub(crate) next: Option<usize>,
    pub(crate) excluded: Vec<SocketAddr>,
}

impl Upstream {
    /// Picks an endpoint by round robin. Only a request's first attempt advances the shared position, so that
    /// retries do not skew it.
    pub(crate) fn pick(
        &self,
        cursor: &mut Cursor,
        breaker: Option<Breaker>,
        is_waiting: bool,
        now: Instant,
        is_allowed: impl Fn(SocketAddr) -> bool,
    ) -> Option<Lease> {
        let count = self.endpoints.len();
        let is_first = cursor.next.is_none() && count > 1;
        let advance = |steps| {
            if is_first {
                self.counters.next.fetch_add(steps, Relaxed)
            } else {
                0
            }
        };
        let start = cursor.next.unwrap_or_else(|| advance(1));
        let last_resort = if is_waiting {
            WAITING_COOLDOWN
        } else {
            Duration::ZERO
        };
        for avoid in [UNREACHABLE_COOLDOWN, last_resort] {
            for skipped in 0..count {
                let index = (start + skipped) % count;
                let endpoint = &self.endpoints[index];
                if !cursor.excluded.contains(&endpoint.address)
                    && is_allowed(endpoint.address)
                    && let Some(lease) = endpoint.lease(breaker, avoid, now)
                {
                    if skipped > 0 {
                        // Otherwise this endpoint would also get the share of the skipped ones.
                        advance(skipped);
                    }
                    cursor.next = Some(index + 1);
                    return Some(lease);
                }
            }
        }
        None
    }
}

impl Counters {
    pub(crate) fn record(&self, has_failed: bool) {
        let counter = if has_failed {
            &self.errors
        } else {
            &self.successes
        };
        counter.fetch_add(1, SeqCst);
    }

    pub(crate) fn traffic(&self) -> UpstreamTraffic {
        // Read in this order, so that a request that finishes concurrently is either active or counted.
        let (active, waiting) = (self.active.load(SeqCst), self.waiting.load(SeqCst));
        let errors = self.errors.load(SeqCst);
        let requests = errors + self.successes.load(SeqCst);
        UpstreamTraffic {
            requests,
            errors,
            active,
            waiting,
        }
    }
}

/// Counts a request as active until it is dropped.
pub(crate) struct ActiveRequest {
    pub(crate) upstream: Arc<Upstream>,
    is_waiting: bool,
}

impl ActiveRequest {
    pub(crate) fn new(upstream: Arc<Upstream>) -> Self {
        upstream.counters.active.fetch_add(1, SeqCst);
        Self {
            upstream,
            is_waiting: false,
        }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns `false` if too many requests are already waiting.
    pub(crate) fn begin_waiting(&mut self) -> bool {
        let add = |count| (count < MAX_WAITING).then_some(count + 1);
        self.is_waiting = self.is_waiting
            || self
                .upstream
                .counters
                .waiting
                .try_update(SeqCst, SeqCst, add)
                .is_ok();
        self.is_waiting
    }

    pub(crate) fn end_waiting(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            self.upstream.counters.waiting.fetch_sub(1, SeqCst);
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.end_waiting();
        self.upstream.counters.active.fetch_sub(1, SeqCst);
    }
}
