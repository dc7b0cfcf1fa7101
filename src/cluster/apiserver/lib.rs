//! The Kubernetes API server: storage of objects, authentication, HTTP handlers and the cluster port.
//!
//! [`LocalObjects`] implements `orc_kube::Objects` on an `orc_store::Store`, with admission, patches and
//! server-side apply. [`server`] serves it over HTTP, and [`port`] dispatches the TLS connections of
//! the cluster port by ALPN: the API, raft, joins and calls between nodes.
//!
//! ```ignore
//! let objects = LocalObjects::new(store, clock, Settings::default());
//! let pod = objects.get(&Target::new(&kinds::POD, "default", "web")).await?;
//! ```

pub mod aggregation;
pub mod announce;
pub mod auth;
pub mod bootstrap;
mod cel;
pub mod certificates;
pub mod config;
mod custom;
pub mod event_ttl;
mod fields;
mod formats;
mod frame;
mod go_regex;
pub mod join;
mod keys;
mod local;
pub mod membership;
pub mod metrics;
pub mod node_rpc;
pub mod openapi;
mod outbound;
mod patch;
pub mod port;
pub mod protobuf;
pub mod raft_transport;
mod scale;
pub mod server;
mod table;
pub mod token_secrets;
mod warnings;

pub use local::{LocalObjects, Settings};
