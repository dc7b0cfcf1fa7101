//! Commands for images and registries.

pub(crate) mod images;
pub(crate) mod login;
pub(crate) mod platform;
pub(crate) mod registry;
pub(crate) mod registry_auth;
pub(crate) mod transfer;
pub(crate) mod trust;
