//! Containers: what someone wants ([`ContainerSpec`]) and what was seen ([`Container`]).

pub mod archive;
pub mod block_io;
pub mod capabilities;
pub mod device_request;
pub mod isolation;
pub mod origin;
pub mod restarts;
pub mod sandbox;
mod state;
pub mod stats;
pub mod stop;
pub mod system_mounts;
pub mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::container::block_io::BlockIo;
use crate::container::device_request::DeviceRequest;
use crate::container::isolation::{SecurityModules, UserNamespace};
use crate::container::restarts::Restarts;
pub use crate::container::state::{Exit, Health, HealthStatus, Probe, State};
use crate::container::system_mounts::SystemMounts;
use crate::image::Healthcheck;
use crate::label::has_labels;
use crate::network::{Endpoint, EndpointSpec, Port, PortBinding, PublishedPort};
use crate::stream::TerminalSize;

/// The label of a container that only exposes its image's files, and so gets no `/.dockerenv` or `/etc/mtab`.
pub const IMAGE_VIEW_LABEL: &str = "orc.dev/image-view";
/// The label that makes the engine restart a container when it becomes unhealthy, with the value `restart`.
pub const HEALTH_ON_FAILURE_LABEL: &str = "orc.dev/health-on-failure";
/// The label of a container whose output is held, for a limited time, until a client attaches from its start.
pub const AWAIT_ATTACH_LABEL: &str = "orc.dev/await-attach";
/// The label of a container whose bind sources need to exist only when it starts.
pub const LATE_BINDS_LABEL: &str = "orc.dev/late-binds";
/// The label of a container whose health check, if it is a known one, also runs as soon as the container listens.
pub const EARLY_PROBES_LABEL: &str = "orc.dev/early-probes";
/// The label of a container or a replicated job that runs on a [`Schedule`](orc_base::schedule::Schedule).
pub const SCHEDULE_LABEL: &str = "orc.dev/schedule";
/// The label with the static addresses of a container's project, joined by commas. It gets none of them dynamically.
pub const RESERVED_ADDRESSES_LABEL: &str = "orc.dev/reserved-addresses";

