//! Snapshots: the writable overlayfs directories of containers.
//!
//! ```text
//! <directory>/<container id>/upper   the container's writable layer
//! <directory>/<container id>/work    the overlayfs work directory
//! <directory>/.kept-<name>           a snapshot that waits for the next container of a stopped task
//! <directory>/.gone-*                pending deletion
//! ```
//!
//! The runtime does the mounting. The contents of `upper` are untrusted, so they are only removed through
//! file descriptors, without following symlinks, at any depth (see `removal`).

use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, RenameFlags};

use orc_base::{Context, Error, Id, Kind, Name, Result, fs, id};
use orc_notation::digest::Digest;

use crate::store::layers::Layers;
use crate::store::usage::Usage;
use orc_archive::linux::attributes::set_owner_and_mode;
use orc_archive::linux::removal;

const STAGING_PREFIX: &str = ".new-";
const KEPT_PREFIX: &str = ".kept-";
const TRASH_PREFIX: &str = ".gone-";

/// The overlayfs directories of a container's root filesystem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The read-only layers, topmost first.
    pub lowers: Vec<PathBuf>,
    /// The writable layer.
    pub upper: PathBuf,
    pub work: PathBuf,
}

/// The snapshots of all containers.
#[derive(Debug, Clone)]
pub struct Snapshots {
    directory: PathBuf,
}

impl Snapshots {
    /// Opens the snapshot store and removes snapshots that a crash left partly created or deleted.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory, 0o700)
            .context(|| format!("create snapshot store {}", directory.display()))?;
        let snapshots = Self {
            directory: directory.to_owned(),
        };
        for path in fs::list(directory)? {
            let name = path.file_name().and_then(|name| name.to_str());
            if name.is_some_and(|name| {
                name.starts_with(STAGING_PREFIX) || name.starts_with(TRASH_PREFIX)
            }) {
                removal::remove_tree(&path)?;
            }
        }
        Ok(snapshots)
    }

    /// Creates the snapshot of `container` on top of `diff_ids` (lowest first).
    pub(crate) fn create(
        &self,
        container: &Id,
        layers: &Layers,
        diff_ids: &[Digest],
    ) -> Result<Snapshot> {
        let snapshot = self.get(container, layers, diff_ids)?;
        let target = self.directory.join(container.as_str());
        let stage = self.unique_path(STAGING_PREFIX);
        let created = create_dirs(&stage, layers, diff_ids).and_then(|()| {
            std::fs::rename(&stage, &target).map_err(|error| match target.exists() {
                true => Error::conflict("already exists"),
                false => error.into(),
            })
        });
        if created.is_err() {
            let _ = removal::remove_tree(&stage);
        }
        created.context(|| {
            format!(
                "create the root filesystem of container {}",
                container.short()
            )
        })?;
        Ok(snapshot)
    }

    /// Returns the paths of a container's snapshot, whether or not it exists.
    pub(crate) fn get(
        &self,
        container: &Id,
        layers: &Layers,
        diff_ids: &[Digest],
    ) -> Result<Snapshot> {
        let snapshot_dir = self.directory.join(container.as_str());
        Ok(Snapshot {
            lowers: lowers(layers, diff_ids)?,
            upper: snapshot_dir.join("upper"),
            work: snapshot_dir.join("work"),
        })
    }

    /// Whether `container` has a snapshot.
    pub(crate) fn contains(&self, container: &Id) -> bool {
        self.directory.join(container.as_str()).is_dir()
    }

    /// Removes a container's snapshot. Succeeds if it is already gone. The snapshot disappears atomically,
    /// and a deletion interrupted by a crash is finished at the next start.
    pub(crate) fn remove(&self, container: &Id) -> Result<()> {
        self.discard(&self.directory.join(container.as_str()))
            .context(|| {
                format!(
                    "remove the root filesystem of container {}",
                    container.short()
                )
            })
    }

    fn discard(&self, path: &Path) -> Result<()> {
        let trash = self.unique_path(TRASH_PREFIX);
        match std::fs::rename(path, &trash).map_err(Error::from) {
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            renamed => renamed.and_then(|()| removal::remove_tree(&trash)),
        }
    }

    /// Keeps the snapshot of `container`, if it still has one, as `name`.
    pub fn keep(&self, container: &Id, name: &Name) -> Result<()> {
        if self.contains(container) {
            self.remove_kept(name)?;
            std::fs::rename(
                self.directory.join(container.as_str()),
                self.kept_path(name),
            )?;
        }
        Ok(())
    }

    /// Replaces the snapshot of `container` with the one that is kept as `name`, if there is one.
    pub fn restore(&self, container: &Id, name: &Name) -> Result<()> {
        self.exchange_with(container, &self.kept_path(name))?;
        self.remove_kept(name)
    }

    /// Exchanges the snapshots of two containers, if `other` has one.
    pub fn exchange(&self, container: &Id, other: &Id) -> Result<()> {
        self.exchange_with(container, &self.directory.join(other.as_str()))
    }

    fn exchange_with(&self, container: &Id, other: &Path) -> Result<()> {
        if other.is_dir() {
            let own = self.directory.join(container.as_str());
            rustix::fs::renameat_with(CWD, other, CWD, own, RenameFlags::EXCHANGE)?;
        }
        Ok(())
    }

    /// The names of the kept snapshots.
    pub fn kept(&self) -> Result<Vec<String>> {
        let paths = fs::list(&self.directory)?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names
            .filter_map(|name| Some(name.strip_prefix(KEPT_PREFIX)?.to_owned()))
            .collect())
    }

    pub fn remove_kept(&self, name: &Name) -> Result<()> {
        self.discard(&self.kept_path(name))
    }

    fn kept_path(&self, name: &Name) -> PathBuf {
        self.directory.join(format!("{KEPT_PREFIX}{name}"))
    }

    /// The disk usage of a container's snapshot, or zero if it has none.
    pub(crate) fn usage(&self, container: &Id) -> Result<Usage> {
        Usage::measure(&self.directory.join(container.as_str()))
    }

    /// Lists the containers that have a snapshot.
    pub(crate) fn list(&self) -> Result<Vec<Id>> {
        let paths = fs::list(&self.directory)?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names.filter_map(|name| name.parse().ok()).collect())
    }

    fn unique_path(&self, prefix: &str) -> PathBuf {
        let unique = id::hex(&id::random_bytes::<8>());
        self.directory.join(format!("{prefix}{unique}"))
    }
}

