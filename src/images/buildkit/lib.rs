//! BuildKit's gRPC API on top of a [`Host`](orc_host::Host), for buildx and the clients that embed it.
//!
//! Start at [`Service`]. On `/grpc`, `Control.Solve` opens a job, waits for the client's `Return` and runs
//! the exporters; `LLBBridge.Solve` runs the Dockerfile build with orc's builder; and `Control.Status`
//! streams the progress. On `/session`, the daemon calls the client's FileSync, Secrets, SSH, Auth, Upload
//! and FileSend services.
//!
//! There is no LLB solver: the options of the Dockerfile frontend become a `BuildSpec`, and the builder calls
//! back into the session for the files and secrets that the Dockerfile needs. [`Mirrors`] gives orc's own client
//! such a session too, for its files and over HTTP.
//!
//! ```ignore
//! let buildkit = Some(Arc::new(orc_buildkit::Service::new(host.clone())) as _);
//! orc_docker_api::serve(listener, host, membership, Options { buildkit, ..options }, end).await?;
//! ```

mod cache;
mod client;
mod diagnostics;
mod exporters;
mod file_mode;
mod frontend;
mod gateway;
mod llb;
mod mirrors;
mod progress;
mod proto;
mod receive;
mod rendezvous;
mod send;
mod service;
mod solver;
#[cfg(test)]
mod tests;
mod tunnel;
mod worker;

pub use crate::mirrors::Mirrors;
pub use crate::service::Service;
