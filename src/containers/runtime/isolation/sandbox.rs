//! The resources that a sandbox's containers share besides the network: IPC namespace, UTS namespace and
//! `/dev/shm`.
//!
//! No process keeps them alive. They are pinned by a single tmpfs, and unmounting it releases them all:
//!
//! ```text
//! directory ── a tmpfs
//! ├── ipc, uts    bind-mounted namespace files
//! ├── scratch     private to the sandbox's owner
//! └── shm         mounted as /dev/shm
//! ```
//!
//! Namespaces are per thread, so they are created on a throwaway thread.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, UnmountFlags, mount_bind, move_mount};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

use crate::isolation::{namespaces, sysctl};
use crate::rootfs::mount::{NODEV, NOEXEC, NOSUID, create_filesystem};
use crate::spec::{Namespace, Namespaces, validate};
use crate::sys::linux;
use crate::sys::thread::run_on_thread;

/// Bounds the unmount loop; orc never stacks this many mounts on one directory.
const UNMOUNT_LIMIT: usize = 64;

/// The settings of a sandbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SandboxSpec {
    /// The host name in the UTS namespace.
    pub hostname: String,
    /// The size limit of `/dev/shm`.
    pub shm_bytes: u64,
    /// The path of the network namespace, or `None` for the host's.
    pub network: Option<PathBuf>,
    /// Namespaced sysctls, in dotted notation.
    pub sysctls: BTreeMap<String, String>,
}

/// A sandbox, identified by a dedicated directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox(PathBuf);

impl Sandbox {
    /// Refers to the sandbox at `directory`, which need not have been created.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self(directory.into())
    }

    /// Creates the sandbox, replacing any remains of a crash. Leaves nothing behind on error. The directory
    /// must exist. Blocks.
    pub fn create(&self, spec: &SandboxSpec) -> Result<()> {
        let sysctls = resolve_sysctls(spec)?;
        self.remove()?;
        let result = run_on_thread("sandbox", || self.set_up(spec, &sysctls));
        if result.is_err() {
            let _ = self.remove();
        }
        result.context(|| format!("create sandbox {}", self.0.display()))
    }

    /// Unmounts the sandbox. Idempotent. Containers that use it keep its resources alive until they exit.
    pub fn remove(&self) -> Result<()> {
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        for _ in 0..UNMOUNT_LIMIT {
            match rustix::mount::unmount(&self.0, flags) {
                Ok(()) => {}
                Err(Errno::INVAL | Errno::NOENT) => break,
                Err(errno) => {
                    return Err(errno).context(|| format!("unmount {}", self.0.display()));
                }
            }
        }
        Ok(())
    }

    /// Whether both namespaces and the shared memory directory exist.
    pub fn exists(&self) -> bool {
        let pinned = |path: PathBuf| namespaces::open(&path).is_ok();
        pinned(self.ipc()) && pinned(self.uts()) && self.shared_memory().is_dir()
    }

    /// The path of the IPC namespace.
    pub fn ipc(&self) -> PathBuf {
        self.0.join("ipc")
    }

    /// The path of the UTS namespace.
    pub fn uts(&self) -> PathBuf {
        self.0.join("uts")
    }

    /// The directory that its containers mount at `/dev/shm`.
    pub fn shared_memory(&self) -> PathBuf {
        self.0.join("shm")
    }

    /// A path in the sandbox's tmpfs that no container sees.
    pub fn scratch(&self) -> PathBuf {
        self.0.join("scratch")
    }

    fn set_up(&self, spec: &SandboxSpec, sysctls: &[(PathBuf, &str)]) -> Result<()> {
        linux::unshare_of_thread(UnshareFlags::NEWIPC | UnshareFlags::NEWUTS)
            .context(|| "unshare")?;
        rustix::system::sethostname(spec.hostname.as_bytes()).context(|| "set the hostname")?;
        if let Some(network) = &spec.network {
            let network = namespaces::open(network).context(|| "open the network namespace")?;
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
                .context(|| "join the network namespace")?;
        }
        for (path, value) in sysctls {
            let refused = |error| {
                Error::invalid(format!(
                    "set the sysctl {} to {value}: {error}",
                    path.display()
                ))
            };
            std::fs::write(path, value).map_err(refused)?;
        }
        self.pin_namespaces(spec.shm_bytes)
    }

    /// Mounts the tmpfs and bind-mounts the calling thread's namespaces into it.
    fn pin_namespaces(&self, shm_bytes: u64) -> Result<()> {
        let options = [("mode", "711".to_owned()), ("size", shm_bytes.to_string())];
        let tmpfs = create_filesystem("tmpfs", &options, NOSUID | NODEV | NOEXEC)?;
        rustix::fs::mkdirat(&tmpfs, "shm", Mode::RWXU)?;
        // Use chmod(2), which the umask does not affect.
        let shared = Mode::RWXU | Mode::RWXG | Mode::RWXO | Mode::SVTX;
        rustix::fs::chmodat(&tmpfs, "shm", shared, rustix::fs::AtFlags::empty())?;
        for name in ["ipc", "uts"] {
            let flags = OFlags::CREATE | OFlags::WRONLY | OFlags::CLOEXEC;
            rustix::fs::openat(&tmpfs, name, flags, Mode::RUSR)?;
        }
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        move_mount(&tmpfs, c"", CWD, &self.0, flags).context(|| "mount the sandbox's tmpfs")?;
        for (name, target) in [("ipc", self.ipc()), ("uts", self.uts())] {
            let namespace = Path::new("/proc/thread-self/ns").join(name);
            mount_bind(&namespace, &target).context(|| {
                format!("bind-mount {} on {}", namespace.display(), target.display())
            })?;
        }
        Ok(())
    }
}

