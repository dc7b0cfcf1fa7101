//! The volumes of all drivers, which share one set of names.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use orc_base::{Context, Error, Id, Kind, Name, Result, Time, fs};
use orc_host::volume::{LOCAL, Volume, VolumeContent, VolumeSpec, csi};
use orc_linux::root::Root;
use orc_runtime::cgroup::Cgroup;
use parking_lot::Mutex;
use rustix::fs::{FileType, Mode, OFlags};

use crate::state::store::Store;
use crate::volume::backing::{Backing, parse_backing};
use crate::volume::copy;
use crate::volume::csi::volumes::CsiVolumes;
use crate::volume::driver::{Records, VolumeDriver, not_found};
use crate::volume::local::{LocalVolumes, label_if_anonymous};
use crate::volume::mount_helper::MountHelpers;
use crate::volume::name_locks::NameLocks;
use crate::volume::plugin::volumes::PluginVolumes;
use crate::volume::projection::write_content;

pub(crate) struct Volumes {
    store: Store,
    pub(crate) local: LocalVolumes,
    pub(crate) plugins: PluginVolumes,
    pub(crate) csi: CsiVolumes,
    /// Serializes the changes to a name, whichever driver has it.
    pub(crate) names: Arc<NameLocks>,
    /// Until when each standby copy counts as intact.
    pub(super) verified_until: Mutex<BTreeMap<String, Instant>>,
}

impl Volumes {
    /// Loads all volumes without contacting a plugin. Plugins and mount helpers are discovered under `host_root`.
    /// What the helpers leave running stays in `shim_cgroup`.
    pub(crate) fn open(
        store: &Store,
        host_root: &Path,
        shim_cgroup: Option<Cgroup>,
    ) -> Result<Self> {
        let (mut records, leftovers) = store.volumes()?;
        let mut take = |driver: &str| {
            Vec::from_iter(records.extract_if(.., |record| record.volume.driver == driver))
        };
        let names = Arc::<NameLocks>::default();
        Ok(Self {
            store: store.clone(),
            local: LocalVolumes::open(
                store,
                take(LOCAL),
                leftovers,
                MountHelpers::new(host_root, shim_cgroup),
            )?,
            csi: CsiVolumes::new(store, take(csi::DRIVER)),
            plugins: PluginVolumes::new(Records::new(store, records), names.clone(), host_root),
            names,
            verified_until: Mutex::default(),
        })
    }

    fn drivers(&self) -> [&dyn VolumeDriver; 3] {
        [&self.plugins, &self.csi, &self.local]
    }

    pub(super) fn driver(&self, driver: &str) -> &dyn VolumeDriver {
        match driver {
            "" | LOCAL => &self.local,
            csi::DRIVER => &self.csi,
            _ => &self.plugins,
        }
    }

    /// Only a plugin can have a volume without a record.
    pub(crate) fn driver_of(&self, name: &str) -> &dyn VolumeDriver {
        let recorded = self
            .drivers()
            .into_iter()
            .find(|driver| driver.records().lock().contains_key(name));
        recorded.unwrap_or(&self.plugins)
    }

    /// Creates a volume, or returns the existing one with that name. `anonymous` means that the name was
    /// generated. Also returns whether the volume is new.
    pub(crate) fn create(
        &self,
        spec: &VolumeSpec,
        anonymous: bool,
        now: Time,
    ) -> Result<(Volume, bool)> {
        let name = match spec.name.as_str() {
            "" => Id::random().to_string(),
            name => name.parse::<Name>()?.to_string(),
        };
        let mut volume = Volume {
            name: name.clone(),
            driver: spec.driver.clone(),
            options: spec.options.clone(),
            labels: spec.labels.clone(),
            created: now,
            anonymous: anonymous || spec.name.is_empty(),
            ..Volume::default()
        };
        label_if_anonymous(&mut volume);
        let _guard = self.names.lock(&name);
        match self.get(&name) {
            Ok(existing) if spec.driver.is_empty() => return Ok((existing, false)),
            Ok(existing) if existing.driver != spec.driver => {
                return Err(Error::conflict(format!(
                    "create {name}: volume name must be unique, and driver {} already has it",
                    existing.driver
                )));
            }
            // A plugin may have this volume from another host. A new local volume would hide its data.
            Err(_) if spec.driver.is_empty() && !volume.anonymous => {
                volume.driver = self.plugins.inspect(&name)?.unwrap_or_default().driver;
            }
            _ => {}
        }
        self.driver(&volume.driver).create(volume)
    }

