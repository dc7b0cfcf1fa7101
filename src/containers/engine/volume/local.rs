//! The `local` driver.
//!
//! A volume is the directory `volumes/<name>` with a synced record. Its data is in `_data`, or wherever its
//! options specify (`backing.rs`). A volume's own file system is mounted on `_data` while a running container
//! uses it. The users of a mount are tracked in memory and rediscovered by the next daemon. A file server that
//! is away delays only the operations on its own volumes.
//!
//! The first container that mounts an empty volume populates it from its image. The copy is staged and moved
//! in only when complete, so after a crash the volume is either empty or fully populated.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Id, Kind, Name, Result, Time, fs};
use orc_host::volume::{LOCAL, STAYS, Volume, VolumeSpec};
use orc_linux::root::Root;
use parking_lot::Mutex;
use rustix::fs::{CWD, Mode, OFlags, RenameFlags};

use crate::state::records::{FORMAT, VolumeRecord};
use crate::state::store::{REMOVING_FILE, Store};
use crate::volume::backing::{Backing, parse_backing};
use crate::volume::copy;
use crate::volume::driver::{CheckUnused, Records, VolumeDriver, not_found};
use crate::volume::file_system::{self, FileSystem, is_mounted};
use crate::volume::mount_helper::MountHelpers;
use crate::volume::name_locks::NameLocks;

/// Holds a copy that is in progress.
pub(super) const STAGING_DIR: &str = "filling";
/// Holds a complete copy that has not been moved into `_data` yet.
pub(super) const STAGED_DIR: &str = "filled";
/// The label by which Docker's clients recognize an anonymous volume.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

pub(crate) struct LocalVolumes {
    store: Store,
    records: Records,
    /// For each volume with its own file system, the containers and leases that use it.
    mount_owners: Mutex<BTreeMap<String, BTreeSet<Id>>>,
    /// Serializes mounting and unmounting each volume.
    mounting: NameLocks,
    helpers: MountHelpers,
}

impl LocalVolumes {
    /// Completes or removes the operations that a crash interrupted.
    pub(super) fn open(
        store: &Store,
        mut records: Vec<VolumeRecord>,
        leftovers: Vec<PathBuf>,
        helpers: MountHelpers,
    ) -> Result<Self> {
        for path in leftovers {
            file_system::unmount(&path.join("_data"))?;
            fs::remove_dir_all(&path)?;
        }
        for record in &mut records {
            label_if_anonymous(&mut record.volume);
            // The record holds an absolute path, and the data root may have been moved since.
            if let Ok(Backing::Managed | Backing::Mounted(_)) =
                parse_backing(&record.volume.options)
            {
                let data = store.volume_data(&record.volume.name);
                record.volume.mountpoint = data.display().to_string();
            }
            let directory = store.volume_dir(&record.volume.name);
            fs::remove_dir_all(&directory.join(STAGING_DIR))?;
            fs::remove_file(&directory.join(REMOVING_FILE))?;
            commit_staged(&directory)?;
        }
        Ok(Self {
            store: store.clone(),
            records: Records::new(store, records),
            mount_owners: Mutex::default(),
            mounting: NameLocks::default(),
            helpers,
        })
    }

    fn create_on_disk(&self, directory: &Path, record: &VolumeRecord) -> Result<()> {
        fs::create_dir_all(directory, 0o700)?;
        // As in Docker, a non-root container can write here only if the image or root grants it access.
        fs::create_dir_all(&directory.join("_data"), 0o755)?;
        fs::remove_file(&directory.join(REMOVING_FILE))?;
        self.store.save_volume(record)
    }