fn create_dirs(stage: &Path, layers: &Layers, diff_ids: &[Digest]) -> Result<()> {
    fs::create_dir_all(stage, 0o700)?;
    fs::create_dir_all(&stage.join("work"), 0o700)?;
    let upper = stage.join("upper");
    fs::create_dir_all(&upper, 0o755)?;
    copy_root_attrs(&upper, layers, diff_ids)
}

/// The root of an overlay takes its attributes from the upper directory, so copy them from the image's root.
fn copy_root_attrs(upper: &Path, layers: &Layers, diff_ids: &[Digest]) -> Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let upper = rustix::fs::open(upper, flags, Mode::empty())?;
    let root = layers.root_attrs(diff_ids)?;
    set_owner_and_mode(upper, (root.uid, root.gid), root.mode)
}

/// The directories of an image's layers, topmost first. `NotFound` if a layer is missing.
pub(crate) fn lowers(layers: &Layers, diff_ids: &[Digest]) -> Result<Vec<PathBuf>> {
    match diff_ids.iter().find(|diff_id| !layers.contains(diff_id)) {
        None => layers.stack(diff_ids),
        Some(diff_id) => Err(Error::not_found(format!(
            "layer {diff_id} is not unpacked: remove the image and pull it again"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use orc_archive::stream::StreamMonitor;
    use orc_hostile::builder::{TarBuilder, tar_builder};

    struct Fixture {
        dir: tempfile::TempDir,
        layers: Layers,
        snapshots: Snapshots,
    }

    fn fixture() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        Fixture {
            layers: Layers::open(&dir.path().join("layers")).unwrap(),
            snapshots: Snapshots::open(&dir.path().join("snapshots")).unwrap(),
            dir,
        }
    }

    fn layer(fixture: &Fixture, tar: TarBuilder) -> Digest {
        let bytes = tar.finish();
        let diff_id = Digest::of(&bytes);
        let watch = StreamMonitor::default();
        fixture
            .layers
            .unpack(&diff_id, &bytes[..], &watch, &mut |_| ())
            .unwrap();
        diff_id
    }

    #[test]
    fn orders_lowers_and_inherits_root_attrs() {
        let fixture = fixture();
        let low = layer(
            &fixture,
            tar_builder().raw(|header| {
                header[..4].copy_from_slice(b"./\0\0");
                header[156] = b'5';
                header[100..107].copy_from_slice(b"0001770");
                header[116..123].copy_from_slice(b"0000017");
            }),
        );
        let high = layer(&fixture, tar_builder().file("f", b""));
        let id = Id::random();
        let diff_ids = [low.clone(), high.clone()];
        let created = fixture
            .snapshots
            .create(&id, &fixture.layers, &diff_ids)
            .unwrap();
        assert_eq!(
            created.lowers,
            [fixture.layers.path(&high), fixture.layers.path(&low)]
        );
        let upper = created.upper.metadata().unwrap();
        assert_eq!((upper.mode() & 0o7777, upper.gid()), (0o1770, 0o17));
        let again = fixture
            .snapshots
            .get(&id, &fixture.layers, &diff_ids)
            .unwrap();
        assert_eq!(created, again);
        let error = fixture.snapshots.create(&id, &fixture.layers, &diff_ids);
        assert_eq!(error.unwrap_err().kind(), Kind::Conflict);
        assert_eq!(fixture.snapshots.list().unwrap(), [id]);
    }

    /// Only a real overlay mount can show that the whiteouts are correct.
    #[test]
    fn overlayfs_reads_the_whiteouts() {
        let fixture = fixture();
        let low = layer(
            &fixture,
            tar_builder()
                .file("gone", b"low")
                .file("kept", b"low")
                .file("replaced", b"low")
                .file("tree/gone", b"low")
                .file("opaque/gone", b"low")
                .file("reborn/gone", b"low")
                .file("late/gone", b"low"),
        );
        let high = layer(
            &fixture,
            tar_builder()
                .file(".wh.gone", b"")
                .file(".wh.replaced", b"")
                .file("replaced", b"high")
                .file(".wh.tree", b"")
                .file("opaque/kept", b"high")
                .file("opaque/.wh..wh..opq", b"")
                .file(".wh.reborn", b"")
                .file("reborn/kept", b"high")
                .file("late/kept", b"high")
                .file(".wh.late", b""),
        );
        let id = Id::random();
        let created = fixture.snapshots.create(&id, &fixture.layers, &[low, high]);
        let created = created.unwrap();
        let merged = fixture.dir.path().join("merged");
        std::fs::create_dir(&merged).unwrap();
        let lowers: Vec<_> = created
            .lowers
            .iter()
            .map(|lower| lower.to_str().unwrap())
            .collect();
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            lowers.join(":"),
            created.upper.display(),
            created.work.display()
        );
        let script = r#"mount -t overlay orc -o "$1" "$2" && cd "$2" && find . -type f -exec grep -H . {} +"#;
        // Runs in its own mount namespace, which ends with the shell.
        let shell = std::process::Command::new("unshare")
            .args(["--mount", "sh", "-c", script, "sh", &options])
            .arg(&merged)
            .output()
            .unwrap();
        assert!(shell.status.success(), "{shell:?}");
        let listed = String::from_utf8(shell.stdout).unwrap();
        let mut listed: Vec<_> = listed.lines().collect();
        listed.sort_unstable();
        assert_eq!(
            listed,
            [
                "./kept:low",
                "./late/kept:high",
                "./opaque/kept:high",
                "./reborn/kept:high",
                "./replaced:high",
            ]
        );
        fixture.snapshots.remove(&id).unwrap();
    }

    #[test]
    fn missing_layer_fails_before_creating_anything() {
        let fixture = fixture();
        let id = Id::random();
        let missing = [Digest::of(b"missing")];
        let error = fixture.snapshots.create(&id, &fixture.layers, &missing);
        assert_eq!(error.unwrap_err().kind(), Kind::NotFound);
        assert!(fixture.snapshots.list().unwrap().is_empty());
    }

    #[test]
    fn removal_does_not_follow_symlinks() {
        let fixture = fixture();
        let id = Id::random();
        let outside = fixture.dir.path().join("outside");
        std::fs::create_dir(&outside).unwrap();
        std::fs::write(outside.join("secret"), b"untouched").unwrap();
        let created = fixture.snapshots.create(&id, &fixture.layers, &[]).unwrap();
        std::os::unix::fs::symlink(&outside, created.upper.join("link")).unwrap();
        std::fs::create_dir_all(created.work.join("work/deep/er")).unwrap();
        fixture.snapshots.remove(&id).unwrap();
        fixture.snapshots.remove(&id).unwrap();
        assert!(outside.join("secret").exists());
        let left = std::fs::read_dir(&fixture.snapshots.directory).unwrap();
        assert_eq!(left.count(), 0);
    }

    #[test]
    fn open_removes_crash_leftovers() {
        let fixture = fixture();
        for name in [".new-1/upper/x", ".gone-2/upper/x"] {
            std::fs::create_dir_all(fixture.snapshots.directory.join(name)).unwrap();
        }
        assert!(fixture.snapshots.list().unwrap().is_empty());
        Snapshots::open(&fixture.snapshots.directory).unwrap();
        let left = std::fs::read_dir(&fixture.snapshots.directory).unwrap();
        assert_eq!(left.count(), 0);
    }
}
