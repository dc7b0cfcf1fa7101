//! The cluster's controllers and scheduler, and the agent that runs pods on each node.
//!
//! - A [`control::Controller`] is a pure function from the cached API objects ([`cache::Cache`]) and the time
//!   to a list of operations. [`sched`] assigns pods to nodes.
//! - The [`driver`] runs on the leader. It watches the API, calls the controllers and the scheduler, and
//!   executes their operations.
//! - The [`agent::Agent`] is the equivalent of the kubelet: it runs the pods that are bound to its node and
//!   reports their status.
//!
//! The API objects and the containers on the nodes are the only authoritative state, so any of these
//! components may be killed at any point. Start with [`control`] for the control plane and with [`agent`] for
//! the node.

pub mod agent;
pub mod autoscale;
pub mod cache;
pub mod control;
mod depends_on;
pub mod driver;
mod events;
pub mod images;
pub mod in_use;
mod informer;
#[cfg(feature = "ingress")]
pub mod ingress;
mod label_index;
pub mod metrics;
pub mod network;
mod object;
pub mod operation;
pub mod reference;
pub mod sched;
pub mod swarm;
pub mod volume;
pub mod why;
mod write;

#[cfg(test)]
mod tests;
