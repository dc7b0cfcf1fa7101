//! Mounts a container's layers with overlayfs.
//!
//! Unmounting a root that is not volatile syncs the file system of its upper directory, which can take
//! seconds. The shim therefore keeps the mount alive until it has reported the exit ([`RootMountGuard`]).

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_linux::overlay::{UpperLayer, mount_layers_on};
use orc_linux::root::Root;
use rustix::fs::CWD;
use rustix::mount::{MountAttrFlags, MoveMountFlags, move_mount};

use crate::isolation::user_namespace::UserNs;
use crate::rootfs::mount::clone_tree;
use crate::spec::Rootfs;

/// A reference to a container's root mount, which is unmounted when the last reference is dropped.
pub(crate) struct RootMountGuard {
    // Fields drop in this order, so the lock outlasts the mount.
    _root: OwnedFd,
    _lock: Option<File>,
}

impl RootMountGuard {
    pub(crate) fn new(rootfs: &Rootfs, root: OwnedFd) -> Self {
        let work = File::open(&rootfs.work).ok();
        Self {
            _root: root,
            _lock: work.filter(|work| work.try_lock().is_ok()),
        }
    }
}

/// overlayfs does not allow two mounts of one upper directory.
fn wait_for_unmount(rootfs: &Rootfs) -> Result<()> {
    File::open(&rootfs.work)
        .and_then(|work| work.lock_shared())
        .context(|| format!("lock {}", rootfs.work.display()))
}

/// Mounts the layers on `mount_point` and returns the mount's root.
pub(super) fn mount(rootfs: &Rootfs, mount_point: &Path, label: Option<&str>) -> Result<OwnedFd> {
    wait_for_unmount(rootfs)?;
    clear_volatile_marker(&rootfs.work)?;
    let writable = UpperLayer {
        upper: &rootfs.upper,
        work: &rootfs.work,
        volatile: rootfs.volatile,
    };
    let (lowers, attributes) = (&rootfs.lowers, MountAttrFlags::empty());
    mount_layers_on(mount_point, lowers, Some(writable), attributes, label)
}

/// Mounts the layers read-only on `mount_point` and returns the mount's root. Requires at least two layers; a
/// single layer needs no overlay.
pub(super) fn mount_readonly(lowers: &[PathBuf], mount_point: &Path) -> Result<OwnedFd> {
    let attributes = MountAttrFlags::MOUNT_ATTR_RDONLY;
    mount_layers_on(mount_point, lowers, None, attributes, None)
}

/// Covers each directory with an ID-mapped mount of itself, in this mount namespace. This lets all containers
/// share the layers, and stores the container's own IDs in the upper directory.
pub(super) fn idmap<'p>(
    directories: impl IntoIterator<Item = &'p Path>,
    userns: &UserNs<'_>,
) -> Result<()> {
    let directories = directories
        .into_iter()
        .filter(|path| userns.is_idmapped(path));
    // An image can have a layer twice, and a mount can be ID-mapped only once.
    for directory in BTreeSet::from_iter(directories) {
        let mount = clone_tree(directory, false, MountAttrFlags::empty())?;
        userns.idmap(mount.as_fd(), false).map_err(|errno| {
            Error::unsupported(format!(
                "cannot create an ID-mapped mount of {}: {}: user namespaces need Linux 5.19 and a data root on ext4, XFS or Btrfs",
                directory.display(),
                Error::from(errno)
            ))
        })?;
        attach(&mount, directory)?;
    }
    Ok(())
}

/// Removes the marker that a volatile mount leaves behind, which would block the next mount.
fn clear_volatile_marker(work: &Path) -> Result<()> {
    Root::open(work)?.remove_all("work/incompat")
}

fn attach(mount: &OwnedFd, mount_point: &Path) -> Result<()> {
    move_mount(
        mount.as_fd(),
        c"",
        CWD,
        mount_point,
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
    )
    .context(|| format!("mount the layers on {}", mount_point.display()))
}

#[cfg(test)]
mod tests {
    use rustix::mount::{MountPropagationFlags, UnmountFlags};
    use rustix::thread::UnshareFlags;

    use super::*;
    use crate::sys::linux::{SingleThreaded, unshare};

    /// Runs `test` on a thread with its own mount namespace.
    fn in_mount_namespace(test: impl FnOnce() + Send) {
        let run = || {
            unshare(&SingleThreaded::for_test_thread(), UnshareFlags::NEWNS)
                .expect("unshare the mount namespace (requires root)");
            let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
            rustix::mount::mount_change("/", private).unwrap();
            test();
        };
        std::thread::scope(|scope| scope.spawn(run).join().unwrap());
    }

    #[test]
    fn volatile_root_can_be_remounted() {
        let dir = tempfile::tempdir().unwrap();
        let create_dir = |name: &str| {
            let path = dir.path().join(name);
            std::fs::create_dir(&path).unwrap();
            path
        };
        let rootfs = Rootfs {
            lowers: vec![create_dir("layer")],
            upper: create_dir("upper"),
            work: create_dir("work"),
            readonly: false,
            volatile: true,
        };
        let mount_point = create_dir("at");
        in_mount_namespace(|| {
            for name in ["first", "second"] {
                drop(mount(&rootfs, &mount_point, None).unwrap());
                std::fs::write(mount_point.join(name), name).unwrap();
                assert!(rootfs.upper.join(name).exists());
                assert!(rootfs.work.join("work/incompat/volatile").exists());
                rustix::mount::unmount(&mount_point, UnmountFlags::DETACH).unwrap();
            }
        });
    }
}
