//! Generates documents for the `config`, `publish` and `generate` commands.

pub mod config;
pub(crate) mod encode;
pub mod explain;
pub mod generate;
pub mod pins;
pub mod publish;
pub mod render;
pub(crate) mod structs;
pub mod variables;
