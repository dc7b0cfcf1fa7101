//! The OCI image formats, as checked types.

pub mod config;
pub mod emulation;
pub(crate) mod go_json;
pub mod manifest;
pub mod platform;
