//! Reads the host's small text files, such as those in procfs, where a missing file is not an error.

use std::path::Path;

const MAX_BYTES: u64 = 1 << 20;

/// The text of a file, or `None` if it cannot be read.
pub(crate) fn try_read(path: impl AsRef<Path>) -> Option<String> {
    let bytes = orc_base::fs::read_limited(path.as_ref(), MAX_BYTES).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// The text of a file, or an empty string if it cannot be read.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    try_read(path).unwrap_or_default()
}
