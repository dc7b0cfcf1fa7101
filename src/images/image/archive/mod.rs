//! Converts between images and tar archives: `import`, `commit`, `save`, `load` and volume backups.
//!
//! `layout` defines the file formats that `save` writes and `load` reads.

pub mod commit;
pub mod import;
pub(crate) mod layer_import;
pub mod layout;
pub mod load;
pub mod save;
pub mod volume;

#[cfg(test)]
mod tests;
