//! Creates, joins and removes a container's cgroup in every hierarchy of the host.
//!
//! Supports cgroup v1, v2 and hybrid hosts. `limits` and `devices` compute the values to write. Nothing
//! outside the given path is modified, except that parent cgroups are created and, on v2, have controllers
//! enabled for their children.
//!
//! contributing/dependencies.md explains why this does not use `cgroups-rs`.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::stats::Stats;
use rustix::fs::{Access, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal};

use crate::cgroup::devices::Filter;
use crate::cgroup::files::{read_file, write_file, write_lines};
use crate::cgroup::layout::Hierarchy;
use crate::cgroup::stats::Detail;
use crate::spec::{BlockDevices, DeviceRule, Resources};
use crate::sys::linux::SingleThreaded;

mod affinity;
mod apply;
pub(crate) mod devices;
mod files;
mod layout;
mod limits;
mod nested;
mod placement;
mod stats;

pub use crate::cgroup::layout::Layout;
pub(crate) use crate::cgroup::layout::unescape;

/// The v2 controllers that orc sets limits with.
const V2_CONTROLLERS: [&str; 5] = ["cpu", "cpuset", "io", "memory", "pids"];
/// Common suffix of errors about controllers that a rootless daemon lacks.
pub const NOT_DELEGATED: &str = "delegated to this user: rootless limits need cgroup v2 and a systemd user session that delegates the controller (`Delegate=` in user@.service)";
/// How often creating a cgroup is retried when its parent disappears.
const CREATE_RETRIES: usize = 8;
/// Removal is retried while killed processes are still exiting.
const MAX_REMOVE_ATTEMPTS: u32 = 400;
const REMOVE_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum depth of the nested cgroups that are removed along with a container's.
const MAX_DEPTH: usize = 64;

/// A container's cgroup.
#[derive(Debug, Clone)]
pub struct Cgroup {
    layout: Layout,
    /// Relative to the root of each hierarchy.
    path: PathBuf,
}

impl Cgroup {
    /// The cgroup at `path`, such as `/orc/<id>`, which must have at least two components.
    pub fn new(layout: &Layout, path: &str) -> Result<Self> {
        Ok(Self {
            layout: layout.clone(),
            path: parse_path(path)?,
        })
    }

    /// Creates the cgroup in the primary hierarchy (v2 if mounted). On success the caller owns the cgroup and
    /// may remove it; [`Kind::Conflict`] means that it is in use.
    pub(crate) fn create_primary(&self) -> Result<()> {
        match self.primary_hierarchy() {
            Some(hierarchy) => self.create_in(hierarchy),
            None => Ok(()),
        }
    }

    /// Opens the cgroup's directory in the v2 hierarchy, if there is one.
    pub(crate) fn open_unified(&self) -> Result<Option<OwnedFd>> {
        let Some(hierarchy) = self.layout.unified() else {
            return Ok(None);
        };
        let path = hierarchy.mount.join(&self.path);
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::open(&path, flags, Mode::empty());
        fd.map(Some)
            .context(|| format!("open cgroup {}", path.display()))
    }

    /// The v2 cgroup for an additional process of the container whose init process is the pidfd `init`.
    pub(crate) fn for_exec(&self, init: BorrowedFd<'_>) -> Result<Self> {
        let mut group = self.clone();
        if let Some(hierarchy) = self.layout.unified() {
            group
                .path
                .extend(nested::exec_cgroup(&hierarchy.mount, &self.path, init)?);
        }
        Ok(group)
    }

