//! Mounts and unmounts the file system of a volume.
//!
//! What the kernel knows is mounted with the fsopen(2) API, so each option is passed separately and is never parsed
//! twice. The kernel's diagnostics are included in errors. Any other type is left to the host's mount helper.

use std::net::{IpAddr, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use orc_base::{Context, Error, Result};
use orc_host::volume::STAYS;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, UnmountFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, move_mount,
};

use crate::container::names::escape;
use crate::volume::mount_helper::MountHelpers;
use crate::volume::nfs::Export;
use crate::volume::rpc::within;

const MAX_KERNEL_MESSAGE_BYTES: usize = 512;
/// The last unmount writes back and ends its session, which takes as long as the server is away.
const UNMOUNT_WAIT: Duration = Duration::from_secs(5);
/// Options that restate the kernel's defaults, or that only mean something in fstab(5).
const IGNORED_OPTIONS: &str = "rw suid dev exec defaults atime diratime relatime norelatime nostrictatime \
    _netdev auto noauto nofail nouser";

/// A file system to mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileSystem {
    kind: String,
    device: String,
    /// Keep it mounted until the volume is removed.
    pub(crate) keep_mounted: bool,
    /// Flags, and `KEY=VALUE`.
    options: Vec<String>,
}

impl FileSystem {
    pub(super) fn new(kind: &str, device: &str, options: &[&str]) -> Result<Self> {
        let is_valid = |byte: u8| byte.is_ascii_graphic() && byte != b'/';
        if !kind.bytes().all(is_valid) || kind.len() > 64 {
            return Err(Error::invalid(format!(
                "invalid volume option type={}: not a filesystem type",
                escape(kind)
            )));
        }
        let is_invalid = |option: &&&str| option.contains('\0') || option.len() > 4096;
        if let Some(option) = options.iter().find(is_invalid) {
            return Err(Error::invalid(format!(
                "invalid volume option o={}: not a mount option",
                escape(option)
            )));
        }
        let effective = options.iter().copied().filter(|option| {
            let mut ignored = IGNORED_OPTIONS.split_whitespace();
            !option.starts_with("x-") && !ignored.any(|word| word == *option)
        });
        Ok(Self {
            kind: kind.to_owned(),
            device: device.to_owned(),
            keep_mounted: options.contains(&STAYS),
            options: effective.map(str::to_owned).collect(),
        })
    }

    /// Whether its files are lost when it is unmounted.
    pub(crate) fn is_volatile(&self) -> bool {
        self.kind == "tmpfs"
    }

    /// Mounts the file system on the directory `target`.
    pub(super) fn mount(&self, target: &Path, helpers: &MountHelpers) -> Result<()> {
        if matches!(self.open(), Err(Errno::NODEV)) {
            let output = helpers.mount(&self.kind, &self.device, target, &self.options)?;
            if is_mounted(target)? {
                return Ok(());
            }
            return Err(Error::unavailable(format!(
                "mount.{} mounted nothing: {output}",
                self.kind
            )));
        }
        let mount = self
            .create_mount()
            .context(|| format!("mount {} filesystem", self.kind))?;
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        move_mount(&mount, c"", CWD, target, flags)
            .context(|| format!("mount on {}", target.display()))
    }

    fn open(&self) -> Result<OwnedFd, Errno> {
        fsopen(self.kind.as_str(), FsOpenFlags::FSOPEN_CLOEXEC)
    }

    fn create_mount(&self) -> Result<OwnedFd> {
        if !matches!(self.kind.as_str(), "nfs" | "nfs4") {
            return self.attempt(&self.options);
        }
        let export = Export::new(&self.kind, &self.device, &self.options)?;
        export.negotiate(resolve(export.server)?, |options| self.attempt(options))
    }

    fn attempt(&self, options: &[String]) -> Result<OwnedFd> {
        let context = self.open()?;
        self.configure(&context, options).map_err(|error| {
            let messages = kernel_messages(&context);
            if messages.is_empty() {
                error
            } else {
                error.within(messages)
            }
        })
    }

