//! The operations of a host: one trait per subject, and [`Host`] for all of them.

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
/// `container`, `network`, `volume` and `image` arguments named `name` take what people type: a full
/// name, a full id, or an unambiguous prefix of an id. Every method is safe to call again after a
/// failure. Errors carry the [`orc_base::Kind`] that the caller acts on: `NotFound`, `Conflict`,
/// `Invalid`, `Unsupported`, `Unchanged` (start of a running, stop of a stopped container).
pub trait Host:
    Containers + Execs + Files + Images + Networks + Registries + Sandboxes + System + Volumes
{
}

impl<T: Containers + Execs + Files + Images + Networks + Registries + Sandboxes + System + Volumes>
    Host for T
{
}