/// Validates the spec, and returns the `/proc/sys` path and value of each sysctl.
fn resolve_sysctls(spec: &SandboxSpec) -> Result<Vec<(PathBuf, &str)>> {
    validate::hostname("hostname", &spec.hostname)?;
    let namespaces = Namespaces {
        net: match spec.network {
            Some(_) => Namespace::New,
            None => Namespace::Host,
        },
        ..Namespaces::default()
    };
    let sysctls = spec.sysctls.iter().map(|(key, value)| {
        let path = sysctl::validated_path(key, value, &namespaces)?;
        Ok((Path::new("/proc/sys").join(path), value.as_str()))
    });
    sysctls.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(sysctls: &[(&str, &str)]) -> SandboxSpec {
        let sysctls = sysctls.iter();
        SandboxSpec {
            hostname: "web-0".into(),
            shm_bytes: 1 << 20,
            network: None,
            sysctls: sysctls
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        }
    }

    #[test]
    fn create_and_remove() {
        let dir = tempfile::tempdir().unwrap();
        let sandbox = Sandbox::new(dir.path());
        sandbox.remove().unwrap();
        assert!(!sandbox.exists());
        let before = rustix::system::uname().nodename().to_owned();
        let requested = spec(&[("kernel.shmmni", "77")]);
        sandbox.create(&requested).unwrap();
        sandbox.create(&requested).unwrap();
        assert!(sandbox.exists());
        assert_eq!(rustix::system::uname().nodename(), before.as_c_str());
        let inside = || {
            for (path, kind) in [
                (sandbox.uts(), LinkNameSpaceType::HostNameAndNISDomainName),
                (sandbox.ipc(), LinkNameSpaceType::InterProcessCommunication),
            ] {
                move_into_link_name_space(namespaces::open(&path)?.as_fd(), Some(kind))?;
            }
            assert_eq!(rustix::system::uname().nodename(), c"web-0");
            let shmmni = std::fs::read_to_string("/proc/sys/kernel/shmmni")?;
            assert_eq!(shmmni.trim(), "77");
            Ok(())
        };
        run_on_thread("sandbox", inside).unwrap();
        let file = sandbox.shared_memory().join("x");
        std::fs::write(&file, vec![0; 2 << 20]).unwrap_err();
        std::fs::write(&file, "shared").unwrap();
        sandbox.remove().unwrap();
        assert!(!sandbox.exists() && !file.exists());
    }

    #[test]
    fn rejects_host_sysctls_and_invalid_hostname() {
        let dir = tempfile::tempdir().unwrap();
        for key in ["net.ipv4.ip_forward", "kernel.core_pattern"] {
            let result = Sandbox::new(dir.path()).create(&spec(&[(key, "1")]));
            let text = result.unwrap_err().to_string();
            assert!(text.contains(key), "{text}");
        }
        let bad = SandboxSpec {
            hostname: "a b".into(),
            ..spec(&[])
        };
        Sandbox::new(dir.path()).create(&bad).unwrap_err();
    }
}
