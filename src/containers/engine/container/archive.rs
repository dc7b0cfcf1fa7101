//! Access to a container's file system, for `cp` and `export`.
//!
//! Files are accessed through a view that runs no process (`orc_runtime::rootfs::view`): the live mounts of a running
//! container, or a fresh overlay of a stopped container's layers. For a stopped container the operation lock
//! is held until the view is dropped, so that it cannot start on the same layers. Both the archive and the
//! container's files are untrusted, and paths are never resolved against the host's root.

use std::ffi::OsString;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::TryStreamExt;
use orc_archive::linux::files::{self, Source};
use orc_base::{Context, Error, Kind, Result, Time};
use orc_host::container::archive::{PathArchive, PathStat, WriteOptions};
use orc_host::stream::{Bytes, Stream};
use orc_linux::root::{Root, clean};
use orc_linux::userns::IdMaps;
use orc_notation::digest::Digest;
use orc_runtime::rootfs::view::View;
use orc_runtime::spec::{Mount, Rootfs};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, StatVfsMountFlags, StatxFlags};
use tokio::sync::OwnedMutexGuard;
use tokio_util::io::StreamReader;

use crate::config::etc_files::FILES;
use crate::config::mounts::merge;
use crate::config::{mounts, translate};
use crate::container::handle::ContainerHandle;
use crate::core::{Core, blocking};
use crate::isolation::users;
use crate::state::records::ContainerRecord;
use crate::volume::lease::MountLease;
use orc_archive::pipe::tar_stream;

/// Mount points of the kernel file systems.
const KERNEL_MOUNTS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// A container's file system, accessible until this value is dropped.
struct ContainerFs {
    view: View,
    /// Set if the mounts are ID-mapped, so that owners appear as the host IDs of the container's user
    /// namespace.
    ids: Option<IdMaps>,
    /// Keeps the volumes of a stopped container mounted.
    _lease: Option<MountLease>,
    /// The operation lock, held if the container is not running.
    _guard: Option<OwnedMutexGuard<()>>,
}

/// The mounts to include in a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ViewMounts {
    /// Volumes, binds and generated files.
    All,
    None,
}

pub(crate) async fn stat(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    path: &str,
) -> Result<PathStat> {
    let files = open(core, container, ViewMounts::All).await?;
    let (path, name) = (path.to_owned(), container.record().name.to_string());
    blocking(move || {
        let root = files.view.root();
        let found = find(root, &path).and_then(|entry| entry.stat(root));
        found.map_err(|error| map_not_found(error, &path, &name))
    })
    .await
}

/// Returns the metadata of `path` and a tar stream of its contents.
pub(crate) async fn read(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    path: &str,
) -> Result<PathArchive> {
    let files = open(core, container, ViewMounts::All).await?;
    let (path, name) = (path.to_owned(), container.record().name.to_string());
    let (files, stat, source) = blocking(move || {
        let root = files.view.root();
        let found = find(root, &path).and_then(|entry| Ok((entry.stat(root)?, entry)));
        let (stat, entry) = found.map_err(|error| map_not_found(error, &path, &name))?;
        let source = Source {
            archive_name: PathBuf::from(&stat.name),
            parent: entry.parent,
            name: entry.name.into(),
            ids: files.ids.clone(),
        };
        Ok((files, stat, source))
    })
    .await?;
    core.emit(container, "archive-path", &[]);
    let tar = tar_stream(move |out| async move {
        let sent = files::send(source, out).await;
        drop(files);
        sent
    });
    Ok(PathArchive { stat, tar })
}

/// Extracts a tar stream into the directory `path`.
pub(crate) async fn write(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    path: &str,
    tar: Stream<Bytes>,
    options: WriteOptions,
) -> Result<()> {
    let files = open(core, container, ViewMounts::All).await?;
    let record = container.record();
    let path = path.to_owned();
    let (files, root, target) = blocking(move || {
        let root = files.view.root();
        let directory = destination(root, &path)
            .map_err(|error| map_not_found(error, &path, record.name.as_str()))?;
        let owner = match options.as_user && !record.effective.user.is_empty() {
            true => Some(orc_runtime::isolation::user::resolve_ids(
                root,
                &record.effective.user,
            )?),
            false => None,
        };
        let root = Root::from_fd(root.as_fd().try_clone_to_owned()?);
        let target = files::ExtractOptions {
            directory,
            no_overwrite_dir_non_dir: options.no_overwrite_dir_non_dir,
            owner,
            ids: files.ids.clone(),
            rename: None,
        };
        Ok((files, root, target))
    })
    .await?;
    let tar = StreamReader::new(tar.map_err(|error| std::io::Error::other(error.to_string())));
    let received =
        files::receive_with_limits(root, target, core.images.unpack_limits(), tar, true).await;
    drop(files);
    received?;
    core.emit(container, "extract-to-dir", &[]);
    Ok(())
}

