//! Sets the owner, mode, timestamps and extended attributes of unpacked files.
//!
//! Uses a file descriptor where possible, and otherwise calls that do not follow symlinks.

use std::ffi::OsStr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use orc_base::{Context, Error, Result, Time};
use orc_linux::userns;

use crate::entry::Entry;
use crate::limits::MAX_XATTR_BYTES;
use crate::linux::creation::Fixups;

/// The POSIX ACL of a file.
pub const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
/// The ACL that new files in a directory inherit.
pub const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

/// The owner is set first, because chown clears set-ID bits and file capabilities. Timestamps are set last.
pub(crate) fn apply_all(file: impl AsFd, entry: &Entry, fixups: Fixups) -> Result<()> {
    let file = file.as_fd();
    apply_owner_and_mode(file, entry, fixups)?;
    set_xattrs(file, &entry.xattrs)?;
    rustix::fs::futimens(file, &times(entry.mtime)).context(|| "set timestamps")
}

/// Sets only what `fixups` asks for.
pub(crate) fn apply_owner_and_mode(
    file: BorrowedFd<'_>,
    entry: &Entry,
    fixups: Fixups,
) -> Result<()> {
    if fixups.owner {
        rustix::fs::fchown(file, uid(entry), gid(entry)).context(|| "set ownership")?;
    }
    if fixups.mode {
        rustix::fs::fchmod(file, mode(entry)).context(|| "set permissions")?;
    }
    Ok(())
}

/// Sets the owner and then the mode: chown(2) clears the set-id bits.
pub fn set_owner_and_mode(file: impl AsFd, (uid, gid): (u32, u32), mode: u32) -> Result<()> {
    rustix::fs::fchown(&file, userns::mapped_uid(uid), userns::mapped_gid(gid))?;
    Ok(rustix::fs::fchmod(&file, Mode::from_raw_mode(mode))?)
}

/// For symlinks and special files, which cannot be opened without side effects.
pub(crate) fn set_owner_and_times_at(
    parent: &OwnedFd,
    name: &OsStr,
    entry: &Entry,
    fixups: Fixups,
) -> Result<()> {
    let flags = AtFlags::SYMLINK_NOFOLLOW;
    if fixups.owner {
        rustix::fs::chownat(parent, name, uid(entry), gid(entry), flags)
            .context(|| "set ownership")?;
    }
    rustix::fs::utimensat(parent, name, &times(entry.mtime), flags).context(|| "set timestamps")
}

/// Sets the mode of a special file without opening it for I/O. chmod(2) would follow a symlink that was
/// swapped in concurrently, so the inode is first pinned with `O_PATH`.
pub(crate) fn set_node_mode(
    parent: &OwnedFd,
    name: &OsStr,
    kind: FileType,
    entry: &Entry,
) -> Result<()> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let path_fd = rustix::fs::openat(parent, name, flags, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&path_fd)?.st_mode) != kind {
        return Err(Error::conflict("file was replaced while being written"));
    }
    // Resolves to the pinned inode and nothing else (proc_pid_fd(5)).
    let path = format!("/proc/self/fd/{}", path_fd.as_raw_fd());
    rustix::fs::chmod(path, mode(entry)).context(|| "set permissions")
}

fn uid(entry: &Entry) -> Option<Uid> {
    userns::mapped_uid(entry.uid)
}

fn gid(entry: &Entry) -> Option<Gid> {
    userns::mapped_gid(entry.gid)
}

pub(crate) fn mode(entry: &Entry) -> Mode {
    Mode::from_raw_mode(entry.mode)
}

/// Uses `mtime` for both atime and mtime.
pub fn times(mtime: Time) -> Timestamps {
    let time = Timespec {
        tv_sec: mtime.secs(),
        tv_nsec: mtime.nanos().rem_euclid(1_000_000_000),
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}

/// Allows only file capabilities and `user.*` attributes. Others could influence the host (`trusted.*`,
/// `security.*`) or overlayfs.
pub fn is_allowed_xattr(name: &[u8]) -> bool {
    let user = name.starts_with(b"user.") && !name.starts_with(b"user.overlay.");
    user || name == b"security.capability"
}

/// Selects extended attributes by name.
pub type XattrFilter = fn(&[u8]) -> bool;

/// What the files of an image keep. The ACLs of any other file refer to users of the host.
pub fn is_image_xattr(name: &[u8]) -> bool {
    is_allowed_xattr(name) || name == ACCESS_ACL || name == DEFAULT_ACL
}

/// Removes the ACLs that a new directory has inherited from the host, so that no image gets them.
pub fn remove_acls(directory: &std::path::Path) -> Result<()> {
    for name in [ACCESS_ACL, DEFAULT_ACL] {
        match rustix::fs::removexattr(directory, OsStr::from_bytes(name)) {
            Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => {}
            Err(errno) => return Err(errno).context(|| "remove the inherited ACL"),
        }
    }
    Ok(())
}

/// Whether an attribute has the same meaning on another host. Security labels and signatures do not.
pub(crate) fn is_portable_xattr(name: &[u8]) -> bool {
    !name.starts_with(b"security.") || name == b"security.capability" || name == b"security.NTACL"
}

/// Makes the portable attributes of a file equal to `xattrs`. `present` names those that it already has, such
/// as an inherited ACL.
pub(crate) fn restore_xattrs(
    file: BorrowedFd<'_>,
    present: &[Vec<u8>],
    xattrs: &[(Vec<u8>, Vec<u8>)],
) -> Result<()> {
    let failed = |name: &[u8]| format!("restore extended attribute `{}`", name.escape_ascii());
    for name in present.iter().filter(|name| is_portable_xattr(name)) {
        if xattrs.iter().all(|(desired, _)| desired != name) {
            rustix::fs::fremovexattr(file, OsStr::from_bytes(name)).context(|| failed(name))?;
        }
    }
    for (name, value) in xattrs.iter().filter(|(name, _)| is_portable_xattr(name)) {
        rustix::fs::fsetxattr(file, OsStr::from_bytes(name), value, XattrFlags::empty())
            .context(|| failed(name))?;
    }
    Ok(())
}

/// Sets the allowed extended attributes and the access ACL.
pub fn set_xattrs(file: BorrowedFd<'_>, xattrs: &[(Vec<u8>, Vec<u8>)]) -> Result<()> {
    xattrs
        .iter()
        .filter(|(name, _)| is_allowed_xattr(name) || name == ACCESS_ACL)
        .try_for_each(|(name, value)| set_xattr(file, name, value))
}

pub fn set_xattr(file: BorrowedFd<'_>, name: &[u8], value: &[u8]) -> Result<()> {
    let escaped = name.escape_ascii();
    if value.len() > MAX_XATTR_BYTES {
        return Err(Error::exhausted(format!(
            "extended attribute `{escaped}` exceeds {MAX_XATTR_BYTES} bytes"
        )));
    }
    let result = rustix::fs::fsetxattr(file, OsStr::from_bytes(name), value, XattrFlags::empty());
    match result {
        // The file system does not support user attributes or ACLs. Docker ignores this too.
        Err(Errno::OPNOTSUPP) if name != b"security.capability" => {}
        // An ordinary user's `orc cp` cannot set file capabilities.
        Err(Errno::PERM | Errno::ACCESS) if !rustix::process::geteuid().is_root() => {}
        other => {
            other.context(|| {
                format!("set extended attribute `{escaped}` ({} bytes)", value.len())
            })?;
        }
    }
    Ok(())
}