    /// Points a bind volume at the directory of `spec`.
    pub(crate) fn rebind(&self, spec: VolumeSpec) -> Result<Volume> {
        let mut records = self.records.lock();
        let is_bind = |record: &&VolumeRecord| {
            matches!(
                parse_backing(&record.volume.options),
                Ok(Backing::Directory { .. })
            )
        };
        let (Some(mut record), Backing::Directory { path, .. }) = (
            records.get(&spec.name).filter(is_bind).cloned(),
            parse_backing(&spec.options)?,
        ) else {
            return Err(Error::conflict(format!(
                "volume {} is not a bind of a directory",
                spec.name
            )));
        };
        record.volume.mountpoint = path.display().to_string();
        record.volume.options = spec.options;
        record.volume.labels.extend(spec.labels);
        self.store.save_volume(&record)?;
        records.insert(spec.name, record.clone());
        Ok(record.volume)
    }

    pub(super) fn add_labels(&self, name: &str, labels: BTreeMap<String, String>) -> Result<()> {
        let mut records = self.records.lock();
        let mut record = records.get(name).ok_or_else(|| not_found(name))?.clone();
        record.volume.labels.extend(labels);
        self.store.save_volume(&record)?;
        records.insert(name.to_owned(), record);
        Ok(())
    }

    /// Atomically and durably makes `staged/_data` the data of the volume `spec`. `replace` decides whether
    /// an existing volume's data may be replaced; the old data ends up in `staged`. Returns whether the
    /// volume is new.
    pub(crate) fn install(
        &self,
        staged: &Path,
        spec: &VolumeSpec,
        now: Time,
        replace: impl FnOnce(&Volume) -> Result<()>,
    ) -> Result<bool> {
        let name = spec.name.parse::<Name>()?.to_string();
        let (directory, data) = (self.store.volume_dir(&name), self.store.volume_data(&name));
        rustix::fs::syncfs(open_dir(staged)?)?;
        let mut records = self.records.lock();
        if let Some(record) = records.get(&name) {
            replace(&record.volume)?;
            rustix::fs::renameat_with(
                CWD,
                staged.join("_data"),
                CWD,
                &data,
                RenameFlags::EXCHANGE,
            )?;
            failpoint("install", "renamed");
            return fs::sync_directory(&directory).map(|()| false);
        }
        // With this marker, recovery removes the directory until it has a record.
        std::fs::File::create(staged.join(REMOVING_FILE))?;
        rustix::fs::renameat_with(CWD, staged, CWD, &directory, RenameFlags::NOREPLACE)?;
        failpoint("install", "renamed");
        let record = VolumeRecord {
            format: FORMAT,
            volume: Volume {
                mountpoint: data.display().to_string(),
                name: name.clone(),
                driver: LOCAL.into(),
                labels: spec.labels.clone(),
                created: now,
                ..Volume::default()
            },
            mounts: BTreeSet::new(),
        };
        let saved = fs::sync_directory(&self.store.dirs().volumes())
            .and_then(|()| self.store.save_volume(&record));
        if saved.is_err() {
            let _ = std::fs::rename(&directory, staged);
        }
        saved?;
        records.insert(name, record);
        fs::remove_file(&directory.join(REMOVING_FILE)).map(|()| true)
    }

