//! Takes a snapshot of volumes and host directories while containers write to them.

use std::ffi::CString;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::failpoint::failpoint;
use orc_base::units::format_duration;
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::Mount;
use orc_host::volume::snapshot::{SnapshotInfo, SnapshotRequest, Source};
use orc_linux::root::{Root, fd_path};
use orc_notation::digest::Digest;
use orc_snapshot::{Capture, Tree};
use rustix::fs::{FileType, Mode, OFlags};

use crate::container::handle::ContainerHandle;
use crate::core::{Core, blocking};
use crate::image::{images, layers};
use crate::volume::freeze::{self, Freeze};
use crate::volume::lease::MountLease;
use crate::volume::replica::{HeldSnapshot, Replica};

/// How long to wait for containers that are starting or stopping.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_FREEZE: Duration = Duration::from_hours(1);
/// A freeze is repeated if a new container began to use the data meanwhile.
const MAX_FREEZES: usize = 5;

pub(crate) async fn take(core: Arc<Core>, mut request: SnapshotRequest) -> Result<HeldSnapshot> {
    for source in &mut request.sources {
        if let Source::Image { name, .. } = source {
            *name = images::inspect(&core, name).await?.id;
        }
    }
    blocking(move || take_blocking(&core, &request)).await
}

fn take_blocking(core: &Arc<Core>, request: &SnapshotRequest) -> Result<HeldSnapshot> {
    let (mounts, spool) = (
        MountLease::new(core),
        Replica::create(&core.store.dirs().volumes())?,
    );
    let (mut trees, mut paths) = (Vec::new(), Vec::new());
    for source in &request.sources {
        let (tree, path) = open(core, source, &mounts).context(|| format!("open {source}"))?;
        trees.push(tree);
        paths.extend(path);
    }
    let is_file = trees.iter().map(|tree| tree.file.is_some()).collect();
    let is_idle = !users(core, &paths, true)
        .iter()
        .any(|container| freeze::is_unpaused(container));
    let copy_within = request
        .copy_within
        .map(|age| if is_idle { Duration::ZERO } else { age });
    let mut capture = Capture::begin(trees, spool.data(), copy_within)?;
    failpoint("snapshot", "copied");
    let frozen = scan_frozen(
        core,
        &mut capture,
        &paths,
        request.freeze_timeout.min(MAX_FREEZE),
    )?;
    failpoint("snapshot", "thawed");
    Ok(HeldSnapshot {
        snapshot: capture.finish(),
        info: SnapshotInfo {
            id: mounts.id.to_string(),
            frozen,
            is_file,
            missing: replaced_directories(core, &paths),
        },
        _resources: Box::new((spool, mounts)),
    })
}

/// Finds the `paths` that are no longer the directories which containers write to, as after a new checkout.
fn replaced_directories(core: &Core, paths: &[PathBuf]) -> Vec<String> {
    let mut missing = Vec::new();
    for container in users(core, paths, true) {
        let Some(root) = container
            .phase()
            .state()
            .pid()
            .and_then(|pid| Root::open(Path::new(&format!("/proc/{pid}/root"))).ok())
        else {
            continue;
        };
        let record = container.record();
        for mount in &record.mounts {
            if let Some((source, false)) = host_source(core, mount)
                && let source = match mount {
                    Mount::Volume {
                        subpath: Some(subpath),
                        ..
                    } => source.join(subpath),
                    _ => source,
                }
                && source
                    .canonicalize()
                    .is_ok_and(|source| paths.iter().any(|path| source.starts_with(path)))
                && let Ok(inside) = root.open_at(mount.target(), OFlags::PATH, Mode::empty())
                && let Ok(mounted) = rustix::fs::fstat(inside)
                && source.metadata().is_ok_and(|now| {
                    now.is_dir() && now.dev() == mounted.st_dev && now.ino() != mounted.st_ino
                })
            {
                missing.push(format!("{} was replaced, and {} still writes to the old directory, which is not copied", source.display(), record.name));
            }
        }
    }
    missing
}

/// Keeps the containers from starting or stopping. Blocks.
pub(super) fn lock_all(containers: &[Arc<ContainerHandle>]) -> Result<Vec<impl Sized + '_>> {
    tokio::runtime::Handle::current().block_on(async {
        let mut guards = Vec::new();
        for container in containers {
            let guard = tokio::time::timeout(LOCK_TIMEOUT, container.op_lock.lock()).await;
            guards.push(guard.map_err(|_| {
                Error::timeout(format!(
                    "container {} is still starting or stopping",
                    container.record().name
                ))
            })?);
        }
        Ok(guards)
    })
}

