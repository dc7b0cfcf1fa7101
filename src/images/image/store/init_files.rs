//! The files that Docker adds to every container and that applications rely on: `/.dockerenv` and
//! `/etc/mtab`.
//!
//! They are created in the new, empty upper directory, so no symlink in the image is followed. `diff` and
//! `commit` omit them while they are unchanged (see [`crate::pack::mount_stubs`]).

use std::fs::{File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, fchown, symlink};
use std::path::{Path, PathBuf};

use orc_base::Result;

use orc_archive::linux::attributes::{is_image_xattr, set_xattr};
use orc_archive::linux::metadata;

/// An empty file by which applications detect that they run in a container.
pub(crate) const DOCKERENV: &str = ".dockerenv";
/// A symlink to the kernel's mount table, which replaces the image's file.
pub(crate) const MTAB: &str = "etc/mtab";
pub(crate) const MTAB_TARGET: &str = "/proc/mounts";

/// Adds the files to a snapshot that has never been mounted; `lowers` are topmost first.
pub fn create(upper: &Path, lowers: &[PathBuf]) -> Result<()> {
    let mode = Permissions::from_mode(0o755);
    File::create_new(upper.join(DOCKERENV))?.set_permissions(mode.clone())?;
    let in_image = lowers.iter().find_map(|layer| {
        let path = layer.join("etc");
        Some((path.symlink_metadata().ok()?.file_type(), path))
    });
    // A character device is a whiteout.
    let in_image = in_image.filter(|(kind, _)| !kind.is_char_device());
    if in_image.as_ref().is_some_and(|(kind, _)| !kind.is_dir()) {
        // Creating a directory here would hide the image's `/etc` symlink.
        return Ok(());
    }
    let etc = upper.join("etc");
    std::fs::create_dir(&etc)?;
    symlink(MTAB_TARGET, upper.join(MTAB))?;
    match in_image {
        Some((_, original)) => copy_attributes(&original, &etc),
        None => Ok(std::fs::set_permissions(etc, mode)?),
    }
}

/// overlayfs shows the attributes of the topmost directory, so this does what a copy-up would.
fn copy_attributes(from: &Path, to: &Path) -> Result<()> {
    let (from, to) = (File::open(from)?, File::open(to)?);
    let metadata = from.metadata()?;
    fchown(&to, Some(metadata.uid()), Some(metadata.gid()))?;
    to.set_permissions(metadata.permissions())?;
    for name in metadata::xattr_names(from.as_fd())? {
        if is_image_xattr(&name)
            && let Some(value) = metadata::xattr(from.as_fd(), &name)?
        {
            set_xattr(to.as_fd(), &name, &value)?;
        }
    }
    Ok(to.set_modified(metadata.modified()?)?)
}
