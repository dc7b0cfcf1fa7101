//! The server behind `orc ui`: a client of the Docker and Kubernetes APIs that serves the web app in `web/`.
//!
//! The web app reads only through `read`, in which `hide` moves what may be secret to the `vault`. It gets a value
//! from there only on request, and writes only through `actions` and `terminal`; `--read-only` disables all three.
//! `auth` authenticates every request. Start reading at [`Dashboard`], then `routes`.
//!
//! ```ignore
//! let dashboard = Dashboard::bind(client, options).await?;
//! println!("{}", dashboard.url());
//! dashboard.serve(session).await;
//! ```

mod actions;
mod auth;
mod backend;
mod backups;
mod browser;
mod hide;
mod holdings;
mod projection;
mod projects;
mod read;
mod reply;
mod routes;
mod server;
mod terminal;
mod vault;
mod websocket;

pub use backend::Options;
pub use projects::Connect;
pub use server::Dashboard;