    /// Creates the cgroup in the remaining hierarchies and applies the limits and device rules. Returns
    /// warnings for optional limits that the host cannot enforce.
    pub(crate) fn configure(
        &self,
        resources: &Resources,
        block_devices: &BlockDevices,
        devices: Option<&[DeviceRule]>,
    ) -> Result<Vec<String>> {
        for hierarchy in self
            .layout
            .v1()
            .filter(|hierarchy| Some(*hierarchy) != self.primary_hierarchy())
        {
            self.create_in(hierarchy)?;
        }
        let mut warnings = Vec::new();
        for write in limits::plan_writes(&self.layout, resources, block_devices)? {
            warnings.extend(self.apply_limit(&write)?);
        }
        // A user namespace can neither create devices nor load a filter.
        if let Some(rules) = devices.filter(|_| !self.layout.is_delegated) {
            self.filter_devices(rules)?;
        }
        Ok(warnings)
    }

    /// Moves this single-threaded process into the cgroup in every v1 hierarchy. It was already cloned into
    /// the v2 cgroup.
    ///
    /// Writing `0` to `tasks` moves the calling thread immediately. Moving another process, or a whole
    /// process through `cgroup.procs`, first blocks all forks, which waits for an RCU grace period of 5 to 20
    /// ms (`cgroup_procs_write_start` in kernel/cgroup/cgroup.c, since Linux 5.18).
    pub(crate) fn enter(&self, _single_threaded: &SingleThreaded) -> Result<()> {
        self.add_current_thread()
    }

    /// Moves the calling thread, and so its future children, into the cgroup in every v1 hierarchy.
    pub(crate) fn add_current_thread(&self) -> Result<()> {
        for hierarchy in self.layout.v1() {
            self.write(hierarchy, "tasks", "0")?;
        }
        Ok(())
    }

    /// Moves a process into the v2 cgroup, which a single thread cannot join.
    pub(crate) fn move_to_unified(&self, pid: u32) -> Result<()> {
        match self.layout.unified() {
            Some(hierarchy) => self.write(hierarchy, "cgroup.procs", &pid.to_string()),
            None => Ok(()),
        }
    }

    /// Whether the OOM killer has killed a process in the cgroup.
    pub fn oom_killed(&self) -> bool {
        let Some(hierarchy) = self.layout.hierarchy_of("memory") else {
            return false;
        };
        let file = match hierarchy.is_unified() {
            true => "memory.events",
            false => "memory.oom_control",
        };
        self.read(hierarchy, file)
            .is_ok_and(|text| stats::field(&text, "oom_kill").is_some_and(|count| count > 0))
    }

    /// Suspends all processes in the cgroup.
    pub fn freeze(&self) -> Result<()> {
        self.set_frozen(true)
    }

    /// Resumes frozen processes.
    pub fn thaw(&self) -> Result<()> {
        self.set_frozen(false)
    }

    /// Thaws the cgroup and its descendants as far as possible, so that killed processes exit. Only cgroup v1
    /// needs this.
    pub fn thaw_all(&self) {
        if let Some(hierarchy) = self.layout.v1_hierarchy_of("freezer") {
            thaw_tree(&hierarchy.mount.join(&self.path), MAX_DEPTH);
        }
    }

    /// Whether the cgroup was frozen with [`Cgroup::freeze`] and not thawed since.
    pub fn is_frozen(&self) -> Result<bool> {
        let (hierarchy, file) = match self.layout.v1_hierarchy_of("freezer") {
            Some(hierarchy) => (Some(hierarchy), "freezer.self_freezing"),
            None => (self.layout.unified(), "cgroup.freeze"),
        };
        match hierarchy.map(|hierarchy| self.read(hierarchy, file)) {
            Some(Err(error)) if error.kind() != Kind::NotFound => Err(error),
            Some(Ok(text)) => Ok(text.trim() == "1"),
            _ => Ok(false),
        }
    }

    /// The cgroup's counters. Host and network fields keep their defaults, and an unlimited
    /// `memory_limit_bytes` is `u64::MAX`.
    pub fn stats(&self) -> Result<Stats> {
        stats::read(&self.layout, Detail::All, |hierarchy, file| {
            self.read(hierarchy, file)
        })
    }

