//! The scheduler: picks a node for each pending pod, and explains why the other nodes do not fit.
//!
//! [`Assignments`] is the scheduler cache, which the caller keeps up to date from its watches. [`decide()`]
//! schedules a batch of pods into it, and [`unschedulable`] explains why a pod is unschedulable. There is no clock and
//! no I/O: the same cache, pods and seed give the same placements.
//!
//! [`volume`] and [`depends_on`] add the constraints that come from other objects. [`why`] implements `orc why`
//! for the client, and is the only module that reads the API.

mod assignments;
mod decide;
pub mod depends_on;
mod filter;
mod pod_counts;
mod pod_info;
mod predecessors;
pub mod preempt;
mod rejection;
mod resources;
mod score;
pub mod unschedulable;
pub mod volume;
pub mod why;

#[cfg(test)]
mod tests;

pub use assignments::Assignments;
pub use decide::{ChosenNode, Placement, decide};
pub use pod_info::PodInfo;
pub(crate) use rejection::CLAIM_PREFIX;
pub use rejection::Rejection;
pub use resources::Resources;

/// The `schedulerName` of the pods that orc schedules.
pub const SCHEDULER_NAME: &str = "default-scheduler";
