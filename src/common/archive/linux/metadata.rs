//! Reads the metadata that a tar header needs from a file on disk.

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{FileType, Mode, OFlags, SeekFrom, Stat};
use rustix::io::Errno;

use orc_base::{Context, Error, Result, Time};

use crate::entry::{Device, EntryKind};
use crate::limits::{MAX_SPARSE_EXTENTS, MAX_XATTRS};
use crate::linux::attributes::{XattrFilter, is_allowed_xattr, is_portable_xattr};
use crate::sparse::{Extent, SparseMap};
use crate::writer::Header;

/// The largest Unix timestamp that [`Time`] can represent in nanoseconds.
const MAX_SECONDS: i64 = i64::MAX / 1_000_000_000 - 1;
/// overlayfs sets these on files whose content is stored in another layer (`metacopy`, `redirect_dir`), which
/// an archive cannot express. They appear only in an upper directory, and not in the overlays that orc
/// mounts.
const INDIRECT_CONTENT_XATTRS: [&[u8]; 2] =
    [b"trusted.overlay.metacopy", b"trusted.overlay.redirect"];
/// Below this total, holes are written as zeros, which every reader understands.
const MIN_SPARSE_HOLE_BYTES: u64 = 16 << 20;

/// Permission bits, including setuid, setgid and sticky.
pub fn mode(stat: &Stat) -> u32 {
    stat.st_mode & 0o7777
}

/// Whole seconds, as Docker writes them, and no later than `clamp`. Times outside the range of [`Time`] (1678
/// to 2262) are clamped to it, because unpacking could not restore them.
pub fn mtime(stat: &Stat, clamp: Option<Time>) -> i64 {
    let seconds = stat.st_mtime.clamp(-MAX_SECONDS, MAX_SECONDS);
    clamp.map_or(seconds, |clamp| seconds.min(clamp.secs()))
}

pub(super) fn header(name: Vec<u8>, kind: EntryKind, stat: &Stat, clamp: Option<Time>) -> Header {
    Header {
        name,
        kind,
        mode: mode(stat),
        uid: stat.st_uid,
        gid: stat.st_gid,
        mtime: mtime(stat, clamp),
        nanos: 0,
        xattrs: Vec::new(),
    }
}

pub fn device(stat: &Stat) -> Device {
    Device {
        major: rustix::fs::major(stat.st_rdev),
        minor: rustix::fs::minor(stat.st_rdev),
    }
}

/// Opens a regular file for reading. Returns `None` if `name` is not, or no longer, a regular file. Nothing
/// else is ever opened, because opening a device can have side effects.
pub fn open_file(parent: BorrowedFd<'_>, name: &CStr) -> Result<Option<(File, Stat)>> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let path_fd = match rustix::fs::openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(None),
        other => other?,
    };
    let stat = rustix::fs::fstat(&path_fd)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Ok(None);
    }
    // Reopens the pinned inode, even if the name now refers to something else (proc_pid_fd(5)).
    let proc_path = format!("/proc/self/fd/{}", path_fd.as_raw_fd());
    let file = rustix::fs::open(proc_path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    Ok(Some((file.into(), stat)))
}

/// The extended attributes that an archive preserves, sorted by name.
pub fn xattrs(file: BorrowedFd<'_>) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    selected_xattrs(file, is_allowed_xattr)
}

/// Like [`xattrs`], with another selection of names.
pub fn selected_xattrs(
    file: BorrowedFd<'_>,
    keeps: XattrFilter,
) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut names = xattr_names(file)?;
    if let Some(marker) = names
        .iter()
        .find(|attribute| INDIRECT_CONTENT_XATTRS.contains(&&attribute[..]))
    {
        return Err(Error::unsupported(format!(
            "unsupported overlayfs attribute `{}`: the content is stored in a lower layer",
            marker.escape_ascii()
        )));
    }
    names.retain(|attribute| keeps(attribute));
    xattr_values(file, names)
}

/// The extended attributes that a backup preserves, including ACLs, sorted by name.
pub fn all_xattrs(file: BorrowedFd<'_>) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut names = xattr_names(file)?;
    names.retain(|attribute| is_portable_xattr(attribute));
    xattr_values(file, names)
}