    fn configure(&self, context: &OwnedFd, options: &[String]) -> Result<OwnedFd> {
        if !self.device.is_empty() {
            fsconfig_set_string(context, "source", self.device.as_str())
                .context(|| format!("set mount source {}", escape(&self.device)))?;
        }
        let mut attributes = MountAttrFlags::empty();
        for option in options {
            if let Some(attribute) = mount_attribute(option) {
                attributes |= attribute;
                continue;
            }
            let (name, set) = match option.split_once('=') {
                None => (option.as_str(), fsconfig_set_flag(context, option.as_str())),
                Some((name @ "addr", host)) => {
                    let address = resolve(host)?.to_string();
                    (name, fsconfig_set_string(context, name, address.as_str()))
                }
                Some((name, value)) => (name, fsconfig_set_string(context, name, value)),
            };
            set.context(|| format!("set mount option {}", escape(name)))?;
        }
        match fsconfig_create(context) {
            Err(Errno::PROTONOSUPPORT) => Err(Error::unsupported("protocol not supported")),
            created => {
                created?;
                Ok(fsmount(context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
            }
        }
    }
}

/// Maps an option that applies to the mount, rather than to the file system, to its attribute.
fn mount_attribute(option: &str) -> Option<MountAttrFlags> {
    Some(match option {
        "ro" => MountAttrFlags::MOUNT_ATTR_RDONLY,
        "nosuid" => MountAttrFlags::MOUNT_ATTR_NOSUID,
        "nodev" => MountAttrFlags::MOUNT_ATTR_NODEV,
        "noexec" => MountAttrFlags::MOUNT_ATTR_NOEXEC,
        "noatime" => MountAttrFlags::MOUNT_ATTR_NOATIME,
        "nodiratime" => MountAttrFlags::MOUNT_ATTR_NODIRATIME,
        "strictatime" => MountAttrFlags::MOUNT_ATTR_STRICTATIME,
        _ => return None,
    })
}

/// Resolves a server's hostname, because the kernel accepts only IP addresses. As in Docker, IPv4 comes first.
fn resolve(host: &str) -> Result<IpAddr> {
    let found = (host.trim_matches(['[', ']']), 0)
        .to_socket_addrs()
        .context(|| format!("resolve {}", escape(host)))?;
    found
        .map(|address| address.ip())
        .min_by_key(IpAddr::is_ipv6)
        .ok_or_else(|| Error::not_found(format!("no address found for {}", escape(host))))
}

/// Reads the kernel's diagnostics for a failed mount from its context (fsopen(2)).
fn kernel_messages(context: &OwnedFd) -> String {
    let mut buffer = [0; MAX_KERNEL_MESSAGE_BYTES];
    let mut lines = Vec::new();
    while lines.len() < 4 {
        let Ok(length @ 1..) = rustix::io::read(context, &mut buffer[..]) else {
            break;
        };
        let line = String::from_utf8_lossy(&buffer[..length]);
        let line = line.trim().trim_start_matches(['e', 'w', 'i']).trim();
        lines.push(line.escape_debug().to_string());
    }
    lines.join("; ")
}

/// Whether something is mounted on a directory (statx(2), `STATX_ATTR_MOUNT_ROOT`). It asks no server.
pub(super) fn is_mounted(directory: &Path) -> Result<bool> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::STATX_DONT_SYNC;
    match rustix::fs::statx(CWD, directory, flags, StatxFlags::TYPE) {
        Ok(stat) => Ok(stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
        Err(Errno::NOENT) => Ok(false),
        Err(errno) => Err(errno).context(|| directory.display().to_string()),
    }
}

/// Whether a mount has lost its FUSE process, or its directory on the server.
pub(super) fn is_broken(directory: &Path) -> bool {
    let stat = rustix::fs::statx(
        CWD,
        directory,
        AtFlags::STATX_FORCE_SYNC,
        StatxFlags::BASIC_STATS,
    );
    matches!(stat, Err(Errno::NOTCONN | Errno::STALE))
}

/// Unmounts whatever is mounted on a directory, without waiting for a server that is away.
pub(super) fn unmount(directory: &Path) -> Result<()> {
    if !is_mounted(directory)? {
        return Ok(());
    }
    let path = directory.to_owned();
    match within(UNMOUNT_WAIT, move || unmount_or_detach(&path))? {
        Some(result) => result,
        // The mount leaves the tree before its file system is shut down.
        None if !is_mounted(directory)? => Ok(()),
        None => Err(Error::timeout(format!(
            "unmount {}: no response within {UNMOUNT_WAIT:?}",
            directory.display()
        ))),
    }
}

/// Unmounts a directory, lazily if it is busy. Other mounts of the same file system are unaffected.
pub(super) fn unmount_or_detach(directory: &Path) -> Result<()> {
    match rustix::mount::unmount(directory, UnmountFlags::NOFOLLOW) {
        Err(Errno::BUSY) => {
            rustix::mount::unmount(directory, UnmountFlags::NOFOLLOW | UnmountFlags::DETACH)
        }
        other => other,
    }
    .context(|| format!("unmount {}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_the_options_that_no_file_system_knows() {
        let options = ["size=1m", "nodev", "rw", "_netdev", "x-a.b=c", STAYS];
        let filesystem = FileSystem::new("tmpfs", "tmpfs", &options).unwrap();
        assert_eq!(filesystem.options, ["size=1m", "nodev"]);
        assert!(filesystem.keep_mounted);
    }
}
