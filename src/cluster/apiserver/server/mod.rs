//! The Kubernetes API over HTTP, as used by kubectl and the client libraries.
//!
//! Start at [`service`], which handles one request from start to finish, and [`listen`], the TLS listener.
//!
//! - Parsing and encoding: `request` (paths), `negotiate` and `options` (headers and queries), `body` and
//!   `response`.
//! - Discovery: `resources` and `discovery`.
//! - Authorization: `authorize`.
//! - Handlers: `verbs`, `watch`, `reviews` and `streams`, which share `state`.
//!
//! Storage semantics are left to [`orc_kube::Objects`].

pub mod audit;
pub mod audit_log;
mod authorize;
mod batching;
mod encoding;
mod impersonation;
pub mod kubeconfig;
pub mod kubelet;
pub mod listen;
mod negotiate;
mod response;
pub mod service;
pub mod session;
pub mod state;
pub mod streams;
mod watch;

mod body;
mod discovery;
mod duplicates;
mod handshake;
mod identity;
mod options;
mod paths;
mod proxy;
mod request;
mod resources;
mod reviews;
mod tables;
mod upgrade;
mod usage;
mod verbs;
