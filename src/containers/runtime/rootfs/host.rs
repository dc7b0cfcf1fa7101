//! Bind-mounts from the host what a rootless daemon cannot create: kernel file systems and device nodes.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use orc_base::{Error, Kind, Result};
use orc_linux::userns::in_user_namespace;
use rustix::fs::{FileType, Mode, OFlags};
use rustix::mount::MountAttrFlags;

use crate::rootfs::mount::{clone_mount, clone_tree, create_filesystem};

/// How deep to search `/dev` for a node, enough for `bus/usb/001/002`.
const MAX_DEPTH: usize = 3;

/// Creates a procfs, sysfs or mqueue mount. A user namespace may mount one only for a namespace that it owns,
/// so with `--network host` and similar options this clones the host's mount at `path`.
pub(super) fn kernel_filesystem(
    kind: &str,
    path: &str,
    attributes: MountAttrFlags,
) -> Result<OwnedFd> {
    match create_filesystem(kind, &[], attributes) {
        Err(error) if error.kind() == Kind::Denied && in_user_namespace() => {
            clone_tree(Path::new(path), true, attributes)
        }
        other => other,
    }
}

/// A detached mount of the host's node for this device, which is usually at `path`.
pub(super) fn bind_device(path: &Path, kind: FileType, number: u64) -> Result<OwnedFd> {
    let open = |path: &Path| {
        let node = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
        let stat = rustix::fs::fstat(&node).ok()?;
        ((FileType::from_raw_mode(stat.st_mode), stat.st_rdev) == (kind, number)).then_some(node)
    };
    let node = open(path).or_else(|| find_device(Path::new("/dev"), MAX_DEPTH, &open));
    let node = node.ok_or_else(|| Error::invalid("the host has no such device in /dev"))?;
    clone_mount(node.as_fd(), false)
}

fn find_device(
    directory: &Path,
    depth: usize,
    open: &dyn Fn(&Path) -> Option<OwnedFd>,
) -> Option<OwnedFd> {
    std::fs::read_dir(directory)
        .ok()?
        .flatten()
        .find_map(|entry| {
            if entry.file_type().ok()?.is_dir() {
                find_device(&entry.path(), depth.checked_sub(1)?, open)
            } else {
                open(&entry.path())
            }
        })
}