    /// Returns the volume with this name, creating it if needed. Also returns whether it is new.
    pub(crate) fn get_or_create(
        &self,
        spec: &VolumeSpec,
        anonymous: bool,
        now: Time,
    ) -> Result<(Volume, bool)> {
        match self.get(&spec.name) {
            Ok(volume) if spec.driver.is_empty() || spec.driver == volume.driver => {
                Ok((volume, false))
            }
            // Clients interpret `NotFound` from a container create as a missing image, and would pull it.
            _ => self
                .create(spec, anonymous, now)
                .map_err(|error| match error.kind() {
                    Kind::NotFound => error.with_kind(Kind::Invalid),
                    _ => error,
                }),
        }
    }

    /// A volume from its record, without contacting a plugin.
    pub(crate) fn get(&self, name: &str) -> Result<Volume> {
        Ok(self.driver_of(name).records().record(name)?.volume)
    }

    /// One volume as its driver reports it. May wait for plugins.
    pub(crate) fn inspect(&self, name: &str) -> Result<Volume> {
        self.driver_of(name)
            .inspect(name)?
            .ok_or_else(|| not_found(name))
    }

    /// All recorded volumes, sorted by name.
    pub(crate) fn list(&self) -> Vec<Volume> {
        self.list_with(self.plugins.records().list())
    }

    /// Sorted by name. The volumes of other drivers hide those of plugins.
    pub(crate) fn list_with(&self, plugin_volumes: Vec<Volume>) -> Vec<Volume> {
        let all = [
            plugin_volumes,
            self.csi.records().list(),
            self.local.records().list(),
        ]
        .into_iter()
        .flatten();
        let by_name: BTreeMap<_, _> = all.map(|volume| (volume.name.clone(), volume)).collect();
        by_name.into_values().collect()
    }

    /// Rewrites the record at `path` from memory. Returns `false` if no volume has that file.
    pub(crate) fn rewrite(&self, path: &Path) -> Result<bool> {
        let name = path
            .parent()
            .and_then(Path::file_name)
            .unwrap_or_default()
            .to_string_lossy();
        let records = self.driver_of(&name).records().lock();
        let record = records
            .get(&*name)
            .filter(|_| self.store.volume_file(&name) == path);
        record.map_or(Ok(false), |record| {
            self.store.save_volume(record).map(|()| true)
        })
    }

    /// Fails with `Conflict` if `find_user` returns a container that mounts the volume.
    pub(crate) fn remove(
        &self,
        name: &str,
        find_user: impl Fn(&str) -> Option<String>,
    ) -> Result<Volume> {
        let check_unused = || match find_user(name) {
            None => Ok(()),
            Some(user) => Err(Error::conflict(format!(
                "remove {name}: volume is in use by container {user}"
            ))),
        };
        self.driver_of(name)
            .remove(name, &check_unused)?
            .ok_or_else(|| not_found(name))
    }

    pub(crate) fn mount(&self, name: &str, owner: &Id) -> Result<PathBuf> {
        self.driver(&self.get(name)?.driver).mount(name, owner)
    }