    /// The CPU time, memory use and limit, and bytes of I/O. It reads five files.
    pub fn totals(&self) -> Result<Stats> {
        stats::read(&self.layout, Detail::Totals, |hierarchy, file| {
            self.read(hierarchy, file)
        })
    }

    /// The CPU time of the group, from a single file.
    pub(crate) fn cpu_ns(&self) -> Option<u64> {
        if let Some(hierarchy) = self.layout.v1_hierarchy_of("cpuacct") {
            return self
                .read(hierarchy, "cpuacct.usage")
                .ok()?
                .trim()
                .parse()
                .ok();
        }
        let text = self.read(self.layout.unified()?, "cpu.stat").ok()?;
        Some(stats::field(&text, "usage_usec")?.saturating_mul(1000))
    }

    /// The PIDs in the cgroup and its descendants.
    pub fn processes(&self) -> Result<Vec<i32>> {
        let mut pids = Vec::new();
        for hierarchy in self.layout.hierarchies() {
            collect_processes(&hierarchy.mount.join(&self.path), MAX_DEPTH, &mut pids)?;
        }
        pids.sort_unstable();
        pids.dedup();
        Ok(pids)
    }

    /// Kills any remaining processes and removes the cgroup from all hierarchies. Idempotent. Waits up to a
    /// few seconds for the processes to exit.
    pub fn remove(&self) -> Result<()> {
        let mut failed = Vec::new();
        for attempt in 0..MAX_REMOVE_ATTEMPTS {
            failed = self
                .layout
                .hierarchies()
                .filter_map(|hierarchy| {
                    remove_tree(&hierarchy.mount.join(&self.path), MAX_DEPTH).err()
                })
                .collect();
            if failed.is_empty() {
                self.remove_empty_parents();
                return Ok(());
            }
            if attempt == 0 {
                self.thaw_all();
            }
            self.kill()?;
            std::thread::sleep(REMOVE_INTERVAL);
        }
        Error::all(failed)
    }

    /// Removes empty ancestors, except for the top-level cgroup.
    fn remove_empty_parents(&self) {
        let parents = self.path.ancestors().skip(1);
        for parent in parents.filter(|path| path.components().count() > 1) {
            for hierarchy in self.layout.hierarchies() {
                let _ = std::fs::remove_dir(hierarchy.mount.join(parent));
            }
        }
    }

    /// Kills every process in the cgroup.
    pub fn kill(&self) -> Result<()> {
        if let Some(hierarchy) = self.layout.unified()
            && self.write(hierarchy, "cgroup.kill", "1").is_ok()
            && !hierarchy.controllers.is_empty()
            && self.layout.v1().next().is_none()
        {
            return Ok(());
        }
        for pid in self.processes()? {
            self.kill_process(pid)?;
        }
        Ok(())
    }