/// A container to make. `None` and empty values mean the image's or the machine's default.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    /// The image, by any of its names.
    pub image: String,
    /// Refuse an image for another platform, `linux/amd64`.
    pub platform: Option<String>,
    /// The program; an empty list or `[""]` clears the image's. Any but the empty list drops the image's command.
    pub entrypoint: Option<Vec<String>>,
    /// Its arguments.
    pub command: Option<Vec<String>>,
    /// `NAME=value`, over the image's; a bare `NAME` removes it.
    pub env: Vec<String>,
    /// Where the program starts.
    pub working_dir: Option<String>,
    /// Who runs it: `name`, `uid`, `name:group` or `uid:gid`.
    pub user: Option<String>,
    /// Further groups, by name or number.
    pub groups: Vec<String>,
    /// Whether the user gets its groups from the image's `/etc/group`. By default it does unless `user` names a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_groups: Option<bool>,
    /// Its host name; twelve digits of its id by default.
    pub hostname: Option<String>,
    /// Its NIS domain name.
    pub domainname: Option<String>,
    /// For people and filters.
    pub labels: BTreeMap<String, String>,
    /// OCI annotations; kept and shown, never acted upon.
    pub annotations: BTreeMap<String, String>,
    /// How the client wrote the options that the other fields normalize. Only the Docker API reads it,
    /// to answer `inspect`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verbatim: Option<String>,
    /// Give the program a terminal.
    pub tty: bool,
    /// The initial size of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_size: Option<TerminalSize>,
    /// Keep standard input open.
    pub open_stdin: bool,
    /// Close standard input when the first one attached leaves.
    pub stdin_once: bool,
    /// What asks it to end.
    pub stop_signal: Option<String>,
    /// How long it may take to.
    pub stop_timeout: Option<Duration>,
    /// How to see whether it works.
    pub healthcheck: Option<Healthcheck>,
    /// Ports it is known to listen on; published with [`ContainerSpec::publish_all`].
    pub exposed_ports: BTreeSet<Port>,
    /// Directories that get an anonymous volume.
    pub anonymous_volumes: BTreeSet<String>,

    /// What is mounted.
    pub mounts: Vec<Mount>,
    /// The driver of `anonymous_volumes` and of the image's volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_driver: Option<String>,
    /// Containers whose volumes and bind mounts are mounted too, where nothing else is.
    pub volumes_from: Vec<VolumesFrom>,
    /// Small files that are put into memory. Never shown and never in a record.
    #[serde(skip)]
    pub files: Vec<InjectedFile>,
    /// What is reachable from outside.
    pub ports: Vec<PortBinding>,
    /// Publish all exposed ports on free ones.
    pub publish_all: bool,
    /// The sandbox, by name or id, whose network, IPC, `/dev/shm` and host name it shares. It cannot
    /// have settings of its own for these then ([`crate::container::sandbox::check_container_spec`]).
    pub sandbox: Option<String>,
    /// Whose network it uses.
    pub network_mode: NetworkMode,
    /// The networks it joins in [`NetworkMode::Networks`]; empty: the network named `bridge`.
    pub networks: Vec<EndpointSpec>,
    /// Servers asked for foreign names instead of the machine's.
    pub dns: Vec<String>,
    /// Domains tried for short names.
    pub dns_search: Vec<String>,
    /// Options of resolv.conf(5).
    pub dns_options: Vec<String>,
    /// Further lines of `/etc/hosts`: name and address, or `host-gateway`.
    pub extra_hosts: Vec<(String, String)>,

    /// What happens after it ends.
    pub restart: RestartPolicy,
    /// How that goes on.
    pub restart_pace: RestartTiming,
    /// Remove it, with its anonymous volumes, when it ends.
    pub auto_remove: bool,
    /// All capabilities and devices, no seccomp filter, nothing masked.
    pub privileged: bool,
    /// The root file system cannot be written.
    pub read_only: bool,
    /// A first process that reaps orphans and passes signals on.
    pub init: bool,
    /// Capabilities beyond the default set, `NET_ADMIN` or `ALL`.
    pub cap_add: Vec<String>,
    /// Capabilities taken from it.
    pub cap_drop: Vec<String>,
    /// Programs cannot gain privileges by execve(2).
    pub no_new_privileges: bool,
    /// No seccomp filter.
    pub seccomp_unconfined: bool,
    /// A seccomp filter of one's own instead of the default one: the JSON of Docker's profiles.
    pub seccomp_profile: Option<String>,
    /// Changes to the default mounts below `/proc`, `/sys` and `/dev`.
    #[serde(skip_serializing_if = "SystemMounts::is_default")]
    pub system_mounts: SystemMounts,
    /// Its AppArmor profile and SELinux labels.
    #[serde(skip_serializing_if = "SecurityModules::is_default")]
    pub security_modules: SecurityModules,
    /// Whose users it has. The user namespace of its sandbox takes precedence.
    #[serde(skip_serializing_if = "UserNamespace::is_host")]
    pub userns: UserNamespace,
    /// How much of the machine it may use.
    pub resources: Resources,
    /// Limits of setrlimit(2).
    pub ulimits: Vec<Ulimit>,
    /// Namespaced kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// Devices of the machine.
    pub devices: Vec<Device>,
    /// GPUs and CDI devices, resolved at each start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub device_requests: Vec<DeviceRequest>,
    /// The name of an OCI runtime in the daemon's configuration, or of the built-in one, which is the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<String>,
    /// Device numbers it may use beside those of its devices, in the words of the kernel's device
    /// controller: `c 188:* rwm`.
    pub device_rules: Vec<String>,
    /// Its programs may speak to the engine that runs it, at `/var/run/docker.sock`: all power over
    /// the machine.
    pub api_socket: bool,
    /// Size of `/dev/shm`; 64 MiB by default.
    pub shm_bytes: Option<u64>,
    /// Whose System V IPC it uses.
    pub ipc: NamespaceMode,
    /// Whose processes it sees.
    pub pid: NamespaceMode,
    /// Whose host name it has.
    pub uts: NamespaceMode,
    /// Whether it sees its own cgroup as the root.
    pub cgroup: NamespaceMode,
    /// proc(5), `oom_score_adj`.
    pub oom_score_adj: Option<i32>,
    /// Below which cgroup its own one is made, instead of the machine's default.
    pub cgroup_parent: Option<String>,
    /// Where its output goes.
    pub log: LogConfig,
    /// Where its program finds a small file that it may write a last word to: absolute, in the container.
    /// [`crate::Containers::termination_message`] has it.
    pub last_words: Option<String>,
}

