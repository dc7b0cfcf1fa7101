//! Symbolic links on Linux and macOS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cap_std::fs::Dir;
use orc_base::Result;

/// The target may be outside `root`, because later entries cannot follow a link out of it.
pub(super) fn symlink(root: &Dir, target: &[u8], path: &Path) -> Result<()> {
    Ok(root.symlink_contents(OsStr::from_bytes(target), path)?)
}