    /// Kills a process, unless its PID has been reused outside the cgroup.
    fn kill_process(&self, raw: i32) -> Result<()> {
        let Some(pid) = Pid::from_raw(raw) else {
            return Ok(());
        };
        let pidfd = match rustix::process::pidfd_open(pid, PidfdFlags::empty()) {
            Err(Errno::SRCH) => return Ok(()),
            other => other.context(|| format!("open process {raw}"))?,
        };
        if !self.processes()?.contains(&raw) {
            return Ok(());
        }
        match rustix::process::pidfd_send_signal(pidfd, Signal::KILL) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(errno) => Err(errno).context(|| format!("kill process {raw}")),
        }
    }

    /// The cgroup's directory in each hierarchy, with the name under which the container sees that hierarchy.
    pub(crate) fn mount_sources(&self) -> Vec<(Option<String>, PathBuf)> {
        let v1 = self.layout.v1().map(|hierarchy| {
            let name = hierarchy.name();
            (Some(name), hierarchy.mount.join(&self.path))
        });
        let hybrid = self.layout.v1().next().is_some();
        // As with runc, a hybrid host's empty v2 tree is hidden: programs take it to mean that the limits are there.
        let v2 = self.layout.unified().filter(|hierarchy| {
            !hybrid
                || V2_CONTROLLERS
                    .iter()
                    .any(|name| hierarchy.has_controller(name))
        });
        let v2 = v2.map(|hierarchy| {
            let name = hybrid.then(|| "unified".to_owned());
            (name, hierarchy.mount.join(&self.path))
        });
        v1.chain(v2).collect()
    }

    /// The cgroup directory that the container can manage without being able to change its own limits.
    pub(crate) fn delegable_path(&self) -> Result<PathBuf> {
        let v2 = self.layout.unified().filter(|_| self.layout.nsdelegate);
        let hierarchy = self.layout.v1_hierarchy_of("name=systemd").or(v2).ok_or_else(|| {
            Error::unsupported(
                "systemd needs a cgroup of its own: that takes cgroup2 mounted with `nsdelegate` (and delegation, without root), or `--security-opt writable-cgroups`",
            )
        })?;
        Ok(hierarchy.mount.join(&self.path))
    }

    fn primary_hierarchy(&self) -> Option<&Hierarchy> {
        self.layout.unified().or(self.layout.v1().next())
    }

    fn set_frozen(&self, frozen: bool) -> Result<()> {
        let (file, value) = self.freezer_setting(frozen)?;
        write_file(&file, value)
    }

    /// Whether all processes have stopped after [`Cgroup::freeze`], which does not wait for them.
    pub fn has_stopped(&self) -> Result<bool> {
        Ok(match self.freezer_setting(true)? {
            (file, "1") => {
                stats::field(&read_file(&file.with_file_name("cgroup.events"))?, "frozen")
                    == Some(1)
            }
            (file, frozen) => read_file(&file)?.trim() == frozen,
        })
    }

    /// The file and the value that freeze or thaw the cgroup.
    pub fn freezer_setting(&self, frozen: bool) -> Result<(PathBuf, &'static str)> {
        let file = |hierarchy: &Hierarchy, name| hierarchy.mount.join(&self.path).join(name);
        if let Some(hierarchy) = self.layout.v1_hierarchy_of("freezer") {
            return Ok((
                file(hierarchy, "freezer.state"),
                if frozen { "FROZEN" } else { "THAWED" },
            ));
        }
        match self.layout.unified() {
            Some(hierarchy) => Ok((
                file(hierarchy, "cgroup.freeze"),
                if frozen { "1" } else { "0" },
            )),
            None if self.layout.is_delegated => Err(Error::unsupported(format!(
                "cannot pause the container: no cgroup is {NOT_DELEGATED}"
            ))),
            None => Err(Error::unsupported(
                "cannot pause the container: the cgroup freezer is not available on this host",
            )),
        }
    }

    /// The cgroup itself must not be in use. Its parents usually exist already.
    fn create_in(&self, hierarchy: &Hierarchy) -> Result<()> {
        let path = hierarchy.mount.join(&self.path);
        let create = || {
            if hierarchy.is_unified() || !path.parent().is_some_and(Path::exists) {
                self.create_parents(hierarchy)?;
            }
            create_exclusive(&path)
        };
        // The last container under a parent may remove it concurrently, causing ENOENT, or ENODEV on an open
        // file.
        let mut retries = 0..CREATE_RETRIES;
        while let Err(error) = create() {
            if !matches!(error.kind(), Kind::NotFound | Kind::Internal) || retries.next().is_none()
            {
                return Err(error);
            }
        }
        match hierarchy.has_controller("cpuset") && !hierarchy.is_unified() {
            true => inherit_cpuset(&path),
            false => Ok(()),
        }
    }

    fn create_parents(&self, hierarchy: &Hierarchy) -> Result<()> {
        let mut directory = hierarchy.mount.clone();
        for part in self.path.parent().into_iter().flatten() {
            enable_controllers(&directory, hierarchy)?;
            directory.push(part);
            let created = create_directory(&directory)?;
            if created && hierarchy.has_controller("cpuset") && !hierarchy.is_unified() {
                inherit_cpuset(&directory)?;
            }
        }
        enable_controllers(&directory, hierarchy)
    }

    fn filter_devices(&self, rules: &[DeviceRule]) -> Result<()> {
        let filter = Filter::new(rules)?;
        if let Some(hierarchy) = self.layout.v1_hierarchy_of("devices") {
            self.write(hierarchy, "devices.deny", "a")?;
            let path = hierarchy.mount.join(&self.path).join("devices.allow");
            return write_lines(&path, &filter.v1_allow_list());
        }
        let Some(hierarchy) = self.layout.unified() else {
            return Err(Error::unsupported(
                "cgroup device filtering is not available on this host: mount cgroup2, or run the container privileged",
            ));
        };
        let path = hierarchy.mount.join(&self.path);
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::open(&path, flags, Mode::empty())
            .context(|| format!("open cgroup {}", path.display()))?;
        crate::sys::linux::attach_device_filter(fd.as_fd(), &filter.bpf_program())
            .context(|| "attach the device filter")
    }

    fn write(&self, hierarchy: &Hierarchy, file: &str, value: &str) -> Result<()> {
        write_file(&hierarchy.mount.join(&self.path).join(file), value)
    }

    fn read(&self, hierarchy: &Hierarchy, file: &str) -> Result<String> {
        read_file(&hierarchy.mount.join(&self.path).join(file))
    }
}