impl ContainerSpec {
    /// Whether any port is to be published on the host.
    pub fn publishes_ports(&self) -> bool {
        self.publish_all || !self.ports.is_empty()
    }

    /// Whether it has a network of its own that is on others, instead of nobody's, the machine's,
    /// another container's or its sandbox's.
    pub fn joins_networks(&self) -> bool {
        self.sandbox.is_none() && self.network_mode == NetworkMode::Networks
    }
}

/// Something mounted into a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Mount {
    /// A file or directory of the machine.
    Bind {
        /// Absolute, on the machine.
        source: PathBuf,
        /// Absolute, in the container.
        target: String,
        /// Cannot be written.
        read_only: bool,
        /// `rprivate` by default; see mount_namespaces(7).
        propagation: Option<String>,
        /// Make a missing source as a directory, as Docker's `-v` does.
        create_source: bool,
        /// What becomes of mounts below the source.
        #[serde(default)]
        submounts: Submounts,
    },
    /// A volume, made when it is missing.
    Volume {
        /// Its name; empty makes an anonymous one.
        name: String,
        /// Absolute, in the container.
        target: String,
        /// Cannot be written.
        read_only: bool,
        /// Do not fill an empty volume with what the image has at the target.
        no_copy: bool,
        /// A directory of the volume instead of the whole.
        subpath: Option<String>,
        /// Labels of the volume, should it have to be made.
        #[serde(default)]
        labels: BTreeMap<String, String>,
        /// The plugin that provides it; empty for an existing or local volume.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        driver: String,
        /// Options of its driver, should it have to be made: as [`crate::volume::VolumeSpec`] has
        /// them.
        #[serde(default)]
        options: BTreeMap<String, String>,
    },
    /// The files of another image, read-only.
    Image {
        /// The image, by any of its names.
        image: String,
        /// Absolute, in the container.
        target: String,
        /// A file or directory of the image instead of the whole.
        subpath: Option<String>,
    },
    /// Memory.
    Tmpfs {
        /// Absolute, in the container.
        target: String,
        /// Its size; half the memory when absent.
        size_bytes: Option<u64>,
        /// Permissions of its root; by default those of the image's directory, else 1777.
        mode: Option<u32>,
        /// Further options of tmpfs(5) and mount(8): `noexec`, `ro`, `uid=1000`.
        options: Vec<String>,
    },
}

impl Mount {
    /// Sets the driver if this is a volume.
    pub fn with_volume_driver(mut self, name: &str) -> Self {
        if let Self::Volume { driver, .. } = &mut self {
            *driver = crate::volume::driver::plugin_name(name).to_owned();
        }
        self
    }

    /// Where it is mounted in the container.
    pub fn target(&self) -> &str {
        match self {
            Self::Bind { target, .. }
            | Self::Volume { target, .. }
            | Self::Image { target, .. }
            | Self::Tmpfs { target, .. } => target,
        }
    }
}

/// What becomes of mounts below the source of a bind mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Submounts {
    /// They come along, read-only when the bind is.
    #[default]
    Follow,
    /// They stay behind.
    Leave,
    /// They come along and are written as on the machine, also when the bind is read-only.
    Writable,
    /// They come along, and it is an error when they cannot be made read-only with the bind.
    ReadOnly,
}

/// Another container, whose volumes and bind mounts are mounted too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumesFrom {
    /// Its name or id.
    pub container: String,
    /// Whether they cannot be written here; those that it cannot write itself never can.
    pub read_only: bool,
}

/// A small file that a container is given: it is put into memory at each start, cannot be written,
/// and nobody is shown that it is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InjectedFile {
    /// Where it appears: absolute, in the container.
    pub target: String,
    /// What is in it.
    pub source: FileSource,
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its permission bits.
    pub mode: u32,
}

/// What is in a [`InjectedFile`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileSource {
    /// What is in a file of the machine when the container starts. The path is absolute.
    Path(PathBuf),
    /// These bytes. The machine keeps them as long as it keeps the container.
    Content(Content),
}