    /// Records that an adopted container uses these volumes.
    pub(crate) fn adopt_mounts<'n>(&self, names: impl Iterator<Item = &'n str>, owner: &Id) {
        for name in names {
            self.driver_of(name).adopt_mount(name, owner);
        }
    }

    /// Releases all volumes of `owner`, and unmounts those that are no longer in use.
    pub(crate) fn release(&self, owner: &Id) -> Result<()> {
        Error::all(
            self.drivers()
                .into_iter()
                .filter_map(|driver| driver.release(owner).err()),
        )
    }

    pub(crate) fn data_dir(&self, name: &str) -> Result<PathBuf> {
        self.driver_of(name).data_dir(name)
    }

    /// Writes directories and files into a volume.
    pub(crate) fn write(&self, name: &str, content: &VolumeContent) -> Result<()> {
        if self.get(name)?.driver == LOCAL {
            self.local.mount_permanently(name)?;
        }
        // Concurrent updates would remove each other's version.
        let _guard = self.names.lock(name);
        write_content(&self.data_dir(name)?, content).context(|| format!("write to volume {name}"))
    }

    /// Populates an empty volume from the directory `target` of an image, if that exists.
    pub(crate) fn populate(&self, name: &str, image: &Root, target: &str) -> Result<()> {
        let volume = self.get(name)?;
        if !volume.owns_data() {
            return self.populate_in_place(&volume, image, target);
        }
        // Two containers must not both populate it.
        let _guard = self.names.lock(name);
        if fs::list(&self.store.volume_data(name))?.is_empty()
            && let Some(source) = open_image_dir(image, target)?
        {
            self.local.populate(name, &source, target)?;
        }
        Ok(())
    }

    /// Fills a volume whose data is outside the data root, where a copy cannot be staged.
    fn populate_in_place(&self, volume: &Volume, image: &Root, target: &str) -> Result<()> {
        let (name, is_local) = (&volume.name, volume.driver == LOCAL);
        let is_volatile = matches!(parse_backing(&volume.options), Ok(Backing::Mounted(filesystem)) if filesystem.is_volatile());
        if is_local && (is_volatile || self.local.is_read_only(name)?) {
            return Ok(());
        }
        let Some(source) = open_image_dir(image, target)? else {
            return Ok(());
        };
        let owner = Id::random();
        let copy_into = |data: PathBuf| -> Result<()> {
            // Each pod has its own name for a CSI volume.
            let handle = volume
                .options
                .get("handle")
                .filter(|_| volume.driver == csi::DRIVER);
            let _guard = self.names.lock(handle.unwrap_or(name));
            if handle.is_some() {
                // A new ext4 has this empty directory, which a database would take for data. fsck recreates it.
                let _ = std::fs::remove_dir(data.join("lost+found"));
            }
            if std::fs::read_dir(&data)?.next().is_some() {
                return Ok(());
            }
            let data = std::fs::File::open(data)?;
            copy::copy_contents(source.as_fd(), data.as_fd())?;
            Ok(rustix::fs::syncfs(&data)?)
        };
        let mounted = self.mount(name, &owner).map(copy_into);
        self.release(&owner)?;
        // A later start would not populate the volume. Clients take `NotFound` for a missing image.
        let copied = mounted.map_err(|error| match error.kind() {
            Kind::NotFound => error.with_kind(Kind::Invalid),
            _ => error,
        })?;
        match copied.context(|| format!("populate volume {name} from {target} in the image")) {
            // A read-only or root-squashed export is still usable.
            Err(error) if is_local => {
                tracing::warn!("{error}");
                Ok(())
            }
            other => other,
        }
    }
}

