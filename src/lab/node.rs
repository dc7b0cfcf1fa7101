//! Lab nodes: each is a privileged container that behaves like a separate host.
//!
//! A node has its own PID, mount, UTS and network namespaces, and runs its own daemon. Killing its init
//! process therefore simulates a power failure: the kernel kills everything in it and drops its network and
//! mounts, while its data root survives.
//!
//! A node sees the host's files at the same paths, except for `/orc`, `/proc`, `/sys`, `/dev` and a few files
//! in `/etc`. `spec` builds the container spec without I/O.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::{Context, Error, Result, fs};
use orc_runtime::cgroup::Cgroup;
use orc_runtime::isolation::capability;
use orc_runtime::spec::{
    ContainerSpec, Device, DeviceKind, Mount, Namespace, Namespaces, ProcessSpec, Propagation,
    Rootfs, Seccomp, Submounts,
};
use orc_runtime::{Adopted, Config, Runtime, ShimHandle, signal};

use crate::boot;
use crate::hosts;
use crate::record::{LabDirs, LabRecord, Node};

/// The top-level directories that a node does not share with the host.
const PRIVATE_DIRS: [&str; 4] = ["proc", "sys", "dev", "orc"];
/// Devices that a node gets if the host has them: path, major and minor number.
const DEVICES: [(&str, u32, u32); 3] = [
    ("/dev/fuse", 10, 229),
    ("/dev/kmsg", 1, 11),
    ("/dev/net/tun", 10, 200),
];
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The leaf cgroup of a node's own processes. The cgroups of its containers are siblings.
const SYSTEM_CGROUP: &str = "machine";

/// The state of a node. A running or paused node has a shim.
pub enum PowerState {
    On(ShimHandle),
    /// Its cgroup is frozen.
    Paused(ShimHandle),
    Off,
}

impl PowerState {
    /// The name shown to users.
    pub fn name(&self) -> &'static str {
        match self {
            Self::On(_) => "running",
            Self::Paused(_) => "paused",
            Self::Off => "off",
        }
    }
}

/// Starts, inspects and kills the nodes of one lab.
pub struct NodeRuntime {
    runtime: Runtime,
    dirs: LabDirs,
    cgroup: String,
}

impl NodeRuntime {
    /// Requires root.
    pub fn open(record: &LabRecord, dirs: &LabDirs) -> Result<Self> {
        fs::create_dir_all(&dirs.shims_dir(), 0o711)?;
        let config = Config {
            state_root: dirs.shims_dir(),
            cgroup_parent: record.cgroup.clone(),
            exe: None,
        };
        Ok(Self {
            runtime: Runtime::launch(config)?,
            dirs: dirs.clone(),
            cgroup: record.cgroup.clone(),
        })
    }

    pub async fn power_state(&self, node: &Node) -> Result<PowerState> {
        let directory = self.dirs.shim_dir(node);
        if !directory.exists() {
            return Ok(PowerState::Off);
        }
        let found = self.runtime.adopt(&directory).await;
        match found.context(|| format!("inspect node `{}`", node.name))? {
            Adopted::Running(shim) => match self.node_cgroup(node)?.is_frozen()? {
                true => Ok(PowerState::Paused(shim)),
                false => Ok(PowerState::On(shim)),
            },
            Adopted::Exited(_) | Adopted::Lost => Ok(PowerState::Off),
        }
    }

    /// Starts a node, which must be off and attached to the lab's network.
    pub async fn start(&self, record: &LabRecord, node: &Node) -> Result<ShimHandle> {
        let describe = || format!("start node `{}`", node.name);
        let program = std::env::current_exe().context(|| "find the orc executable")?;
        let root_entries = read_root_entries(Path::new("/"))?;
        self.prepare_dirs(record, node, &program, &root_entries)
            .context(describe)?;
        let devices = DEVICES.iter().filter(|(path, ..)| Path::new(path).exists());
        let spec = spec(&SpecInput {
            record,
            node,
            dirs: &self.dirs,
            program: &program,
            root_entries: &root_entries,
            etc: &hosts::etc_files(record, node)?,
            devices: devices.copied().collect(),
        });
        self.runtime.start(&spec).await.context(describe)
    }

