//! Reads the end of a daemon's log, to report why the daemon did not start.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

/// How many bytes at the end of the log are searched for its last line.
const LOG_TAIL_BYTES: u64 = 8 << 10;

/// The last non-empty line after byte `offset`.
pub fn last_line(path: &Path, offset: u64) -> Option<String> {
    let mut file = File::open(path).ok()?;
    let end = file.metadata().ok()?.len();
    // The log may have been rotated since.
    let offset = if offset > end { 0 } else { offset };
    file.seek(SeekFrom::Start(
        offset.max(end.saturating_sub(LOG_TAIL_BYTES)),
    ))
    .ok()?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    text.lines()
        .rev()
        .find(|line| !line.trim().is_empty())
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_last_line_after_offset() {
        let path = std::env::temp_dir().join(format!("orc-last-line-{}", std::process::id()));
        std::fs::write(&path, "old\nnew\n\n").unwrap();
        assert_eq!(last_line(&path, 0).as_deref(), Some("new"));
        assert_eq!(last_line(&path, 4).as_deref(), Some("new"));
        assert_eq!(last_line(&path, 9), None);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(last_line(&path, 0), None);
    }
}
