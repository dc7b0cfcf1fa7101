//! Creates, enters and removes network namespaces, which are pinned by bind mounts.
//!
//! A thread that has entered a namespace is never reused: work runs on a temporary thread, and any socket
//! that it returns stays bound to that namespace. A namespace lives until it is unpinned and no process uses
//! it; the kernel then deletes its interfaces.

use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use orc_base::{Context, Error, Result};
use parking_lot::Mutex;
use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, UnmountFlags, fsconfig_create, fsmount, fsopen,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::thread::{LinkNameSpaceType, UnshareFlags};

use crate::kernel::route::{self, Rtnetlink};

/// The statfs(2) file system type of a pinned namespace.
const NSFS_MAGIC: i64 = 0x6e73_6673;
/// orc never stacks this many mounts on one path.
const MAX_STACKED_MOUNTS: usize = 64;
/// Keeps lookups short, and spreads the cost of a new procfs over many starts.
const MAX_PROCFS_USES: usize = 64;

/// Creates a namespace, brings up its loopback and pins it at `path`, replacing any leftover from a crash.
pub(crate) fn create(path: &Path) -> Result<()> {
    set_up(path, unshare)
}

/// Brings up the loopback of the new namespace at `source`, and pins it at `path`.
pub fn adopt(source: &Path, path: &Path) -> Result<()> {
    set_up(path, || enter(open(source)?.as_fd()))
}

/// Enables IPv6 by default on new interfaces in the calling thread's namespace, as on a host.
pub fn allow_ipv6() -> Result<()> {
    ensure_sysctl("net/ipv6/conf/default/disable_ipv6", "0")
}

fn set_up(path: &Path, enter: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    remove(path)?;
    let result = on_new_thread(|| {
        enter()?;
        prepare()?;
        pin(path)
    });
    if result.is_err() {
        let _ = remove(path);
    }
    result.context(|| format!("create network namespace {}", path.display()))
}

/// Unpins the namespace at `path`. Idempotent.
pub(crate) fn remove(path: &Path) -> Result<()> {
    for _ in 0..MAX_STACKED_MOUNTS {
        match rustix::mount::unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOENT) => break,
            Err(errno) => return Err(errno).context(|| format!("unmount {}", path.display())),
        }
    }
    orc_base::fs::remove_file(path)
}

/// Fails with [`orc_base::Kind::NotFound`] if no namespace is pinned at `path`.
pub(crate) fn open(path: &Path) -> Result<OwnedFd> {
    let open = || -> Result<OwnedFd> {
        let fd = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        if rustix::fs::fstatfs(&fd)?.f_type != NSFS_MAGIC {
            return Err(Error::not_found("no namespace is mounted at this path"));
        }
        Ok(fd)
    };
    open().context(|| format!("open network namespace {}", path.display()))
}

/// Runs `work` inside `namespace`.
pub(crate) fn run_in<T: Send>(
    namespace: BorrowedFd<'_>,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    on_new_thread(|| enter(namespace).and_then(|()| work()))
}

fn enter(namespace: BorrowedFd<'_>) -> Result<()> {
    let inode = |file: BorrowedFd<'_>| rustix::fs::fstat(file).map(|stat| stat.st_ino);
    match rustix::thread::move_into_link_name_space(namespace, Some(LinkNameSpaceType::Network)) {
        // A rootless daemon may not call setns(2) on the host's namespace, even if it is already in it.
        Err(_) if inode(namespace)? == inode(current()?.as_fd())? => Ok(()),
        entered => entered.context(|| "enter a network namespace"),
    }
}

/// Creates a non-blocking TCP socket that is bound to `namespace`, to connect to `address`.
pub(crate) fn tcp_socket(namespace: BorrowedFd<'_>, address: SocketAddr) -> Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    run_in(namespace, || {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        rustix::net::socket_with(family, SocketType::STREAM, flags, None)
            .context(|| "create socket")
    })
}

/// Runs `work` in a temporary network namespace.
pub(crate) fn in_new_namespace<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    on_new_thread(|| {
        unshare().context(|| "create network namespace")?;
        work()
    })
}

