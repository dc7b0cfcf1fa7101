//! Linux primitives for container file systems: [`root`] resolves paths that cannot escape a directory
//! (`openat2`), [`overlay`] creates overlayfs mounts, and [`userns`] handles user namespaces and ID maps.

pub mod kernel;
pub mod lease;
pub mod overlay;
pub mod root;
pub mod userns;
