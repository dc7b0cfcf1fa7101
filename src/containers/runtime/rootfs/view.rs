//! Gives the daemon access to a container's file system as the container sees it.
//!
//! ```text
//! running   its mount namespace ──copy──▶ private namespace ──unmount /proc, /sys, /dev …──▶ root
//! stopped   the daemon's        ──copy──▶ private namespace ──layers, volumes, binds──────▶ root
//! ```
//!
//! The result is a descriptor of the root directory. Every lookup is relative to it and no host path is
//! resolved, so the container cannot redirect a lookup by changing names, symlinks or mounts (CVE-2018-15664,
//! CVE-2023-0778). Kernel file systems are excluded, so that copying files into a container cannot write to
//! `/proc`. The namespace has no process and disappears with the view. No code from the container is executed
//! or loaded (CVE-2019-14271).
//!
//! Namespaces are per thread, so each view is created on a throwaway thread.

use std::collections::BTreeSet;
use std::io::Read;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, StatxFlags};
use rustix::mount::{MountPropagationFlags, UnmountFlags};
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};

use crate::cgroup::unescape;
use crate::rootfs;
use crate::rootfs::mount::{NODEV, set_attributes};
use crate::shim::handle::ShimHandle;
use crate::spec::{Mount, Rootfs};
use crate::sys::linux;
use crate::sys::thread::run_on_thread;

/// Sized for the kernel's default limit of 100,000 mounts.
const MAX_MOUNTINFO_BYTES: u64 = 64 << 20;

/// A container's file system. Dropping it unmounts the view.
#[derive(Debug)]
pub struct View {
    root: Root,
    /// Keeps the mount namespace alive. Without it, the submounts would be detached from the root.
    _mounts: OwnedFd,
}

impl View {
    /// A view of a running container, with only the root and the mounts at or under `targets`. Blocks.
    pub fn for_running(shim: &ShimHandle, targets: &[String]) -> Result<Self> {
        let pidfd = shim.pidfd().as_fd();
        run_on_thread("view", || open_running(pidfd, targets))
            .context(|| "open the running container's filesystem")
    }

    /// A view of a stopped container, with the bind mounts in `mounts`. The container must not be started
    /// while the view exists. Missing mount points are created, as on a start. Blocks.
    pub fn for_stopped(rootfs: &Rootfs, mounts: &[Mount]) -> Result<Self> {
        run_on_thread("view", || open_stopped(rootfs, mounts))
            .context(|| "mount the container's filesystem")
    }

    /// The root directory of the container.
    pub fn root(&self) -> &Root {
        &self.root
    }
}

fn open_stopped(rootfs: &Rootfs, mounts: &[Mount]) -> Result<View> {
    let proc = Proc::open()?;
    linux::unshare_mounts_of_thread().context(|| "create a mount namespace")?;
    let steps = rootfs::plan_file_view(rootfs, mounts);
    // Any mount point will do, since only the descriptor is used.
    let root = rootfs::build::build_file_view(&steps, &rootfs.upper)?;
    Ok(View {
        root,
        _mounts: proc.open_namespace()?,
    })
}

fn open_running(pidfd: BorrowedFd<'_>, targets: &[String]) -> Result<View> {
    let proc = Proc::open()?;
    linux::unshare_root_of_thread()?;
    move_into_thread_name_spaces(pidfd, ThreadNameSpaceType::MOUNT)
        .context(|| "join the container's mount namespace")?;
    linux::unshare_mounts_of_thread().context(|| "unshare the mount namespace")?;
    // Otherwise the unmounts would propagate to the container.
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", private).context(|| "set mount propagation to private")?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::openat(CWD, "/", flags, Mode::empty())?;
    let root = Root::from_fd(root);
    unmount_all_except(&proc, &root, targets)?;
    // The container can create device nodes, and its device cgroup does not confine the daemon.
    set_attributes(root.as_fd(), NODEV, true).context(|| "make the mounts nodev")?;
    Ok(View {
        root,
        _mounts: proc.open_namespace()?,
    })
}