    /// Kills a node and removes its cgroups, including those of its containers. Succeeds if the node is
    /// already off.
    pub async fn kill(&self, node: &Node) -> Result<()> {
        let describe = || format!("kill node `{}`", node.name);
        let cgroup = self.node_cgroup(node)?;
        if let PowerState::On(shim) | PowerState::Paused(shim) = self.power_state(node).await? {
            match shim.signal(signal::KILL) {
                Err(error) if error.kind() != orc_base::Kind::NotFound => {
                    return Err(error).context(describe);
                }
                _ => {}
            }
            // The node may be paused, or have frozen a container.
            cgroup.thaw_all();
            let exited = tokio::time::timeout(STOP_TIMEOUT, shim.wait()).await;
            exited.map_err(|_| {
                Error::timeout(format!(
                    "node `{}` did not stop within {}s: if an `orc lab exec` process is suspended, resume or kill it",
                    node.name,
                    STOP_TIMEOUT.as_secs()
                ))
            })?;
        }
        let removed = tokio::task::spawn_blocking(move || cgroup.remove()).await;
        removed
            .map_err(|error| Error::internal(error.to_string()))?
            .context(describe)?;
        fs::remove_dir_all(&self.dirs.shim_dir(node))
    }

    pub(crate) fn node_cgroup(&self, node: &Node) -> Result<Cgroup> {
        self.runtime.cgroup(&cgroup_path(&self.cgroup, node))
    }

    /// The cgroup of a node's own processes, without its containers.
    pub(crate) fn system_cgroup(&self, node: &Node) -> Result<Cgroup> {
        let path = format!("{}/{SYSTEM_CGROUP}", cgroup_path(&self.cgroup, node));
        self.runtime.cgroup(&path)
    }

    /// Removes the lab's cgroup, that of all labs and that of the daemon, if they are empty.
    pub(crate) fn remove_empty_cgroups(&self) {
        let mut path = self.cgroup.as_str();
        for _ in 0..3 {
            self.runtime.remove_empty_cgroup(path);
            path = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        }
    }

    /// Creates a node's directories, the symlinks in its root and its `/etc` files.
    fn prepare_dirs(
        &self,
        record: &LabRecord,
        node: &Node,
        program: &Path,
        root_entries: &[RootEntry],
    ) -> Result<()> {
        let node_dir = self.dirs.node_dir(node);
        let root = node_dir.join("root");
        for directory in [
            node_dir.join("data"),
            node_dir.join("work"),
            root.join("orc/bin"),
        ] {
            fs::create_dir_all(&directory, 0o755)?;
        }
        fs::create_dir_all(&self.dirs.empty_dir(), 0o755)?;
        fs::create_dir_all(&self.dirs.shim_dir(node), 0o700)?;
        ensure_symlink(program, &root.join("orc/bin/orc"))?;
        for entry in root_entries {
            if let RootEntry::Link { name, target } = entry {
                ensure_symlink(target, &root.join(name))?;
            }
        }
        for (name, text) in hosts::etc_files(record, node)? {
            fs::write_atomic(
                &node_dir.join(name),
                text.as_bytes(),
                fs::Durability::Process,
            )?;
        }
        Ok(())
    }
}

/// The host path of a path inside a node, through the mount namespace of its init process.
pub(crate) fn path_from_host(shim: &ShimHandle, path: &str) -> PathBuf {
    format!("/proc/{}/root{path}", shim.pid()).into()
}

pub(crate) fn cgroup_path(lab: &str, node: &Node) -> String {
    format!("{lab}/{}", node.name)
}

/// The environment variables with which processes on a node find its daemon.
pub(crate) fn environment(record: &LabRecord, node: &Node) -> BTreeMap<&'static str, String> {
    let mut all = BTreeMap::from([
        ("ORC_DATA_ROOT", boot::DATA_ROOT.to_owned()),
        ("ORC_RUN_ROOT", boot::RUN_ROOT.to_owned()),
        ("ORC_CGROUP_PARENT", cgroup_path(&record.cgroup, node)),
        ("DOCKER_HOST", format!("unix://{}", boot::SOCKET)),
    ]);
    if !record.registries.insecure.is_empty() {
        all.insert(
            "ORC_INSECURE_REGISTRIES",
            record.registries.insecure.join(","),
        );
    }
    if let Some(file) = &record.registries.file {
        all.insert("ORC_REGISTRIES", file.display().to_string());
    }
    if let Some((name, file)) = orc_base::clock::offset_variable() {
        all.insert(name, file.display().to_string());
    }
    all
}

/// The `PATH` on a node, in which the current orc binary comes first.
pub fn search_path() -> String {
    const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let host_path_var = std::env::var("PATH").unwrap_or_else(|_| DEFAULT_PATH.to_owned());
    format!("/orc/bin:{host_path_var}")
}

/// An entry of the host's root directory.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RootEntry {
    /// A directory or file, which is bind-mounted.
    Bind(PathBuf),
    /// A symlink such as `/bin`, which is recreated.
    Link { name: PathBuf, target: PathBuf },
}

