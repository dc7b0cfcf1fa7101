//! Implements [`ProjectFiles`] for the engine.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use orc_archive::project::{Source, kind};
use orc_base::{Context, Kind, Result, fs};
use orc_host::container::{ContainerFilter, Mount};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::project_files::{
    AttachRequest, DIRECTORY_LABEL, FILE_VOLUME, PathKind, PathState, ProjectFiles, REBOUND_LABEL,
    SentDirectory, replaced_file,
};
use orc_host::volume::writers::{PlaceUse, WriterQuery};
use orc_host::volume::{LOCAL, Volume, VolumeContent, VolumeSpec};
use orc_host::{Containers as _, Volumes as _};
use rustix::fs::{CWD, RenameFlags};

use crate::core::{Core, blocking};
use crate::engine::Engine;
use crate::volume::{copy, sent, writers};

#[async_trait]
impl ProjectFiles for Engine {
    async fn inspect_path(&self, path: PathBuf, with_fingerprint: bool) -> Result<PathState> {
        let writer = find_writer(&self.core, &path);
        blocking(move || {
            let kind = match kind(&path) {
                // A rootless daemon could not have mounted it either.
                Err(error) if error.kind() == Kind::Denied => PathKind::Missing,
                kind => kind?,
            };
            let identity = path.metadata().map(|metadata| {
                let created = metadata.created().unwrap_or(UNIX_EPOCH);
                let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
                (metadata.ino(), created.as_nanos() as u64)
            });
            let needs_fingerprint = with_fingerprint && kind != PathKind::Special;
            Ok(PathState {
                kind,
                identity: identity.unwrap_or_default(),
                writer,
                fingerprint: needs_fingerprint.then(|| fingerprint(&path)).flatten(),
            })
        })
        .await
    }

    async fn find_writers(&self, query: &WriterQuery) -> Result<Vec<PlaceUse>> {
        let active = self.list_containers(&ContainerFilter::default()).await?;
        let (core, query) = (self.core.clone(), query.clone());
        blocking(move || Ok(writers::find(&core, &active, &query))).await
    }

    async fn seed_volume(&self, name: &str, version: &str, tar: Stream<Bytes>) -> Result<()> {
        self.import(name, version, tar, false).await
    }

    async fn sent_directory(&self, name: &str, compare: bool) -> Result<Option<SentDirectory>> {
        let (core, volume) = (self.core.clone(), self.core.volumes.get(name)?);
        blocking(move || Ok(sent::inspect(&core, &volume, compare))).await
    }

    async fn attach_volume(&self, name: &str, request: &AttachRequest) -> Result<()> {
        if let Some(path) = request.path.clone().filter(|_| request.copy_back) {
            let volume = self.core.volumes.get(name)?;
            let is_free = name.contains(FILE_VOLUME)
                && !is_used(&self.core, name)
                && find_writer(&self.core, &path).is_none();
            if is_free && blocking(move || copy_file_back(&volume, &path)).await? {
                self.remove_volume(name, false).await?;
            }
            return Ok(());
        }
        let volume = match (self.core.volumes.get(name), &request.path) {
            (Err(_), Some(path)) => self.create_volume(&bind_volume_spec(name, path)?).await?,
            (Ok(volume), Some(path)) if request.rebind && !volume.owns_data() => {
                let mut spec = bind_volume_spec(name, path)?;
                spec.labels.insert(REBOUND_LABEL.into(), "true".into());
                self.core.volumes.local.rebind(spec)?
            }
            (volume, _) => volume?,
        };
        if let Some(update) = request.update.clone() {
            let (core, name) = (self.core.clone(), name.to_owned());
            blocking(move || sent::update(&core, &name, &update)).await?;
        }
        // Create a missing directory, as for a bind mount's source.
        fs::create_dir_all(Path::new(&volume.mountpoint), 0o755)?;
        let mut directories = request.directories.clone();
        directories.retain(|path| !Path::new(&volume.mountpoint).join(path).exists());
        let content = VolumeContent {
            directories,
            ..VolumeContent::default()
        };
        self.write_volume(name, &content).await
    }

    async fn moved_version(&self, name: &str) -> Result<Option<String>> {
        let volume = self.core.volumes.get(name)?;
        Ok(replaced_file(&volume.labels).map(|(version, _)| version.to_owned()))
    }

    async fn release_volume(&self, name: &str) -> Result<Option<PathBuf>> {
        let (Ok(volume), false) = (self.core.volumes.get(name), is_used(&self.core, name)) else {
            return Ok(None);
        };
        let core = self.core.clone();
        let (is_redundant, outdated) =
            blocking(
                move || match volume.labels.get(DIRECTORY_LABEL).map(Path::new) {
                    _ if !volume.owns_data() => Ok((true, None)),
                    Some(path)
                        if path.parent().is_some_and(Path::is_dir)
                            && find_writer(&core, path).is_none() =>
                    {
                        let outdated = copy_back(&volume, path);
                        let context =
                            || format!("copy volume {} to {}", volume.name, path.display());
                        Ok((true, outdated.context(context)?))
                    }
                    _ => Ok((release_file(&core, &volume)?, None)),
                },
            )
            .await?;
        if is_redundant {
            self.remove_volume(name, false).await?;
        }
        Ok(outdated)
    }
}

fn fingerprint(path: &Path) -> Option<String> {
    let source = Source {
        path: path.canonicalize().ok()?,
        ..Source::default()
    };
    source.fingerprint().ok()
}

