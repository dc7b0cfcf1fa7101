//! The root file system that a step runs on.

pub(crate) mod layer_chain;
pub(crate) mod overlay;
pub(crate) mod work_dir;
