//! Creates and joins namespaces.
//!
//! It matters which process performs each step: joining a PID namespace affects only the caller's future
//! children, while the other namespaces apply to the caller itself.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use orc_base::{Context, Error, Result};
use orc_linux::userns::in_user_namespace;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::thread::{
    Gid, LinkNameSpaceType, ThreadNameSpaceType, Uid, UnshareFlags, move_into_link_name_space,
    move_into_thread_name_spaces,
};

use crate::spec::{Namespace, Namespaces};
use crate::sys::linux::{self, SingleThreaded};

const NSFS_MAGIC: u32 = 0x6e73_6673;

/// The namespaces that a container may share with the host: the flag, the name in `/proc/PID/ns`, and the
/// entry there that setns(2) changes.
const SHAREABLE: [(ThreadNameSpaceType, &str, &str); 5] = [
    (ThreadNameSpaceType::NETWORK, "net", "net"),
    (
        ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION,
        "ipc",
        "ipc",
    ),
    (
        ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME,
        "uts",
        "uts",
    ),
    (ThreadNameSpaceType::CONTROL_GROUP, "cgroup", "cgroup"),
    (ThreadNameSpaceType::PROCESS_ID, "pid", "pid_for_children"),
];

/// The namespaces to create when cloning the first process. The cgroup namespace comes later, because its
/// root is the cgroup that the process is in at creation.
pub(crate) fn clone_flags(namespaces: &Namespaces) -> UnshareFlags {
    let mut flags = UnshareFlags::NEWNS;
    for (namespace, flag) in [
        (&namespaces.net, UnshareFlags::NEWNET),
        (&namespaces.ipc, UnshareFlags::NEWIPC),
        (&namespaces.uts, UnshareFlags::NEWUTS),
        (&namespaces.pid, UnshareFlags::NEWPID),
    ] {
        if *namespace == Namespace::New {
            flags |= flag;
        }
    }
    flags
}

/// Joins the PID namespace. Called in the shim, before the clone.
pub(crate) fn join_pid(namespaces: &Namespaces) -> Result<()> {
    match &namespaces.pid {
        Namespace::Path(path) => join(path, LinkNameSpaceType::ProcessID, "PID"),
        Namespace::New | Namespace::Host => Ok(()),
    }
}

/// Joins the network, IPC and UTS namespaces. Called in the child, while host paths are still reachable.
pub(crate) fn join_net_ipc_uts(namespaces: &Namespaces) -> Result<()> {
    for (namespace, kind, name) in [
        (&namespaces.net, LinkNameSpaceType::Network, "network"),
        (
            &namespaces.ipc,
            LinkNameSpaceType::InterProcessCommunication,
            "IPC",
        ),
        (
            &namespaces.uts,
            LinkNameSpaceType::HostNameAndNISDomainName,
            "UTS",
        ),
    ] {
        if let Namespace::Path(path) = namespace {
            join(path, kind, name)?;
        }
    }
    Ok(())
}

/// Opens the cgroup namespace to join later, while its host path is still reachable.
pub(crate) fn open_cgroup(namespaces: &Namespaces) -> Result<Option<OwnedFd>> {
    match &namespaces.cgroup {
        Namespace::Path(path) => open(path).map(Some).context(|| "open a cgroup namespace"),
        Namespace::New | Namespace::Host => Ok(None),
    }
}

/// Enters the user and cgroup namespaces. Called in the child, after it has joined its cgroups and pivoted
/// its root.
///
/// The container's user namespace, if any, owns the new cgroup namespace. With `has_sys_admin` it also gets copies
/// of the mount and UTS namespaces, so that `CAP_SYS_ADMIN` is effective in them. The kernel locks the mounts
/// of such a copy, which also affects a [`crate::rootfs::view::View`].
pub(crate) fn enter_user_and_cgroup(
    single_threaded: &SingleThreaded,
    namespaces: &Namespaces,
    cgroup: Option<&OwnedFd>,
    userns: Option<BorrowedFd<'_>>,
    has_sys_admin: bool,
) -> Result<()> {
    if let Some(namespace) = cgroup {
        enter(namespace.as_fd(), LinkNameSpaceType::ControlGroup)
            .context(|| "join a cgroup namespace")?;
    }
    enter_user_namespace(single_threaded, userns)?;
    let mut new = UnshareFlags::empty();
    new.set(UnshareFlags::NEWCGROUP, namespaces.cgroup == Namespace::New);
    if userns.is_some() && has_sys_admin {
        new |= UnshareFlags::NEWNS;
        new.set(UnshareFlags::NEWUTS, namespaces.uts == Namespace::New);
    }
    linux::unshare(single_threaded, new).context(|| "create the container's namespaces")
}

