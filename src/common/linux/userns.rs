//! User namespaces: ID maps, namespace creation, and the restrictions on a process inside one. See
//! user_namespaces(7).

use std::ffi::{c_int, c_void};
use std::fmt;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use orc_base::{Context, Result};
use parking_lot::RwLock;
use rustix::fs::{FileType, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions};
use rustix::thread::{CapabilitiesSecureBits, UnshareFlags};
use serde::{Deserialize, Serialize};

const OVERFLOW_ID: u32 = 65_534;
const HOLDER_STACK_BYTES: usize = 64 << 10;
/// Bounds how long the holder process outlives a killed parent.
const HOLDER_LIFETIME_SECONDS: i64 = 30;

/// One line of `uid_map` or `gid_map`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The first ID in the namespace.
    pub inside: u32,
    /// The first ID in the parent namespace.
    pub outside: u32,
    pub count: u32,
}

/// The user or group ID map of a namespace. `Display` produces the format of `uid_map`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMap(pub Vec<IdRange>);

impl IdMap {
    /// Maps consecutive IDs from 0 onto the given `(first, count)` ranges of the parent namespace.
    pub fn from_ranges(ranges: impl IntoIterator<Item = (u32, u32)>) -> Self {
        let mut next = 0_u32;
        let ranges = ranges.into_iter().filter(|(_, count)| *count > 0);
        let numbered = ranges.map_while(|(outside, count)| {
            let inside = next;
            next = next.checked_add(count)?;
            Some(IdRange {
                inside,
                outside,
                count,
            })
        });
        Self(numbered.collect())
    }

    fn parse(text: &str) -> Self {
        let range = |line: &str| {
            let mut numbers = line.split_whitespace().map(|field| field.parse().ok());
            Some(IdRange {
                inside: numbers.next()??,
                outside: numbers.next()??,
                count: numbers.next()??,
            })
        };
        Self(text.lines().filter_map(range).collect())
    }

    pub fn to_parent(&self, id: u32) -> Option<u32> {
        self.0.iter().find_map(|range| {
            let offset = id.checked_sub(range.inside)?;
            (offset < range.count).then(|| range.outside + offset)
        })
    }

    fn to_namespace(&self, id: u32) -> Option<u32> {
        self.0.iter().find_map(|range| {
            let offset = id.checked_sub(range.outside)?;
            (offset < range.count).then(|| range.inside + offset)
        })
    }

    pub fn count(&self) -> u32 {
        self.0.iter().map(|range| range.count).sum()
    }
}

impl fmt::Display for IdMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ranges = self.0.iter();
        ranges
            .try_for_each(|range| writeln!(f, "{} {} {}", range.inside, range.outside, range.count))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMaps {
    pub uids: IdMap,
    pub gids: IdMap,
}

impl IdMaps {
    /// Translates a file's owner into the namespace. Unmapped IDs become `nobody`.
    pub fn to_namespace(&self, (uid, gid): (u32, u32)) -> (u32, u32) {
        let translate = |map: &IdMap, id| map.to_namespace(id).unwrap_or(OVERFLOW_ID);
        (translate(&self.uids, uid), translate(&self.gids, gid))
    }

    /// Translates a file's owner out of the namespace. Unmapped IDs are treated as the namespace's root.
    pub fn to_parent(&self, (uid, gid): (u32, u32)) -> (u32, u32) {
        let translate = |map: &IdMap, id| {
            map.to_parent(id)
                .or(map.to_parent(0))
                .unwrap_or(OVERFLOW_ID)
        };
        (translate(&self.uids, uid), translate(&self.gids, gid))
    }
}

/// Sets this thread's fsuid and fsgid without dropping its capabilities. An ID-mapped mount refuses to create
/// files for an unmapped ID.
pub fn set_fs_ids((uid, gid): (u32, u32)) -> Result<()> {
    let bits = rustix::thread::capabilities_secure_bits()?;
    rustix::thread::set_capabilities_secure_bits(bits | CapabilitiesSecureBits::NO_SETUID_FIXUP)?;
    // SAFETY: both take plain numbers. They report no errors.
    unsafe {
        libc::setfsgid(gid);
        libc::setfsuid(uid);
    }
    Ok(rustix::thread::set_capabilities_secure_bits(bits)?)
}

/// Cache for [`current`]. The outer `None` means that the maps have not been read yet.
static CURRENT: RwLock<Option<Option<&'static IdMaps>>> = RwLock::new(None);

/// The ID maps of this process, or `None` if all host IDs are mapped. A forked child inherits the cached
/// value.
pub fn current() -> Option<&'static IdMaps> {
    let cached = *CURRENT.read();
    cached.unwrap_or_else(refresh)
}

/// Reloads [`current`] after the process has entered another namespace.
pub fn refresh() -> Option<&'static IdMaps> {
    let read = |file| std::fs::read_to_string(file).map(|text| IdMap::parse(&text));
    let maps = match (read("/proc/self/uid_map"), read("/proc/self/gid_map")) {
        (Ok(uids), Ok(gids)) if uids.count() != u32::MAX => {
            Some(&*Box::leak(Box::new(IdMaps { uids, gids })))
        }
        _ => None,
    };
    *CURRENT.write() = Some(maps);
    maps
}