/// Bytes that do not show themselves in logs.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Content(pub Vec<u8>);

impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "<{} bytes>", self.0.len())
    }
}

/// The most bytes of one [`InjectedFile`].
pub const MAX_GIVEN_FILE: usize = 1 << 20;
/// The most bytes of all [`Content`] of one container: it travels in one request.
pub const MAX_GIVEN_CONTENT: usize = 2 << 20;

/// Whose network a container uses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// Its own, joined to [`ContainerSpec::networks`].
    #[default]
    Networks,
    /// Its own with a loopback interface only.
    None,
    /// The machine's.
    Host,
    /// That of another container, by name or id.
    Container(String),
}

/// Whose namespace a container uses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NamespaceMode {
    /// Its own.
    #[default]
    Private,
    /// The machine's.
    Host,
    /// That of another container, by name or id.
    Container(String),
}

/// What happens after a container ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// Nothing.
    #[default]
    No,
    /// It starts again, also after the machine did, unless someone stopped it.
    Always,
    /// As `Always`, but a stopped container also stays stopped when the daemon starts.
    UnlessStopped,
    /// It starts again after a failure, at most so many times.
    OnFailure {
        /// No limit when absent.
        max_retries: Option<u32>,
    },
}

/// How a restart policy goes on: `deploy.restart_policy` of the Compose Specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartTiming {
    /// The pause before each start; when absent, one that grows from 100 ms to a minute.
    pub delay: Option<Duration>,
    /// A start that the container then runs so long has succeeded, and counts for no limit; when
    /// absent, each start counts.
    pub window: Option<Duration>,
    /// The most starts that count, for a policy that has no limit of its own.
    pub max_attempts: Option<u32>,
}

/// How much of a machine a container may use; `None` is no limit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Memory.
    pub memory_bytes: Option<u64>,
    /// Memory and swap together; -1 is no limit.
    pub memory_swap_bytes: Option<i64>,
    /// What it is left with when memory is short.
    pub memory_reservation_bytes: Option<u64>,
    /// Processor time in billionths of a processor.
    pub nano_cpus: Option<u64>,
    /// Its weight against others, 2 to 262144, 1024 by default.
    pub cpu_shares: Option<u64>,
    /// Microseconds of processor time in a period.
    pub cpu_quota_us: Option<i64>,
    /// The period.
    pub cpu_period_us: Option<u64>,
    /// Which processors, `0-2,4`.
    pub cpuset_cpus: Option<String>,
    /// Which memory nodes.
    pub cpuset_mems: Option<String>,
    /// How many processes and threads; -1 is no limit.
    pub pids: Option<i64>,
    /// How willingly the kernel swaps its memory out, 0 to 100.
    pub memory_swappiness: Option<u64>,
    /// Its processes wait instead of being killed when its memory is used up.
    pub oom_kill_disable: Option<bool>,
    /// Microseconds in a period that its real-time processes may run.
    pub cpu_realtime_runtime_us: Option<i64>,
    /// That period.
    pub cpu_realtime_period_us: Option<u64>,
    /// Its share of block devices.
    pub block_io: BlockIo,
}

/// A limit of setrlimit(2).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ulimit {
    /// `nofile`, `core`, …
    pub name: String,
    /// What a process starts with; -1 is no limit.
    pub soft: i64,
    /// What it may raise it to.
    pub hard: i64,
}

/// A device of the machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Device {
    /// Its path on the machine.
    pub source: String,
    /// Its path in the container.
    pub target: String,
    /// `r`, `w` and `m` (mknod).
    pub permissions: String,
}

/// Where a container's output goes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LogConfig {
    /// The log driver; empty means the daemon's default.
    pub driver: String,
    /// The driver's options, with Docker's names.
    pub options: BTreeMap<String, String>,
}

/// What [`crate::Containers::create_container`] made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Created {
    /// The identifier, 64 hexadecimal digits.
    pub id: String,
    /// What was asked for and is not done, one sentence each.
    pub warnings: Vec<String>,
}