/// Becomes root in a user namespace, with no privileges outside it.
pub(crate) fn enter_user_namespace(
    _single_threaded: &SingleThreaded,
    userns: Option<BorrowedFd<'_>>,
) -> Result<()> {
    let enter = |userns| {
        move_into_link_name_space(userns, Some(LinkNameSpaceType::User))?;
        rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
        rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)
    };
    userns
        .map_or(Ok(()), enter)
        .context(|| "enter the user namespace")
}

/// Joins the container's PID namespace. Called in the shim of an exec, before the clone.
pub(crate) fn join_container_pid(container: BorrowedFd<'_>) -> Result<()> {
    join_container(container, ThreadNameSpaceType::PROCESS_ID)
}

/// Joins the container's other namespaces, and with them its root directory. Called in the child of an exec.
pub(crate) fn join_container_except_pid(container: BorrowedFd<'_>) -> Result<()> {
    join_container(
        container,
        ThreadNameSpaceType::MOUNT
            | ThreadNameSpaceType::NETWORK
            | ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION
            | ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME
            | ThreadNameSpaceType::CONTROL_GROUP,
    )
}

/// The PID that a pidfd refers to.
pub(crate) fn pid_of(pidfd: BorrowedFd<'_>) -> Result<u32> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()))?;
    // The PID is -1 once the process has exited.
    info.lines()
        .find_map(|line| line.strip_prefix("Pid:")?.trim().parse().ok())
        .ok_or_else(|| Error::conflict("the container is not running"))
}

/// Whether this process runs in a user namespace and is already in `namespace`. There, even rejoining the
/// host's namespace is not permitted.
fn is_current(namespace: BorrowedFd<'_>) -> bool {
    let identity = |fd: BorrowedFd<'_>| rustix::fs::fstat(fd).ok().map(|stat| stat.st_ino);
    in_user_namespace()
        && SHAREABLE.iter().any(|(_, _, current)| {
            let current = open(Path::new(&format!("/proc/self/ns/{current}")));
            current.is_ok_and(|current| identity(current.as_fd()) == identity(namespace))
        })
}

fn join_container(container: BorrowedFd<'_>, mut kinds: ThreadNameSpaceType) -> Result<()> {
    if in_user_namespace() {
        let pid = pid_of(container)?;
        for (kind, name, _) in SHAREABLE {
            let namespace = open(Path::new(&format!("/proc/{pid}/ns/{name}")));
            if namespace.is_ok_and(|namespace| is_current(namespace.as_fd())) {
                kinds -= kind;
            }
        }
    }
    if kinds.is_empty() {
        return Ok(());
    }
    match move_into_thread_name_spaces(container, kinds) {
        Err(Errno::SRCH) => Err(Error::conflict("the container is not running")),
        other => other.context(|| "join the container's namespaces"),
    }
}

fn join(path: &Path, kind: LinkNameSpaceType, name: &str) -> Result<()> {
    open(path)
        .and_then(|fd| enter(fd.as_fd(), kind))
        .context(|| format!("join the {name} namespace at {}", path.display()))
}

/// The kernel rejects a namespace of a different type.
fn enter(fd: BorrowedFd<'_>, kind: LinkNameSpaceType) -> Result<()> {
    if is_current(fd) {
        return Ok(());
    }
    Ok(move_into_link_name_space(fd, Some(kind))?)
}

/// Opens a namespace file, rejecting any other kind of file.
pub(crate) fn open(path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let fd = rustix::fs::open(path, flags, Mode::empty())?;
    let magic = rustix::fs::fstatfs(&fd)?.f_type as u32;
    match magic == NSFS_MAGIC {
        true => Ok(fd),
        false => Err(Error::invalid("not a namespace file")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_rejects_other_files() {
        open(Path::new("/proc/self/ns/net")).unwrap();
        for path in ["/dev/null", "/proc/self/status", "/", "/nope"] {
            assert!(open(Path::new(path)).is_err(), "{path}");
        }
    }

    #[test]
    fn clone_flags_cover_only_new_namespaces() {
        let mut namespaces = Namespaces::default();
        assert_eq!(
            clone_flags(&namespaces),
            UnshareFlags::NEWNS
                | UnshareFlags::NEWNET
                | UnshareFlags::NEWIPC
                | UnshareFlags::NEWUTS
                | UnshareFlags::NEWPID
        );
        namespaces.net = Namespace::Path("/x".into());
        namespaces.pid = Namespace::Host;
        assert_eq!(
            clone_flags(&namespaces),
            UnshareFlags::NEWNS | UnshareFlags::NEWIPC | UnshareFlags::NEWUTS
        );
    }
}