fn on_new_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .name("orc-netns".into())
            .spawn_scoped(scope, work)?
            .join()
            .unwrap_or_else(|_| Err(Error::internal("network namespace thread panicked")))
    })
}

fn unshare() -> Result<()> {
    // SAFETY: only `CLONE_FILES` can invalidate the descriptors of other threads. `CLONE_NEWNET` changes only
    // the network namespace of this thread, which exits after the work.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) }.context(|| "unshare")
}

/// Disables IPv6 on future interfaces, so that router advertisements cannot configure them. The loopback
/// already exists and keeps `::1`.
fn prepare() -> Result<()> {
    Ipv6Sysctls::open().set("default", "disable_ipv6", "1")?;
    Rtnetlink::open()?.apply(vec![route::set_up("lo")])
}

fn pin(path: &Path) -> Result<()> {
    File::create_new(path).context(|| format!("create {}", path.display()))?;
    rustix::mount::mount_bind("/proc/thread-self/ns/net", path).context(|| "bind mount")
}

/// Sets a sysctl in the calling thread's namespace, unless it already has that value. A missing sysctl, as on
/// a kernel without IPv6, is ignored.
pub(crate) fn ensure_sysctl(name: &str, value: &str) -> Result<()> {
    set_sysctl(&Path::new("/proc/sys").join(name), name, value)
}

fn set_sysctl(path: &Path, name: &str, value: &str) -> Result<()> {
    match std::fs::read(path) {
        Ok(current) if current.trim_ascii() == value.as_bytes() => return Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        _ => {}
    }
    std::fs::write(path, value).context(|| format!("set {} to {value}", name.replace('/', ".")))
}

/// The per-link IPv6 sysctls of the calling thread's namespace.
#[derive(Debug)]
pub(crate) struct Ipv6Sysctls(Option<OwnedFd>);

impl Ipv6Sysctls {
    pub(crate) fn open() -> Self {
        let shared = |_| open_directory(CWD, "/proc/sys/net/ipv6/conf");
        Self(
            open_in_private_procfs("sys/net/ipv6/conf")
                .or_else(shared)
                .ok(),
        )
    }

    /// Enables IPv6 on a link, without autoconfiguration.
    pub(crate) fn enable(&self, link: &str) -> Result<()> {
        self.set(link, "accept_ra", "0")?;
        // `IN6_ADDR_GEN_MODE_NONE`: duplicate address detection of a link-local address takes a second.
        self.set(link, "addr_gen_mode", "1")?;
        self.set(link, "disable_ipv6", "0")
    }

    /// Disables IPv6 on a link, starting with router advertisements.
    pub(crate) fn disable(&self, link: &str) -> Result<()> {
        self.set(link, "accept_ra", "0")?;
        self.set(link, "disable_ipv6", "1")
    }

    fn set(&self, link: &str, key: &str, value: &str) -> Result<()> {
        let name = format!("net/ipv6/conf/{link}/{key}");
        // The module may have been loaded since.
        let Some(directory) = &self.0 else {
            return ensure_sysctl(&name, value);
        };
        let path = format!(
            "/proc/thread-self/fd/{}/{link}/{key}",
            directory.as_raw_fd()
        );
        set_sysctl(Path::new(&path), &name, value)
    }
}

/// Opens a directory of a private, detached procfs. A rootless daemon may not mount one.
///
/// A procfs caches an entry below `sys/net` for each namespace that looked it up, and every lookup searches them
/// all: 3 ms per start with 1,000 containers. So it is replaced after [`MAX_PROCFS_USES`] lookups.
fn open_in_private_procfs(path: &str) -> Result<OwnedFd, Errno> {
    static PROCFS: Mutex<Option<(OwnedFd, usize)>> = Mutex::new(None);
    let mut current = PROCFS.lock();
    let (procfs, uses) = match current.take() {
        Some((procfs, uses)) if uses < MAX_PROCFS_USES => (procfs, uses),
        _ => {
            let context = fsopen("proc", FsOpenFlags::FSOPEN_CLOEXEC)?;
            fsconfig_create(&context)?;
            let flags = FsMountFlags::FSMOUNT_CLOEXEC;
            (fsmount(&context, flags, MountAttrFlags::empty())?, 0)
        }
    };
    open_directory(current.insert((procfs, uses + 1)).0.as_fd(), path)
}

