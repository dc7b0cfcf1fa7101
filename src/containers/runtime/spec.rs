//! The specs of a container and of an exec.
//!
//! A spec is complete: the runtime applies no defaults and looks nothing up, so the same spec always gives
//! the same container. Host paths are trusted and absolute. Container paths are strings that are only ever
//! resolved inside the container's root.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::{Id, Time};
use orc_host::container::system_mounts::{MASKED_PATHS, READONLY_PATHS};
pub use orc_host::container::{Resources, Submounts, Ulimit};
use orc_linux::userns::IdMaps;
use serde::{Deserialize, Serialize};

use crate::isolation::capability::Set;
use crate::process::process_limits::ProcessLimits;
pub use crate::spec::collector::{Collector, Endpoint, Protocol, SyslogFormat, Tls};
pub use crate::spec::hook::{Hook, HookStage, Hooks};

mod collector;
mod hook;
pub(crate) mod validate;

/// The default size of `/dev/shm`.
pub const SHM_BYTES: u64 = 64 << 20;

/// The major and minor number of each device path in [`Resources::block_io`].
pub type BlockDevices = BTreeMap<String, (u32, u32)>;

/// One container, ready to start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// The container's ID, which identifies its shim in messages and in the process list.
    pub id: Id,
    /// The host name, when the UTS namespace is new.
    pub hostname: String,
    /// The NIS domain name, when the UTS namespace is new.
    pub domainname: Option<String>,
    /// The layers of the root file system.
    pub rootfs: Rootfs,
    /// Mounts in addition to `/proc`, `/sys` and `/dev`.
    pub mounts: Vec<Mount>,
    /// Additional flags for some of `mounts`.
    pub mount_flags: Vec<MountFlags>,
    /// OCI lifecycle hooks.
    pub hooks: Option<Hooks>,
    /// Which namespaces are new, the host's, or another container's.
    pub namespaces: Namespaces,
    pub process: ProcessSpec,
    /// Limits on memory, CPU and PIDs.
    pub resources: Resources,
    /// The devices that `resources` refers to.
    pub block_devices: BlockDevices,
    /// The cgroup path in each hierarchy, such as `/orc/<id>`. It must be under the cgroup parent of the
    /// [`Runtime`](crate::Runtime).
    pub cgroup: String,
    /// Device nodes in addition to the default set. They are created in `/dev` and allowed by the device
    /// filter.
    pub devices: Vec<Device>,
    /// Device rules beyond those of `devices`, without nodes.
    pub device_rules: Vec<DeviceRule>,
    /// Namespaced sysctls, in dotted notation.
    pub sysctls: BTreeMap<String, String>,
    /// Paths that are masked so that they cannot be read. One component may end in `*`.
    pub masked_paths: Vec<String>,
    /// Paths that are remounted read-only.
    pub readonly_paths: Vec<String>,
    /// Whether `/sys/fs/cgroup` is writable without `privileged`.
    pub writable_cgroups: bool,
    /// Whether the container may create child cgroups, without being able to raise its own limits. systemd
    /// needs this.
    pub delegates_cgroup: bool,
    /// The SELinux context of the file systems that are created for the container.
    pub mount_label: Option<String>,
    /// An external OCI runtime to use instead of the built-in one.
    pub runtime: Option<OciRuntime>,
    /// Allows all devices, and makes `/sys` and the cgroups writable. The caller sets capabilities, seccomp
    /// and masked paths separately.
    pub privileged: bool,
    /// Whether a built-in init forwards signals and reaps orphans. Without `args` it runs alone as a pause
    /// process, keeping a new PID namespace alive until it is killed.
    pub init: bool,
    /// A user to add to the root's `/etc/passwd` and `/etc/group`, unless they have its IDs.
    pub account: Option<Account>,
    /// The size of `/dev/shm`. If 0, it is not mounted.
    pub shm_bytes: u64,
    pub stdio: Stdio,
    /// Where the shim stores the container's output.
    pub log: Option<LogSpec>,
    /// A collector that the output is shipped to.
    pub collector: Option<Collector>,
    /// The directory for the shim's socket and the exit status. It must exist and be exclusive to this
    /// container.
    pub state_dir: PathBuf,
}

