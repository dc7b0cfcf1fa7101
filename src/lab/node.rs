//! The machines of a lab: each is a container of the runtime that is as good as a machine.
//!
//! It has process numbers, mounts, a host name and a network of its own, all rights, and a daemon that
//! containers run on. So to kill its first process is to cut its power: the kernel ends everything in it
//! at once and forgets its network and mounts, and what was written to its data root stays.
//!
//! It sees the files of this machine where they are: programs, projects, and what they mount. Its own are
//! `/orc`, `/proc`, `/sys`, `/dev` and a few files in `/etc`. [`spec`] decides all that and is pure.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::{Context, Error, Result, fs};
use orc_runtime::cgroup::Cgroup;
use orc_runtime::spec::{
    ContainerSpec, Device, DeviceKind, Mount, Namespace, Namespaces, ProcessSpec, Propagation,
    Rootfs, Seccomp, Submounts,
};
use orc_runtime::{Adopted, Config, Monitor, Runtime, capability, signal};

use crate::boot;
use crate::hosts;
use crate::record::{LabDirs, Node, Record};

/// The kernel's, of which each machine has its own, and the place of its own files.
const OWN: [&str; 4] = ["proc", "sys", "dev", "orc"];
/// Devices that programs on a machine ask for, when this one has them: path and number.
const DEVICES: [(&str, u32, u32); 3] = [
    ("/dev/fuse", 10, 229),
    ("/dev/kmsg", 1, 11),
    ("/dev/net/tun", 10, 200),
];
/// How long a machine may take to end.
const PATIENCE: Duration = Duration::from_secs(20);
/// The last part of the control group that a machine's own processes are in; its containers are beside it.
const OWN_GROUP: &str = "machine";

/// Whether a machine has power.
pub enum Power {
    /// It runs.
    On(Monitor),
    /// It runs and is stopped where it is.
    Paused(Monitor),
    /// It does not.
    Off,
}

impl Power {
    /// For people.
    pub fn name(&self) -> &'static str {
        match self {
            Self::On(_) => "running",
            Self::Paused(_) => "paused",
            Self::Off => "off",
        }
    }
}

/// The machines of one lab.
pub struct Nodes {
    runtime: Runtime,
    places: LabDirs,
    cgroup: String,
}

impl Nodes {
    /// Needs root.
    pub fn open(record: &Record, places: &LabDirs) -> Result<Self> {
        fs::create_dir_all(&places.monitors(), 0o711)?;
        let config = Config {
            state_root: places.monitors(),
            cgroup_parent: record.cgroup.clone(),
            exe: None,
        };
        Ok(Self {
            runtime: Runtime::launch(config)?,
            places: places.clone(),
            cgroup: record.cgroup.clone(),
        })
    }

    /// Whether a machine has power.
    pub async fn look(&self, node: &Node) -> Result<Power> {
        let directory = self.places.monitor(node);
        if !directory.exists() {
            return Ok(Power::Off);
        }
        let found = self.runtime.adopt(&directory).await;
        match found.context(|| format!("inspect node `{}`", node.name))? {
            Adopted::Running(monitor) => match self.group(node)?.is_frozen()? {
                true => Ok(Power::Paused(monitor)),
                false => Ok(Power::On(monitor)),
            },
            Adopted::Exited(_) | Adopted::Lost => Ok(Power::Off),
        }
    }

    /// Gives a machine power. It must be off and on the wire.
    pub async fn start(&self, record: &Record, node: &Node) -> Result<Monitor> {
        let what = || format!("start node `{}`", node.name);
        let program = std::env::current_exe().context(|| "find the orc executable")?;
        let tops = tops(Path::new("/"))?;
        self.furnish(record, node, &program, &tops).context(what)?;
        let devices = DEVICES.iter().filter(|(path, ..)| Path::new(path).exists());
        let spec = spec(&Blueprint {
            record,
            node,
            places: &self.places,
            program: &program,
            tops: &tops,
            etc: &hosts::files(record, node)?,
            devices: devices.copied().collect(),
        });
        self.runtime.start(&spec).await.context(what)
    }

