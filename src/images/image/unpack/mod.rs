//! Unpacks layers and build archives, using the reader and limits of `orc-archive`.

pub mod build_input;
pub mod layer;
pub mod unpacker;

#[cfg(test)]
mod tests;
