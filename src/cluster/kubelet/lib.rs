//! The node agent, orc's kubelet: runs the pods that are bound to its node and reports their status.
//!
//! ```text
//! API (pods, services) ─┐                  ┌─▶ operations ─▶ engine
//!                       ├─▶ one worker ────┤
//! engine (events) ──────┘   per pod        └─▶ status, events ─▶ API
//! ```
//!
//! All authoritative state is in the API objects and in the labels of the engine's containers. The agent may
//! be killed at any time, and its successor adopts the running containers without restarting them. While the
//! API is unreachable, pods keep running with their last known spec.
//!
//! `lifecycle` decides what to do, `execute` does it, `status` computes the pod status, and `translate`
//! converts pods to engine specs.

mod admission;
mod allocations;
mod api_watch;
mod attempt;
mod claims;
mod config;
mod dependencies;
mod desired;
mod engine_state;
mod engine_watch;
mod eviction;
mod execute;
#[cfg(test)]
#[path = "../../../tests/fixtures/mod.rs"]
#[expect(clippy::disallowed_methods, reason = "extracts fixtures with tar")]
mod fixtures;
mod images;
mod lifecycle;
mod mailbox;
pub mod metrics;
mod naming;
mod node;
mod pod_events;
mod pod_state;
mod pod_workers;
mod probe;
mod projected;
mod reject;
mod resizer;
mod restart;
mod run;
mod shared;
mod snapshot;
mod sources;
mod statics;
mod status;
mod status_delay;
mod streams;
mod transitions;
mod translate;
mod worker;

pub use config::{AgentDeps, MachineInfo, Manifests, NodeServices, Peers, Settings};
pub use execute::anonymous_volumes::outlive_container as keeps_volumes;
pub use images::ledger::IMAGE_LEDGER;
pub use node::limits::NodeLimits;
pub use run::Agent;
pub use snapshot::{PodSnapshot, ProbeCounts, VolumeLocation};
pub use translate::devices::DeviceShare;
