//! The files of `--with-file`.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Result, os};
use orc_commands::input;

pub(super) const MAX_FILE_BYTES: u64 = 256 << 10;

/// The path as a source stores it, which is relative.
pub(super) fn stored_path(path: &str) -> String {
    let (path, here) = (Path::new(path), std::env::current_dir().unwrap_or_default());
    os::to_slash(path.strip_prefix(here).unwrap_or(path))
}

/// The content, as a source stores it.
pub(super) fn read(path: &str) -> Result<String> {
    Ok(BASE64_STANDARD.encode(input::read(path, MAX_FILE_BYTES)?))
}