/// Opens the directory `target` of an image. Returns `None` if it is missing or not a directory, in which
/// case the volume just hides it.
fn open_image_dir(image: &Root, target: &str) -> Result<Option<OwnedFd>> {
    let entry = match image.open_at(target, OFlags::PATH, Mode::empty()) {
        Err(error) if error.kind() == Kind::NotFound => return Ok(None),
        other => other.context(|| "open the mount target in the image")?,
    };
    let mode = rustix::fs::fstat(&entry)?.st_mode;
    if FileType::from_raw_mode(mode) != FileType::Directory {
        return Ok(None);
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(Some(rustix::fs::openat(&entry, ".", flags, Mode::empty())?))
}

#[cfg(test)]
mod tests {
    use orc_base::dirs::Dirs;
    use orc_host::volume::STAYS;

    use super::*;
    use crate::volume::file_system::is_mounted;
    use crate::volume::local::{STAGED_DIR, STAGING_DIR};

    fn volumes() -> (tempfile::TempDir, Volumes) {
        let dir = tempfile::tempdir().unwrap();
        let volumes = reopen(dir.path());
        (dir, volumes)
    }

    fn reopen(dir: &Path) -> Volumes {
        let dirs = Dirs::new(dir.join("data"), dir.join("run"));
        Volumes::open(&Store::open(&dirs).unwrap(), dir, None).unwrap()
    }

    fn named_spec(name: &str) -> VolumeSpec {
        VolumeSpec {
            name: name.into(),
            ..VolumeSpec::default()
        }
    }

    #[test]
    fn volume_survives_reopening_and_is_removed_completely() {
        let (dir, volumes) = volumes();
        let (created, is_new) = volumes
            .create(&named_spec("data"), false, Time::EPOCH)
            .unwrap();
        assert!(is_new && !created.anonymous);
        assert!(
            !volumes
                .create(&named_spec("data"), false, Time::EPOCH)
                .unwrap()
                .1
        );
        let (anonymous, _) = volumes
            .create(&VolumeSpec::default(), false, Time::EPOCH)
            .unwrap();
        assert!(anonymous.anonymous);
        // Simulates a crash during a removal or a creation.
        std::fs::create_dir(dir.path().join("data/volumes/half")).unwrap();

        let volumes = reopen(dir.path());
        assert_eq!(volumes.get("data").unwrap(), created);
        assert_eq!(volumes.list().len(), 2);
        assert!(!dir.path().join("data/volumes/half").exists());
        let error = volumes.remove("data", |_| Some("web".into())).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert!(error.to_string().contains("web"));
        volumes.remove("data", |_| None).unwrap();
        assert_eq!(volumes.get("data").unwrap_err().kind(), Kind::NotFound);
        assert!(!dir.path().join("data/volumes/data").exists());
    }

    #[test]
    fn empty_volume_is_populated_once() {
        let (dir, volumes) = volumes();
        let image = dir.path().join("image");
        std::fs::create_dir_all(image.join("srv/sub")).unwrap();
        std::fs::write(image.join("srv/file"), b"first").unwrap();
        std::os::unix::fs::symlink("/srv", image.join("link")).unwrap();
        std::os::unix::fs::symlink("../../..", image.join("out")).unwrap();
        std::os::unix::fs::chown(image.join("srv"), Some(33), Some(33)).unwrap();
        let image = Root::open(&image).unwrap();
        let (volume, _) = volumes
            .create(&named_spec("v"), false, Time::EPOCH)
            .unwrap();
        let file = Path::new(&volume.mountpoint).join("file");

        volumes.populate("v", &image, "/nothing/here").unwrap();
        volumes.populate("v", &image, "/srv/file").unwrap();
        assert!(!file.exists());
        volumes.populate("v", &image, "/link").unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"first");
        use std::os::unix::fs::MetadataExt;
        assert_eq!(std::fs::metadata(&volume.mountpoint).unwrap().uid(), 33);
        std::fs::write(&file, b"mine").unwrap();
        volumes.populate("v", &image, "/srv").unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"mine");

        // A symlink cannot make the copy read from outside the image.
        let (volume, _) = volumes
            .create(&named_spec("w"), false, Time::EPOCH)
            .unwrap();
        volumes.populate("w", &image, "/out").unwrap();
        let names: Vec<_> = fs::list(Path::new(&volume.mountpoint))
            .unwrap()
            .into_iter()
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect();
        assert_eq!(
            names,
            ["link", "out", "srv"],
            "the volume should hold the image's root directory"
        );
    }

    #[test]
    fn interrupted_copy_is_committed_or_discarded() {
        let (dir, volumes) = volumes();
        volumes
            .create(&named_spec("v"), false, Time::EPOCH)
            .unwrap();
        let directory = dir.path().join("data/volumes/v");
        std::fs::create_dir(directory.join(STAGING_DIR)).unwrap();
        std::fs::create_dir(directory.join(STAGED_DIR)).unwrap();
        std::fs::write(directory.join(STAGED_DIR).join("rest"), b"").unwrap();
        reopen(dir.path());
        assert!(directory.join("_data/rest").exists());
        assert!(!directory.join(STAGING_DIR).exists() && !directory.join(STAGED_DIR).exists());
    }

    fn with_options(options: &[(&str, &str)]) -> VolumeSpec {
        VolumeSpec {
            name: "v".into(),
            options: options
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect(),
            ..VolumeSpec::default()
        }
    }

    #[test]
    fn removal_keeps_bound_host_directory() {
        let (dir, volumes) = volumes();
        let device = dir.path().display().to_string();
        let bind = with_options(&[("type", "none"), ("o", "bind,ro"), ("device", &device)]);
        let (volume, _) = volumes.create(&bind, false, Time::EPOCH).unwrap();
        assert_eq!(volume.mountpoint, device);
        assert_eq!(volumes.data_dir("v").unwrap(), dir.path());
        assert!(volumes.local.is_read_only("v").unwrap());
        volumes.remove("v", |_| None).unwrap();
        assert!(
            dir.path().exists(),
            "the bound host directory should be kept"
        );
    }

    #[test]
    fn file_system_is_mounted_only_while_in_use() {
        let (dir, volumes) = volumes();
        let tmpfs = [
            ("type", "tmpfs"),
            ("device", "tmpfs"),
            ("o", "size=1m,mode=0710,uid=7"),
        ];
        let (volume, _) = volumes
            .create(&with_options(&tmpfs), false, Time::EPOCH)
            .unwrap();
        let data = Path::new(&volume.mountpoint);
        let mounted = || is_mounted(data).unwrap();
        let (first, second) = (Id::random(), Id::random());
        assert!(!mounted());
        volumes.mount("v", &first).unwrap();
        volumes.mount("v", &second).unwrap();
        assert!(mounted());
        use std::os::unix::fs::MetadataExt;
        let meta = std::fs::metadata(data).unwrap();
        assert_eq!((meta.uid(), meta.mode() & 0o7777), (7, 0o710));
        std::fs::write(data.join("file"), b"x").unwrap();
        volumes.release(&first).unwrap();
        assert!(
            mounted(),
            "the volume should stay mounted for its other user"
        );

        // After a daemon restart, the volume stays mounted only if it is still in use.
        let volumes = reopen(dir.path());
        volumes.adopt_mounts(["v"].into_iter(), &second);
        volumes.local.unmount_unused().unwrap();
        assert!(mounted());
        volumes.release(&second).unwrap();
        assert!(!mounted() && fs::list(data).unwrap().is_empty());
        volumes.mount("v", &first).unwrap();
        let volumes = reopen(dir.path());
        volumes.local.unmount_unused().unwrap();
        assert!(!mounted());

        let kept_spec = with_options(&[("type", "tmpfs"), ("device", "tmpfs"), ("o", STAYS)]);
        volumes.remove("v", |_| None).unwrap();
        volumes.create(&kept_spec, false, Time::EPOCH).unwrap();
        let content = VolumeContent {
            directories: vec!["sub".into()],
            ..VolumeContent::default()
        };
        volumes.write("v", &content).unwrap();
        volumes.mount("v", &first).unwrap();
        volumes.release(&first).unwrap();
        let volumes = reopen(dir.path());
        volumes.local.unmount_unused().unwrap();
        assert!(data.join("sub").is_dir(), "the volume should stay mounted");

        let invalid = with_options(&[("type", "tmpfs"), ("o", "size=much")]);
        volumes.remove("v", |_| None).unwrap();
        volumes.create(&invalid, false, Time::EPOCH).unwrap();
        let error = volumes.mount("v", &first).unwrap_err().to_string();
        assert!(
            error.contains("volume v") && error.contains("size"),
            "{error}"
        );
        let missing = VolumeSpec {
            name: "w".into(),
            ..with_options(&[
                ("type", "nosuchfs"),
                ("device", ":/x"),
                ("o", "addr=127.0.0.1"),
            ])
        };
        volumes.create(&missing, false, Time::EPOCH).unwrap();
        let error = volumes.mount("w", &first).unwrap_err();
        assert_eq!(error.kind(), Kind::Unsupported, "{error}");
        assert!(error.to_string().contains("mount.nosuchfs"), "{error}");
    }

    /// Creates the volume `v`, whose type has this script as its mount helper.
    fn with_helper(script: &str) -> (tempfile::TempDir, Volumes) {
        use std::os::unix::fs::PermissionsExt;
        let (dir, volumes) = volumes();
        let helper = dir.path().join("sbin/mount.scripted");
        std::fs::create_dir(dir.path().join("sbin")).unwrap();
        let script = format!("#!/bin/sh\ncd {}\n{script}\n", dir.path().display());
        std::fs::write(&helper, script).unwrap();
        std::fs::set_permissions(&helper, std::fs::Permissions::from_mode(0o755)).unwrap();
        let spec = with_options(&[
            ("type", "scripted"),
            ("device", "a:/b c"),
            ("o", "ro,k=v,x-y"),
        ]);
        volumes.create(&spec, false, Time::EPOCH).unwrap();
        (dir, volumes)
    }

    #[test]
    fn helper_that_mounts_nothing_is_an_error() {
        for (script, expected) in [
            (r#"echo "$1|$3|$4" >&2; exit 32"#, "a:/b c|-o|ro,k=v"),
            ("echo no server", "mounted nothing: no server"),
        ] {
            let (dir, volumes) = with_helper(script);
            let error = volumes.mount("v", &Id::random()).unwrap_err().to_string();
            assert!(error.ends_with(expected), "{error}");
            let image = Root::open(dir.path()).unwrap();
            volumes.populate("v", &image, "/sbin").unwrap_err();
        }
    }

    #[test]
    fn waiting_mount_delays_no_other_volume() {
        let (dir, volumes) =
            with_helper("touch waits; until [ -e ends ]; do sleep 0.01; done; echo ended");
        let other = VolumeSpec {
            name: "w".into(),
            ..with_options(&[("type", "nosuchfs")])
        };
        volumes.create(&other, false, Time::EPOCH).unwrap();
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| volumes.mount("v", &Id::random()));
            while !dir.path().join("waits").exists() && !waiting.is_finished() {
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
            let owner = Id::random();
            volumes.mount("w", &owner).unwrap_err();
            volumes.release(&owner).unwrap();
            volumes.remove("w", |_| None).unwrap();
            std::fs::write(dir.path().join("ends"), "").unwrap();
            let error = waiting.join().unwrap().unwrap_err().to_string();
            assert!(error.ends_with("ended"), "{error}");
        });
    }
}
