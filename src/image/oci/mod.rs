//! The OCI image formats, as checked types.

pub mod config;
pub mod digest;
pub(crate) mod go_json;
pub mod manifest;
pub mod platform;
pub mod reference;
