//! The type check of `hostPath` volumes.

use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;

use orc_base::{Context as _, Error, Result};
use orc_host::container::sandbox::PathType;

/// Checks the type of `path`, creating the file for `FileOrCreate`. As with the kubelet, symlinks are
/// followed and the parent directory must exist.
pub(crate) fn prepare(path: &Path, path_type: PathType) -> Result<()> {
    if path_type == PathType::FileOrCreate && !path.exists() {
        let mut options = std::fs::OpenOptions::new();
        let created = options.append(true).create(true).mode(0o644).open(path);
        created.context(|| format!("create {}", path.display()))?;
    }
    let (name, has_type): (_, fn(&std::fs::FileType) -> bool) = match path_type {
        PathType::Directory => ("directory", std::fs::FileType::is_dir),
        PathType::File | PathType::FileOrCreate => ("file", std::fs::FileType::is_file),
        PathType::Socket => ("socket file", std::fs::FileType::is_socket),
        PathType::CharDevice => ("character device", std::fs::FileType::is_char_device),
        PathType::BlockDevice => ("block device", std::fs::FileType::is_block_device),
    };
    if path
        .metadata()
        .is_ok_and(|metadata| has_type(&metadata.file_type()))
    {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "hostPath type check failed: {} is not a {name}",
        path.display()
    )))
}
