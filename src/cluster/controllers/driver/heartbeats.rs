//! Decides when each node's grace period starts, so that an overloaded cluster does not mark live nodes as down.
//!
//! Normally it starts at the node's last heartbeat. It starts later while the heartbeats of several nodes are
//! delayed, and starts again when the leader itself has stalled.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::heartbeat::{MAX_MISSED_HEARTBEATS, NODE_LEASE_NAMESPACE};
use orc_reconcile::reference::Kind;
use serde_json::Value;

/// The upper limit of the extended tolerance, in grace periods: 40 s by default.
const MAX_GRACE_PERIODS: u32 = 5;
/// The half-life of a recorded delay, in grace periods: about 2 minutes by default.
const HALF_LIFE: u32 = 16;

/// Whether an object is a node's Lease with a changed renewal time. The time itself is not used, because the
/// node's clock is not trusted.
pub(super) fn is_renewal(cache: &Cache, kind: Kind, object: &Value) -> bool {
    if kind != Kind::of::<Lease>() || object["metadata"]["namespace"] != NODE_LEASE_NAMESPACE {
        return false;
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let before = cache.leases.get(NODE_LEASE_NAMESPACE, name);
    let before = before.and_then(|lease| lease.spec.as_ref()?.renew_time.clone());
    let before = before.map(|time| serde_json::json!(time));
    before.as_ref() != Some(&object["spec"]["renewTime"])
}

/// A long interval between two heartbeats, and when it ended.
#[derive(Clone, Copy)]
struct Delay(Duration, Time);

/// Maintains [`Cache::heartbeats`].
pub(super) struct Heartbeats {
    grace: Duration,
    /// The last renewal by node. A new leader starts with none, so an election does not count as a delay.
    renewals: HashMap<String, Time>,
    last_renewal: Time,
    /// The longest recent delay, and its node.
    longest: (String, Delay),
    /// The longest recent delay that two nodes both had. One slow node is no evidence of an overloaded
    /// cluster.
    shared: Delay,
}

impl Heartbeats {
    pub(super) fn new(grace: Duration, now: Time) -> Self {
        let none = Delay(Duration::ZERO, now);
        Self {
            grace,
            renewals: HashMap::new(),
            last_renewal: now,
            longest: (String::new(), none),
            shared: none,
        }
    }

    /// Starts the grace period of a node that is new or has renewed its lease.
    pub(super) fn observe(&mut self, cache: &mut Cache, change: &Change, renewed: bool, now: Time) {
        let name = &change.target.name;
        if renewed {
            self.check_stall(cache, now);
            self.last_renewal = now;
            if change.before.is_some()
                && let Some(previous) = self.renewals.insert(name.clone(), now)
            {
                self.record(name, now.since(previous), now);
            }
        } else if change.target.kind != Kind::of::<Node>() || cache.heartbeats.contains_key(name) {
            return;
        }
        cache.heartbeats.insert(name.clone(), self.grace_start(now));
    }

    /// Restarts all grace periods if no lease at all has been renewed. The leader renews one too, so either
    /// it or the store has stalled.
    pub(super) fn check_stall(&mut self, cache: &mut Cache, now: Time) {
        // After a shorter stall, a live node is still in time.
        if now.since(self.last_renewal) >= self.grace / 2 {
            let start = self.grace_start(now);
            cache
                .heartbeats
                .values_mut()
                .for_each(|heartbeat| *heartbeat = start);
            self.last_renewal = now;
        }
    }

    fn record(&mut self, node: &str, interval: Duration, now: Time) {
        // A shorter interval missed no heartbeat, and a longer one was an outage.
        if !(self.grace / MAX_MISSED_HEARTBEATS * 2..self.tolerance(now)).contains(&interval) {
            return;
        }
        let longest = self.decayed(self.longest.1, now);
        if self.longest.0 != node {
            let shared = self.decayed(self.shared, now);
            self.shared = Delay(interval.min(longest).max(shared), now);
        }
        if interval > longest {
            self.longest = (node.to_owned(), Delay(interval, now));
        }
    }

    fn decayed(&self, Delay(length, at): Delay, now: Time) -> Duration {
        let half_lives = now.since(at).div_duration_f64(self.grace * HALF_LIFE);
        length.mul_f64(0.5_f64.powf(half_lives))
    }

    /// How long a node may currently go without a heartbeat.
    fn tolerance(&self, now: Time) -> Duration {
        (self.decayed(self.shared, now) * MAX_MISSED_HEARTBEATS)
            .clamp(self.grace, self.grace * MAX_GRACE_PERIODS)
    }

    fn grace_start(&self, now: Time) -> Time {
        now.plus(self.tolerance(now).saturating_sub(self.grace))
    }
}
