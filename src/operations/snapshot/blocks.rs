//! Block-wise reading and copying of files that may be sparse.

use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use orc_archive::linux::metadata::sparse_map;
use orc_base::units::format_bytes;
use orc_base::{Error, Result};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

pub(crate) const BLOCK: u64 = 64 << 10;
static ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
/// Copies leave this much of the disk to the containers, or a twentieth of it if that is less.
const RESERVED_BYTES: u64 = 1 << 30;

pub(crate) fn is_zero(block: &[u8]) -> bool {
    ZEROS.starts_with(block)
}

/// The offsets of the blocks that are not entirely holes.
pub(crate) fn data_offsets(file: &File, size: u64) -> Result<Vec<u64>> {
    let extents = sparse_map(file, size)?.extents.into_iter();
    let mut offsets = Vec::from_iter(extents.flat_map(|extent| {
        (extent.offset - extent.offset % BLOCK..extent.offset + extent.length)
            .step_by(BLOCK as usize)
    }));
    offsets.dedup();
    Ok(offsets)
}

/// Reads zeros past the end: a file in use may have shrunk, which a later check or scan detects.
pub(crate) fn read_padded(file: &File, mut buffer: &mut [u8], mut offset: u64) -> Result<()> {
    while !buffer.is_empty() {
        match file.read_at(buffer, offset) {
            Ok(0) => break,
            Ok(count) => (buffer, offset) = (&mut buffer[count..], offset + count as u64),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    buffer.fill(0);
    Ok(())
}

/// Turns at most one block into a hole.
pub(crate) fn punch(file: &File, offset: u64, length: u64) -> Result<()> {
    match rustix::fs::fallocate(
        file,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        offset,
        length,
    ) {
        Err(Errno::OPNOTSUPP) => Ok(file.write_all_at(&ZEROS[..length as usize], offset)?),
        other => Ok(other?),
    }
}

/// Fails if writing `bytes` to the file system of `file` would use up its reserve.
pub fn check_space(file: impl AsFd, bytes: u64) -> Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    let (free, reserve) = (
        disk.f_bavail * disk.f_frsize,
        RESERVED_BYTES.min(disk.f_blocks * disk.f_frsize / 20),
    );
    // Some FUSE file systems report no size.
    if disk.f_blocks > 0 && free < bytes.saturating_add(reserve) {
        return Err(Error::exhausted(format!(
            "no space left on the disk for {} more: {} is free, and {} is reserved for other data",
            format_bytes(bytes),
            format_bytes(free),
            format_bytes(reserve)
        )));
    }
    Ok(())
}

/// Makes `copy` equal to the first `size` bytes of `file`, by reflink or by writing the blocks that differ.
/// `check` is called for each block.
pub(crate) fn mirror(
    file: &File,
    copy: &File,
    size: u64,
    check: &dyn Fn() -> Result<()>,
) -> Result<()> {
    // A clone cannot end in the middle of a block of a longer file.
    let old_size = copy.metadata()?.len().min(size);
    copy.set_len(old_size)?;
    let is_cloned = rustix::fs::ioctl_ficlone(copy, file).is_ok();
    copy.set_len(size)?;
    if is_cloned {
        return Ok(());
    }
    let (mut offsets, written) = (data_offsets(file, size)?, data_offsets(copy, old_size)?);
    check_space(
        copy,
        size.min(offsets.len().saturating_sub(written.len()) as u64 * BLOCK),
    )?;
    offsets.extend(written);
    offsets.sort_unstable();
    offsets.dedup();
    let mut buffer = vec![0; 2 * size.min(BLOCK) as usize];
    for offset in offsets {
        check()?;
        let length = (size - offset).min(BLOCK) as usize;
        let (new, old) = buffer[..2 * length].split_at_mut(length);
        read_padded(file, new, offset)?;
        if offset < old_size {
            read_padded(copy, old, offset)?;
        }
        if offset >= old_size || new != old {
            copy.write_all_at(new, offset)?;
        }
    }
    Ok(())
}
