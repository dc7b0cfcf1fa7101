//! BuildKit's gRPC API on top of a [`Host`](orc_host::Host), for buildx and the clients that embed it.
//!
//! ```text
//! /grpc     client ── Control.Solve ───▶ opens a job, waits for Return, runs the exporters
//!           client ── LLBBridge.Solve ─▶ runs the Dockerfile build with orc's builder
//!           client ── Control.Status ──▶ streams the progress
//! /session  client ◀─ FileSync, Secrets, SSH, Auth, Upload, FileSend
//! ```
//!
//! There is no LLB solver: the options of the Dockerfile frontend become a `BuildSpec`, and the builder
//! calls back into the session for what the Dockerfile needs.
//!
//! ```ignore
//! let buildkit = Some(Arc::new(orc_buildkit::Service::new(host.clone())) as _);
//! orc_docker::serve(listener, host, membership, Options { buildkit, ..options }, end).await?;
//! ```

mod cache;
mod client;
mod diagnostics;
mod exporters;
mod file_mode;
mod frontend;
mod gateway;
mod grpc;
mod llb;
mod progress;
mod proto;
mod receive;
mod registry;
mod send;
mod service;
mod solver;
#[cfg(test)]
mod tests;
mod tunnel;
mod worker;

pub use crate::service::Service;
