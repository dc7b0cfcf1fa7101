//! Has the client send a project's files to the daemon or the nodes that run it.
//!
//! [`prepare`] changes nothing on the server. It rewrites the project's relative bind mounts: a read-only
//! source becomes a content-addressed image, and a writable source becomes a volume.
//!
//! ```ignore
//! let transfer = files::prepare(world, &mut project, &up, &inventory, Location::Cluster).await?;
//! transfer.upload(world).await?;
//! transfer.create_volumes(world).await?; // after the other target's writers have stopped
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

pub(crate) use cleanup::{collect_on_cluster, collect_on_host};
pub(crate) use deploy::{prepare_for_host, preview, record_locations, warn_about_unsent_changes};

pub(crate) use plan::prepare;
pub(crate) use transfer::Transfer;
