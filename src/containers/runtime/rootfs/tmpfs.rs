//! Creates a tmpfs with mount(8) options, which the new mount API splits between the superblock and the mount.

use std::os::fd::OwnedFd;

use orc_base::{Context, Result};
use rustix::mount::{FsOpenFlags, MountAttrFlags, fsconfig_set_flag, fsopen};

use crate::rootfs::mount::{NODEV, NOSUID, create_mount};

const NOATIME: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOATIME;
const STRICTATIME: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_STRICTATIME;
const NODIRATIME: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NODIRATIME;

/// A detached tmpfs. `extra` overrides `attributes` and is added to `parameters`.
pub(super) fn create<'a>(
    mut parameters: Vec<(&'a str, String)>,
    extra: &'a [String],
    mut attributes: MountAttrFlags,
) -> Result<OwnedFd> {
    let context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    for option in extra {
        match option.as_str() {
            "suid" | "nosuid" => attributes.set(NOSUID, option == "nosuid"),
            "dev" | "nodev" => attributes.set(NODEV, option == "nodev"),
            "diratime" | "nodiratime" => attributes.set(NODIRATIME, option == "nodiratime"),
            "noatime" => attributes = (attributes - STRICTATIME) | NOATIME,
            "strictatime" => attributes = (attributes - NOATIME) | STRICTATIME,
            "atime" => attributes -= NOATIME,
            "nostrictatime" => attributes -= STRICTATIME,
            other => match other.split_once('=') {
                Some((key, value)) => parameters.push((key, value.to_owned())),
                None => {
                    fsconfig_set_flag(&context, other).context(|| format!("set option {other}"))?;
                }
            },
        }
    }
    create_mount(&context, &parameters, attributes)
}