/// Unmounts everything except the root and the mounts at or under `targets`. The container may rename mount
/// points concurrently, so the result is verified afterwards.
fn unmount_all_except(proc: &Proc, root: &Root, targets: &[String]) -> Result<()> {
    let mut kept: BTreeSet<u64> = BTreeSet::new();
    for target in targets {
        // A target that the container has moved is simply left out of the view.
        if let Ok(file) = root.open_at(target, OFlags::PATH, Mode::empty()) {
            kept.insert(mount_id(file.as_fd())?);
        }
    }
    let root_id = mount_id(root.as_fd())?;
    kept.remove(&root_id);
    for mount in mounts_to_remove(&proc.mounts()?, root_id, &kept) {
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        // May fail if the mount was already detached along with its parent.
        let unmounted = rustix::mount::unmount(&mount.mount_point, flags);
        if mount.mount_point == Path::new("/proc") && unmounted == Err(rustix::io::Errno::INVAL) {
            return Err(Error::unsupported(
                "a user namespace with CAP_SYS_ADMIN has locked its mounts: stop the container first",
            ));
        }
    }
    match mounts_to_remove(&proc.mounts()?, root_id, &kept).first() {
        None => Ok(()),
        Some(left) => Err(Error::unavailable(format!(
            "cannot exclude mount {}: the container's mounts are changing, try again",
            left.mount_point.display()
        ))),
    }
}

/// One line of mountinfo.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MountEntry {
    id: u64,
    parent: u64,
    mount_point: PathBuf,
}

/// All mounts except the root, the `kept` ones and their submounts, innermost first.
fn mounts_to_remove(all: &[MountEntry], root_id: u64, kept: &BTreeSet<u64>) -> Vec<MountEntry> {
    let mut retained = kept.clone();
    let mut others = Vec::new();
    // mountinfo lists a mount after its parent.
    for mount in all.iter().filter(|mount| mount.id != root_id) {
        match retained.contains(&mount.id) || retained.contains(&mount.parent) {
            true => drop(retained.insert(mount.id)),
            false => others.push(mount.clone()),
        }
    }
    others.reverse();
    others
}

fn mount_id(file: BorrowedFd<'_>) -> Result<u64> {
    let stat = rustix::fs::statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID)
        .context(|| "get the mount ID")?;
    Ok(stat.stx_mnt_id)
}

/// The host's procfs, opened before leaving the host's mount namespace.
struct Proc(OwnedFd);

impl Proc {
    fn open() -> Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let proc = rustix::fs::openat(CWD, "/proc", flags, Mode::empty());
        proc.map(Self).context(|| "open /proc")
    }

    /// The mount namespace that the calling thread is in.
    fn open_namespace(&self) -> Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        rustix::fs::openat(&self.0, "thread-self/ns/mnt", flags, Mode::empty())
            .context(|| "open the mount namespace")
    }

    /// The mounts that the calling thread sees (proc_pid_mountinfo(5)).
    fn mounts(&self) -> Result<Vec<MountEntry>> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.0, "thread-self/mountinfo", flags, Mode::empty())?;
        let mut bytes = Vec::new();
        std::fs::File::from(file)
            .take(MAX_MOUNTINFO_BYTES)
            .read_to_end(&mut bytes)
            .context(|| "read mountinfo")?;
        bytes
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .map(|line| parse(line).ok_or_else(|| Error::internal("malformed mountinfo")))
            .collect()
    }
}

fn parse(line: &[u8]) -> Option<MountEntry> {
    let mut fields = line.split(|byte| *byte == b' ');
    let mut number = || std::str::from_utf8(fields.next()?).ok()?.parse().ok();
    let (id, parent) = (number()?, number()?);
    let mount_point = fields.nth(2)?;
    Some(MountEntry {
        id,
        parent,
        mount_point: unescape(mount_point),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
30 20 0:1 / / rw - overlay overlay rw
31 30 0:2 / /proc rw,nosuid - proc proc rw
32 31 0:2 /sys /proc/sys ro - proc proc rw
33 30 8:1 /v /my\\040data rw master:1 - ext4 /dev/sda rw
34 33 0:9 / /my\\040data/inner rw - tmpfs tmpfs rw
35 30 0:3 / /dev rw - tmpfs tmpfs rw
36 30 8:1 /h /etc/hosts rw - ext4 /dev/sda rw
";

    #[test]
    fn submounts_of_kept_mounts_are_kept() {
        let all: Vec<_> = MOUNTS
            .lines()
            .map(|line| parse(line.as_bytes()).unwrap())
            .collect();
        assert_eq!(all[3].mount_point, Path::new("/my data"));
        let points = |kept: &[u64]| -> Vec<String> {
            let left = mounts_to_remove(&all, 30, &kept.iter().copied().collect());
            left.iter()
                .map(|mount| mount.mount_point.display().to_string())
                .collect()
        };
        assert_eq!(points(&[33, 36]), ["/dev", "/proc/sys", "/proc"]);
        assert_eq!(points(&[]).len(), 6);
        assert_eq!(parse(b"x y"), None);
        assert_eq!(unescape(b"a\\134b\\"), Path::new("a\\b\\"));
    }
}