fn open_directory(parent: BorrowedFd<'_>, path: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::openat(parent, path, flags, Mode::empty())
}

/// Makes the host answer ARP requests on `bridge` for the other addresses of its subnet, without delay.
pub(crate) fn enable_proxy_arp(bridge: &str) -> Result<()> {
    ensure_sysctl(&format!("net/ipv4/conf/{bridge}/proxy_arp_pvlan"), "1")?;
    ensure_sysctl(&format!("net/ipv4/neigh/{bridge}/proxy_delay"), "0")
}

/// Reads a sysctl in the calling thread's namespace. `None` if this kernel lacks it.
pub(crate) fn read_sysctl(name: &str) -> Option<String> {
    let value = std::fs::read(Path::new("/proc/sys").join(name)).ok()?;
    Some(String::from_utf8_lossy(value.trim_ascii()).into_owned())
}

/// Opens the calling thread's network namespace.
pub(crate) fn current() -> Result<OwnedFd> {
    let file = File::open("/proc/thread-self/ns/net").context(|| "open the network namespace")?;
    Ok(file.into())
}

/// Whether both are the same namespace.
pub(crate) fn is_same(a: impl AsFd, b: impl AsFd) -> Result<bool> {
    let (a, b) = (rustix::fs::fstat(a)?, rustix::fs::fstat(b)?);
    Ok((a.st_dev, a.st_ino) == (b.st_dev, b.st_ino))
}

/// Runs a test in a new namespace, where no other process holds a port.
#[cfg(test)]
pub(crate) fn run_isolated(test: impl FnOnce() + Send) {
    in_new_namespace(|| {
        prepare()?;
        test();
        Ok(())
    })
    .unwrap();
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    #[test]
    fn create_enter_and_remove() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        create(&path).unwrap();
        let namespace = open(&path).unwrap();
        assert!(!is_same(&namespace, current().unwrap()).unwrap());
        let links = run_in(namespace.as_fd(), || {
            assert!(is_same(current().unwrap(), &namespace).unwrap());
            Rtnetlink::open()?.links()
        });
        let links = links.unwrap();
        assert_eq!(links.len(), 1);
        assert!(links[0].up);
        create(&path).unwrap();
        assert!(!is_same(&namespace, open(&path).unwrap()).unwrap());
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
        assert_eq!(open(&path).unwrap_err().kind(), Kind::NotFound);
    }

    #[test]
    fn ipv6_parameters_stay_writable_when_the_procfs_is_replaced() {
        let read = |name: &str| read_sysctl(&format!("net/ipv6/conf/{name}")).unwrap();
        let device = |sysctls: &Ipv6Sysctls| {
            let directory = sysctls.0.as_ref().unwrap();
            rustix::fs::fstat(directory).unwrap().st_dev
        };
        run_isolated(|| {
            let first = Ipv6Sysctls::open();
            assert_ne!(device(&first), rustix::fs::stat("/proc").unwrap().st_dev);
            for _ in 0..MAX_PROCFS_USES {
                run_isolated(|| assert_eq!(read("default/disable_ipv6"), "1"));
            }
            let second = Ipv6Sysctls::open();
            assert_ne!(device(&first), device(&second));
            first.disable("lo").unwrap();
            assert_eq!([read("lo/disable_ipv6"), read("lo/accept_ra")], ["1", "0"]);
            second.enable("lo").unwrap();
            assert_eq!(
                [read("lo/disable_ipv6"), read("lo/addr_gen_mode")],
                ["0", "1"]
            );
        });
    }

    #[test]
    fn regular_file_is_not_a_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        std::fs::write(&path, b"").unwrap();
        assert_eq!(open(&path).unwrap_err().kind(), Kind::NotFound);
        assert!(create(&dir.path().join("no/such")).is_err());
    }
}
