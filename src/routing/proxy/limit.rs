//! Rate limits. A token bucket is stored as the time at which it will be full again (GCRA).

use std::collections::HashMap;
use std::net::IpAddr;

use orc_host::ingress::table::RateLimit;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The limit on per-client buckets of a route that are not full. Further clients share one bucket.
pub(crate) const MAX_BUCKETS: usize = 16_384;

pub(crate) struct Limiter {
    epoch: Instant,
    buckets: Mutex<Buckets>,
}

/// The times at which the buckets are full, in seconds since `Limiter::epoch`.
#[derive(Default)]
struct Buckets {
    shared: f64,
    clients: HashMap<IpAddr, f64>,
}

impl Default for Limiter {
    fn default() -> Self {
        let (epoch, buckets) = (Instant::now(), Mutex::default());
        Self { epoch, buckets }
    }
}

impl Limiter {
    /// Takes a token, or returns the seconds until there is one.
    pub(crate) fn take(&self, limit: RateLimit, client: IpAddr, now: Instant) -> Result<(), u64> {
        let now = (now - self.epoch).as_secs_f64();
        let Buckets { shared, clients } = &mut *self.buckets.lock();
        let has_room = clients.len() < MAX_BUCKETS;
        let full_at = if limit.per_client && (has_room || clients.contains_key(&client)) {
            clients.entry(client).or_default()
        } else {
            shared
        };
        let burst = f64::from(limit.burst.max(1));
        // The upper bound matters after the rate has been raised.
        let missing = ((*full_at - now) * limit.rate).clamp(0.0, burst);
        let shortfall = missing + 1.0 - burst;
        // The margin absorbs rounding errors.
        let is_allowed = shortfall < 1e-3;
        *full_at = now + (missing + f64::from(is_allowed)) / limit.rate;
        if is_allowed {
            Ok(())
        } else {
            Err((shortfall / limit.rate).ceil() as u64)
        }
    }

    pub(crate) fn remove_full_buckets(&self, now: Instant) {
        let now = (now - self.epoch).as_secs_f64();
        let clients = &mut self.buckets.lock().clients;
        clients.retain(|_, full_at| *full_at > now);
        clients.shrink_to(clients.len() * 2);
    }
}