impl ContainerSpec {
    /// A spec with new namespaces and the default confinement, and without mounts, limits or a log.
    pub fn new(
        id: Id,
        rootfs: Rootfs,
        process: ProcessSpec,
        cgroup: String,
        state_dir: PathBuf,
    ) -> Self {
        Self {
            hostname: id.short().into(),
            id,
            domainname: None,
            rootfs,
            mounts: Vec::new(),
            mount_flags: Vec::new(),
            hooks: None,
            namespaces: Namespaces::default(),
            process,
            resources: Resources::default(),
            block_devices: BlockDevices::new(),
            cgroup,
            devices: Vec::new(),
            device_rules: Vec::new(),
            sysctls: BTreeMap::new(),
            masked_paths: MASKED_PATHS.map(String::from).into(),
            readonly_paths: READONLY_PATHS.map(String::from).into(),
            writable_cgroups: false,
            delegates_cgroup: false,
            mount_label: None,
            runtime: None,
            privileged: false,
            init: false,
            account: None,
            shm_bytes: SHM_BYTES,
            stdio: Stdio::default(),
            log: None,
            collector: None,
            state_dir,
        }
    }

    /// Makes the container [privileged](Self::privileged), with no masked or read-only paths.
    pub fn make_privileged(&mut self) {
        self.privileged = true;
        self.masked_paths.clear();
        self.readonly_paths.clear();
    }
}

/// A user and its group, by their IDs in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
}

/// An overlayfs root file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rootfs {
    /// Read-only layers, topmost first.
    pub lowers: Vec<PathBuf>,
    /// The writable layer.
    pub upper: PathBuf,
    /// overlayfs' scratch space: an empty directory on the file system of `upper`.
    pub work: PathBuf,
    /// Whether the root is mounted read-only.
    pub readonly: bool,
    /// Makes `fsync` a no-op. For a layer that is discarded after a power loss, or that no process writes to.
    pub volatile: bool,
}

/// A mount in the container. A missing `target` is created inside the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mount {
    /// A bind mount of a host file or directory.
    Bind {
        /// An absolute path on the host; must exist.
        source: PathBuf,
        target: String,
        readonly: bool,
        /// How mounts under `source` are treated.
        submounts: Submounts,
        /// The mount propagation mode.
        propagation: Propagation,
    },
    /// A bind mount of a subpath of a host directory. It is resolved in the container's mount namespace, and
    /// cannot escape the directory.
    #[serde(rename = "Within")]
    Subpath {
        /// An absolute path on the host; must exist.
        directory: PathBuf,
        /// The path to mount, relative to `directory`.
        subpath: String,
        target: String,
        readonly: bool,
    },
    /// A file or directory from another mount namespace with its submounts, such as the `/dev/shm` of another
    /// container.
    #[serde(rename = "Joined")]
    FromNamespace {
        /// The path of the namespace: `/proc/PID/ns/mnt`.
        namespace: PathBuf,
        /// An absolute path in that namespace.
        path: String,
        target: String,
    },
    /// A second root file system with its own mounts, and with the container's `/proc` and `/dev`. Those of
    /// `mounts` that fail are left out with a warning: they may be the reason that it is being examined.
    Root {
        rootfs: Rootfs,
        /// Their targets are resolved inside `rootfs`.
        mounts: Vec<Mount>,
        target: String,
    },
    /// A read-only mount of an image's layers, or of a subpath in them.
    Layers {
        /// Topmost first.
        lowers: Vec<PathBuf>,
        /// A file or directory to mount instead of the whole image, resolved inside the image.
        subpath: Option<String>,
        target: String,
    },
    /// A private, read-only copy of a small file on a tmpfs, recreated at each start.
    Copy {
        /// An absolute path on the host.
        source: PathBuf,
        target: String,
        uid: u32,
        gid: u32,
        mode: u32,
    },
    /// An in-memory file system.
    Tmpfs {
        target: String,
        /// The size limit. The kernel's default is half of the host's memory.
        size_bytes: Option<u64>,
        /// Permission bits of its root directory. Defaults to those of the image's directory, or else 1777.
        mode: Option<u32>,
        /// Owner of its root directory.
        uid: Option<u32>,
        /// Group of its root directory.
        gid: Option<u32>,
        readonly: bool,
        /// If false, mounted `noexec`.
        exec: bool,
        /// Further mount(8) options, such as `suid`, `noatime` and `nr_inodes=1k`, in order.
        options: Vec<String>,
    },
}