/// Returns how long containers were frozen.
fn scan_frozen(
    core: &Core,
    capture: &mut Capture,
    paths: &[PathBuf],
    timeout: Duration,
) -> Result<Duration> {
    for _ in 0..MAX_FREEZES {
        let writers = users(core, paths, true);
        let _guards = lock_all(&writers)?;
        let started = Instant::now();
        let scanned = Freeze::begin(core, &writers, started + timeout).and_then(|freeze| {
            failpoint("snapshot", "frozen");
            capture.scan(freeze.as_ref().map(|_| started + timeout))?;
            Ok(freeze.map_or(Duration::ZERO, |_freeze| started.elapsed()))
        });
        let frozen = scanned.map_err(|error| match error.kind() {
            Kind::Timeout => Error::timeout(format!(
                "the containers would be frozen for more than {}: raise the freeze timeout, or put the data root on XFS or Btrfs",
                format_duration(timeout)
            )),
            _ => error,
        })?;
        if users(core, paths, true)
            .iter()
            .all(|user| writers.iter().any(|writer| writer.id() == user.id()))
        {
            return Ok(frozen);
        }
    }
    Err(Error::conflict(
        "new containers keep mounting the data: try again",
    ))
}

/// Also returns the path through which containers can change the source.
fn open(core: &Core, source: &Source, mounts: &MountLease) -> Result<(Tree, Option<PathBuf>)> {
    let (root, path) = match source {
        Source::Volume { name, subpath } => (
            Root::open(&core.volumes.mount(name, &mounts.id)?)?,
            Path::new(subpath),
        ),
        Source::Image { name, subpath } => (
            layers::open(&core.images.layers(&Digest::parse(name)?)?)?,
            Path::new(subpath),
        ),
        Source::Path(path) => (Root::open(Path::new("/"))?, path.as_path()),
    };
    let path = Path::new("/").join(path);
    let found = root.open_at(&path, OFlags::PATH, Mode::empty())?;
    let host_path = (!matches!(source, Source::Image { .. }))
        .then(|| fd_path(found.as_fd()))
        .transpose()?;
    if FileType::from_raw_mode(rustix::fs::fstat(&found)?.st_mode) == FileType::Directory {
        return Ok((
            Tree {
                root: Root::from_fd(found),
                file: None,
            },
            host_path,
        ));
    }
    let path = root.canonical(path)?;
    let (parent, name) = root.parent_of(&path)?;
    let name = CString::new(name.as_bytes()).map_err(std::io::Error::from)?;
    Ok((
        Tree {
            root: Root::from_fd(parent),
            file: Some(name),
        },
        host_path,
    ))
}

/// The bind source or the whole volume, and whether the mount is read-only.
fn host_source(core: &Core, mount: &Mount) -> Option<(PathBuf, bool)> {
    match mount {
        Mount::Bind {
            source, read_only, ..
        } => Some((source.clone(), *read_only)),
        Mount::Volume {
            name, read_only, ..
        } => Some((core.volumes.get(name).ok()?.mountpoint.into(), *read_only)),
        Mount::Image { .. } | Mount::Tmpfs { .. } => None,
    }
}

/// The containers that mount one of the canonical `paths`, or something above or below it, ordered by ID.
pub(crate) fn users(
    core: &Core,
    paths: &[PathBuf],
    only_writers: bool,
) -> Vec<Arc<ContainerHandle>> {
    let data_root = core
        .store
        .dirs()
        .volumes()
        .canonicalize()
        .unwrap_or_default();
    let published = core.volumes.csi.aliases(paths);
    let is_published = |path: &PathBuf| published.iter().any(|root| path.starts_with(root));
    let overlaps = |mount: &Mount| {
        let Some((source, read_only)) = host_source(core, mount) else {
            return false;
        };
        // Monitoring agents mount the whole host, but do not write to its volumes.
        !(only_writers && read_only)
            && source.canonicalize().is_ok_and(|source| {
                !data_root.starts_with(&source)
                    // A CSI driver mounts the parent of all its volumes, and has to keep serving them.
&& (is_published(&source) || paths.iter().any(|path| !is_published(path) && path.starts_with(&source) || source.starts_with(path)))
            })
    };
    let mut containers = core.containers.all();
    containers.retain(|container| container.record().mounts.iter().any(overlaps));
    containers.sort_by(|a, b| a.id().cmp(b.id()));
    containers
}