    /// Turns an anonymous volume into a named one. Returns whether it was anonymous.
    pub(crate) fn convert_to_named(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<bool> {
        let mut records = self.records.lock();
        let mut record = records.get(name).ok_or_else(|| not_found(name))?.clone();
        if !std::mem::take(&mut record.volume.anonymous) {
            return Ok(false);
        }
        record.volume.labels.remove(ANONYMOUS_LABEL);
        record.volume.labels.extend(labels);
        self.store.save_volume(&record)?;
        records.insert(name.to_owned(), record);
        Ok(true)
    }

    fn backing(&self, name: &str) -> Result<Backing> {
        parse_backing(&self.records.record(name)?.volume.options)
    }

    fn mount_file_system(&self, name: &str, filesystem: &FileSystem) -> Result<()> {
        let data = self.store.volume_data(name);
        // Outside the lock, because it waits for a server that is away.
        let is_broken = file_system::is_broken(&data);
        let _guard = self.mounting.lock(name);
        if is_broken && file_system::is_broken(&data) {
            self.unmount(name)?;
        }
        if is_mounted(&data)? {
            return Ok(());
        }
        filesystem
            .mount(&data, &self.helpers)
            .context(|| format!("mount volume {name}"))
    }

    /// Mounts a volume's own file system without an owner. It must be configured to stay mounted, or what is written
    /// to it would be lost.
    pub(super) fn mount_permanently(&self, name: &str) -> Result<()> {
        match self.backing(name)? {
            Backing::Mounted(filesystem) if filesystem.keep_mounted => {
                self.mount_file_system(name, &filesystem)
            }
            Backing::Mounted(_) => Err(Error::unsupported(format!(
                "volume {name} is only mounted while a container uses it: create it with o={STAYS}"
            ))),
            Backing::Managed | Backing::Directory { .. } => Ok(()),
        }
    }

    /// Unmounts the unused volumes that the previous daemon left mounted.
    pub(crate) fn unmount_unused(&self) -> Result<()> {
        let all = self.records.list().into_iter();
        let with_options = all.filter(|volume| !volume.options.is_empty());
        Error::all(with_options.filter_map(|volume| self.unmount_if_unused(&volume.name).err()))
    }

    /// Unmounts a volume, unless it has an owner or is configured to stay mounted.
    fn unmount_if_unused(&self, name: &str) -> Result<()> {
        let is_used = || self.mount_owners.lock().contains_key(name);
        if is_used()
            || matches!(self.backing(name), Ok(Backing::Mounted(filesystem)) if filesystem.keep_mounted)
        {
            return Ok(());
        }
        let _guard = self.mounting.lock(name);
        if is_used() {
            Ok(())
        } else {
            self.unmount(name)
        }
    }

    /// The caller holds the name's lock in `mounting`.
    fn unmount(&self, name: &str) -> Result<()> {
        file_system::unmount(&self.store.volume_data(name)).context(|| format!("volume {name}"))
    }

    /// Unmounts first, so that nothing on a mounted file system is deleted. Then removes the record before
    /// the data, so that the next daemon completes an interrupted removal.
    fn remove_from_disk(&self, name: &str) -> Result<()> {
        let _guard = self.mounting.lock(name);
        self.unmount(name)?;
        let directory = self.store.volume_dir(name);
        let record = directory.join("volume.json");
        // On a full disk even a rename can fail. Leftovers of a crash are then reported rather than removed.
        if std::fs::rename(&record, directory.join(REMOVING_FILE)).is_err() {
            fs::remove_file(&record)?;
        }
        match Root::open(&self.store.dirs().volumes()) {
            Ok(root) => {
                // Remove the data first and the marker last.
                let _ = root.remove_all(format!("{name}/_data"));
                root.remove_all(name)
            }
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether the volume is read-only, regardless of a container's mount options.
    pub(crate) fn is_read_only(&self, name: &str) -> Result<bool> {
        let backing = parse_backing(&self.records.get(name).unwrap_or_default().options)?;
        Ok(matches!(
            backing,
            Backing::Directory {
                read_only: true,
                ..
            }
        ))
    }

    /// Fills an empty volume that owns its data from `source`, the directory `target` of an image.
    pub(super) fn populate(&self, name: &str, source: &OwnedFd, target: &str) -> Result<()> {
        let directory = self.store.volume_dir(name);
        let staging = directory.join(STAGING_DIR);
        fs::remove_dir_all(&staging)?;
        fs::create_dir_all(&staging, 0o700)?;
        let copied = open_dir(&staging).and_then(|copy| {
            copy::copy_contents(source.as_fd(), copy.as_fd())?;
            // A volume is populated only once, so files truncated by a power failure would stay truncated.
            if !fs::list(&staging)?.is_empty() {
                rustix::fs::syncfs(&copy)?;
            }
            Ok(())
        });
        if let Err(error) = copied {
            let _ = fs::remove_dir_all(&staging);
            return Err(error.within(format!("populate volume {name} from {target} in the image")));
        }
        std::fs::rename(&staging, directory.join(STAGED_DIR))?;
        failpoint("fill", "copied");
        commit_staged(&directory).context(|| format!("populate volume {name}"))
    }
}

impl VolumeDriver for LocalVolumes {
    fn records(&self) -> &Records {
        &self.records
    }

    fn create(&self, volume: Volume) -> Result<(Volume, bool)> {
        let name = volume.name.clone();
        let mut records = self.records.lock();
        if let Some(record) = records.get(&name) {
            if !volume.options.is_empty() && record.volume.options != volume.options {
                tracing::warn!("volume {name} already exists and keeps its options");
            }
            return Ok((record.volume.clone(), false));
        }
        let data = match parse_backing(&volume.options)? {
            Backing::Managed | Backing::Mounted(_) => self.store.volume_data(&name),
            Backing::Directory { path, .. } => path,
        };
        let record = VolumeRecord {
            format: FORMAT,
            volume: Volume {
                mountpoint: data.display().to_string(),
                driver: LOCAL.into(),
                ..volume
            },
            mounts: BTreeSet::new(),
        };
        let directory = self.store.volume_dir(&name);
        // The directory may hold the data of a volume whose record is damaged, which must not be removed.
        let is_new = !directory.exists();
        let result = self.create_on_disk(&directory, &record);
        if result.is_err() && is_new {
            let _ = fs::remove_dir_all(&directory);
        }
        result.context(|| format!("create volume {name}"))?;
        records.insert(name, record.clone());
        Ok((record.volume, true))
    }

    fn mount(&self, name: &str, owner: &Id) -> Result<PathBuf> {
        if let Backing::Mounted(filesystem) = self.backing(name)? {
            // The owner comes first, so that nothing unmounts the volume from here on.
            self.adopt_mount(name, owner);
            self.mount_file_system(name, &filesystem)?;
        }
        self.data_dir(name)
    }

    fn adopt_mount(&self, name: &str, owner: &Id) {
        self.mount_owners
            .lock()
            .entry(name.to_owned())
            .or_default()
            .insert(owner.clone());
    }

    fn release(&self, owner: &Id) -> Result<()> {
        let unused = Vec::from_iter(
            self.mount_owners
                .lock()
                .extract_if(.., |_, owners| owners.remove(owner) && owners.is_empty()),
        );
        Error::all(
            unused
                .iter()
                .filter_map(|(name, _)| self.unmount_if_unused(name).err()),
        )
    }

    fn data_dir(&self, name: &str) -> Result<PathBuf> {
        let data = PathBuf::from(self.records.record(name)?.volume.mountpoint);
        if !data.is_dir() {
            return Err(Error::not_found(format!(
                "volume {name}: {} is not a directory",
                data.display()
            )));
        }
        Ok(data)
    }

    fn remove(&self, name: &str, check_unused: CheckUnused<'_>) -> Result<Option<Volume>> {
        let mut records = self.records.lock();
        check_unused()?;
        let Some(record) = records.remove(name) else {
            return Ok(None);
        };
        drop(records);
        self.remove_from_disk(name)
            .context(|| format!("remove volume {name}"))?;
        Ok(Some(record.volume))
    }

    fn forget(&self, name: &str) -> Result<()> {
        Err(Error::unsupported(format!("volume {name} has no plugin")))
    }
}

/// Moves a staged copy into `_data` entry by entry, because another container may have `_data` mounted.
fn commit_staged(directory: &Path) -> Result<()> {
    let (filled, data) = (directory.join(STAGED_DIR), directory.join("_data"));
    if !filled.is_dir() {
        return Ok(());
    }
    for path in fs::list(&filled)? {
        if let Some(name) = path.file_name() {
            std::fs::rename(&path, data.join(name))?;
            failpoint("fill", "moved");
        }
    }
    // Only the directory's own owner, mode and attributes are left to copy.
    copy::copy_contents(open_dir(&filled)?.as_fd(), open_dir(&data)?.as_fd())?;
    fs::remove_dir_all(&filled)
}

fn open_dir(path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

pub(super) fn label_if_anonymous(volume: &mut Volume) {
    if volume.anonymous {
        volume.labels.entry(ANONYMOUS_LABEL.into()).or_default();
    }
}
