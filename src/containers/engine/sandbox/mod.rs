//! Sandboxes: the namespaces that the containers of a pod share.

pub(crate) mod host_path;
pub(crate) mod namespaces;
pub(crate) mod pause;
pub(crate) mod sandboxes;
