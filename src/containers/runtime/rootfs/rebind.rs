//! Replaces the bind mount of a socket in a running container.
//!
//! A bind mount pins an inode, and a server that listens again creates a new one.

use std::os::fd::AsFd;
use std::path::Path;

use orc_base::Result;
use orc_linux::root::Root;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, UnmountFlags};
use rustix::thread::ThreadNameSpaceType;

use crate::shim::handle::ShimHandle;
use crate::sys::linux::{self, MountAttributes};
use crate::sys::thread::run_on_thread;

/// Mounts `source` at `target` in the container, if a deleted socket is mounted there. Blocks.
pub fn socket(container: &ShimHandle, source: &Path, target: &Path, readonly: bool) -> Result<()> {
    let replace = || -> Result<()> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let mount = rustix::mount::open_tree(CWD, source, flags)?;
        let attributes = MountAttributes {
            set: if readonly { libc::MOUNT_ATTR_RDONLY } else { 0 },
            propagation: libc::MS_PRIVATE,
            ..MountAttributes::default()
        };
        linux::mount_setattr(mount.as_fd(), attributes)?;
        linux::unshare_root_of_thread()?;
        let pidfd = container.pidfd().as_fd();
        rustix::thread::move_into_thread_name_spaces(pidfd, ThreadNameSpaceType::MOUNT)?;
        // The container controls these paths, so resolve the directory once and follow no symlink in it.
        let (Some(parent), Some(name)) = (target.parent(), target.file_name()) else {
            return Ok(());
        };
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        rustix::process::fchdir(Root::open(Path::new("/"))?.open_at(
            parent,
            flags,
            Mode::empty(),
        )?)?;
        let old = rustix::fs::statat(CWD, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if FileType::from_raw_mode(old.st_mode) != FileType::Socket || old.st_nlink > 0 {
            return Ok(());
        }
        // The kernel cannot mount on top of a deleted file.
        rustix::mount::unmount(name, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        Ok(rustix::mount::move_mount(&mount, c"", CWD, name, flags)?)
    };
    // Namespaces are per thread, so use a throwaway thread.
    run_on_thread("socket mount", replace)
}