/// Whether this process runs in a user namespace, where root has no privileges on the host.
pub fn in_user_namespace() -> bool {
    current().is_some()
}

/// The chown(2) argument for `uid`. `None` if it is unmapped, so that the file stays owned by root.
pub fn mapped_uid(uid: u32) -> Option<Uid> {
    let exists = current().is_none_or(|maps| maps.uids.to_parent(uid).is_some());
    exists.then(|| Uid::from_raw_unchecked(uid))
}

/// [`mapped_uid`] for a group.
pub fn mapped_gid(gid: u32) -> Option<Gid> {
    let exists = current().is_none_or(|maps| maps.gids.to_parent(gid).is_some());
    exists.then(|| Gid::from_raw_unchecked(gid))
}

/// Whether mknod(2) always fails for such a node in this namespace. Device 0:0, an overlayfs whiteout, is
/// allowed.
pub fn is_mknod_forbidden(kind: FileType, device: u64) -> bool {
    matches!(kind, FileType::CharacterDevice | FileType::BlockDevice)
        && device != 0
        && in_user_namespace()
}

/// An idle child process that keeps new namespaces alive until it is dropped. Unlike unshare(2), this works
/// in a multithreaded process.
#[derive(Debug)]
pub struct NamespaceHolder {
    pid: Pid,
    _stack: Vec<u128>,
}

impl NamespaceHolder {
    /// Creates a user namespace without ID maps, which owns the new namespaces in `other_namespaces`.
    pub fn new(other_namespaces: UnshareFlags) -> Result<Self, Errno> {
        extern "C" fn wait(_: *mut c_void) -> c_int {
            let time = rustix::time::Timespec {
                tv_sec: HOLDER_LIFETIME_SECONDS,
                tv_nsec: 0,
            };
            let _ = rustix::thread::nanosleep(&time);
            0
        }
        let mut stack = vec![0_u128; HOLDER_STACK_BYTES / size_of::<u128>()];
        let namespaces = (other_namespaces | UnshareFlags::NEWUSER)
            .bits()
            .cast_signed();
        // Sharing memory and the descriptor table makes the clone cheap, and the child pins no open files.
        let flags = namespaces | libc::CLONE_VM | libc::CLONE_FILES | libc::SIGCHLD;
        let top = stack.as_mut_ptr_range().end.cast();
        // SAFETY: the child uses only its own stack, which is freed after it was reaped, and makes one raw system
        // call. A signal handler that it inherited is async-signal-safe.
        let pid = unsafe { libc::clone(wait, top, flags, std::ptr::null_mut()) };
        match Pid::from_raw(pid.max(0)) {
            Some(pid) => Ok(Self { pid, _stack: stack }),
            None => {
                Err(Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::PERM))
            }
        }
    }

    pub fn pid(&self) -> Pid {
        self.pid
    }

    pub fn proc_path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }

    /// Needs `CAP_SETUID` and `CAP_SETGID`, unless the maps contain only the caller's own IDs.
    pub fn write_maps(&self, maps: &IdMaps) -> Result<()> {
        for (name, map) in [("uid_map", &maps.uids), ("gid_map", &maps.gids)] {
            std::fs::write(self.proc_path(name), map.to_string())
                .context(|| format!("write {name}"))?;
        }
        Ok(())
    }
}

impl Drop for NamespaceHolder {
    fn drop(&mut self) {
        let _ = rustix::process::kill_process(self.pid, Signal::KILL);
        let wait = || rustix::process::waitpid(Some(self.pid), WaitOptions::empty());
        let _ = rustix::io::retry_on_intr(wait);
    }
}

/// Opens the namespace `kind` of a process.
pub fn open_namespace(pid: Pid, kind: &str) -> Result<OwnedFd> {
    let path = format!("/proc/{pid}/ns/{kind}");
    rustix::fs::open(&path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
        .context(|| format!("open {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_maps_round_trip_through_the_kernel() {
        let uids = IdMap::from_ranges([(1000, 1), (5, 0), (100_000, 65_536)]);
        let found = [0, 1, 65_536, 65_537].map(|id| uids.to_parent(id));
        assert_eq!(found, [Some(1000), Some(100_000), Some(165_535), None]);
        let holder = NamespaceHolder::new(UnshareFlags::NEWNET).unwrap();
        let gids = IdMap::from_ranges([(7, 2)]);
        holder
            .write_maps(&IdMaps {
                uids: uids.clone(),
                gids,
            })
            .unwrap();
        let text = std::fs::read_to_string(holder.proc_path("uid_map")).unwrap();
        assert_eq!(IdMap::parse(&text), uids);
        let directory = holder.proc_path("");
        drop(holder);
        assert!(!directory.exists());
    }
}
