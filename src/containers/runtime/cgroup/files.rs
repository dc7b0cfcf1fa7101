//! Reads and writes cgroup interface files and similar kernel text files.

use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::path::Path;

use orc_base::{Context, Result};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// Large enough to read most files in one call.
const INITIAL_BUFFER_BYTES: usize = 4096;

/// Writes a value with a single `write` call.
pub(super) fn write_file(path: &Path, value: &str) -> Result<()> {
    let write = || {
        let mut file = OpenOptions::new().write(true).open(path)?;
        file.write_all(value.as_bytes())
    };
    write().context(|| format!("write `{value}` to {}", path.display()))
}

/// Writes each line separately, as the kernel requires.
pub(super) fn write_lines(path: &Path, lines: &[String]) -> Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .open(path)
        .context(|| format!("open {}", path.display()))?;
    for line in lines {
        file.write_all(line.as_bytes())
            .context(|| format!("write `{line}` to {}", path.display()))?;
    }
    Ok(())
}

pub(super) fn read_file(path: &Path) -> Result<String> {
    let read = || {
        let mut bytes = Vec::with_capacity(INITIAL_BUFFER_BYTES);
        let file = std::fs::File::open(path);
        let length = file.and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
        length.map_err(removed_as_not_found)?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().context(|| format!("read {}", path.display()))
}

/// A cgroup that is removed while one of its files is open fails with `ENODEV` instead of `ENOENT`.
fn removed_as_not_found(error: std::io::Error) -> std::io::Error {
    if error.raw_os_error() == Some(libc::ENODEV) {
        std::io::Error::from_raw_os_error(libc::ENOENT)
    } else {
        error
    }
}
