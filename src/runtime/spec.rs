//! What a caller wants: one container, or one more process in it. Plain data, no I/O.
//!
//! A spec is complete: the runtime looks nothing up and fills nothing in, so the same spec always
//! gives the same container. Paths on the host side are ours and absolute; paths on the container's
//! side are text that is only ever resolved inside the container's root.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::{Id, Time};
pub use orc_host::container::{Resources, Submounts, Ulimit};
use orc_host::system_mounts::{MASKED_PATHS, READONLY_PATHS};
use orc_linux::userns::IdMaps;
use serde::{Deserialize, Serialize};

use crate::capability::Set;
use crate::process_limits::ProcessLimits;
pub use crate::spec::collector::{Collector, Endpoint, Protocol, SyslogFormat, Tls};
pub use crate::spec::hook::{Hook, HookStage, Hooks};

mod collector;
mod hook;

/// The default size of `/dev/shm`.
pub const SHM_BYTES: u64 = 64 << 20;

/// The major and minor number of each device path in [`Resources::block_io`].
pub type BlockDevices = BTreeMap<String, (u32, u32)>;

/// One container, ready to start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// The container's id: names its monitor in messages and in the process list.
    pub id: Id,
    /// What `gethostname(2)` says inside, when the UTS namespace is new.
    pub hostname: String,
    /// The NIS domain name, when the UTS namespace is new.
    pub domainname: Option<String>,
    /// The layers the root is stacked from.
    pub rootfs: Rootfs,
    /// What is mounted into the root, besides `/proc`, `/sys` and `/dev`.
    pub mounts: Vec<Mount>,
    /// Restrictions of some of `mounts`.
    pub mount_flags: Vec<MountFlags>,
    /// Programs that run during the start and after the exit.
    pub hooks: Option<Hooks>,
    /// Which namespaces are new, the host's, or another container's.
    pub namespaces: Namespaces,
    /// The program.
    pub process: ProcessSpec,
    /// Limits on memory, processor and processes.
    pub resources: Resources,
    /// The devices that `resources` refers to.
    pub block_devices: BlockDevices,
    /// The control group below each hierarchy's root, such as `/orc/<id>`. It must lie below the
    /// parent that the [`Runtime`](crate::Runtime) was given.
    pub cgroup: String,
    /// Device nodes besides the default set, made in `/dev` and allowed by the device filter.
    pub devices: Vec<Device>,
    /// Device rules beyond those of `devices`, without nodes.
    pub device_rules: Vec<DeviceRule>,
    /// Kernel settings, dots as in `sysctl`; only those that belong to a new namespace.
    pub sysctls: BTreeMap<String, String>,
    /// What is covered so that it cannot be read. One component may end in `*`.
    pub masked_paths: Vec<String>,
    /// What is remounted read-only.
    pub readonly_paths: Vec<String>,
    /// Whether `/sys/fs/cgroup` is writable without `privileged`.
    pub writable_cgroups: bool,
    /// Whether it may create cgroups below its own, as far as that cannot lift its limits. systemd needs it.
    pub delegates_cgroup: bool,
    /// The SELinux context of the file systems that are made for it.
    pub mount_label: Option<String>,
    /// The program that runs it instead of the built-in runtime.
    pub runtime: Option<OciRuntime>,
    /// All devices, `/sys` and cgroups writable. The caller also chooses capabilities, seccomp
    /// and empty mask lists.
    pub privileged: bool,
    /// Whether a small first process forwards signals and reaps. Without `args` it is all that runs: it keeps a PID
    /// namespace for others until it is killed.
    pub init: bool,
    /// The size of `/dev/shm`; with 0 it is not mounted.
    pub shm_bytes: u64,
    /// Terminal and standard input.
    pub stdio: Stdio,
    /// Where the monitor keeps what the container writes; none discards it.
    pub log: Option<LogSpec>,
    /// Where the monitor's socket and the exit status live. Exists, belongs to this container only.
    pub state_dir: PathBuf,
}

impl ContainerSpec {
    /// A container with new namespaces and the default confinement, and without mounts, limits or a log.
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
            shm_bytes: SHM_BYTES,
            stdio: Stdio::default(),
            log: None,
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

/// A root stacked with overlayfs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rootfs {
    /// Read-only layers, topmost first.
    pub lowers: Vec<PathBuf>,
    /// Receives all changes.
    pub upper: PathBuf,
    /// overlayfs' scratch space: an empty directory on the file system of `upper`.
    pub work: PathBuf,
    /// Whether the container may change its root.
    pub readonly: bool,
    /// Makes `fsync` do nothing: for a layer that is discarded after a power cut, or that no program
    /// writes to.
    pub volatile: bool,
}

