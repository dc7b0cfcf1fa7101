//! Linux file system primitives: paths that cannot leave a root (`openat2`), and overlay mounts.

pub mod overlay;
pub mod root;
pub mod userns;
