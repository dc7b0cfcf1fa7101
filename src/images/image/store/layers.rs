//! Unpacked layers on disk, one directory per diff ID.
//!
//! ```text
//! <directory>/<hex>/fs          the layer's files, used as an overlayfs lower directory; or
//! <directory>/<hex>/layer.erofs the same as one image, mounted on `mnt` until it is converted
//! <directory>/<hex>/facts.json  the layer's metadata, such as its size
//! <directory>/.new-*            being unpacked; removed after a crash
//! <directory>/.gone-*           pending deletion; removed after a crash
//! ```
//!
//! A layer appears atomically, by a rename, after its digest has been verified. Only root can access the
//! directory, because layers contain untrusted set-ID binaries.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use orc_base::format::Format;
use orc_base::{Context, Error, Kind, Result, Time, fs, id};
use orc_linux::overlay::opaque_xattr;
use orc_notation::digest::Digest;

use crate::pack::adopt;
use crate::pack::layer::{PackStats, RootAttrs};
use crate::store::catalog::Layer;
use crate::store::layer_mounts::{self, IMAGE, LayerMounts, MOUNT_POINT};
use crate::transfer::flight::{Flight, Flights};
use crate::unpack::layer::{Options, Origin, Unpacked, unpack};
use orc_archive::limits::Limits;
use orc_archive::linux::removal;
use orc_archive::stream::StreamMonitor;

/// The format of a layer's `facts.json`. Version 2 is that of an EROFS image.
pub const FORMAT: Format = Format {
    name: "layer",
    version: 2,
};
const DIRECTORY_FORMAT: Format = Format {
    version: 1,
    ..FORMAT
};
/// The time that a caller without a container or an ingest has to open the path from [`Layers::tree`].
const OPEN_GRACE: Duration = Duration::from_secs(10);
const STAGING_PREFIX: &str = ".new-";
const TRASH_PREFIX: &str = ".gone-";
const MAX_METADATA_BYTES: u64 = 4096;
const BUFFER_BYTES: usize = 256 << 10;

/// The unpacked layers under one directory. Clones share state.
#[derive(Debug, Clone)]
pub struct Layers {
    directory: Arc<Path>,
    locks: Arc<Flights<Digest>>,
    /// The limits applied to every archive that this store unpacks.
    pub limits: Limits,
    mounts: Arc<LayerMounts>,
}

/// The contents of a layer's `facts.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerMetadata {
    /// The total size of its files.
    pub(crate) size_bytes: u64,
    /// Whether the layer has an entry for the root directory.
    pub has_root: bool,
}

/// A layer that is unpacked and verified but not yet visible. Dropping it removes the files.
#[derive(Debug)]
pub(crate) struct StagedLayer {
    stage: StagingDir,
    diff_id: Digest,
}

impl StagedLayer {
    /// The directory with the layer's files.
    pub(crate) fn tree(&self) -> PathBuf {
        self.stage.0.join("fs")
    }

    pub(crate) fn metadata(&self) -> Result<LayerMetadata> {
        fs::read_json(&self.stage.0.join("facts.json"), MAX_METADATA_BYTES)
    }
}

/// A temporary directory that is renamed into a layer, or removed when dropped.
#[derive(Debug)]
struct StagingDir(PathBuf);

impl Drop for StagingDir {
    fn drop(&mut self) {
        // After a successful rename, there is nothing to remove.
        if let Err(error) = remove(&self.0) {
            tracing::warn!(%error, "cannot remove temporary layer files; they will be removed at the next start");
        }
    }
}

