//! Writes the data of an entry to its file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use orc_base::Result;

pub use crate::reader::Data;

/// The shortest run of zeros that becomes a hole.
static ZEROS: [u8; 4096] = [0; 4096];

pub(crate) fn is_hole(bytes: &[u8]) -> bool {
    bytes.len() >= ZEROS.len()
        && bytes
            .chunks(ZEROS.len())
            .all(|part| ZEROS.starts_with(part))
}

/// Writes the data sequentially. All-zero chunks become holes and are added to `holes`, because builders
/// store sparse files such as `/var/log/lastlog` in full.
pub(crate) fn write(file: &File, data: &mut Data<'_>, holes: &AtomicU64) -> Result<()> {
    let (mut size, mut is_hole) = (0, false);
    data(&mut |bytes| {
        is_hole = self::is_hole(bytes);
        if is_hole {
            holes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        } else {
            file.write_all_at(bytes, size)?;
        }
        size += bytes.len() as u64;
        Ok(())
    })?;
    if is_hole {
        file.set_len(size)?;
    }
    Ok(())
}
