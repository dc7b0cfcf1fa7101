//! Wrappers around the descriptor-based mount API: fsopen(2), open_tree(2), move_mount(2) and
//! mount_setattr(2).

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use orc_base::{Context, Result};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, fsconfig_create,
    fsconfig_set_string, fsmount, fsopen, move_mount, open_tree,
};

use crate::sys::linux::{MountAttributes, mount_setattr};

pub(crate) const NOSUID: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOSUID;
pub(crate) const NODEV: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NODEV;
pub(crate) const NOEXEC: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOEXEC;
pub(crate) const RDONLY: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_RDONLY;

/// Creates a detached mount of a new file system of type `kind`.
pub(crate) fn create_filesystem(
    kind: &str,
    options: &[(&str, String)],
    attributes: MountAttrFlags,
) -> Result<OwnedFd> {
    let context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    create_mount(&context, options, attributes)
}

/// Sets `options` on an fsopen(2) context and creates a detached mount from it.
pub(crate) fn create_mount(
    context: &OwnedFd,
    options: &[(&str, String)],
    attributes: MountAttrFlags,
) -> Result<OwnedFd> {
    for (key, value) in options {
        fsconfig_set_string(context, *key, value)
            .context(|| format!("set option {key}={value}"))?;
    }
    fsconfig_create(context)?;
    Ok(fsmount(context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
}

/// Attaches a detached mount to an open mount point.
pub(crate) fn attach(mount: &OwnedFd, target: &OwnedFd) -> Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(mount, c"", target, c"", flags)?)
}

/// Creates a detached bind mount of an open file.
pub(super) fn clone_mount(fd: BorrowedFd<'_>, recursive: bool) -> Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    if recursive {
        flags |= OpenTreeFlags::AT_RECURSIVE;
    }
    Ok(open_tree(fd, c"", flags)?)
}

/// Creates a detached bind mount of a host path, with `attributes` added.
pub(super) fn clone_tree(
    source: &Path,
    recursive: bool,
    attributes: MountAttrFlags,
) -> Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    flags.set(OpenTreeFlags::AT_RECURSIVE, recursive);
    let tree =
        open_tree(rustix::fs::CWD, source, flags).context(|| source.display().to_string())?;
    set_attributes(tree.as_fd(), attributes, recursive)?;
    Ok(tree)
}

/// Adds attributes to a mount and, if `recursive`, to its submounts.
pub(super) fn set_attributes(
    mount: BorrowedFd<'_>,
    attributes: MountAttrFlags,
    recursive: bool,
) -> Result<(), Errno> {
    let attributes = MountAttributes {
        set: attributes.bits().into(),
        propagation: 0,
        recursive,
    };
    mount_setattr(mount, attributes)
}
