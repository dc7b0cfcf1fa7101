//! Documents that are made from a project: `config`, `publish` and `generate`.

pub mod explain;
pub mod generate;
pub mod pins;
pub mod publish;
pub mod render;
pub mod variables;