/// A container that exists.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Container {
    /// The identifier, 64 hexadecimal digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// What was asked for, as it was asked for.
    pub spec: ContainerSpec,
    /// When it was made.
    pub created: Time,
    /// `sha256:…` of the image.
    pub image_id: String,
    /// The program that runs and its arguments: the image's and the spec's put together.
    pub args: Vec<String>,
    /// The environment: the image's and the spec's put together.
    pub env: Vec<String>,
    /// Where the program starts.
    pub working_dir: String,
    /// Labels: the image's and the spec's put together.
    pub labels: BTreeMap<String, String>,
    /// The health check in force: the spec's over the image's, `None` when there is none.
    pub healthcheck: Option<Healthcheck>,
    /// What asks it to end: the spec's, the image's, or `SIGTERM`.
    pub stop_signal: String,
    /// Its host name.
    pub hostname: String,
    /// Further settings and paths, for `inspect`.
    #[serde(default)]
    pub details: Details,
    /// Where it is in its life.
    pub state: State,
    /// What the health checks found; `None` without one, or when it does not run.
    pub health: Option<Health>,
    /// How often the restart policy started it again.
    pub restart_count: u32,
    /// What is mounted, volumes resolved.
    pub mounts: Vec<MountPoint>,
    /// Its places on networks.
    pub endpoints: Vec<Endpoint>,
    /// What is reachable from outside now.
    pub published: Vec<PublishedPort>,
    /// The file of its log.
    pub log_path: String,
    /// Its cgroup, below each hierarchy.
    pub cgroup: String,
}

/// The IDs with which a container's first process started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserIds {
    pub uid: u32,
    pub gid: u32,
    /// Includes `gid`.
    pub groups: Vec<u32>,
}

/// What the host resolved for a container, beyond the fields of [`Container`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// How many of [`Container::args`] are the entrypoint; 0 also if that is unknown.
    pub entrypoint_len: usize,
    /// The spec's user, or else the image's.
    pub user: String,
    /// What `user` resolved to at the latest start. Unknown with another OCI runtime, and for a container that
    /// exited before the daemon started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_ids: Option<UserIds>,
    /// The exposed ports of the spec and the image.
    pub exposed_ports: BTreeSet<Port>,
    /// The anonymous volume paths of the spec and the image.
    pub volumes: BTreeSet<String>,
    /// The host directory with its `hosts`, `hostname` and `resolv.conf`, once it has been started.
    pub etc_directory: Option<PathBuf>,
    /// The file of its own network namespace, while it runs.
    pub network_namespace: Option<PathBuf>,
    /// The IDs of the containers whose namespaces it shares, by the names in its spec.
    pub peer_ids: BTreeMap<String, String>,
    /// Its execs that have not ended. Lists leave them out.
    pub exec_ids: Vec<String>,
    /// Whether the host acts on its [`SCHEDULE_LABEL`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_scheduled: bool,
    /// When its schedule starts it next, unless that is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_run: Option<Time>,
    /// Set once it has been restarted automatically.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Restarts>,
    /// Whether it was told to stop, so that its exit says nothing about it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    /// Whether it is healthy only by an [early probe](EARLY_PROBES_LABEL).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_health_early: bool,
    /// Whether it has a TCP listener outside loopback, and has accepted all connections. Known only for a container
    /// with [`EARLY_PROBES_LABEL`] and without a health check. Lists leave it out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_listening: bool,
}

impl Container {
    /// Its health by the regular probes alone, which is what judges a replacement.
    pub fn regular_health(&self) -> Option<HealthStatus> {
        if self.details.is_health_early {
            return Some(HealthStatus::Starting);
        }
        self.health.as_ref().map(|health| health.status)
    }

    /// What a schedule adds to its status, such as `, next run in 5 hours`.
    pub fn schedule_status(&self, now: Time) -> String {
        match self.details.next_run {
            Some(next) if next > now => {
                let wait = orc_base::units::human_duration(next.since(now));
                format!(", next run in {}", wait.to_lowercase())
            }
            Some(_) => ", next run waits for its dependencies".into(),
            None if self.details.is_scheduled => ", schedule suspended".into(),
            None => String::new(),
        }
    }

    /// The exposed ports of the spec and the image.
    pub fn exposed_ports(&self) -> BTreeSet<Port> {
        &self.spec.exposed_ports | &self.details.exposed_ports
    }
}

