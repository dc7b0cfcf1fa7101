//! Reads regular files of an image or an OCI layout, neither of which is trusted.

use std::fs::File;
use std::io::Read;

use rustix::fs::{Mode, OFlags};

use orc_base::{Error, Result};
use orc_linux::root::Root;

/// Opens `path` without blocking on a FIFO. Errors refer to the file as `name`.
pub(crate) fn open(root: &Root, path: &str, name: &str) -> Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK;
    let file = File::from(root.open_at(path, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(Error::invalid(format!("{name} is not a regular file")));
    }
    Ok(file)
}

/// Reads a file of at most `limit` bytes. Errors refer to the file as `name`.
pub(crate) fn read(root: &Root, path: &str, name: &str, limit: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(root, path, name)?
        .take(limit + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(Error::exhausted(format!("{name} exceeds {limit} bytes")));
    }
    Ok(bytes)
}