/// Removes files and directory trees.
pub(crate) async fn remove(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    paths: &[String],
) -> Result<()> {
    let files = open(core, container, ViewMounts::All).await?;
    let mut mounted = mount_targets(&container.record());
    mounted.extend(KERNEL_MOUNTS.map(String::from));
    let paths = paths.to_vec();
    blocking(move || {
        let root = files.view.root();
        paths
            .iter()
            .try_for_each(|path| remove_path(root, path, &mounted))
    })
    .await?;
    core.emit(container, "remove-paths", &[]);
    Ok(())
}

/// Removes `path`, following symlinks in all components but the last. Fails if the path contains a mount
/// point: outside the container's mount namespace the kernel would allow the removal and detach the mount
/// (`detach_mounts`, Linux 3.18).
fn remove_path(root: &Root, path: &str, mounted: &[String]) -> Result<()> {
    let cleaned = clean(path);
    let (Some(parent), Some(name)) = (cleaned.parent(), cleaned.file_name()) else {
        return Err(Error::invalid("cannot remove the root directory"));
    };
    let parent = match root.canonical(parent) {
        Err(error) if error.kind() == Kind::NotFound => return Ok(()),
        other => other?,
    };
    let real = parent.join(name);
    let mount_points = mounted.iter().map(|target| {
        root.canonical(clean(target))
            .unwrap_or_else(|_| clean(target))
    });
    if let Some(target) = mount_points
        .into_iter()
        .find(|target| target.starts_with(&real))
    {
        return Err(Error::invalid(format!(
            "cannot remove {path}: {} is a mount point",
            target.display()
        )));
    }
    root.remove_all(&real)
}

/// Streams the root file system as a tar archive.
pub(crate) async fn export(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
) -> Result<Stream<Bytes>> {
    let files = open(core, container, ViewMounts::None).await?;
    core.emit(container, "export", &[]);
    let root = files.view.root().as_fd().try_clone_to_owned()?;
    Ok(tar_stream(move |out| async move {
        let sent = files::send_all_mapped(root, files.ids.clone(), out).await;
        drop(files);
        sent
    }))
}

async fn open(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    view_mounts: ViewMounts,
) -> Result<ContainerFs> {
    let guard = container.op_lock.clone().lock_owned().await;
    let record = container.record();
    let Some(run) = container.run() else {
        container.wait_for_teardown().await;
        let core = core.clone();
        return blocking(move || {
            let lease = MountLease::new(&core);
            Ok(ContainerFs {
                view: open_stopped(&core, &record, view_mounts, &lease)?,
                ids: None,
                _lease: Some(lease),
                _guard: Some(guard),
            })
        })
        .await;
    };
    let core = core.clone();
    blocking(move || {
        let users =
            users::container_namespace(&core, &record)?.filter(|users| !users.idmapped.is_empty());
        let targets = match view_mounts {
            ViewMounts::All => mount_targets(&record),
            ViewMounts::None => Vec::new(),
        };
        let view = View::for_running(&run.shim, &targets)?;
        drop(guard);
        Ok(ContainerFs {
            view,
            ids: users.map(|users| users.maps),
            _lease: None,
            _guard: None,
        })
    })
    .await
}

/// The container's mount targets, excluding the kernel file systems.
fn mount_targets(record: &ContainerRecord) -> Vec<String> {
    let own = record.mounts.iter().map(|mount| mount.target().to_owned());
    let generated = FILES.iter().map(|(_, target)| (*target).to_owned());
    own.chain(generated).collect()
}

