//! The scheduler: picks a node for each pending pod, and explains why the other nodes do not fit.
//!
//! [`Assignments`] is the scheduler cache, which the caller keeps up to date from its watches. [`decide()`]
//! schedules a batch of pods into it, and [`why`] explains why a pod is unschedulable. There is no clock and
//! no I/O: the same cache, pods and seed give the same placements.

mod assignments;
mod decide;
mod filter;
mod pod_counts;
mod pod_info;
mod predecessors;
pub(crate) mod predicates;
pub(crate) mod preempt;
mod rejection;
mod resources;
mod score;
pub mod why;

pub use assignments::Assignments;
pub use decide::{ChosenNode, Placement, decide};
pub use pod_info::PodInfo;
pub(crate) use rejection::CLAIM_PREFIX;
pub use rejection::Rejection;
pub use resources::Resources;
