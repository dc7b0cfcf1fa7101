//! Turns EROFS layers into directories.
//!
//! First the layer's blob is unpacked beside the image, and new users get that directory. Otherwise a service
//! whose containers overlap or restart at once would never leave the image. The image is removed when its last
//! user has gone. The files are the only state, so a conversion resumes after a crash.

use std::collections::HashSet;
use std::io::BufReader;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, UNIX_EPOCH};

use orc_archive::stream::StreamMonitor;
use orc_base::{Context, Error, Result, Time};
use orc_host::system::Pressure;
use orc_notation::digest::Digest;
use rustix::fs::StatVfs;

use crate::store::{Store, layer_mounts};

/// The space that a conversion leaves free, in multiples of the threshold of disk pressure.
const HEADROOM: u64 = 2;
/// The same for a layer in use, which keeps both forms for an unknown time.
const HEADROOM_IN_USE: u64 = 5;

/// Lists the IDs of the images that containers have mounted, each with the time of the mount.
type Users<'a> = &'a dyn Fn() -> Vec<(Digest, Time)>;

/// What a conversion leaves free on the disk.
#[derive(Default)]
pub(super) struct Reserve {
    pub(super) bytes: u64,
    pub(super) inodes: u64,
}

/// The flag tells whether the layer is in use.
type ReserveOf = fn(&StatVfs, bool) -> Reserve;

impl Reserve {
    fn of_disk(disk: &StatVfs, is_used: bool) -> Self {
        let headroom = if is_used { HEADROOM_IN_USE } else { HEADROOM };
        Self {
            bytes: headroom * Pressure::min_disk_bytes(disk.f_blocks * disk.f_frsize),
            inodes: disk.f_files / 10,
        }
    }
}

impl Store {
    /// Advances every conversion, and returns whether all are complete. A layer that fails stays usable.
    pub fn convert_layers(&self, users: Users<'_>) -> Result<bool> {
        self.convert_leaving(users, Reserve::of_disk)
    }

    pub(super) fn convert_leaving(&self, users: Users<'_>, reserve: ReserveOf) -> Result<bool> {
        let mut errors = Vec::new();
        let mut used = self.layers_used_as_images(users);
        for diff_id in self.unconverted_layers()? {
            let mut convert = || {
                if self.layers().is_image(&diff_id) {
                    self.unpack_beside_image(&diff_id, used.contains(&diff_id), reserve)?;
                    used = self.layers_used_as_images(users);
                }
                // A build keeps the paths of layers until its ingest ends. The lock also excludes a sweep.
                let ingests = self.0.ingests.lock();
                if ingests.running == 0
                    && !used.contains(&diff_id)
                    && self.layers().path(&diff_id).is_dir()
                {
                    self.layers().remove_image(&diff_id)?;
                }
                Ok::<_, Error>(())
            };
            errors.extend(
                convert()
                    .context(|| format!("layer {}", diff_id.short()))
                    .err(),
            );
            self.0.layer_sizes.lock().remove(&diff_id);
        }
        Error::all(errors)?;
        Ok(self.unconverted_layers()?.is_empty())
    }

    /// After a boot into a kernel without EROFS, containers cannot start until their layers are converted.
    pub(super) fn convert_unmountable_layers(&self) -> Result<()> {
        let mut all = self.unconverted_layers()?.into_iter();
        let check = |diff_id| {
            self.layers()
                .inspect(&diff_id, layer_mounts::check_attributes)
        };
        if all.any(|diff_id| check(diff_id).is_err()) {
            self.convert_layers(&Vec::new)?;
        }
        Ok(())
    }

    fn unconverted_layers(&self) -> Result<Vec<Digest>> {
        let layers = self.layers();
        let all = layers.list()?.into_iter();
        Ok(all
            .filter_map(|hex| Digest::parse(&format!("sha256:{hex}")).ok())
            .filter(|diff_id| layers.image_path(diff_id).is_file())
            .collect())
    }

    /// The layers that were mounted before they had a directory. A clock step can make this miss one, which is
    /// harmless: an overlay keeps a removed image open.
    fn layers_used_as_images(&self, users: Users<'_>) -> HashSet<Digest> {
        let had_directory = |diff_id: &Digest, time: Time| {
            self.layers()
                .path(diff_id)
                .metadata()
                .is_ok_and(|directory| {
                    let renamed = Duration::new(
                        directory.ctime().unsigned_abs(),
                        directory.ctime_nsec() as u32,
                    );
                    Time::from(UNIX_EPOCH + renamed) < time
                })
        };
        // Only the earliest user of each image matters.
        let mut users = users();
        users.sort();
        users.dedup_by(|later, earlier| later.0 == earlier.0);
        let layers = users.into_iter().flat_map(|(image, since)| {
            let layers = self.diff_ids(&image).into_iter().flatten();
            layers.filter(move |diff_id| !had_directory(diff_id, since))
        });
        layers.collect()
    }

    fn unpack_beside_image(
        &self,
        diff_id: &Digest,
        is_used: bool,
        reserve: ReserveOf,
    ) -> Result<()> {
        let is_used = is_used || self.0.ingests.lock().running > 0;
        let ingest = self.begin_ingest();
        ingest.mark_finished();
        let images = self.image_contents();
        let blob = images
            .iter()
            .flat_map(|image| {
                image
                    .manifests
                    .values()
                    .flat_map(|blobs| image.layers.iter().zip(blobs))
            })
            .filter_map(|(layer, blob)| (layer.diff_id == *diff_id).then_some(blob))
            .max_by_key(|blob| self.content().contains(blob));
        let Some(blob) = blob else {
            // It belongs only to the build cache, where a layer need not have a blob.
            let mut entries = self.cache_entries();
            entries.retain(|entry| !entry.in_use && entry.record.layer.as_ref() == Some(diff_id));
            let keys = Vec::from_iter(entries.into_iter().map(|entry| entry.record.key));
            return self.cache_remove(&keys).map(drop);
        };
        self.check_space(diff_id, is_used, reserve)?;
        let (layers, source) = (
            self.layers(),
            BufReader::new(self.content().open_blob(blob)?),
        );
        let staged =
            layers.unpack_staged(diff_id, source, &StreamMonitor::default(), &mut |_| ())?;
        self.sync()?;
        std::fs::rename(staged.tree(), layers.path(diff_id))?;
        tracing::info!(layer = %diff_id, "unpacked an EROFS layer into a directory");
        Ok(())
    }

    fn check_space(&self, diff_id: &Digest, is_used: bool, reserve: ReserveOf) -> Result<()> {
        let image = std::fs::File::open(self.layers().image_path(diff_id))?;
        let (disk, inodes) = (
            rustix::fs::fstatvfs(&image)?,
            layer_mounts::inode_count(&image)?,
        );
        let reserve = reserve(&disk, is_used);
        // Each file wastes up to a block. ZFS reports its record size, but stores small files in less.
        let bytes = inodes
            .saturating_mul(disk.f_frsize.min(4096))
            .saturating_add(image.metadata()?.len() + reserve.bytes);
        let inodes = inodes.saturating_add(reserve.inodes);
        // Btrfs has no limit on inodes, and reports none.
        if disk.f_bavail * disk.f_frsize < bytes || disk.f_files > 0 && disk.f_favail < inodes {
            return Err(Error::exhausted(format!(
                "{} needs {} MiB and {inodes} inodes free: make room, for example with `orc image prune`",
                self.0.directory.display(),
                bytes.div_ceil(1 << 20)
            )));
        }
        Ok(())
    }
}