fn open_stopped(
    core: &Core,
    record: &ContainerRecord,
    view_mounts: ViewMounts,
    lease: &MountLease,
) -> Result<View> {
    let image = Digest::parse(&record.image_id)?;
    let snapshot = core.images.snapshot(&record.id, &image)?;
    let rootfs = Rootfs {
        lowers: snapshot.lowers,
        upper: snapshot.upper,
        work: snapshot.work,
        readonly: record.spec.read_only,
        volatile: true,
    };
    if view_mounts == ViewMounts::None {
        return View::for_stopped(&rootfs, &[]);
    }
    let own = mounts::resolve(core, record, &lease.id)?;
    let generated: Vec<Mount> = FILES
        .iter()
        .map(|(name, target)| (core.store.generated_file(&record.id, name), target))
        .filter(|(source, _)| source.exists())
        .map(|(source, target)| translate::generated_mount(source, target, record.spec.read_only))
        .collect();
    View::for_stopped(&rootfs, &merge(generated, own))
}

/// Gives a `NotFound` error Docker's message.
fn map_not_found(error: Error, path: &str, container: &str) -> Error {
    match error.kind() {
        Kind::NotFound => Error::not_found(format!(
            "Could not find the file {path} in container {container}"
        )),
        _ => error,
    }
}

/// A resolved path: an open directory and a name in it.
#[derive(Debug)]
struct DirEntry {
    parent: OwnedFd,
    /// `.` for the directory itself.
    name: OsString,
    /// The last component of the path as the client specified it.
    display_name: String,
    /// The normalized path.
    path: PathBuf,
}

/// Resolves `path` by the rules described in `orc_host::container::archive`.
fn find(root: &Root, path: &str) -> Result<DirEntry> {
    let cleaned = clean(path);
    let follows_link =
        path.is_empty() || path.ends_with('/') || path.ends_with("/.") || path == ".";
    let name = cleaned.file_name().map(ToOwned::to_owned);
    match name {
        Some(name) if !follows_link => {
            let parent = cleaned.parent().unwrap_or(Path::new("/"));
            let flags = OFlags::PATH | OFlags::DIRECTORY;
            Ok(DirEntry {
                parent: root.open_at(parent, flags, Mode::empty())?,
                display_name: name.to_string_lossy().into_owned(),
                name,
                path: cleaned,
            })
        }
        name => {
            let flags = OFlags::PATH | OFlags::DIRECTORY;
            let display_name = match name {
                _ if path.ends_with("/.") => ".".into(),
                Some(name) => name.to_string_lossy().into_owned(),
                None => "/".into(),
            };
            Ok(DirEntry {
                parent: root.open_at(&cleaned, flags, Mode::empty())?,
                name: ".".into(),
                display_name,
                path: cleaned,
            })
        }
    }
}

impl DirEntry {
    fn stat(&self, root: &Root) -> Result<PathStat> {
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        let stat = rustix::fs::statat(&self.parent, self.name.as_os_str(), flags)
            .context(|| self.path.display().to_string())?;
        let is_link = FileType::from_raw_mode(stat.st_mode) == FileType::Symlink;
        Ok(PathStat {
            name: self.display_name.clone(),
            size_bytes: u64::try_from(stat.st_size).unwrap_or(0),
            mode: stat.st_mode,
            mtime: mtime(&stat),
            link_target: match is_link {
                true => self.link_target(root)?,
                false => String::new(),
            },
        })
    }

    /// The absolute target of a symlink, which need not exist.
    fn link_target(&self, root: &Root) -> Result<String> {
        if let Ok(path) = root.canonical(&self.path) {
            return Ok(path.to_string_lossy().into_owned());
        }
        let target = rustix::fs::readlinkat(&self.parent, self.name.as_os_str(), Vec::new())?;
        let parent = self.path.parent().unwrap_or(Path::new("/"));
        let parent = root.canonical(parent)?;
        let text = parent.join(&*target.to_string_lossy());
        Ok(clean(&text.to_string_lossy())
            .to_string_lossy()
            .into_owned())
    }
}

fn mtime(stat: &Stat) -> Time {
    let nanos = i64::try_from(stat.st_mtime_nsec).unwrap_or(0);
    let seconds = stat.st_mtime.checked_mul(1_000_000_000);
    Time::from_nanos(seconds.unwrap_or(0).saturating_add(nanos))
}