impl Mount {
    /// The mount point in the container.
    pub fn target(&self) -> &str {
        match self {
            Self::Bind { target, .. }
            | Self::Subpath { target, .. }
            | Self::FromNamespace { target, .. }
            | Self::Root { target, .. }
            | Self::Layers { target, .. }
            | Self::Copy { target, .. }
            | Self::Tmpfs { target, .. } => target,
        }
    }
}

/// Restrictions that are added to a mount; see mount(8).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MountFlags {
    /// The mount's target.
    pub target: String,
    /// Ignore set-user-ID bits and file capabilities.
    pub nosuid: bool,
    /// Do not open device nodes.
    pub nodev: bool,
    /// Do not execute programs.
    pub noexec: bool,
}

/// The propagation mode of a bind mount (mount_namespaces(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Propagation {
    /// No propagation.
    #[default]
    Private,
    /// From the host to the container.
    Slave,
    /// In both directions.
    Shared,
}

/// How a container gets one of its namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Namespace {
    /// A new one for this container.
    New,
    /// The daemon's namespace.
    Host,
    /// An existing namespace, by the path of a bind mount or `/proc/PID/ns/…`.
    Path(PathBuf),
}

/// The namespaces of a container; its mount namespace is always new.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespaces {
    /// A new network namespace has only a loopback interface.
    pub net: Namespace,
    /// System V IPC and POSIX message queues.
    pub ipc: Namespace,
    pub uts: Namespace,
    pub pid: Namespace,
    pub cgroup: Namespace,
}

impl Default for Namespaces {
    /// All namespaces are new.
    fn default() -> Self {
        Self {
            net: Namespace::New,
            ipc: Namespace::New,
            uts: Namespace::New,
            pid: Namespace::New,
            cgroup: Namespace::New,
        }
    }
}

/// A process to run and its confinement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProcessSpec {
    /// The command and its arguments. The command is looked up in the container's `PATH`.
    pub args: Vec<String>,
    /// `NAME=value` entries; `HOME` is added from the image's `/etc/passwd` when missing.
    pub env: Vec<String>,
    /// The working directory, created if missing. Empty means `/`.
    pub cwd: String,
    /// `user[:group]` by name or ID, as in Docker's `USER`, resolved inside the root. Empty means root.
    pub user: String,
    /// Supplementary groups by name or ID (`group_add`).
    pub groups: Vec<String>,
    /// Whether the user gets its groups from `/etc/group`. By default it does unless `user` names a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_groups: Option<bool>,
    /// The capabilities of a root user. Any other user starts with none.
    pub capabilities: Set,
    /// Whether set-user-ID bits and file capabilities are ignored.
    pub no_new_privs: bool,
    /// The seccomp profile.
    pub seccomp: Seccomp,
    /// The ulimits and OOM score.
    pub limits: ProcessLimits,
    /// Additional isolation from the host, which is the same for all processes of a container.
    pub isolation: Isolation,
}

/// A user namespace, security labels and a limited view of `/proc`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Isolation {
    /// The user namespace, if it is not the daemon's.
    pub users: Option<UserNamespace>,
    /// The name of a loaded AppArmor profile.
    pub apparmor: Option<String>,
    /// An SELinux context.
    pub selinux: Option<String>,
    /// The container's state directory, if `/proc` and the CPU affinity should reflect its limits.
    pub proc_limits: Option<PathBuf>,
}

