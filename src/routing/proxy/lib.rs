//! The HTTP reverse proxy that serves routes. It runs in its own process.
//!
//! That process calls [`run`]. The daemon sends it route tables through a [`Control`]:
//!
//! ```ignore
//! let proxy = Control::new(run_directory.join("proxy.sock"));
//! for error in proxy.configure(&table).await?.port_errors {
//!     tracing::warn!(error);
//! }
//! ```
//!
//! Start reading at `process`, the main thread, which handles the daemon's commands and accepts connections.
//! Each `connection` then stays on one worker thread, where `decision` matches its requests against the
//! `table` and `forward` sends them to an `endpoint`.

mod access_log;
mod acme_alpn;
mod admission;
mod affinity;
mod attempt;
mod auth;
mod backend_tls;
mod client;
mod client_certificate;
mod compress;
mod connection;
mod control;
mod cors;
mod decision;
mod endpoint;
mod failover;
mod filters;
mod forward;
mod handler;
mod headers;
mod http1;
mod identity;
mod limit;
mod metrics;
mod mirror;
mod origin;
mod otlp;
mod password;
mod path;
mod pool;
mod ports;
mod privileges;
mod process;
mod protocol;
mod readings;
mod replay;
mod response;
mod route;
mod state;
mod table;
mod takeover;
mod tls;
mod trace;
mod upstream;
mod variables;
mod workers;

pub use crate::acme_alpn::alpn_challenge_name;
pub use crate::backend_tls::check_handshake;
pub use crate::control::Control;
pub use crate::ports::Options;
pub use crate::process::run;
pub use crate::route::check_route;
pub use crate::tls::{check_ca, check_certificate};

#[cfg(test)]
mod tests;