/// Validates a cgroup path and makes it relative. It needs at least two components, because orc's cgroups are
/// never direct children of the root.
fn parse_path(path: &str) -> Result<PathBuf> {
    let fail = || {
        Error::invalid(format!(
            "invalid cgroup path `{}`: expected a path such as /orc/name",
            path.escape_default()
        ))
    };
    let relative = path.strip_prefix('/').ok_or_else(fail)?;
    let parts: Vec<&str> = relative.split('/').collect();
    let is_valid = |part: &&str| {
        !matches!(*part, "" | "." | "..")
            && part.len() <= 255
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_.-:@".contains(&byte))
    };
    if parts.len() < 2 || parts.len() > MAX_DEPTH || !parts.iter().all(is_valid) {
        return Err(fail());
    }
    Ok(relative.into())
}

/// Returns false if the directory already existed.
fn create_directory(path: &Path) -> Result<bool> {
    match std::fs::create_dir(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error).context(|| format!("create cgroup {}", path.display())),
    }
}

/// Creates a cgroup, replacing one from an earlier run if it has no processes.
fn create_exclusive(path: &Path) -> Result<()> {
    if create_directory(path)? {
        return Ok(());
    }
    remove_tree(path, MAX_DEPTH).map_err(|error| {
        error
            .with_kind(Kind::Conflict)
            .within("the container is already running, or a previous run left processes behind")
    })?;
    match create_directory(path)? {
        true => Ok(()),
        false => Err(Error::conflict(format!(
            "cgroup {} is in use by a concurrent start of the container",
            path.display()
        ))),
    }
}

/// Enables the v2 controllers for the children of `directory`.
fn enable_controllers(directory: &Path, hierarchy: &Hierarchy) -> Result<()> {
    if !hierarchy.is_unified()
        || !V2_CONTROLLERS
            .iter()
            .any(|name| hierarchy.has_controller(name))
    {
        return Ok(());
    }
    let file = directory.join("cgroup.subtree_control");
    let enabled = read_file(&file)?;
    let available = read_file(&directory.join("cgroup.controllers"))?;
    let contains = |list: &str, name: &str| list.split_whitespace().any(|other| other == name);
    let missing = V2_CONTROLLERS
        .iter()
        .filter(|name| contains(&available, name) && !contains(&enabled, name));
    let changes: Vec<String> = missing.map(|name| format!("+{name}")).collect();
    // Ancestors of a delegated cgroup are not writable.
    if changes.is_empty() || rustix::fs::access(&file, Access::WRITE_OK) == Err(Errno::ACCESS) {
        return Ok(());
    }
    write_file(&file, &changes.join(" ")).context(|| {
        format!(
            "in cgroup {}, enable controllers {} for child cgroups (not possible while it contains processes)",
            directory.display(),
            changes.join(" ")
        )
    })
}

