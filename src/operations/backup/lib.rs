//! Backups in restic's format: the daemon's side of [`orc_host::backup::Backups`].
//!
//! One daemon makes a whole backup. It finds the data (`inventory`), has each node take a snapshot (`live`), and
//! reads the changed files from there into the repository (`restic`). Workers therefore never see its credentials.
//!
//! ```ignore
//! let service = Service::new(daemon, sops_key);
//! tokio::spawn(service.clone().run_schedules());
//! ```

mod create;
mod deployments;
mod hooks;
mod inventory;
mod live;
mod policies;
mod progress;
mod release;
mod restic;
mod schedules;
mod secrets;
mod service;
mod store;
#[cfg(test)]
mod tests;
mod verification;

pub use service::Service;
