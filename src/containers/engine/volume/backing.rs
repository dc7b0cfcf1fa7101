//! The storage behind a volume of the `local` driver: its own directory, a host directory, or a file system
//! that is mounted while the volume is in use.
//!
//! The options are Docker's `type`, `device` and `o`, with their meanings from mount(8). File systems are
//! mounted with the fsopen(2) API, so each option is passed to the kernel separately and is never parsed
//! twice. The kernel's diagnostics are included in errors.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_host::volume::STAYS;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, UnmountFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, move_mount, unmount,
};

use crate::container::names::escape;

/// The maximum number of entries in the option `o`.
const MAX_MOUNT_OPTIONS: usize = 256;
const MAX_KERNEL_MESSAGE_BYTES: usize = 512;

/// Where a volume's data is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Backing {
    /// In the volume's own directory under the data root.
    Managed,
    /// In a host directory.
    Directory {
        /// An absolute path.
        path: PathBuf,
        /// The volume gives read-only access to it.
        read_only: bool,
    },
    /// On a separately mounted file system.
    Mounted(FileSystem),
}

/// A file system to mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileSystem {
    kind: String,
    device: String,
    attributes: MountAttrFlags,
    /// Keep it mounted until the volume is removed.
    pub(crate) keep_mounted: bool,
    /// File-system-specific options: flags, and keys with values.
    mount_options: Vec<(String, Option<String>)>,
}

/// Parses a volume's driver options.
pub(crate) fn parse_backing(options: &BTreeMap<String, String>) -> Result<Backing> {
    let option = |key| options.get(key).map_or("", String::as_str);
    if let Some(key) = options
        .keys()
        .find(|key| !matches!(key.as_str(), "type" | "o" | "device"))
    {
        return Err(Error::invalid(format!(
            "invalid option `{}` for a local volume: use type, o and device",
            escape(key)
        )));
    }
    if options.values().all(String::is_empty) {
        return Ok(Backing::Managed);
    }
    let mount_options: Vec<&str> = option("o")
        .split(',')
        .filter(|entry| !entry.is_empty())
        .collect();
    if mount_options.len() > MAX_MOUNT_OPTIONS {
        return Err(Error::invalid(format!(
            "volume option o has {} entries: the limit is {MAX_MOUNT_OPTIONS}",
            mount_options.len()
        )));
    }
    let is_bind = mount_options
        .iter()
        .any(|entry| matches!(*entry, "bind" | "rbind"));
    match option("type") {
        // As in mount(2), a bind mount ignores the type and the file-system-specific options.
        _ if is_bind => bind_directory(option("device"), &mount_options),
        "" | "none" | "bind" => Err(Error::invalid(
            "missing volume option `type`: use type=none o=bind device=<directory>, or a type such as tmpfs",
        )),
        kind => file_system(kind, option("device"), &mount_options).map(Backing::Mounted),
    }
}

fn bind_directory(device: &str, mount_options: &[&str]) -> Result<Backing> {
    match Path::new(device) {
        path if path.is_absolute() => Ok(Backing::Directory {
            path: path.into(),
            read_only: mount_options.contains(&"ro"),
        }),
        path => Err(Error::invalid(format!(
            "volume option device={} must be an absolute path",
            path.display()
        ))),
    }
}

fn file_system(kind: &str, device: &str, mount_options: &[&str]) -> Result<FileSystem> {
    let is_printable = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_printable(kind) || kind.len() > 64 {
        return Err(Error::invalid(format!(
            "invalid volume option type={}: not a filesystem type",
            escape(kind)
        )));
    }
    let mut filesystem = FileSystem {
        kind: kind.to_owned(),
        device: device.to_owned(),
        attributes: MountAttrFlags::empty(),
        keep_mounted: false,
        mount_options: Vec::new(),
    };
    for option in mount_options {
        if option.contains('\0') || option.len() > 4096 {
            return Err(Error::invalid(format!(
                "invalid volume option o={}: not a mount option",
                escape(option)
            )));
        }
        match mount_attribute(option) {
            Some(attribute) => filesystem.attributes |= attribute,
            None if *option == STAYS => filesystem.keep_mounted = true,
            None if DEFAULT_OPTIONS.contains(option) => {}
            None => filesystem.mount_options.push(match option.split_once('=') {
                Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                None => ((*option).to_owned(), None),
            }),
        }
    }
    Ok(filesystem)
}

/// Options that only restate the kernel's defaults.
const DEFAULT_OPTIONS: [&str; 6] = ["rw", "suid", "dev", "exec", "defaults", "relatime"];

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

impl FileSystem {
    /// Whether its files are lost when it is unmounted.
    pub(crate) fn is_volatile(&self) -> bool {
        self.kind == "tmpfs"
    }

    fn open(&self) -> Result<OwnedFd> {
        match fsopen(self.kind.as_str(), FsOpenFlags::FSOPEN_CLOEXEC) {
            Err(Errno::NODEV) => Err(Error::unsupported(format!(
                "volume type {} is not supported by this kernel: load the filesystem's module, or use another type",
                escape(&self.kind)
            ))),
            other => other.context(|| format!("open filesystem {}", escape(&self.kind))),
        }
    }

