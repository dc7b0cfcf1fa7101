//! Mounts the layers that are EROFS images, which releases 0.3.0 and 0.4.0 could store.
//!
//! A layer is mounted once, on first use, so that its containers share one page cache. An overlay holds its
//! own reference, so unmounting a layer does not affect a running container.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orc_base::{Context, Result};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};

pub(super) const IMAGE: &str = "layer.erofs";
pub(super) const MOUNT_POINT: &str = "mnt";
/// The only directory in an image's root, which has the layer. A path through it fails if the image is not
/// mounted, whereas the mount point would look like an empty layer.
const LAYER_DIRECTORY: &str = "fs";
const INODE_COUNT_OFFSET: u64 = 1024 + 16;
/// Every mount slows the start of a container, so unused ones are removed. This is far longer than any caller
/// takes from asking for a layer to opening it.
const MAX_IDLE: Duration = Duration::from_secs(3600);

/// Reads `inos` from the superblock of an image.
pub(super) fn inode_count(image: &File) -> Result<u64> {
    let mut count = [0; 8];
    image.read_exact_at(&mut count, INODE_COUNT_OFFSET)?;
    Ok(u64::from_le_bytes(count))
}

/// A kernel may mount an image without its extended attributes, and so ignore opaque directories and file capabilities.
pub(super) fn check_attributes(tree: &Path) -> Result<()> {
    match rustix::fs::getxattr(tree, "security.orc", &mut [0; 0][..]) {
        Err(Errno::NODATA) => Ok(()),
        other => other.map(drop).context(|| "read an extended attribute"),
    }
}

/// When each mounted layer was last asked for.
#[derive(Debug, Default)]
pub(super) struct LayerMounts(Mutex<HashMap<PathBuf, Instant>>);

impl LayerMounts {
    /// Returns the files of the layer in the directory `layer`, and mounts it if it is an image.
    pub(super) fn get(&self, layer: &Path) -> Result<PathBuf> {
        let mut used = self.0.lock();
        // Checked under the lock, so that `was_used_within` misses no caller that got the image.
        if !is_image(layer) {
            return Ok(layer.join("fs"));
        }
        used.insert(layer.to_owned(), Instant::now());
        for (idle, _) in used.extract_if(|_, used| used.elapsed() > MAX_IDLE) {
            unmount(&idle)?;
        }
        mount(layer)
    }

    pub(super) fn was_used_within(&self, layer: &Path, period: Duration) -> bool {
        let used = self.0.lock();
        used.get(layer).is_some_and(|used| used.elapsed() < period)
    }
}

/// During a conversion, a layer has both forms, and new users get the directory.
pub(super) fn is_image(layer: &Path) -> bool {
    has_image(layer) && !layer.join("fs").is_dir()
}

fn has_image(layer: &Path) -> bool {
    layer.join(IMAGE).is_file()
}

fn is_mounted(layer: &Path) -> bool {
    let device = |path: &Path| path.symlink_metadata().ok().map(|metadata| metadata.dev());
    device(&layer.join(MOUNT_POINT)).is_some_and(|mounted| Some(mounted) != device(layer))
}

pub(crate) fn mount(layer: &Path) -> Result<PathBuf> {
    let (image, target) = (layer.join(IMAGE), layer.join(MOUNT_POINT));
    if !is_mounted(layer) {
        rustix::mount::mount(
            &image,
            &target,
            "erofs",
            MountFlags::RDONLY | MountFlags::NODEV,
            None,
        )
        .context(|| format!("mount {}", image.display()))?;
    }
    Ok(target.join(LAYER_DIRECTORY))
}

pub(super) fn unmount(layer: &Path) -> Result<()> {
    let target = layer.join(MOUNT_POINT);
    match is_mounted(layer)
        .then(|| rustix::mount::unmount(&target, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW))
    {
        // Two collections may remove the same layer.
        None | Some(Err(Errno::INVAL | Errno::NOENT)) => Ok(()),
        Some(result) => result.context(|| format!("unmount {}", target.display())),
    }
}