/// A new v1 cpuset has no CPUs or memory nodes, so copy them from its parent.
fn inherit_cpuset(directory: &Path) -> Result<()> {
    let Some(parent) = directory.parent() else {
        return Ok(());
    };
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if is_empty(directory, file)? {
            if is_empty(parent, file)? {
                // A concurrent start has created the parent but not initialized it yet.
                inherit_cpuset(parent)?;
            }
            let value = read_file(&parent.join(file))?;
            write_file(&directory.join(file), value.trim())?;
        }
    }
    // Have the kernel initialize child cgroups the same way.
    write_file(&directory.join("cgroup.clone_children"), "1")
}

fn is_empty(directory: &Path, file: &str) -> Result<bool> {
    Ok(read_file(&directory.join(file))?.trim().is_empty())
}

/// Removes a cgroup and its descendants. Succeeds if it does not exist.
fn remove_tree(path: &Path, depth: usize) -> Result<()> {
    let context = || format!("remove cgroup {}", path.display());
    match rustix::fs::rmdir(path) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        Err(Errno::BUSY) if depth > 0 => {}
        Err(errno) => return Err(errno).context(context),
    }
    for entry in std::fs::read_dir(path).context(context)? {
        let entry = entry.context(context)?;
        if entry.file_type().context(context)?.is_dir() {
            remove_tree(&entry.path(), depth - 1)?;
        }
    }
    match rustix::fs::rmdir(path) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno).context(context),
    }
}

fn thaw_tree(path: &Path, depth: usize) {
    let _ = std::fs::write(path.join("freezer.state"), "THAWED");
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        if depth > 0 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            thaw_tree(&entry.path(), depth - 1);
        }
    }
}