/// Something mounted into the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mount {
    /// A file or directory of the host.
    Bind {
        /// An absolute path on the host; must exist.
        source: PathBuf,
        /// Where it appears; made inside the root when missing.
        target: String,
        /// Whether the container may write it.
        readonly: bool,
        /// What becomes of mounts below `source`.
        submounts: Submounts,
        /// Which later mounts are seen on the other side.
        propagation: Propagation,
    },
    /// A file or directory below a directory of the host, found in the container's own view of mounts
    /// without ever leaving the directory.
    Within {
        /// An absolute path on the host; must exist.
        directory: PathBuf,
        /// What is mounted of it.
        subpath: String,
        /// Where it appears; made inside the root when missing.
        target: String,
        /// Whether the container may write it.
        readonly: bool,
    },
    /// A directory as another mount namespace has it, such as the `/dev/shm` of another container.
    Joined {
        /// The file of the namespace: `/proc/PID/ns/mnt`.
        namespace: PathBuf,
        /// An absolute path in it; must be a directory.
        path: String,
        /// Where it appears; made inside the root when missing.
        target: String,
    },
    /// The layers of an image, or something in them; read-only.
    Layers {
        /// Topmost first.
        lowers: Vec<PathBuf>,
        /// A file or directory in them instead of the whole, resolved inside.
        subpath: Option<String>,
        /// Where it appears; made inside the root when missing.
        target: String,
    },
    /// A copy of a small file, in memory; read-only. It is made anew at each start, and nobody else
    /// sees it.
    Copy {
        /// An absolute path on the host.
        source: PathBuf,
        /// Where it appears; made inside the root when missing.
        target: String,
        /// Its owner.
        uid: u32,
        /// Its group.
        gid: u32,
        /// Its permission bits.
        mode: u32,
    },
    /// Memory.
    Tmpfs {
        /// Where it appears; made inside the root when missing.
        target: String,
        /// The most it may hold; the kernel's default is half the machine's memory.
        size_bytes: Option<u64>,
        /// Permission bits of its root directory; by default those of the image's directory, else 1777.
        mode: Option<u32>,
        /// Owner of its root directory.
        uid: Option<u32>,
        /// Group of its root directory.
        gid: Option<u32>,
        /// Whether the container may write it.
        readonly: bool,
        /// Whether programs in it may run.
        exec: bool,
        /// Further mount(8) options, such as `suid`, `noatime` and `nr_inodes=1k`, in order.
        options: Vec<String>,
    },
}

impl Mount {
    /// Where it appears in the container.
    pub fn target(&self) -> &str {
        match self {
            Self::Bind { target, .. }
            | Self::Within { target, .. }
            | Self::Joined { target, .. }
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

/// Which later mounts pass between the host and a bind mount (mount_namespaces(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Propagation {
    /// None.
    #[default]
    Private,
    /// From the host to the container.
    Slave,
    /// Both ways.
    Shared,
}

/// Where a namespace comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Namespace {
    /// A new one for this container.
    New,
    /// The one the daemon runs in.
    Host,
    /// An existing one, by its file: a bind mount of it or `/proc/PID/ns/…`.
    Path(PathBuf),
}

/// The namespaces of a container; its mount namespace is always new.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespaces {
    /// Network devices, addresses, ports. A new one has loopback and nothing else.
    pub net: Namespace,
    /// System V IPC and POSIX message queues.
    pub ipc: Namespace,
    /// Host name.
    pub uts: Namespace,
    /// Process ids.
    pub pid: Namespace,
    /// The view of control groups.
    pub cgroup: Namespace,
}

impl Default for Namespaces {
    /// All new.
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

/// A program and what it may do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProcessSpec {
    /// The program and its arguments. The program is searched in the container's own `PATH`.
    pub args: Vec<String>,
    /// `NAME=value` entries; `HOME` is added from the image's `/etc/passwd` when missing.
    pub env: Vec<String>,
    /// Working directory inside the root, made when missing; empty means `/`.
    pub cwd: String,
    /// Docker's `USER` syntax, `user[:group]`, names or numbers, resolved inside the root; empty
    /// means root.
    pub user: String,
    /// Further groups, names or numbers (`group_add`).
    pub groups: Vec<String>,
    /// What a root user may do; any other user starts with none.
    pub capabilities: Set,
    /// Whether set-user-id programs and file capabilities are ignored.
    pub no_new_privs: bool,
    /// Which system calls are let through.
    pub seccomp: Seccomp,
    /// Its ulimits and OOM score.
    pub limits: ProcessLimits,
    /// What separates it from the host in addition. It is the same for all processes of a container.
    pub isolation: Isolation,
}