impl Layers {
    /// Opens the layer store, creating `directory` if needed.
    pub fn open(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory, 0o700)
            .context(|| format!("create layer store {}", directory.display()))?;
        Ok(Self {
            directory: directory.into(),
            locks: Arc::default(),
            limits: Limits::default(),
            mounts: Arc::default(),
        })
    }

    pub fn contains(&self, diff_id: &Digest) -> bool {
        // In this order, a concurrent conversion cannot hide the layer.
        self.is_image(diff_id) || self.path(diff_id).is_dir()
    }

    pub(crate) fn is_image(&self, diff_id: &Digest) -> bool {
        layer_mounts::is_image(&self.directory.join(diff_id.hex()))
    }

    pub(super) fn image_path(&self, diff_id: &Digest) -> PathBuf {
        self.directory.join(diff_id.hex()).join(IMAGE)
    }

    /// Removes the image of a layer that also has a directory, unless a caller may be about to open it.
    pub(super) fn remove_image(&self, diff_id: &Digest) -> Result<()> {
        let layer = self.directory.join(diff_id.hex());
        if self.mounts.was_used_within(&layer, OPEN_GRACE) {
            return Ok(());
        }
        // This also syncs the entry of the directory. The image goes last, because it marks unfinished work.
        DIRECTORY_FORMAT.write(
            &layer.join("facts.json"),
            &self.metadata(diff_id)?,
            fs::Durability::Synced,
        )?;
        layer_mounts::unmount(&layer)?;
        removal::remove_tree(&layer.join(MOUNT_POINT))?;
        fs::remove_file(&layer.join(IMAGE))
    }

    /// The directory to use as an overlayfs lower layer. Mounts the layer if it is an image.
    pub fn tree(&self, diff_id: &Digest) -> Result<PathBuf> {
        self.mounts
            .get(&self.directory.join(diff_id.hex()))
            .map_err(|error| Error::internal(format!("{error}: run `orc system check --repair`")))
    }

    /// Passes the layer's files to `read`. An image gets a mount of its own, because the shared one may have
    /// cached what has since been damaged.
    pub(crate) fn inspect<T>(
        &self,
        diff_id: &Digest,
        read: impl FnOnce(&Path) -> Result<T>,
    ) -> Result<T> {
        if !self.is_image(diff_id) {
            return read(&self.path(diff_id));
        }
        let stage = StagingDir(self.unique_path(STAGING_PREFIX));
        fs::create_dir_all(&stage.0.join(MOUNT_POINT), 0o700)?;
        std::fs::hard_link(self.image_path(diff_id), stage.0.join(IMAGE))?;
        read(&layer_mounts::mount(&stage.0)?)
    }

    /// Unmounts all images.
    pub fn unmount_all(&self) -> Result<()> {
        Error::all(
            fs::list(&self.directory)?
                .iter()
                .filter_map(|layer| layer_mounts::unmount(layer).err()),
        )
    }

    /// Where the files of a layer are, unless it is an image.
    pub(crate) fn path(&self, diff_id: &Digest) -> PathBuf {
        self.directory.join(diff_id.hex()).join("fs")
    }

    /// Returns the overlayfs lower directories, topmost first, for an image's diff IDs (lowest first).
    ///
    /// A repeated layer is used only at its topmost position, where it covers its other occurrences;
    /// overlayfs does not accept a directory twice. The list ends at a layer with an opaque root, because
    /// overlayfs checks opaqueness only on subdirectories, not on the root.
    pub fn stack(&self, diff_ids: &[Digest]) -> Result<Vec<PathBuf>> {
        let mut lowers: Vec<PathBuf> = Vec::new();
        for diff_id in diff_ids.iter().rev() {
            let path = self.tree(diff_id)?;
            let hides_all = is_opaque(&path);
            if !lowers.contains(&path) {
                lowers.push(path);
            }
            if hides_all {
                break;
            }
        }
        Ok(lowers)
    }

    /// Waits until no other task is unpacking this layer. Check [`Layers::contains`] again afterwards.
    pub async fn lock(&self, diff_id: &Digest) -> Flight {
        self.locks.lock(diff_id).await
    }

    /// Unpacks a layer stream, compressed or not, and verifies its diff ID. Blocking.
    pub fn unpack(
        &self,
        diff_id: &Digest,
        source: impl Read + Send,
        monitor: &StreamMonitor,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        if self.contains(diff_id) {
            return Ok(());
        }
        let source = BufReader::with_capacity(BUFFER_BYTES, source);
        self.publish(self.unpack_staged(diff_id, source, monitor, progress)?)
    }

    /// Like [`Layers::unpack`], but the layer stays invisible until [`Layers::publish`], so that its source
    /// can be verified first. Blocking.
    pub(crate) fn unpack_staged(
        &self,
        diff_id: &Digest,
        source: impl BufRead + Send,
        monitor: &StreamMonitor,
        progress: &mut dyn FnMut(u64),
    ) -> Result<StagedLayer> {
        let (stage, unpacked) = self.stage(source, Origin::Verified, monitor, progress)?;
        if unpacked.stream.digest != *diff_id {
            return Err(Error::invalid(format!(
                "layer diff ID mismatch: got {}, but the image config lists {diff_id}",
                unpacked.stream.digest
            )));
        }
        let diff_id = diff_id.clone();
        Ok(StagedLayer { stage, diff_id })
    }

    /// Makes a staged layer visible.
    pub(crate) fn publish(&self, staged: StagedLayer) -> Result<()> {
        let StagedLayer { stage, diff_id } = staged;
        self.rename_into_place(&stage, &diff_id)
    }

    /// Atomically replaces a corrupt layer and removes it. No container may run on a directory that is replaced.
    pub(crate) fn replace(&self, staged: StagedLayer) -> Result<()> {
        let target = self.directory.join(staged.diff_id.hex());
        let exchange = RenameFlags::EXCHANGE;
        match rustix::fs::renameat_with(CWD, &staged.stage.0, CWD, &target, exchange) {
            // The staging directory now holds the corrupt layer, which is removed on drop.
            Ok(()) => Ok(()),
            Err(Errno::NOENT) => self.publish(staged),
            Err(errno) => Err(errno).context(|| format!("replace layer {}", staged.diff_id)),
        }
    }

    /// Unpacks an archive whose diff ID is not known in advance, and returns it. Blocking.
    pub(crate) fn unpack_unknown(
        &self,
        source: impl Read + Send,
        monitor: &StreamMonitor,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Unpacked> {
        let source = BufReader::with_capacity(BUFFER_BYTES, source);
        let (stage, unpacked) = self.stage(source, Origin::Unverified, monitor, progress)?;
        self.rename_into_place(&stage, &unpacked.stream.digest)?;
        Ok(unpacked)
    }

    /// Stores the archive of a build step, and returns its diff ID. Blocking.
    pub(crate) fn unpack_built(&self, source: impl BufRead + Send) -> Result<Digest> {
        let (stage, unpacked) = self.stage(
            source,
            Origin::Build,
            &StreamMonitor::default(),
            &mut |_| (),
        )?;
        self.rename_into_place(&stage, &unpacked.stream.digest)?;
        Ok(unpacked.stream.digest)
    }

    /// Turns the unused overlay upper directory `upper`, which was packed as `diff_id`, into a layer by
    /// moving it. Leaves it in place if the layer already exists. `clamp` must be the value used for packing.
    /// Blocking.
    pub fn adopt(
        &self,
        upper: &Path,
        diff_id: &Digest,
        packed: &PackStats,
        clamp: Option<Time>,
    ) -> Result<()> {
        if self.contains(diff_id) {
            return Ok(());
        }
        let stage = StagingDir(self.unique_path(STAGING_PREFIX));
        fs::create_dir_all(&stage.0, 0o700)?;
        let tree = stage.0.join("fs");
        std::fs::rename(upper, &tree)
            .context(|| format!("move {} into the layer store", upper.display()))?;
        adopt::normalize(&tree, clamp)?;
        let metadata = LayerMetadata {
            size_bytes: packed.file_bytes,
            has_root: packed.has_root,
        };
        let path = stage.0.join("facts.json");
        DIRECTORY_FORMAT.write(&path, &metadata, fs::Durability::Process)?;
        self.rename_into_place(&stage, diff_id)
    }

    /// The root directory's attributes for these layers (lowest first), taken from the topmost layer with a
    /// root entry.
    pub fn root_attrs(&self, diff_ids: &[Digest]) -> Result<RootAttrs> {
        for diff_id in diff_ids.iter().rev() {
            if self.metadata(diff_id)?.has_root {
                return RootAttrs::read(&self.tree(diff_id)?);
            }
        }
        Ok(RootAttrs::default())
    }

    fn stage(
        &self,
        source: impl BufRead + Send,
        origin: Origin,
        monitor: &StreamMonitor,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(StagingDir, Unpacked)> {
        let stage = StagingDir(self.unique_path(STAGING_PREFIX));
        let tree = stage.0.join("fs");
        fs::create_dir_all(&stage.0, 0o700)
            .and_then(|()| fs::create_dir_all(&tree, 0o755))
            .context(|| format!("create {}", tree.display()))?;
        let mut options = Options {
            limits: if origin == Origin::Build {
                Limits::UNCOMPRESSED
            } else {
                self.limits
            },
            origin,
            monitor,
            progress,
        };
        let unpacked = unpack(source, &tree, &mut options)?;
        let metadata = LayerMetadata {
            size_bytes: unpacked.written.file_bytes,
            has_root: unpacked.written.has_root,
        };
        let path = stage.0.join("facts.json");
        DIRECTORY_FORMAT.write(&path, &metadata, fs::Durability::Process)?;
        Ok((stage, unpacked))
    }

    fn rename_into_place(&self, stage: &StagingDir, diff_id: &Digest) -> Result<()> {
        let target = self.directory.join(diff_id.hex());
        match std::fs::rename(&stage.0, &target) {
            Err(_) if self.contains(diff_id) => Ok(()),
            other => other.context(|| format!("store layer {diff_id}")),
        }
    }

    /// The recorded metadata of an unpacked layer.
    pub fn metadata(&self, diff_id: &Digest) -> Result<LayerMetadata> {
        let path = self.directory.join(diff_id.hex()).join("facts.json");
        fs::read_json(&path, MAX_METADATA_BYTES).map_err(|error| match error.kind() {
            Kind::NotFound => Error::not_found(format!("layer {diff_id} is not unpacked")),
            _ => error,
        })
    }

    /// The layer as the catalog records it.
    pub(crate) fn catalog_entry(&self, diff_id: &Digest) -> Result<Layer> {
        Ok(Layer {
            diff_id: diff_id.clone(),
            size_bytes: self.metadata(diff_id)?.size_bytes,
        })
    }

    /// The hex diff IDs of all layers.
    pub(crate) fn list(&self) -> Result<Vec<String>> {
        let paths = fs::list(&self.directory)?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        let is_live = |name: &&str| !name.starts_with('.');
        Ok(names.filter(is_live).map(str::to_owned).collect())
    }

    /// Atomically hides a layer. [`Layers::empty_trash`] deletes its files later.
    pub(crate) fn move_to_trash(&self, hex: &str) -> Result<()> {
        let path = self.directory.join(hex);
        match std::fs::rename(&path, self.unique_path(TRASH_PREFIX)).map_err(Error::from) {
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            other => other.context(|| format!("remove layer {hex}")),
        }
    }

    /// Deletes the layers that are pending deletion. Continues after errors and returns them all.
    pub(crate) fn empty_trash(&self) -> Result<()> {
        let results = self.paths_with_prefix(TRASH_PREFIX)?.into_iter();
        let results = results.map(|path| remove(&path));
        Error::all(results.filter_map(Result::err))
    }

    /// Whether any layers are pending deletion.
    pub(crate) fn has_trash(&self) -> Result<bool> {
        Ok(!self.paths_with_prefix(TRASH_PREFIX)?.is_empty())
    }

    /// Moves layers that a crash left partly unpacked to the trash. Only the store's owner may call this,
    /// before first use.
    pub(crate) fn trash_incomplete(&self) -> Result<()> {
        for path in self.paths_with_prefix(STAGING_PREFIX)? {
            std::fs::rename(&path, self.unique_path(TRASH_PREFIX))?;
        }
        Ok(())
    }

    fn paths_with_prefix(&self, prefix: &str) -> Result<Vec<PathBuf>> {
        let mut paths = fs::list(&self.directory)?;
        paths.retain(|path| {
            let name = path.file_name().and_then(|name| name.to_str());
            name.is_some_and(|name| name.starts_with(prefix))
        });
        Ok(paths)
    }

    fn unique_path(&self, prefix: &str) -> PathBuf {
        let unique = id::hex(&id::random_bytes::<8>());
        self.directory.join(format!("{prefix}{unique}"))
    }
}

fn remove(layer: &Path) -> Result<()> {
    layer_mounts::unmount(layer)?;
    removal::remove_tree(layer)
}

fn is_opaque(root: &Path) -> bool {
    let mut value = [0; 1];
    let size = rustix::fs::lgetxattr(root, opaque_xattr(), &mut value[..]);
    size.is_ok_and(|size| &value[..size] == b"y")
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_hostile::builder::{gzip, tar_builder};

    fn store() -> (tempfile::TempDir, Layers) {
        let dir = tempfile::tempdir().unwrap();
        let layers = Layers::open(&dir.path().join("layers")).unwrap();
        (dir, layers)
    }

    fn put(layers: &Layers, diff_id: &Digest, source: &[u8]) -> Result<()> {
        layers.unpack(diff_id, source, &StreamMonitor::default(), &mut |_| ())
    }

    #[test]
    fn layer_is_unpacked_once() {
        let (_dir, layers) = store();
        let bytes = tar_builder().file("f", b"hello").finish();
        let diff_id = Digest::of(&bytes);
        put(&layers, &diff_id, &gzip(&bytes)).unwrap();
        put(&layers, &diff_id, b"not even read").unwrap();
        assert_eq!(
            std::fs::read(layers.path(&diff_id).join("f")).unwrap(),
            b"hello"
        );
        assert_eq!(layers.catalog_entry(&diff_id).unwrap().size_bytes, 5);
        assert_eq!(layers.list().unwrap(), [diff_id.hex()]);
        layers.move_to_trash(diff_id.hex()).unwrap();
        assert!(!layers.contains(&diff_id));
        layers.empty_trash().unwrap();
        layers.move_to_trash(diff_id.hex()).unwrap();
        assert_eq!(std::fs::read_dir(&layers.directory).unwrap().count(), 0);
    }

    #[test]
    fn invalid_layer_leaves_no_files() {
        let (_dir, layers) = store();
        let bytes = tar_builder().file("f", b"hello").finish();
        let packed = gzip(&bytes);
        let other = Digest::of(b"other");
        let diff_id = Digest::of(&bytes);
        let escape = tar_builder().file("a", b"").file("../x", b"").finish();
        for (diff_id, source, text) in [
            (&other, &packed[..], "the image config lists"),
            (&diff_id, &packed[..packed.len() - 1], "truncated"),
            (&diff_id, &bytes[..514], "truncated"),
            (&diff_id, &bytes[..600], "the image config lists"),
            (&diff_id, &[&packed[..], &[b'x'; 20]].concat(), "corrupt"),
            (&Digest::of(&escape), &escape, "`../x`"),
        ] {
            let error = put(&layers, diff_id, source).unwrap_err().to_string();
            assert!(error.contains(text), "{text}: {error}");
            assert_eq!(std::fs::read_dir(&layers.directory).unwrap().count(), 0);
        }
    }

    #[test]
    fn stack_deduplicates_and_stops_at_opaque_root() {
        let (_dir, layers) = store();
        let add_layer = |bytes: Vec<u8>| {
            let diff_id = Digest::of(&bytes);
            put(&layers, &diff_id, &bytes).unwrap();
            diff_id
        };
        let low = add_layer(tar_builder().file("f", b"low").finish());
        let high = add_layer(tar_builder().file("f", b"high").finish());
        let opaque = add_layer(tar_builder().file(".wh..wh..opq", b"").finish());
        let path = |diff_id: &Digest| layers.path(diff_id);
        // Two build steps that change nothing produce the same layer.
        let twice = [low.clone(), high.clone(), low.clone(), low.clone()];
        assert_eq!(layers.stack(&twice).unwrap(), [path(&low), path(&high)]);
        let hidden = [low, opaque.clone(), high.clone()];
        assert_eq!(layers.stack(&hidden).unwrap(), [path(&high), path(&opaque)]);
    }

    #[test]
    fn unknown_archive_requires_end_marker() {
        let (_dir, layers) = store();
        let archive = tar_builder().file("f", b"x").finish();
        let unknown = |bytes: &[u8]| {
            let unpacked = layers.unpack_unknown(bytes, &StreamMonitor::default(), &mut |_| ());
            unpacked.map(|layer| layer.stream.digest)
        };
        for bad in [&b""[..], &archive[..1024], b"<html>not found</html>"] {
            assert!(unknown(bad).is_err());
        }
        assert_eq!(unknown(&archive).unwrap(), Digest::of(&archive));
    }

    #[test]
    fn crash_leftovers_are_removed() {
        let (_dir, layers) = store();
        for name in [".new-1/fs/d", ".gone-2/fs/d"] {
            std::fs::create_dir_all(layers.directory.join(name)).unwrap();
        }
        assert!(layers.list().unwrap().is_empty());
        layers.trash_incomplete().unwrap();
        assert!(layers.has_trash().unwrap());
        layers.empty_trash().unwrap();
        assert_eq!(std::fs::read_dir(&layers.directory).unwrap().count(), 0);
    }
}
