//! The server behind `orc ui`: a client of the Docker and Kubernetes APIs that serves the page in `web/`.
//!
//! The page can only read through `read`, which hides secret values, and only write through `actions`
//! and `terminal`, which `--read-only` turns off. `guard` stands before all three.
//!
//! ```ignore
//! let dashboard = Dashboard::bind(client, options).await?;
//! println!("{}", dashboard.url());
//! dashboard.serve(session).await;
//! ```

mod actions;
mod backend;
mod browser;
mod guard;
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