    /// Cuts the power of a machine and removes what the kernel has of its containers; fine when it is off.
    pub async fn kill(&self, node: &Node) -> Result<()> {
        let what = || format!("kill node `{}`", node.name);
        let group = self.group(node)?;
        if let Power::On(monitor) | Power::Paused(monitor) = self.look(node).await? {
            match monitor.signal(signal::KILL) {
                Err(error) if error.kind() != orc_base::Kind::NotFound => {
                    return Err(error).context(what);
                }
                _ => {}
            }
            // What is frozen dies when it is thawed.
            let _ = group.thaw();
            let ended = tokio::time::timeout(PATIENCE, monitor.wait()).await;
            ended.map_err(|_| {
                Error::timeout(format!(
                    "node `{}` did not stop within {}s: if an `orc lab exec` process is suspended, resume or kill it",
                    node.name,
                    PATIENCE.as_secs()
                ))
            })?;
        }
        let removed = tokio::task::spawn_blocking(move || group.remove()).await;
        removed
            .map_err(|error| Error::internal(error.to_string()))?
            .context(what)?;
        fs::remove_dir_all(&self.places.monitor(node))
    }

    /// The control group of all that a machine is.
    pub(crate) fn group(&self, node: &Node) -> Result<Cgroup> {
        self.runtime.cgroup(&group(&self.cgroup, node))
    }

    /// The control group of a machine's own processes.
    pub(crate) fn own_group(&self, node: &Node) -> Result<Cgroup> {
        let path = format!("{}/{OWN_GROUP}", group(&self.cgroup, node));
        self.runtime.cgroup(&path)
    }

    /// Removes the group of the lab, the one of all labs and the daemon's when nothing is left in them.
    pub(crate) fn remove_empty_groups(&self) {
        let mut path = self.cgroup.as_str();
        for _ in 0..3 {
            self.runtime.remove_empty_group(path);
            path = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        }
    }

    /// Makes the directories of a machine, and what is in its root beside mounts.
    fn furnish(&self, record: &Record, node: &Node, program: &Path, tops: &[Top]) -> Result<()> {
        let home = self.places.node(node);
        let root = home.join("root");
        for directory in [home.join("data"), home.join("work"), root.join("orc/bin")] {
            fs::create_dir_all(&directory, 0o755)?;
        }
        fs::create_dir_all(&self.places.empty(), 0o755)?;
        fs::create_dir_all(&self.places.monitor(node), 0o700)?;
        link(program, &root.join("orc/bin/orc"))?;
        for top in tops {
            if let Top::Link { name, target } = top {
                link(target, &root.join(name))?;
            }
        }
        for (name, text) in hosts::files(record, node)? {
            fs::write_atomic(&home.join(name), text.as_bytes(), fs::Durability::Process)?;
        }
        Ok(())
    }
}

/// Where a path on a machine is seen from here: its own mounts are seen by its first process.
pub(crate) fn within(monitor: &Monitor, path: &str) -> PathBuf {
    format!("/proc/{}/root{path}", monitor.pid()).into()
}

/// The control group of all that a machine is.
pub(crate) fn group(lab: &str, node: &Node) -> String {
    format!("{lab}/{}", node.name)
}

