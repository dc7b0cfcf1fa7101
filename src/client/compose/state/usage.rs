//! Who writes to the data of a project, as the nodes report it.

use orc_host::container::Mount;

/// A writable mount of a service, and what runs on its source now.
#[derive(Debug, Clone, PartialEq)]
pub struct Usage {
    /// The service in whose tasks `service` runs: itself, unless it is a sidecar.
    pub workload: String,
    pub service: String,
    pub image: String,
    pub mount: Mount,
    /// The source is a socket, a pipe or a device.
    pub is_special: bool,
    pub writers: Vec<Writer>,
}

/// A running replica, of any project, that can write to the source of a [`Usage`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Writer {
    /// Such as `container shop-db-1`.
    pub name: String,
    pub project: String,
    pub service: String,
    pub image: String,
    pub target: String,
    /// Its project comes from another directory, which still exists.
    pub has_own_directory: bool,
}
