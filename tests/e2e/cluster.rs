//! A cluster of three managers and two workers, and what its users do with it.
//!
//! Most tests share one and have a namespace each; `promises` breaks clusters of its own.

mod insight;
mod kubectl;
mod pods;
mod promises;
pub(super) mod stacks;
mod swarm;

use crate::support::cluster::Shared;

/// The one that nobody breaks.
static CLUSTER: Shared = Shared::new("cluster", 3, 2);
