//! The Docker Engine API server. Each request matches one entry of `routes` and is served by a
//! [`orc_host::Host`].
//!
//! `listen` accepts connections, and `dispatch` finds the route and turns errors into HTTP responses. `call`
//! holds a decoded request and `reply` builds responses. Most other modules hold the handlers of one group of
//! routes.

pub(crate) mod archive;
pub mod audit;
pub(crate) mod backups;
pub(crate) mod build_query;
pub(crate) mod buildkit;
pub(crate) mod builds;
pub(crate) mod call;
pub(crate) mod clusters;
pub(crate) mod containers;
pub(crate) mod debug;
pub(crate) mod disk;
pub(crate) mod dispatch;
pub(crate) mod execs;
pub(crate) mod forward;
pub(crate) mod health;
pub(crate) mod hijack;
pub(crate) mod images;
pub(crate) mod ingress;
pub(crate) mod jobs;
pub mod listen;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod output;
pub(crate) mod plugins;
pub(crate) mod query;
pub(crate) mod registries;
pub(crate) mod reply;
pub(crate) mod resolver;
pub(crate) mod route;
pub mod routes;
pub mod scoped;
pub(crate) mod services;
pub(crate) mod snapshots;
pub(crate) mod sources;
pub mod standalone;
pub(crate) mod stats;
pub(crate) mod storage;
pub(crate) mod system;
pub(crate) mod task_networks;
mod tasks;
pub(crate) mod telemetry;
pub(crate) mod transfers;
mod twin_volumes;
pub(crate) mod volumes;
pub(crate) mod websocket;