/// An existing user namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserNamespace {
    /// The path of the namespace file.
    pub path: PathBuf,
    /// The UID and GID mappings, which must include 0.
    pub maps: IdMaps,
    /// Mounts whose sources are at or under these paths are ID-mapped.
    pub idmapped: Vec<PathBuf>,
}

/// An external OCI runtime with runc's command-line interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OciRuntime {
    /// An absolute path, or a name in `PATH`.
    pub path: PathBuf,
    /// The runtime's global options.
    pub args: Vec<String>,
}

impl OciRuntime {
    pub fn is_gvisor(&self) -> bool {
        self.path
            .file_name()
            .is_some_and(|name| name.to_string_lossy().contains("runsc"))
    }

    /// Whether its containers bypass the kernel's network stack. With `--network=host`, gVisor uses that of the
    /// container's namespace.
    pub fn has_own_network_stack(&self) -> bool {
        self.is_gvisor() && !self.args.join("=").contains("-network=host")
    }
}

impl ProcessSpec {
    /// Runs `args` as root with the default confinement and an empty environment.
    pub fn new(args: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            args: args.into_iter().map(Into::into).collect(),
            env: Vec::new(),
            cwd: String::new(),
            user: String::new(),
            groups: Vec::new(),
            image_groups: None,
            capabilities: Set::DEFAULT,
            no_new_privs: false,
            seccomp: Seccomp::Default,
            limits: ProcessLimits::default(),
            isolation: Isolation::default(),
        }
    }
}

/// A seccomp profile.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Seccomp {
    /// The built-in allow-list.
    #[default]
    Default,
    /// No filter.
    Unconfined,
    /// A profile in Docker's JSON format. Validate it with [`check_profile`](crate::seccomp::check_profile).
    Profile(String),
}

/// The stdio configuration of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stdio {
    /// Use a terminal instead of pipes, which merges stdout and stderr.
    pub terminal: bool,
    /// Keep stdin open for attaching. Otherwise it is `/dev/null`.
    pub stdin: bool,
    /// The terminal's initial size as (rows, columns).
    pub size: Option<(u16, u16)>,
}

/// A device node and the access allowed to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The path in the container, under `/dev`.
    pub path: String,
    pub kind: DeviceKind,
    pub major: u32,
    pub minor: u32,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// The allowed access: a combination of `r`, `w` and `m`.
    pub access: String,
}

/// The type of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeviceKind {
    /// `c`
    Char,
    /// `b`
    Block,
}

/// An allow rule of the device filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// `None` matches both character and block devices.
    pub kind: Option<DeviceKind>,
    /// `None` matches any major number.
    pub major: Option<u32>,
    /// `None` matches any minor number.
    pub minor: Option<u32>,
    /// A combination of `r`, `w` and `m`.
    pub access: String,
}

/// The location and rotation limits of a container's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSpec {
    /// The current file. Rotated files have the suffixes `.1`, `.2` and so on.
    pub path: PathBuf,
    /// The size at which a file is rotated.
    pub max_bytes: u64,
    /// Maximum number of files, including the current one.
    pub max_files: u32,
    /// An additional log in Docker's JSON lines format, with the same limits.
    pub json: Option<JsonLogSpec>,
}

/// A log in the format of Docker's `json-file` driver.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JsonLogSpec {
    /// The current file.
    pub path: PathBuf,
    /// The `attrs` of every entry.
    pub attributes: BTreeMap<String, String>,
    /// Compress rotated files with gzip.
    pub compress: bool,
}

impl LogSpec {
    /// A log with the default limits: three files of 10 MiB.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            max_bytes: 10 << 20,
            max_files: 3,
            json: None,
        }
    }
}

/// An additional process in a running container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExecSpec {
    pub process: ProcessSpec,
    pub stdio: Stdio,
    /// The container's cgroup, as in [`ContainerSpec::cgroup`].
    pub cgroup: String,
}

/// The exit status of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code, or 128 + the signal that killed the process.
    pub code: i32,
    /// Whether the OOM killer killed a process of the container.
    pub oom_killed: bool,
    pub at: Time,
    /// The total CPU time of its cgroup, which no longer exists. Shims of the previous release do not report
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_ns: Option<u64>,
}
