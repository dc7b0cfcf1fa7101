//! Unpacks layers and the archives of a build, with the reader and the limits of `orc-archive`.

pub mod build_input;
pub mod layer;
pub mod unpacker;

#[cfg(test)]
mod tests;