/// Something that is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountPoint {
    /// `bind`, `volume`, `image` or `tmpfs`.
    pub kind: MountKind,
    /// The volume's name.
    pub name: Option<String>,
    /// The volume's plugin; empty for a local volume and for other mounts.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub plugin: String,
    /// Its path on the machine; empty for tmpfs, the id of an image.
    pub source: String,
    /// Its path in the container.
    pub target: String,
    /// Cannot be written.
    pub read_only: bool,
    /// Which later mounts are seen on the other side (mount_namespaces(7)); empty for what is no
    /// bind.
    #[serde(default)]
    pub propagation: String,
}

/// What kind of thing is mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MountKind {
    /// A file or directory of the machine.
    Bind,
    /// A volume.
    Volume,
    /// The files of an image.
    Image,
    /// Memory.
    Tmpfs,
}

/// Which containers are wanted; empty lists want all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerFilter {
    /// Also those that do not run.
    pub all: bool,
    /// Only with one of these names (substrings).
    pub names: Vec<String>,
    /// Only these ids (prefixes).
    pub ids: Vec<String>,
    /// Only with all of these labels; no value matches any.
    pub labels: Vec<(String, Option<String>)>,
    /// Only in one of these states, in Docker's words; implies `all`.
    pub statuses: Vec<String>,
    /// Only with one of these exit codes; implies `all`.
    pub exit_codes: Vec<i32>,
    /// Only those of this image (name or id).
    pub images: Vec<String>,
    /// Only on one of these networks (name or id).
    pub networks: Vec<String>,
    /// Only with one of these volumes (name, bind source or target).
    pub volumes: Vec<String>,
    /// Only with one of these health states (`none` too).
    pub health: Vec<String>,
    /// Only the newest so many, running or not.
    pub limit: Option<usize>,
}

impl ContainerFilter {
    /// All containers, running or not.
    pub fn everything() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    /// All containers with a label.
    pub fn labelled(key: &str, value: &str) -> Self {
        Self {
            all: true,
            labels: vec![(key.into(), Some(value.into()))],
            ..Self::default()
        }
    }

    /// Whether someone who asked with this filter wants `container`; `limit` is for the list.
    pub fn matches(&self, container: &Container) -> bool {
        let all = self.all
            || self.limit.is_some()
            || !self.statuses.is_empty()
            || !self.exit_codes.is_empty();
        let any = |wanted: &[String], holds: &dyn Fn(&str) -> bool| {
            wanted.is_empty() || wanted.iter().any(|wanted| holds(wanted))
        };
        let health = container
            .health
            .as_ref()
            .map_or("none", |health| health.status.as_str());
        (all || container.state.is_active())
            && any(&self.names, &|name| {
                container.name.contains(name.trim_start_matches('/'))
            })
            && any(&self.ids, &|id| container.id.starts_with(id))
            && has_labels(&container.labels, &self.labels)
            && any(&self.statuses, &|status| container.state.as_str() == status)
            && (self.exit_codes.is_empty()
                || container
                    .state
                    .exit()
                    .is_some_and(|exit| self.exit_codes.contains(&exit.code)))
            && any(&self.images, &|image| {
                container.spec.image == image
                    || container.image_id == image
                    || container
                        .image_id
                        .trim_start_matches("sha256:")
                        .starts_with(image)
            })
            && any(&self.networks, &|network| {
                container.endpoints.iter().any(|endpoint| {
                    endpoint.network_name == network || endpoint.network_id.starts_with(network)
                })
            })
            && any(&self.volumes, &|volume| {
                container.mounts.iter().any(|mount| {
                    mount.name.as_ref().unwrap_or(&mount.source) == volume || mount.target == volume
                })
            })
            && any(&self.health, &|wanted| wanted == health)
    }
}

/// How to remove a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RemoveOptions {
    /// Kill it when it runs.
    pub force: bool,
    /// Its anonymous volumes too.
    pub volumes: bool,
}

/// What [`crate::Containers::wait_container`] waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WaitFor {
    /// The next exit, even if a restart follows; at once if it is neither running nor restarting.
    #[default]
    NotRunning,
    /// The next end of its program, even when it does not run yet.
    NextExit,
    /// That it is gone.
    Removed,
}

/// The processes of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Top {
    /// The titles of the columns.
    pub titles: Vec<String>,
    /// One row a process.
    pub processes: Vec<Vec<String>>,
}