fn collect_processes(path: &Path, depth: usize, pids: &mut Vec<i32>) -> Result<()> {
    let text = match read_file(&path.join("cgroup.procs")) {
        Err(error) if error.kind() == Kind::NotFound => return Ok(()),
        other => other?,
    };
    pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    if depth == 0 {
        return Ok(());
    }
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            // A nested cgroup may be removed concurrently, or be threaded, in which case its parent lists the
            // processes.
            let _ = collect_processes(&entry.path(), depth - 1, pids);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    /// A cgroup that is removed on drop.
    struct TestCgroup(Cgroup);

    impl TestCgroup {
        fn new(layout: &Layout, name: &str) -> Self {
            let path = format!("/orc-unit-{}-{name}/one", std::process::id());
            let group = Cgroup::new(layout, &path).unwrap();
            group.create_primary().unwrap();
            Self(group)
        }

        /// Spawns a shell that joins the cgroup and then runs `script`.
        fn run(&self, script: &str) -> Child {
            let moves = self.0.layout.hierarchies().map(|hierarchy| {
                let path = hierarchy.mount.join(&self.0.path).join("cgroup.procs");
                format!("echo $$ > {} || exit 9; ", path.display())
            });
            let script = moves.collect::<String>() + script;
            Command::new("/bin/sh")
                .args(["-c", &script])
                .spawn()
                .unwrap()
        }
    }

    impl Drop for TestCgroup {
        fn drop(&mut self) {
            let _ = self.0.remove();
            for hierarchy in self.0.layout.hierarchies() {
                if let Some(parent) = self.0.path.parent() {
                    let _ = std::fs::remove_dir(hierarchy.mount.join(parent));
                }
            }
        }
    }

    #[test]
    fn validates_cgroup_paths() {
        for good in ["/orc/x", "/a/b/c", "/orc-1/abc.def_0:@"] {
            parse_path(good).unwrap();
        }
        for bad in [
            "",
            "/",
            "/orc",
            "orc/x",
            "/orc/",
            "//x",
            "/orc//x",
            "/orc/../x",
            "/orc/./x",
            "/orc/a b",
            "/orc/a\n",
            "/orc/a*",
        ] {
            assert!(parse_path(bad).is_err(), "{bad:?}");
        }
    }

    /// This happens when the first two containers start concurrently: one creates the parent and the other
    /// uses it.
    #[test]
    fn inherit_cpuset_initializes_empty_parent() {
        let layout = Layout::detect().unwrap();
        let Some(hierarchy) = layout.v1_hierarchy_of("cpuset") else {
            return orc_base::skip_test("needs the cpuset controller of cgroup v1");
        };
        let parent = hierarchy
            .mount
            .join(format!("orc-unit-{}-cpuset", std::process::id()));
        let child = parent.join("one");
        std::fs::create_dir_all(&child).unwrap();
        write_file(&parent.join("cgroup.clone_children"), "0").unwrap();
        let filled = inherit_cpuset(&child).and_then(|()| is_empty(&child, "cpuset.cpus"));
        for directory in [&child, &parent] {
            std::fs::remove_dir(directory).unwrap();
        }
        assert_eq!(filled.map_err(|error| error.to_string()), Ok(false));
    }

    #[test]
    fn v2_lifecycle() {
        let Some(layout) = Layout::v2_only() else {
            return orc_base::skip_test("needs cgroup v2");
        };
        let group = TestCgroup::new(&layout, "v2");
        assert_eq!(
            group.0.create_primary().map_err(|error| error.kind()),
            Ok(()),
            "an empty cgroup should be replaced"
        );
        let resources = Resources {
            pids: Some(7),
            ..Resources::default()
        };
        let rules = devices::rules(&[], &[]);
        let warnings = group
            .0
            .configure(&resources, &BlockDevices::new(), Some(&rules))
            .unwrap();
        // The limit is enforced only if the host's v2 hierarchy has the controller.
        assert_eq!(
            warnings.is_empty(),
            layout.hierarchy_of("pids").is_some(),
            "{warnings:?}"
        );

        let mut null = group.run(": < /dev/null && : < /dev/zero");
        assert!(null.wait().unwrap().success());
        let mut other = group.run("(: < /dev/kmsg) 2>/dev/null && exit 3; exit 4");
        assert_eq!(
            other.wait().unwrap().code(),
            Some(4),
            "an unlisted device was opened"
        );

        let mut sleeper = group.run("exec sleep 1000");
        while group.0.processes().unwrap().is_empty() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let in_use = group.0.create_primary().unwrap_err();
        assert_eq!(in_use.kind(), Kind::Conflict, "{in_use}");
        group.0.freeze().unwrap();
        group.0.thaw().unwrap();
        group.0.stats().unwrap();
        group.0.freeze().unwrap();
        // The process is a child of the test, which has to reap it.
        let reaper = std::thread::spawn(move || sleeper.wait().unwrap());
        group.0.remove().unwrap();
        assert!(!reaper.join().unwrap().success());
        group.0.remove().unwrap();
    }

    #[test]
    fn missing_controller_is_an_error() {
        let Some(layout) = Layout::v2_only() else {
            return orc_base::skip_test("needs cgroup v2");
        };
        if layout.hierarchy_of("memory").is_some() {
            return orc_base::skip_test("needs cgroup v2 without the memory controller");
        }
        let group = TestCgroup::new(&layout, "loud");
        let resources = Resources {
            memory_bytes: Some(64 << 20),
            ..Resources::default()
        };
        let error = group
            .0
            .configure(&resources, &BlockDevices::new(), None)
            .unwrap_err();
        assert_eq!(error.kind(), Kind::Unsupported);
        assert!(error.to_string().contains("`memory`"), "{error}");
    }
}