/// A user namespace, security labels and a limited view of `/proc`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Isolation {
    /// The user namespace, if it is not the daemon's.
    pub users: Option<UserNamespace>,
    /// An AppArmor profile that is loaded.
    pub apparmor: Option<String>,
    /// An SELinux context.
    pub selinux: Option<String>,
    /// The container's state directory, if `/proc` and the CPU affinity follow its limits.
    pub proc_limits: Option<PathBuf>,
}

/// A user namespace that exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserNamespace {
    /// Its file.
    pub path: PathBuf,
    /// Its IDs, which include 0.
    pub maps: IdMaps,
    /// The mounts whose sources are at or below these paths show the IDs on disk as the container's.
    pub idmapped: Vec<PathBuf>,
}

/// A program with the command line of runc.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OciRuntime {
    /// Absolute, or a name in the `PATH`.
    pub path: PathBuf,
    /// Its global options.
    pub args: Vec<String>,
}

impl ProcessSpec {
    /// `args` as root with the default confinement and nothing else.
    pub fn new(args: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            args: args.into_iter().map(Into::into).collect(),
            env: Vec::new(),
            cwd: String::new(),
            user: String::new(),
            groups: Vec::new(),
            capabilities: Set::DEFAULT,
            no_new_privs: false,
            seccomp: Seccomp::Default,
            limits: ProcessLimits::default(),
            isolation: Isolation::default(),
        }
    }
}

/// A system call filter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Seccomp {
    /// The built-in allow-list.
    #[default]
    Default,
    /// No filter.
    Unconfined,
    /// A profile in Docker's JSON; [`check_profile`](crate::seccomp::check_profile) says whether it
    /// can be installed.
    Profile(String),
}

/// How a process is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stdio {
    /// A terminal instead of pipes; output is then one stream.
    pub terminal: bool,
    /// Whether standard input is kept open for someone to attach; else it is empty.
    pub stdin: bool,
    /// The terminal's first size, rows then columns.
    pub size: Option<(u16, u16)>,
}

/// A device node and what may be done with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Where the node appears, below `/dev`.
    pub path: String,
    /// Character or block.
    pub kind: DeviceKind,
    /// Major number.
    pub major: u32,
    /// Minor number.
    pub minor: u32,
    /// Permission bits.
    pub mode: u32,
    /// Owner.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// What is allowed: letters of `rwm`.
    pub access: String,
}

/// Kind of a device number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeviceKind {
    /// `c`
    Char,
    /// `b`
    Block,
}

/// What the device filter lets through.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// Character, block, or both.
    pub kind: Option<DeviceKind>,
    /// A major number, or all.
    pub major: Option<u32>,
    /// A minor number, or all.
    pub minor: Option<u32>,
    /// Letters of `rwm`.
    pub access: String,
}

/// Where the log of a container is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSpec {
    /// The newest file; older ones are beside it with `.1`, `.2`, … added.
    pub path: PathBuf,
    /// At which size a file is rotated.
    pub max_bytes: u64,
    /// How many files there are at most, the newest included.
    pub max_files: u32,
    /// Where a copy in Docker's JSON-lines format is written, with the same limits.
    pub json: Option<JsonLogSpec>,
    /// Where the output is also shipped to.
    pub collector: Option<Collector>,
}

/// A log in the format of Docker's `json-file` driver.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JsonLogSpec {
    /// The newest file.
    pub path: PathBuf,
    /// The `attrs` of every entry.
    pub attributes: BTreeMap<String, String>,
    /// Compress rotated files with gzip.
    pub compress: bool,
}

impl LogSpec {
    /// Three files of 10 MiB.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            max_bytes: 10 << 20,
            max_files: 3,
            json: None,
            collector: None,
        }
    }
}

/// One more process in a running container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExecSpec {
    /// The program.
    pub process: ProcessSpec,
    /// Terminal and standard input.
    pub stdio: Stdio,
    /// The container's control group, as in [`ContainerSpec::cgroup`].
    pub cgroup: String,
}

/// How a container ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code; 128 + the signal when a signal ended it.
    pub code: i32,
    /// Whether the kernel killed a process of the container for want of memory.
    pub oom_killed: bool,
    /// When.
    pub at: Time,
    /// The CPU time of its cgroup, which is gone by now. The shims of the previous release do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_ns: Option<u64>,
}
