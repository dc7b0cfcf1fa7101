//! A read-only merged view of an image's layers, as a detached overlay mount.
//!
//! The mount is never attached to the mount tree, so no other process can see it. It disappears when its
//! descriptor is closed, even if the daemon is killed.

use std::path::PathBuf;

use orc_base::{Context, Error, Result};
use orc_linux::overlay;
use orc_linux::root::Root;
use rustix::mount::MountAttrFlags;

/// Opens the merged view of `lowers`, topmost first.
pub(crate) fn open(lowers: &[PathBuf]) -> Result<Root> {
    // A read-only overlay needs at least two layers. A single layer is its own merged view.
    match lowers {
        [] => Err(Error::internal("image has no layers")),
        [only] => Root::open(only),
        lowers => {
            let attributes = MountAttrFlags::MOUNT_ATTR_RDONLY | MountAttrFlags::MOUNT_ATTR_NOSUID;
            overlay::mount_layers(lowers, None, attributes)
                .map(Root::from_fd)
                .context(|| "mount the image layers read-only")
        }
    }
}