fn read_root_entries(root: &Path) -> Result<Vec<RootEntry>> {
    let mut root_entries = Vec::new();
    for path in fs::list(root)? {
        let Some(name) = path.file_name().map(PathBuf::from) else {
            continue;
        };
        let kind = path
            .symlink_metadata()
            .context(|| format!("stat {}", path.display()))?;
        match kind.file_type() {
            _ if PRIVATE_DIRS.iter().any(|own| name == Path::new(own)) => {}
            kind if kind.is_symlink() => {
                let target =
                    std::fs::read_link(&path).context(|| format!("read {}", path.display()))?;
                root_entries.push(RootEntry::Link { name, target });
            }
            kind if kind.is_dir() || kind.is_file() => root_entries.push(RootEntry::Bind(path)),
            _ => {}
        }
    }
    Ok(root_entries)
}

/// Creates or replaces the symlink, unless it already points to `target`.
fn ensure_symlink(target: &Path, path: &Path) -> Result<()> {
    if std::fs::read_link(path).is_ok_and(|current| current == target) {
        return Ok(());
    }
    fs::remove_file(path)?;
    std::os::unix::fs::symlink(target, path)
        .context(|| format!("create symlink {}", path.display()))
}

/// The input of [`spec`].
struct SpecInput<'a> {
    record: &'a LabRecord,
    node: &'a Node,
    dirs: &'a LabDirs,
    program: &'a Path,
    root_entries: &'a [RootEntry],
    /// The node's own files in `/etc`, by name.
    etc: &'a BTreeMap<&'static str, String>,
    devices: Vec<(&'static str, u32, u32)>,
}

fn spec(input: &SpecInput<'_>) -> ContainerSpec {
    let SpecInput {
        record, node, dirs, ..
    } = input;
    let node_dir = dirs.node_dir(node);
    let mut process = ProcessSpec::new([
        input.program.display().to_string(),
        boot::INIT_ARG.to_owned(),
    ]);
    process.capabilities = capability::Set::ALL;
    process.seccomp = Seccomp::Unconfined;
    let variables = environment(record, node);
    process.env = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    process.env.push(format!("PATH={}", search_path()));
    let device = |(path, major, minor): &(&str, u32, u32)| Device {
        path: (*path).to_owned(),
        kind: DeviceKind::Char,
        major: *major,
        minor: *minor,
        mode: 0o666,
        uid: 0,
        gid: 0,
        access: "rwm".into(),
    };
    let rootfs = Rootfs {
        lowers: vec![dirs.empty_dir()],
        upper: node_dir.join("root"),
        work: node_dir.join("work"),
        readonly: false,
        volatile: true,
    };
    let cgroup = format!("{}/{SYSTEM_CGROUP}", cgroup_path(&record.cgroup, node));
    let state_dir = dirs.shim_dir(node);
    let mut spec = ContainerSpec {
        hostname: node.name.to_string(),
        mounts: mounts(input, &node_dir),
        namespaces: Namespaces {
            net: Namespace::Path(dirs.namespaces().join(node.id.as_str())),
            // The node's daemon creates cgroups under their host paths.
            cgroup: Namespace::Host,
            ..Namespaces::default()
        },
        devices: input.devices.iter().map(device).collect(),
        ..ContainerSpec::new(node.id.clone(), rootfs, process, cgroup, state_dir)
    };
    spec.make_privileged();
    spec
}

fn mounts(input: &SpecInput<'_>, node_dir: &Path) -> Vec<Mount> {
    let bind_sources = input.root_entries.iter().filter_map(|entry| match entry {
        RootEntry::Bind(path) => Some(path),
        RootEntry::Link { .. } => None,
    });
    let bind = |source: &Path, target: String, submounts, propagation| Mount::Bind {
        source: source.into(),
        target,
        readonly: false,
        submounts,
        propagation,
    };
    let mut mounts: Vec<Mount> = bind_sources
        // Slave propagation, so that a node does not keep a disk busy after the host unmounts it.
        .map(|path| {
            bind(
                path,
                path_to_string(path),
                Submounts::Follow,
                Propagation::Slave,
            )
        })
        .collect();
    mounts.push(bind(
        &node_dir.join("data"),
        boot::DATA_ROOT.into(),
        Submounts::Leave,
        Propagation::Private,
    ));
    mounts.push(Mount::Tmpfs {
        target: boot::RUN_ROOT.into(),
        size_bytes: None,
        mode: Some(0o711),
        uid: None,
        gid: None,
        readonly: false,
        exec: true,
        options: Vec::new(),
    });
    mounts.extend(input.etc.keys().map(|name| Mount::Copy {
        source: node_dir.join(name),
        target: format!("/etc/{name}"),
        uid: 0,
        gid: 0,
        mode: 0o644,
    }));
    mounts
}

/// Lossy: entries of `/` whose names are not UTF-8 are not visible in a lab.
fn path_to_string(path: &Path) -> String {
    String::from_utf8_lossy(path.as_os_str().as_bytes()).into_owned()
}
