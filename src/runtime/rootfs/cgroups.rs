//! Mounts a container's view of the cgroup hierarchies.

use std::os::fd::AsFd;
use std::path::Path;

use orc_base::{Context, Kind, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::cgroup::Cgroup;
use crate::rootfs::mount::{
    NODEV, NOEXEC, NOSUID, RDONLY, attach, clone_tree, filesystem, set_attributes,
};
use crate::users::Users;

/// Where the kernel shows control groups.
const CGROUPS: &str = "/sys/fs/cgroup";
/// What the owner of a delegated cgroup may write, in either version: cgroups(7).
const DELEGATED: [&str; 5] = [
    "",
    "cgroup.procs",
    "cgroup.threads",
    "cgroup.subtree_control",
    "tasks",
];

/// Shows `own` groups, or else the host's. The view at `delegated` is writable even if the others are not.
pub(super) fn mount(
    root: &Root,
    own: Option<&Cgroup>,
    readonly: bool,
    delegated: Option<&Path>,
) -> Result<()> {
    let attributes = |path: &Path| {
        let mut attributes = NOSUID | NODEV | NOEXEC;
        attributes.set(RDONLY, readonly && delegated != Some(path));
        attributes
    };
    let view = |path: &Path| clone_tree(path, own.is_none(), attributes(path));
    let place = match root.open_at(CGROUPS, OFlags::PATH | OFlags::DIRECTORY, Mode::empty()) {
        // A kernel without control groups.
        Err(error) if error.kind() == Kind::NotFound => return Ok(()),
        other => other?,
    };
    let Some(views) = own.map(Cgroup::views) else {
        return attach(&view(Path::new(CGROUPS))?, &place);
    };
    if let [(None, path)] = views.as_slice() {
        return attach(&view(path)?, &place);
    }
    let options = [("mode", "755".to_owned())];
    let shelf = filesystem("tmpfs", &options, NOSUID | NODEV | NOEXEC)?;
    attach(&shelf, &place)?;
    let directory = Root::from_fd(shelf);
    for (name, path) in &views {
        let name = name.as_deref().unwrap_or("unified");
        attach(&view(path)?, &directory.create_dir_all(name, 0o755)?)?;
        // `cpu,cpuacct` is also known by each of its names.
        for alias in name.split(',').filter(|alias| *alias != name) {
            rustix::fs::symlinkat(name, &directory, alias)?;
        }
    }
    if readonly {
        set_attributes(directory.as_fd(), RDONLY, false)?;
    }
    Ok(())
}

/// Gives a cgroup to the root of the container's user namespace.
pub(super) fn delegate(path: &Path, users: &Users<'_>) -> Result<()> {
    let files = DELEGATED.iter().map(|name| path.join(name));
    for file in files.filter(|file| users.file().is_some() && file.exists()) {
        std::os::unix::fs::chown(&file, Some(users.uid(0)?), Some(users.gid(0)?))
            .context(|| format!("chown {}", file.display()))?;
    }
    Ok(())
}