fn xattr_values(file: BorrowedFd<'_>, mut names: Vec<Vec<u8>>) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    names.sort_unstable();
    if names.len() > MAX_XATTRS {
        return Err(Error::exhausted(format!(
            "too many extended attributes (limit {MAX_XATTRS})"
        )));
    }
    let mut pairs = Vec::with_capacity(names.len());
    for name in names {
        if let Some(value) = xattr(file, &name)? {
            pairs.push((name, value));
        }
    }
    Ok(pairs)
}

pub fn xattr_names(file: BorrowedFd<'_>) -> Result<Vec<Vec<u8>>> {
    // Try a small buffer first, then the kernel's maximum, `XATTR_LIST_MAX`.
    let mut list = Vec::with_capacity(1 << 10);
    let result = rustix::fs::flistxattr(file, rustix::buffer::spare_capacity(&mut list));
    match result {
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        Err(Errno::RANGE) => {
            list.reserve_exact(64 << 10);
            rustix::fs::flistxattr(file, rustix::buffer::spare_capacity(&mut list))
                .context(|| "list extended attributes")?;
        }
        other => {
            other.context(|| "list extended attributes")?;
        }
    }
    let names = list
        .split(|byte| *byte == 0)
        .filter(|attribute| !attribute.is_empty());
    Ok(names.map(<[u8]>::to_vec).collect())
}

/// Returns `None` if the attribute does not exist.
pub fn xattr(file: BorrowedFd<'_>, name: &[u8]) -> Result<Option<Vec<u8>>> {
    let mut value = Vec::with_capacity(256);
    let read = |value: &mut Vec<u8>| {
        let spare = rustix::buffer::spare_capacity(value);
        rustix::fs::fgetxattr(file, OsStr::from_bytes(name), spare)
    };
    let result = match read(&mut value) {
        Err(Errno::RANGE) => {
            value.reserve_exact(64 << 10);
            read(&mut value)
        }
        other => other,
    };
    match result {
        Ok(_) => Ok(Some(value)),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(None),
        Err(errno) => {
            Err(errno).context(|| format!("read extended attribute `{}`", name.escape_ascii()))
        }
    }
}

/// Finds the data extents of a file with `SEEK_DATA` and `SEEK_HOLE`, without reading the holes (lseek(2)).
pub fn sparse_map(file: &File, size: u64) -> Result<SparseMap> {
    let mut extents = Vec::new();
    let mut position = 0;
    while position < size {
        let offset = match rustix::fs::seek(file.as_fd(), SeekFrom::Data(position)) {
            // The rest of the file is a hole.
            Err(Errno::NXIO) => break,
            other => other.context(|| "seek to data (SEEK_DATA)")?,
        };
        if offset >= size {
            break;
        }
        let end = rustix::fs::seek(file.as_fd(), SeekFrom::Hole(offset));
        let end = end.context(|| "seek to a hole (SEEK_HOLE)")?.min(size);
        extents.push(Extent {
            offset,
            length: end.saturating_sub(offset),
        });
        position = end.max(position + 1);
    }
    Ok(SparseMap { size, extents })
}

/// Whether to store a sparse map instead of writing the holes as zeros.
pub(super) fn should_store_sparse(map: &SparseMap) -> bool {
    let data: u64 = map.extents.iter().map(|extent| extent.length).sum();
    map.size.saturating_sub(data) >= MIN_SPARSE_HOLE_BYTES && map.extents.len() < MAX_SPARSE_EXTENTS
}

/// Merges extents across the smallest holes until the map is within the limit on extents.
pub(super) fn coalesce(map: &mut SparseMap) {
    let mut min_hole: u64 = 4096;
    while map.extents.len() >= MAX_SPARSE_EXTENTS {
        min_hole *= 2;
        map.extents.dedup_by(|next, last| {
            let joins = next.offset - (last.offset + last.length) < min_hole;
            if joins {
                last.length = next.offset + next.length - last.offset;
            }
            joins
        });
    }
}
