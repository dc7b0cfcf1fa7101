//! The Linux side of the functions that differ between Linux and macOS.

use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::{Signal, set_parent_process_death_signal};

/// The OS part of a platform such as `linux/amd64`.
pub const NAME: &str = "linux";
/// A group whose members can become root anyway, if the system has one.
pub const ADMIN_GROUP: Option<u32> = None;
/// Whether the kernel can watch a whole tree for changes. inotify needs a watch for each directory.
pub const HAS_RECURSIVE_WATCH: bool = false;

/// The `f_type` values of NFS, SMB (three variants), 9p, FUSE, VirtualBox shared folders and Ceph
/// (statfs(2)).
const REMOTE_FILE_SYSTEMS: [u32; 8] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x0102_1997,
    0x6573_5546,
    0x786f_4256,
    0x00c3_6400,
];

/// Whether files in `directory` can change without a file system event, as on a network mount.
pub fn is_remote_fs(directory: &Path) -> bool {
    rustix::fs::statfs(directory)
        .is_ok_and(|found| REMOTE_FILE_SYSTEMS.contains(&(found.f_type as u32)))
}

/// Swaps two files atomically, if the file system can.
pub(crate) fn exchange(one: &Path, other: &Path) -> bool {
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).is_ok()
}

/// Makes the calling process receive `SIGTERM` when its parent exits. Async-signal-safe.
pub(super) fn exit_with_parent() -> std::io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::TERM))?)
}
