//! Operations on a project's images and on registries.

pub mod bake;
pub mod outdated;
pub mod pin;
pub mod publish;
pub mod transfer;
