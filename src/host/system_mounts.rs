//! The mounts below `/proc`, `/sys` and `/dev` that a container gets without asking.

use serde::{Deserialize, Serialize};

/// Changes to the default system mounts of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SystemMounts {
    /// Replaces [`MASKED_PATHS`].
    pub masked_paths: Option<Vec<String>>,
    /// Replaces [`READONLY_PATHS`].
    pub readonly_paths: Option<Vec<String>>,
    /// Mounts `/sys/fs/cgroup` read-write.
    pub writable_cgroups: bool,
    /// Leaves out `/dev/shm`, as IPC mode `none` does.
    pub no_shm: bool,
}

impl SystemMounts {
    /// Whether nothing is changed.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What Docker and Podman hide, together. A `*` stands for the rest of a name.
pub const MASKED_PATHS: [&str; 15] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/dev/block",
    "/sys/devices/system/cpu/cpu*/thermal_throttle",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
    "/sys/fs/selinux",
];

/// What Docker and Podman make read-only besides `/sys`.
pub const READONLY_PATHS: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];