/// Resolves the directory that an archive is extracted into, following all symlinks.
fn destination(root: &Root, path: &str) -> Result<PathBuf> {
    let file = root.open_at(clean(path), OFlags::PATH, Mode::empty())?;
    let stat = rustix::fs::fstat(&file)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return Err(Error::invalid("extraction point is not a directory"));
    }
    let readonly = StatVfsMountFlags::RDONLY;
    if rustix::fs::fstatvfs(&file)?.f_flag.contains(readonly) {
        return Err(Error::denied(match mount_id(root)? == mount_id(&file)? {
            true => "container rootfs is marked read-only",
            false => "mounted volume is marked read-only",
        }));
    }
    root.canonical(clean(path))
}

fn mount_id(file: impl AsFd) -> Result<u64> {
    let (flags, mask) = (AtFlags::EMPTY_PATH, StatxFlags::MNT_ID);
    Ok(rustix::fs::statx(file, c"", flags, mask)?.stx_mnt_id)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn tree() -> (tempfile::TempDir, Root) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::fs::write(dir.path().join("a/file"), b"12345").unwrap();
        symlink("/a/b", dir.path().join("link")).unwrap();
        symlink("../../../nowhere/./x", dir.path().join("a/dangling")).unwrap();
        let root = Root::open(dir.path()).unwrap();
        (dir, root)
    }

    fn describe(root: &Root, path: &str) -> Result<(String, String)> {
        let entry = find(root, path)?;
        let stat = entry.stat(root)?;
        let kind = match FileType::from_raw_mode(stat.mode) {
            FileType::Directory => "directory".into(),
            FileType::Symlink => format!("link to {}", stat.link_target),
            _ => format!("{} bytes", stat.size_bytes),
        };
        Ok((stat.name, kind))
    }

    #[test]
    fn resolves_paths_like_docker() {
        let (_dir, root) = tree();
        for (path, name, kind) in [
            ("/a/file", "file", "5 bytes"),
            ("a/file", "file", "5 bytes"),
            ("/link", "link", "link to /a/b"),
            ("/link/", "link", "directory"),
            ("/link/.", ".", "directory"),
            ("/a/./b/..//file", "file", "5 bytes"),
            ("/", "/", "directory"),
            ("/.", ".", "directory"),
            ("", "/", "directory"),
            ("/../..", "/", "directory"),
            ("/a/dangling", "dangling", "link to /nowhere/x"),
        ] {
            let found = describe(&root, path).unwrap();
            assert_eq!(found, (name.into(), kind.into()), "{path}");
        }
        for bad in ["/nope", "/nope/x", "/a/dangling/"] {
            assert_eq!(
                describe(&root, bad).unwrap_err().kind(),
                Kind::NotFound,
                "{bad}"
            );
        }
        assert!(describe(&root, "/a/file/").is_err());
    }

    #[test]
    fn mount_points_are_not_removed() {
        let (dir, root) = tree();
        let mounted = ["/a/b".to_owned()];
        for kept in ["/", "/a", "/a/b", "link/../a", "/a/../.."] {
            assert!(remove_path(&root, kept, &mounted).is_err(), "{kept}");
        }
        for gone in ["/a/b/nope", "/nope/x", "/a/file", "/a/dangling", "link"] {
            remove_path(&root, gone, &mounted).unwrap();
        }
        assert!(dir.path().join("a/b").exists());
        for gone in ["a/file", "a/dangling", "link"] {
            assert!(dir.path().join(gone).symlink_metadata().is_err(), "{gone}");
        }
        remove_path(&root, "/a", &[]).unwrap();
        assert!(!dir.path().join("a").exists());
    }

    #[test]
    fn destination_must_be_a_directory() {
        let (_dir, root) = tree();
        assert_eq!(destination(&root, "/link").unwrap(), Path::new("/a/b"));
        assert_eq!(destination(&root, "/").unwrap(), Path::new("/"));
        let error = destination(&root, "/a/file").unwrap_err();
        assert_eq!(error.to_string(), "extraction point is not a directory");
        assert_eq!(destination(&root, "/x").unwrap_err().kind(), Kind::NotFound);
    }
}
