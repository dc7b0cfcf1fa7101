//! The operations of a host: one trait for each kind of object, and [`Host`], which combines them.

mod containers;
mod execs;
mod files;
mod images;
mod networks;
mod registries;
mod sandboxes;
mod system;
mod volumes;

pub use containers::Containers;
pub use execs::Execs;
pub use files::Files;
pub use images::Images;
pub use networks::Networks;
pub use registries::Registries;
pub use sandboxes::Sandboxes;
pub use system::System;
pub use volumes::Volumes;

/// A host that runs containers.
///
/// A `name` argument for a container, network, volume or image accepts a full name, a full ID, or an
/// unambiguous ID prefix. Every method is safe to retry after a failure. Errors carry an [`orc_base::Kind`]
/// for the caller to act on: `NotFound`, `Conflict`, `Invalid`, `Unsupported`, or `Unchanged` (starting a
/// running container or stopping a stopped one).
pub trait Host:
    Containers + Execs + Files + Images + Networks + Registries + Sandboxes + System + Volumes
{
}

impl<T: Containers + Execs + Files + Images + Networks + Registries + Sandboxes + System + Volumes>
    Host for T
{
}
