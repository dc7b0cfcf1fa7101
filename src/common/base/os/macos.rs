//! The macOS side of the functions that differ between Linux and macOS. `linux.rs` documents the interface.

use std::path::Path;

pub const NAME: &str = "darwin";
/// `admin`, which can write to `/Applications` and to Homebrew's directories.
pub const ADMIN_GROUP: Option<u32> = Some(80);
pub const HAS_RECURSIVE_WATCH: bool = true;

/// `MNT_LOCAL` of statfs(2).
const LOCAL: u32 = 0x1000;

pub fn is_remote_fs(directory: &Path) -> bool {
    rustix::fs::statfs(directory).is_ok_and(|found| found.f_flags & LOCAL == 0)
}

pub(crate) fn exchange(_: &Path, _: &Path) -> bool {
    false
}

/// There is no parent-death signal, so the child has to notice that its pipes are closed.
pub(super) fn exit_with_parent() -> std::io::Result<()> {
    Ok(())
}
