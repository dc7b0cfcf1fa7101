//! Symbolic links on Windows, which need a privilege and differ for files and directories.

use std::path::Path;

use cap_std::fs::Dir;
use orc_base::{Error, Result};

/// `cap-std` refuses an absolute target, which could be a share on another host.
pub(super) fn symlink(root: &Dir, target: &[u8], path: &Path) -> Result<()> {
    let target = String::from_utf8_lossy(target).replace('/', "\\");
    let created = if root.is_dir(path.with_file_name(&target)) {
        root.symlink_dir(&target, path)
    } else {
        root.symlink_file(&target, path)
    };
    created.map_err(|error| {
        Error::unsupported(format!(
            "cannot create a symbolic link, which needs Developer Mode and a relative target ({error}): write a tar archive instead"
        ))
    })
}
