//! The inputs that a shim inherits from the launcher.

use std::os::fd::OwnedFd;

use crate::cgroup::Layout;
use crate::seccomp::Filter;

/// State that all shims share. It is computed once and inherited through fork.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) layout: Layout,
    pub(crate) filter: Filter,
}

/// The descriptors of one start request.
#[derive(Debug)]
pub(crate) struct Task {
    /// A sealed memfd that holds the request.
    pub(crate) request: OwnedFd,
    /// The socket to the daemon that is waiting for the start.
    pub(crate) control: OwnedFd,
    /// For an exec, a pidfd of the container's first process. For a container, its gate, if any.
    pub(crate) extra: Option<OwnedFd>,
}
