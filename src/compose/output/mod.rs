//! Documents that are made from a project: `config`, `publish` and `generate`.

pub mod config;
pub(crate) mod encode;
pub mod explain;
pub mod generate;
pub mod pins;
pub mod publish;
pub mod render;
pub(crate) mod structs;
pub mod variables;
