//! The bytes of an entry into its file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use orc_base::{Error, Result};

use crate::unpack::sparse::Map;

/// The bytes of an entry, given piece by piece to a sink.
pub type Data<'a> = dyn FnMut(&mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> + 'a;

/// The shortest run of zeros that becomes a hole.
static ZEROS: [u8; 4096] = [0; 4096];

/// Writes them one after the other. Pieces of zeros become holes, and are added to `holes`: builders
/// store sparse files such as `/var/log/lastlog` in full.
pub(crate) fn write(file: &File, data: &mut Data<'_>, holes: &AtomicU64) -> Result<()> {
    let (mut size, mut is_hole) = (0, false);
    data(&mut |bytes| {
        is_hole = bytes.len() >= ZEROS.len()
            && bytes
                .chunks(ZEROS.len())
                .all(|part| ZEROS.starts_with(part));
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

/// Puts the bytes where the map says; the rest stays holes.
pub(crate) fn write_sparse(file: &File, map: &Map, data: &mut Data<'_>) -> Result<()> {
    file.set_len(map.size)?;
    let mut pieces = map.pieces.iter().filter(|piece| piece.length > 0);
    let (mut at, mut left) = (0, 0);
    data(&mut |mut bytes| {
        while !bytes.is_empty() {
            if left == 0 {
                let piece = pieces.next();
                let piece = piece.ok_or_else(|| Error::internal("data exceeds the sparse map"))?;
                (at, left) = (piece.offset, piece.length);
            }
            let count = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            file.write_all_at(&bytes[..count], at)?;
            bytes = &bytes[count..];
            at += count as u64;
            left -= count as u64;
        }
        Ok(())
    })
}