    /// Mounts the file system on the directory `target`.
    pub(crate) fn mount(&self, target: &Path) -> Result<()> {
        let context = self.open()?;
        let result = self.create_mount(&context).map_err(|error| {
            let messages = kernel_messages(&context);
            match messages.is_empty() {
                true => error,
                false => error.within(messages),
            }
        });
        let mount = result.context(|| format!("mount {} filesystem", escape(&self.kind)))?;
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        move_mount(&mount, c"", CWD, target, flags)
            .context(|| format!("mount on {}", target.display()))
    }

    fn create_mount(&self, context: &OwnedFd) -> Result<OwnedFd> {
        if !self.device.is_empty() {
            fsconfig_set_string(context, "source", self.device.as_str())
                .context(|| format!("set mount source {}", escape(&self.device)))?;
        }
        for (name, value) in &self.mount_options {
            let set = match value {
                None => fsconfig_set_flag(context, name.as_str()),
                Some(value) => {
                    let value = match name.as_str() {
                        "addr" => resolve_address(value)?,
                        _ => value.clone(),
                    };
                    fsconfig_set_string(context, name.as_str(), value.as_str())
                }
            };
            set.context(|| format!("set mount option {}", escape(name)))?;
        }
        fsconfig_create(context)?;
        Ok(fsmount(
            context,
            FsMountFlags::FSMOUNT_CLOEXEC,
            self.attributes,
        )?)
    }
}

/// Resolves a server's hostname, because the kernel accepts only IP addresses.
fn resolve_address(text: &str) -> Result<String> {
    if text.parse::<IpAddr>().is_ok() {
        return Ok(text.to_owned());
    }
    let mut found = (text, 0)
        .to_socket_addrs()
        .context(|| format!("resolve {}", escape(text)))?;
    found
        .next()
        .map(|address| address.ip().to_string())
        .ok_or_else(|| Error::not_found(format!("no address found for {}", escape(text))))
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

/// Whether something is mounted on a directory (statx(2), `STATX_ATTR_MOUNT_ROOT`).
pub(crate) fn is_mounted(directory: &Path) -> Result<bool> {
    let flags = AtFlags::SYMLINK_NOFOLLOW;
    match rustix::fs::statx(CWD, directory, flags, StatxFlags::TYPE) {
        Ok(stat) => Ok(stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
        Err(Errno::NOENT) => Ok(false),
        Err(errno) => Err(errno).context(|| directory.display().to_string()),
    }
}

/// Unmounts a directory, lazily if it is busy. Other mounts of the same file system are unaffected.
pub(crate) fn unmount_or_detach(directory: &Path) -> Result<()> {
    match unmount(directory, UnmountFlags::NOFOLLOW) {
        Ok(()) => Ok(()),
        Err(Errno::BUSY) => {
            let flags = UnmountFlags::NOFOLLOW | UnmountFlags::DETACH;
            unmount(directory, flags).context(|| format!("unmount {}", directory.display()))
        }
        Err(errno) => Err(errno).context(|| format!("unmount {}", directory.display())),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    fn parse(options: &[(&str, &str)]) -> Result<Backing> {
        let options = options
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        parse_backing(&options.collect())
    }

    #[test]
    fn parses_options_like_mount() {
        assert_eq!(parse(&[]).unwrap(), Backing::Managed);
        assert_eq!(parse(&[("type", ""), ("o", "")]).unwrap(), Backing::Managed);
        assert_eq!(
            parse(&[("type", "none"), ("o", "bind,ro"), ("device", "/srv")]).unwrap(),
            Backing::Directory {
                path: "/srv".into(),
                read_only: true
            }
        );
        let options = [
            ("type", "tmpfs"),
            ("device", "tmpfs"),
            ("o", "size=1m,nodev,uid=7,rw"),
        ];
        let Backing::Mounted(filesystem) = parse(&options).unwrap() else {
            panic!("expected Backing::Mounted");
        };
        assert_eq!(filesystem.attributes, MountAttrFlags::MOUNT_ATTR_NODEV);
        let pair = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        assert_eq!(
            filesystem.mount_options,
            [pair("size", "1m"), pair("uid", "7")]
        );
        filesystem.open().unwrap();
    }

    #[test]
    fn errors_name_the_option() {
        for (options, kind, expected) in [
            (&[("size", "10g")][..], Kind::Invalid, "`size`"),
            (
                &[("o", "bind"), ("device", "relative")],
                Kind::Invalid,
                "relative",
            ),
            (&[("o", "size=1m")], Kind::Invalid, "type"),
            (&[("type", "a b")], Kind::Invalid, "a b"),
        ] {
            let error = parse(options).unwrap_err();
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.to_string().contains(expected), "{error}");
        }
        let Backing::Mounted(filesystem) = parse(&[("type", "nosuchfs")]).unwrap() else {
            panic!("expected Backing::Mounted");
        };
        let error = filesystem.open().unwrap_err();
        assert_eq!(error.kind(), Kind::Unsupported);
        assert!(error.to_string().contains("nosuchfs"), "{error}");
    }
}
