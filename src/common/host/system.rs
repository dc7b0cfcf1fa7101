//! Facts about one machine.

pub mod doctor;
pub mod proxy;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What machine and which orc this is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Info {
    /// Identifies the engine among others, as a UUID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The host name.
    pub name: String,
    /// orc's version.
    pub version: String,
    /// The kernel's release, such as `6.18.0`.
    pub kernel: String,
    /// The distribution's own name for itself, from os-release(5).
    pub operating_system: String,
    /// Docker's word for the processor: `x86_64`, `aarch64`.
    pub architecture: String,
    /// How many processors are on line.
    pub cpus: usize,
    /// Main memory.
    pub memory_bytes: u64,
    /// Whether limits are set through cgroup version 1 or 2.
    pub cgroup_version: u8,
    /// The log driver of containers that name none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub log_driver: String,
    /// Where images and volumes are kept.
    pub data_root: String,
    /// The daemon's proxies, with passwords masked.
    pub proxies: crate::system::proxy::Proxies,
    /// The volume plugins that have been activated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_plugins: Vec<String>,
    /// The directories with CDI specs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cdi_spec_dirs: Vec<String>,
    /// What confines containers besides seccomp: `apparmor`, `selinux` and `rootless`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub security: Vec<String>,
    /// The paths of the configured OCI runtimes, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub runtimes: BTreeMap<String, String>,
    /// Containers by state.
    pub running: usize,
    /// Frozen containers.
    pub paused: usize,
    /// Containers that are neither running nor paused.
    pub stopped: usize,
    /// Images.
    pub images: usize,
    /// What this machine lacks and what follows from it, one sentence each.
    pub warnings: Vec<String>,
    /// What it is running out of. The Docker API does not carry this.
    #[serde(skip)]
    pub pressure: Pressure,
    /// The size of the data root's file system. Only the node agent reads it, in process.
    #[serde(skip)]
    pub disk_bytes: u64,
}

/// The resources that a host is running out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Pressure {
    /// Available memory.
    pub memory: bool,
    /// Space or inodes in the data root.
    pub disk: bool,
    /// Process IDs.
    pub pids: bool,
    /// Inodes in the data root. It implies `disk`.
    pub inodes: bool,
    /// The available memory, if it could be read.
    pub free_memory_bytes: Option<u64>,
    /// The available space in the data root, if it could be read.
    pub free_disk_bytes: Option<u64>,
}

impl Pressure {
    /// With less available memory, a host is under pressure. It is the kubelet's default.
    pub const MIN_MEMORY_BYTES: u64 = 100 << 20;

    /// The same for a disk. The kubelet wants a tenth, which on a laptop is tens of gigabytes, so it is capped.
    pub fn min_disk_bytes(capacity: u64) -> u64 {
        (capacity / 10).min(1 << 30)
    }
}
