//! The server behind `orc ui`: a client of the Docker and Kubernetes APIs that serves the web app in `web/`.
//!
//! The web app reads only through `read`, which redacts secret values, and writes only through `actions` and
//! `terminal`, which `--read-only` disables. `auth` authenticates requests to all three. Start reading at
//! [`Dashboard`], then `routes`.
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
mod projection;
mod projects;
mod read;
mod reply;
mod routes;
mod server;
mod terminal;
mod websocket;

pub use backend::Options;
pub use server::Dashboard;
