//! The default mounts under `/proc`, `/sys` and `/dev` of every container.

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
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The paths that Docker and Podman mask, except Podman's `/sys/dev/block`, which `lsblk` needs.
/// A `*` matches the rest of a name.
pub const MASKED_PATHS: [&str; 14] = [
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
    "/sys/devices/system/cpu/cpu*/thermal_throttle",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
    "/sys/fs/selinux",
];

/// The paths that Docker and Podman make read-only, in addition to `/sys`.
pub const READONLY_PATHS: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];
