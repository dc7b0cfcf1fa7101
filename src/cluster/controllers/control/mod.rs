//! The controllers. Each reconciles one object at a time and returns the operations that it needs.
//!
//! A [`Controller`] is a pure function from the cache and the time to a [`Decision`]. It keeps no state, so
//! it may be called at any time, repeatedly, or by another process after a crash. The driver decides when to
//! call it.

pub mod attachment;
pub mod autoscaled;
pub mod binding;
pub mod crd;
pub mod cron_job;
pub mod daemon_set;
pub mod deployment;
pub mod disruption;
pub(crate) mod failover;
pub mod garbage_collector;
pub mod job;
pub mod load_balancer;
pub mod mirroring;
pub mod namespace;
pub mod node;
pub mod path_nodes;
pub mod pod_claims;
pub mod pod_gc;
pub mod policy_peers;
pub mod relocation;
pub mod replica_set;
pub mod role_aggregation;
pub mod routed;
pub mod service;
pub mod stack;
pub mod stateful_set;
pub mod update;
pub mod volume;

mod kept_layers;
mod notice;
mod ownership;
pub(crate) mod replacement;
mod revisions;
mod rollout;
mod workload;

use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::operation::Decision;
use orc_reconcile::reference::Ref;

/// A stateless reconciler.
pub trait Controller: Send + Sync {
    /// The name used as field manager for its writes, and as the source of its Events.
    fn name(&self) -> &'static str;

    /// The objects to reconcile after this change.
    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref>;

    /// Reconciles an object, which may no longer exist.
    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision;
}
