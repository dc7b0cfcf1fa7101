//! The termination log: the file at a Kubernetes container's `terminationMessagePath`.

use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use orc_base::{Context, Result};

use crate::config::etc_files::write_in_place;

/// The name of the file to which a container can write its termination message.
pub(crate) const FILE_NAME: &str = "last-words";
const MAX_TERMINATION_MESSAGE_BYTES: u64 = 4 << 10;

/// Creates an empty termination log that any user can write to.
pub(crate) fn create(path: &Path) -> Result<()> {
    write_in_place(path, b"")?;
    let world_writable = std::fs::Permissions::from_mode(0o666);
    std::fs::set_permissions(path, world_writable).context(|| format!("chmod {}", path.display()))
}

/// Returns the tail of the termination log, or an empty string if the file does not exist.
pub(crate) fn read_message(path: &Path) -> Result<String> {
    let mut file = match std::fs::File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(String::new()),
        other => other?,
    };
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(
        length.saturating_sub(MAX_TERMINATION_MESSAGE_BYTES),
    ))?;
    let mut message = Vec::new();
    file.take(MAX_TERMINATION_MESSAGE_BYTES)
        .read_to_end(&mut message)?;
    Ok(String::from_utf8_lossy(&message).into_owned())
}
