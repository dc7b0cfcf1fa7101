//! The agent of a node: it makes the pods that are bound to its node run on the machine, and says what came of
//! it.
//!
//! ```text
//! cluster (pods, services) ─┐                ┌─▶ operations ─▶ machine
//!                           ├─▶ a worker ────┤
//! machine (events) ─────────┘   for each pod └─▶ status, events ─▶ cluster
//! ```
//!
//! All truth is in the cluster's objects and on the machine, under the labels of `marks`: an agent may be killed
//! at any time, and the next one takes over what runs without touching it. While the cluster cannot be reached,
//! pods go on as they were wanted last. `life` decides, `carry` does, `status` tells, `lower` translates.

mod attempt;
mod claims;
mod cluster;
mod eviction;
mod execute;
mod images;
mod known;
mod learn;
mod life;
mod lower;
mod machine;
mod mailbox;
pub(crate) mod marks;
mod node;
mod parts;
mod pods;
mod probe;
mod projected;
mod reject;
mod restart;
mod run;
mod shared;
mod sources;
mod statics;
mod status;
mod streams;
mod tell;
mod unit;
mod worker;

pub use execute::anonymous::are_kept as keeps_volumes;
pub use images::ledger::IMAGE_LEDGER;
pub use node::limits::NodeLimits;
pub use parts::{Manifests, Parts, Peers, Settings};
pub use run::Agent;