fn is_used(core: &Core, name: &str) -> bool {
    let mounts = |mount: &Mount| matches!(mount, Mount::Volume { name: used, .. } if used == name);
    let mut containers = core.containers.all().into_iter();
    containers.any(|container| container.record().mounts.iter().any(mounts))
}

/// Atomically replaces a file with the volume's version of it. Returns `false` if the two have diverged.
fn copy_file_back(volume: &Volume, path: &Path) -> Result<bool> {
    let path = path.canonicalize()?;
    let source = Path::new(&volume.mountpoint).join(path.file_name().unwrap_or_default());
    let metadata = source.symlink_metadata()?;
    if !metadata.is_file() || !is_original(volume, &path) {
        return Ok(false);
    }
    if !is_disposable(volume)? {
        let staging = path.with_added_extension(format!("new-{}", orc_base::Id::random().short()));
        let replace = || -> Result<()> {
            let mut file = File::create_new(&staging)?;
            std::os::unix::fs::fchown(&file, Some(metadata.uid()), Some(metadata.gid()))?;
            file.set_permissions(metadata.permissions())?;
            std::io::copy(&mut File::open(&source)?, &mut file)?;
            file.sync_all()?;
            std::fs::rename(&staging, &path)?;
            path.parent().map_or(Ok(()), fs::sync_directory)
        };
        replace().inspect_err(|_| drop(fs::remove_file(&staging)))?;
    }
    Ok(true)
}

fn find_writer(core: &Core, path: &Path) -> Option<String> {
    let writes = |mount: &Mount| matches!(mount, Mount::Bind { source, read_only: false, .. } if source.starts_with(path));
    core.containers.all().into_iter().find_map(|container| {
        let record = container.record();
        let is_active = !container.phase().is_stopped() && record.sandbox.is_none();
        (is_active && record.mounts.iter().any(writes)).then(|| record.name.to_string())
    })
}

/// The spec of a volume whose data is at `path`.
fn bind_volume_spec(name: &str, path: &Path) -> Result<VolumeSpec> {
    let mut spec = VolumeSpec {
        name: name.to_owned(),
        driver: LOCAL.to_owned(),
        ..VolumeSpec::default()
    };
    let mut device = path.to_owned();
    if path.is_file() {
        device = path.canonicalize()?;
        device.pop();
    } else {
        spec.labels
            .insert(DIRECTORY_LABEL.into(), path.display().to_string());
    }
    let device = device.display().to_string();
    let options = [("type", "none"), ("o", "bind"), ("device", &device)];
    spec.options = options
        .map(|(key, value)| (key.into(), value.into()))
        .into();
    Ok(spec)
}

/// Whether `path` has the content that the volume started with.
fn is_original(volume: &Volume, path: &Path) -> bool {
    fingerprint(path).is_some_and(|text| match replaced_file(&volume.labels) {
        Some((original, _)) => text == original,
        None => volume.name.ends_with(&text),
    })
}

/// Writes a moved file back to its path, unless that was edited. Returns whether the volume is now redundant.
fn release_file(core: &Core, volume: &Volume) -> Result<bool> {
    let Some((_, path)) = replaced_file(&volume.labels) else {
        let version = Some(volume).filter(|volume| volume.name.contains(FILE_VOLUME));
        let directory = version.and_then(|volume| sent::inspect(core, volume, true));
        return directory.map_or_else(
            || is_disposable(volume),
            |sent| Ok(!sent.is_data && !sent::is_base(core, &volume.name)),
        );
    };
    let path = Path::new(path);
    let is_free = path.is_file() && find_writer(core, path).is_none();
    Ok(is_free && (is_disposable(volume)? || copy_file_back(volume, path)?))
}

/// Whether the volume is an unmodified copy of a project file.
fn is_disposable(volume: &Volume) -> Result<bool> {
    if !volume.name.contains(FILE_VOLUME) && replaced_file(&volume.labels).is_none() {
        return Ok(false);
    }
    let data = Path::new(&volume.mountpoint);

    Ok(
        matches!(&fs::list(data)?[..], [file] if file.is_file() && is_original(volume, file))
            || is_original(volume, data),
    )
}

/// Atomically replaces a directory with a copy of the volume, and returns where its old contents were moved,
/// if it had any. The volume is removed only afterwards, so a crash loses nothing.
fn copy_back(volume: &Volume, path: &Path) -> Result<Option<PathBuf>> {
    fs::create_dir_all(path, 0o755)?;
    let path = path.canonicalize()?;
    let mut staging = path.clone().into_os_string();
    staging.push(format!(".old-{}", orc_base::Id::random().short()));
    let staging = PathBuf::from(staging);
    std::fs::create_dir(&staging)?;
    let target = File::open(&staging)?;
    let exchange = || -> Result<()> {
        copy::copy_contents(File::open(&volume.mountpoint)?.as_fd(), target.as_fd())?;
        rustix::fs::syncfs(&target)?;
        Ok(rustix::fs::renameat_with(
            CWD,
            &staging,
            CWD,
            &path,
            RenameFlags::EXCHANGE,
        )?)
    };
    exchange().inspect_err(|_| drop(fs::remove_dir_all(&staging)))?;
    rustix::fs::syncfs(&target)?;
    // `remove_dir` succeeds only if the old directory was empty.
    Ok(std::fs::remove_dir(&staging).is_err().then_some(staging))
}
