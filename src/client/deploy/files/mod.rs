//! Sends a project's files to the daemon or the nodes that run it.
//!
//! [`prepare`] changes nothing on the server. It rewrites the project's relative bind mounts: a read-only
//! source becomes a content-addressed image, and a writable source becomes a volume.
//!
//! ```ignore
//! let transfer = files::prepare(connection, &mut project, &up, &inventory, Location::Cluster).await?;
//! transfer.upload(connection).await?;
//! transfer.create_volumes(connection).await?; // after the other target's writers have stopped
//! ```

mod checkouts;
mod cleanup;
mod deploy;
pub(crate) mod manifest;
pub(crate) mod mounts;
pub(crate) mod names;
mod placement;
mod plan;
mod recorded;
pub(crate) mod secrets;
pub(crate) mod server;
pub(crate) mod ties;
pub(crate) mod transfer;

pub use cleanup::collect_garbage;
pub(crate) use deploy::{
    prepare_for_host, record_locations, warn_about_unsent_changes, watch_rules,
};
pub(crate) use plan::is_database;
pub use plan::prepare;
pub use transfer::Transfer;
