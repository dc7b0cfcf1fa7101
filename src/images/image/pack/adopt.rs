//! Normalizes an upper directory in place so that it matches its own unpacked layer, which saves unpacking
//! it.
//!
//! Removes what the layer does not contain: overlayfs attributes that are specific to one mount, attributes
//! that archives do not keep, and sockets. Truncates times to whole seconds and clamps them as the layer
//! does. Whiteouts and opaque markers stay, because overlayfs needs them.

use std::ffi::{CStr, OsStr};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Stat, Timespec, Timestamps};

use orc_base::{Context, Result, Time};
use orc_linux::overlay::opaque_xattr;

use crate::pack::layer::{is_opaque, is_whiteout, open};
use orc_archive::linux::attributes::is_image_xattr;
use orc_archive::linux::metadata;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};

/// Normalizes `upper`, which must not be in use. Blocking.
pub fn normalize(upper: &Path, clamp: Option<Time>) -> Result<()> {
    let directory = open(upper)?;
    strip_xattrs(directory.as_fd(), is_opaque(directory.as_fd())?)?;
    let times = Vec::new();
    walk::walk(directory.as_fd(), &mut Normalizer { clamp, times })
        .context(|| format!("normalize {}", upper.display()))
}

struct Normalizer {
    clamp: Option<Time>,
    /// The timestamps of the directories being walked, restored on leaving because removing a socket changes
    /// them.
    times: Vec<Timestamps>,
}

impl Normalizer {
    fn times(&self, stat: &Stat) -> Timestamps {
        let time = Timespec {
            tv_sec: metadata::mtime(stat, self.clamp),
            tv_nsec: 0,
        };
        Timestamps {
            last_access: time,
            last_modification: time,
        }
    }

    fn set_times(&self, parent: BorrowedFd<'_>, name: &CStr, stat: &Stat) -> Result<()> {
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        rustix::fs::utimensat(parent, name, &self.times(stat), flags).context(|| "set timestamps")
    }
}

impl Visitor for Normalizer {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        if let Some(directory) = entry.directory {
            strip_xattrs(directory, is_opaque(directory)?)?;
            self.times.push(self.times(entry.stat));
            return Ok(WalkAction::Enter);
        }
        if is_whiteout(entry) {
            return Ok(WalkAction::Skip);
        }
        if entry.kind() == FileType::Socket {
            rustix::fs::unlinkat(entry.parent, entry.name, AtFlags::empty())?;
            return Ok(WalkAction::Skip);
        }
        if entry.kind() == FileType::RegularFile
            && let Some((file, _)) = metadata::open_file(entry.parent, entry.name)?
        {
            strip_xattrs(file.as_fd(), false)?;
        }
        self.set_times(entry.parent, entry.name, entry.stat)?;
        Ok(WalkAction::Skip)
    }

    fn leave(&mut self, directory: BorrowedFd<'_>, _path: &Path) -> Result<()> {
        match self.times.pop() {
            Some(times) => {
                rustix::fs::futimens(directory, &times).context(|| "set directory timestamps")
            }
            None => Ok(()),
        }
    }
}

/// Removes all extended attributes that a layer does not keep.
fn strip_xattrs(file: BorrowedFd<'_>, opaque: bool) -> Result<()> {
    for name in metadata::xattr_names(file)? {
        // Security module labels belong to this host.
        let keep = is_image_xattr(&name) || name.starts_with(b"security.");
        if keep || (opaque && name == opaque_xattr().as_bytes()) {
            continue;
        }
        rustix::fs::fremovexattr(file, OsStr::from_bytes(&name))
            .context(|| format!("remove extended attribute `{}`", name.escape_ascii()))?;
    }
    Ok(())
}