/// The variables by which programs on a machine find its daemon.
pub(crate) fn environment(record: &Record, node: &Node) -> BTreeMap<&'static str, String> {
    let mut all = BTreeMap::from([
        ("ORC_DATA_ROOT", boot::DATA_ROOT.to_owned()),
        ("ORC_RUN_ROOT", boot::RUN_ROOT.to_owned()),
        ("ORC_CGROUP_PARENT", group(&record.cgroup, node)),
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

/// Where programs are looked for on a machine: this very program comes first.
pub fn path() -> String {
    const USUAL: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let here = std::env::var("PATH").unwrap_or_else(|_| USUAL.to_owned());
    format!("/orc/bin:{here}")
}

/// What is directly below the root of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Top {
    /// A directory or file.
    Real(PathBuf),
    /// A link such as `/bin`.
    Link { name: PathBuf, target: PathBuf },
}

fn tops(root: &Path) -> Result<Vec<Top>> {
    let mut tops = Vec::new();
    for path in fs::list(root)? {
        let Some(name) = path.file_name().map(PathBuf::from) else {
            continue;
        };
        let kind = path
            .symlink_metadata()
            .context(|| format!("stat {}", path.display()))?;
        match kind.file_type() {
            _ if OWN.iter().any(|own| name == Path::new(own)) => {}
            kind if kind.is_symlink() => {
                let target =
                    std::fs::read_link(&path).context(|| format!("read {}", path.display()))?;
                tops.push(Top::Link { name, target });
            }
            kind if kind.is_dir() || kind.is_file() => tops.push(Top::Real(path)),
            _ => {}
        }
    }
    Ok(tops)
}

/// Makes a link what it should be.
fn link(target: &Path, path: &Path) -> Result<()> {
    if std::fs::read_link(path).is_ok_and(|there| there == target) {
        return Ok(());
    }
    fs::remove_file(path)?;
    std::os::unix::fs::symlink(target, path)
        .context(|| format!("create symlink {}", path.display()))
}

/// What [`spec`] decides by.
struct Blueprint<'a> {
    record: &'a Record,
    node: &'a Node,
    places: &'a LabDirs,
    program: &'a Path,
    tops: &'a [Top],
    /// Names of files in `/etc` that are the machine's own.
    etc: &'a BTreeMap<&'static str, String>,
    devices: Vec<(&'static str, u32, u32)>,
}

fn spec(blueprint: &Blueprint<'_>) -> ContainerSpec {
    let Blueprint {
        record,
        node,
        places,
        ..
    } = blueprint;
    let home = places.node(node);
    let mut process = ProcessSpec::new([
        blueprint.program.display().to_string(),
        boot::WORD.to_owned(),
    ]);
    process.capabilities = capability::Set::ALL;
    process.seccomp = Seccomp::Unconfined;
    let variables = environment(record, node);
    process.env = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    process.env.push(format!("PATH={}", path()));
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
        lowers: vec![places.empty()],
        upper: home.join("root"),
        work: home.join("work"),
        readonly: false,
        volatile: true,
    };
    let cgroup = format!("{}/{OWN_GROUP}", group(&record.cgroup, node));
    let state_dir = places.monitor(node);
    let mut spec = ContainerSpec {
        hostname: node.name.to_string(),
        mounts: mounts(blueprint, &home),
        namespaces: Namespaces {
            net: Namespace::Path(places.namespaces().join(node.id.as_str())),
            // Its daemon makes groups by the names they have here.
            cgroup: Namespace::Host,
            ..Namespaces::default()
        },
        devices: blueprint.devices.iter().map(device).collect(),
        ..ContainerSpec::new(node.id.clone(), rootfs, process, cgroup, state_dir)
    };
    spec.make_privileged();
    spec
}

fn mounts(blueprint: &Blueprint<'_>, home: &Path) -> Vec<Mount> {
    let real = blueprint.tops.iter().filter_map(|top| match top {
        Top::Real(path) => Some(path),
        Top::Link { .. } => None,
    });
    let bind = |source: &Path, target: String, submounts, propagation| Mount::Bind {
        source: source.into(),
        target,
        readonly: false,
        submounts,
        propagation,
    };
    let mut mounts: Vec<Mount> = real
        // A disk that is unmounted here must not be held there.
        .map(|path| bind(path, text(path), Submounts::Follow, Propagation::Slave))
        .collect();
    mounts.push(bind(
        &home.join("data"),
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
    mounts.extend(blueprint.etc.keys().map(|name| Mount::Copy {
        source: home.join(name),
        target: format!("/etc/{name}"),
        uid: 0,
        gid: 0,
        mode: 0o644,
    }));
    mounts
}

/// Names below `/` that are no text are not seen in a lab.
fn text(path: &Path) -> String {
    String::from_utf8_lossy(path.as_os_str().as_bytes()).into_owned()
}
