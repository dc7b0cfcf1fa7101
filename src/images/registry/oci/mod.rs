//! Validated types for the OCI image formats.

pub mod config;
pub mod emulation;
pub(crate) mod go_json;
pub mod manifest;
pub mod platform;
