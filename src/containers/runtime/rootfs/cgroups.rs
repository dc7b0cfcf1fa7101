//! Mounts a container's view of the cgroup hierarchies.

use std::os::fd::AsFd;
use std::path::Path;

use orc_base::{Context, Kind, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::cgroup::Cgroup;
use crate::isolation::user_namespace::UserNs;
use crate::rootfs::mount::{
    NODEV, NOEXEC, NOSUID, RDONLY, attach, clone_tree, create_filesystem, set_attributes,
};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The files that the owner of a delegated cgroup may write, in v1 or v2: cgroups(7).
const DELEGATED_FILES: [&str; 5] = [
    "",
    "cgroup.procs",
    "cgroup.threads",
    "cgroup.subtree_control",
    "tasks",
];

/// Mounts the `own` cgroup, or the host's hierarchies if `None`. The cgroup at `delegated` is writable even
/// if `readonly` is set.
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
    let mount_point =
        match root.open_at(CGROUP_ROOT, OFlags::PATH | OFlags::DIRECTORY, Mode::empty()) {
            // The kernel has no cgroup support.
            Err(error) if error.kind() == Kind::NotFound => return Ok(()),
            other => other?,
        };
    let Some(views) = own.map(Cgroup::mount_sources) else {
        return attach(&view(Path::new(CGROUP_ROOT))?, &mount_point);
    };
    if let [(None, path)] = views.as_slice() {
        return attach(&view(path)?, &mount_point);
    }
    let options = [("mode", "755".to_owned())];
    let tmpfs = create_filesystem("tmpfs", &options, NOSUID | NODEV | NOEXEC)?;
    attach(&tmpfs, &mount_point)?;
    let directory = Root::from_fd(tmpfs);
    for (name, path) in &views {
        let name = name.as_deref().unwrap_or("unified");
        attach(&view(path)?, &directory.create_dir_all(name, 0o755)?)?;
        // Co-mounted controllers such as `cpu,cpuacct` get a symlink for each name.
        for alias in name.split(',').filter(|alias| *alias != name) {
            rustix::fs::symlinkat(name, &directory, alias)?;
        }
    }
    if readonly {
        set_attributes(directory.as_fd(), RDONLY, false)?;
    }
    Ok(())
}

/// Chowns a cgroup to root of the container's user namespace.
pub(super) fn delegate(path: &Path, userns: &UserNs<'_>) -> Result<()> {
    let files = DELEGATED_FILES.iter().map(|name| path.join(name));
    for file in files.filter(|file| userns.fd().is_some() && file.exists()) {
        std::os::unix::fs::chown(&file, Some(userns.host_uid(0)?), Some(userns.host_gid(0)?))
            .context(|| format!("chown {}", file.display()))?;
    }
    Ok(())
}
