//! Mounts the layers that are EROFS images, and decides whether this host uses such layers.
//!
//! A layer is mounted once, on first use, so that its containers share one page cache. An overlay holds its
//! own reference, so unmounting a layer does not affect a running container.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use orc_archive::limits::Limits;
use orc_archive::linux::erofs::{ImageWriter, LAYER_DIRECTORY};
use orc_archive::stream::StreamMonitor;
use orc_base::{Context, Error, Result, fs};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};

pub(super) const IMAGE: &str = "layer.erofs";
pub(super) const MOUNT_POINT: &str = "mnt";
/// Every mount slows the start of a container, so unused ones are removed. This is far longer than any caller
/// takes from asking for a layer to opening it.
const MAX_IDLE: Duration = Duration::from_secs(3600);

/// How layers with many files are stored: `layer-format` in the daemon configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LayerFormat {
    /// Wherever the kernel can mount an image.
    Erofs,
    #[default]
    Directory,
}

impl FromStr for LayerFormat {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "erofs" => Ok(Self::Erofs),
            "directory" | "auto" => Ok(Self::Directory),
            _ => Err(Error::invalid("expected directory, erofs or auto")),
        }
    }
}

impl LayerFormat {
    /// Whether new layers can be images. May create the layer `scratch`, which the caller removes.
    pub(super) fn uses_images(self, scratch: &Path) -> bool {
        match self {
            Self::Erofs => probe(scratch).inspect_err(|error| tracing::warn!(%error, "this host does not support `layer-format: erofs`; storing layers as directories")).is_ok(),
            Self::Directory => false,
        }
    }
}

/// Mounting a file depends on the kernel's configuration and on the file system of the data root. Support for
/// xattrs is optional too, and without it, opaque directories and file capabilities would be ignored.
pub(super) fn probe(layer: &Path) -> Result<()> {
    fs::create_dir_all(&layer.join(MOUNT_POINT), 0o700)?;
    ImageWriter::create(
        &layer.join(IMAGE),
        Limits::default(),
        &StreamMonitor::default(),
    )?
    .finish()?;
    match rustix::fs::getxattr(mount(layer)?, "security.orc", &mut [0; 0][..]) {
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
        let mut used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
        let used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        used.get(layer).is_some_and(|used| used.elapsed() < period)
    }
}

/// During a conversion, a layer has both forms, and new users get the directory.
pub(super) fn is_image(layer: &Path) -> bool {
    has_image(layer) && !layer.join("fs").is_dir()
}

pub(super) fn has_image(layer: &Path) -> bool {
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
