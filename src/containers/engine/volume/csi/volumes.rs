//! Stages and publishes CSI volumes.
//!
//! A record gets its mount point before the first call, and is removed after the last, so that whatever a driver
//! may have set up is torn down after a crash too. Nothing here removes a directory that has contents.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Id, Kind, Result, fs};
use orc_host::volume::Volume;
use orc_host::volume::csi::{
    Capability, Mode, NodePlugin, Properties, Publication, PublishRequest, unique_name,
};
use parking_lot::Mutex;

use crate::state::records::{FORMAT, VolumeRecord};
use crate::state::store::Store;
use crate::volume::csi::kubelet_dir::{KubeletDir, staging_path, target_path};
use crate::volume::csi::registry::{Plugin, Registry};
use crate::volume::csi::{fs_group, proto};
use crate::volume::driver::{CheckUnused, Records, VolumeDriver};
use crate::volume::file_system::{is_mounted, unmount_or_detach};
use crate::volume::name_locks::{NameGuard, NameLocks};

pub(crate) struct CsiVolumes {
    records: Records,
    pub(crate) directory: KubeletDir,
    registry: Registry,
    /// Owners, and the volumes that they have mounted.
    active: Mutex<BTreeSet<(Id, String)>>,
    /// CSI allows one call at a time for each volume handle.
    handles: NameLocks,
    /// Held while directories are created or pruned, because volumes share their parents.
    directories: Mutex<()>,
}

impl CsiVolumes {
    pub(crate) fn new(store: &Store, records: Vec<VolumeRecord>) -> Self {
        Self {
            records: Records::new(store, records),
            directory: KubeletDir::new(store.dirs()),
            registry: Registry::default(),
            active: Mutex::default(),
            handles: NameLocks::default(),
            directories: Mutex::default(),
        }
    }

    pub(crate) fn register_plugins(&self) -> Result<Option<Vec<NodePlugin>>> {
        self.registry.scan(&self.directory)
    }

    pub(crate) fn publish(&self, name: &str, request: PublishRequest) -> Result<PathBuf> {
        let (publication, _guard) = self.lock_handle(name)?;
        let plugin = self.plugin(&publication)?;
        let target = self.directory.resolve(&target_path(&publication));
        let mut record = self.records.record(name)?;
        if Path::new(&record.volume.mountpoint) != target {
            record.volume.mountpoint = target.display().to_string();
            self.records.save(record)?;
        }
        failpoint("csi", "recorded");
        let PublishRequest {
            capability,
            read_only,
            fs_group,
            group_change,
            mut volume_context,
            pod_context,
            publish_context,
            stage_secrets,
            publish_secrets,
        } = request;
        let delegated_group = fs_group.filter(|_| plugin.supports(proto::VOLUME_MOUNT_GROUP));
        let volume_capability = Some(to_proto(
            &plugin,
            publication.mode,
            capability,
            delegated_group,
        ));
        let staging = staging(&plugin, &publication);
        if let Some(path) = &staging {
            self.create_directory(&self.directory.resolve(path))?;
            let request = proto::Stage {
                volume_id: publication.handle.clone(),
                publish_context: publish_context.clone(),
                staging_target_path: path.clone(),
                volume_capability: volume_capability.clone(),
                secrets: stage_secrets,
                volume_context: volume_context.clone(),
            };
            plugin.call(proto::STAGE, &request)?;
            failpoint("csi", "staged");
        }
        // The driver creates the target itself.
        self.create_directory(target.parent().unwrap_or(&target))?;
        volume_context.extend(pod_context);
        let request = proto::Publish {
            volume_id: publication.handle.clone(),
            publish_context,
            staging_target_path: staging.unwrap_or_default(),
            target_path: target_path(&publication),
            volume_capability,
            readonly: read_only,
            secrets: publish_secrets,
            volume_context,
        };
        plugin.call(proto::PUBLISH, &request)?;
        failpoint("csi", "published");
        let target = self.data_dir(name)?;
        // A new daemon publishes again, and must not change the files of a running database.
        let may_change = !read_only && publication.mode != Mode::Block && !self.is_active(name);
        if let Some(gid) = fs_group.filter(|_| may_change && delegated_group.is_none()) {
            fs_group::apply(&target, gid, group_change).context(|| "apply fsGroup")?;
        }
        Ok(target)
    }

    pub(crate) fn expand(
        &self,
        name: &str,
        capability: Capability,
        bytes: i64,
        secrets: Properties,
    ) -> Result<()> {
        let (publication, _guard) = self.lock_handle(name)?;
        let plugin = self.plugin(&publication)?;
        if !plugin.supports(proto::EXPAND_VOLUME) {
            return Ok(());
        }
        let request = proto::Expand {
            volume_id: publication.handle.clone(),
            volume_path: target_path(&publication),
            required_bytes: Some(bytes),
            staging_target_path: staging(&plugin, &publication).unwrap_or_default(),
            volume_capability: Some(to_proto(&plugin, publication.mode, capability, None)),
            secrets,
        };
        plugin.call(proto::EXPAND, &request)
    }

    /// All mount points of the volumes that hold the canonical `paths`. Each pod has its own.
    pub(crate) fn aliases(&self, paths: &[PathBuf]) -> Vec<PathBuf> {
        let mounted = Vec::from_iter(self.records.list().iter().filter_map(|volume| {
            let found = Publication::from_options(&volume.options).ok()?;
            Some((
                unique_name(&found.driver, &found.handle),
                Path::new(&volume.mountpoint).canonicalize().ok()?,
            ))
        }));
        let holders = mounted
            .iter()
            .filter(|(_, root)| paths.iter().any(|path| path.starts_with(root)));
        let handles = BTreeSet::from_iter(holders.map(|(handle, _)| handle));
        mounted
            .iter()
            .filter(|(handle, _)| handles.contains(handle))
            .map(|(_, root)| root.clone())
            .collect()
    }

    fn publication(&self, name: &str) -> Result<Publication> {
        Publication::from_options(&self.records.record(name)?.volume.options)
    }

    fn lock_handle(&self, name: &str) -> Result<(Publication, NameGuard<'_>)> {
        let publication = self.publication(name)?;
        let guard = self
            .handles
            .lock(&unique_name(&publication.driver, &publication.handle));
        Ok((publication, guard))
    }

    fn plugin(&self, publication: &Publication) -> Result<Arc<Plugin>> {
        self.registry.get(&self.directory, &publication.driver)
    }

    fn is_active(&self, name: &str) -> bool {
        self.active.lock().iter().any(|(_, volume)| volume == name)
    }

    /// The staging path, unless another pod may be using it.
    fn unshared_staging(&self, name: &str, publication: &Publication) -> Option<String> {
        let path = staging_path(publication);
        let is_shared = self.records.list().iter().any(|other| {
            other.name != name
                && !other.mountpoint.is_empty()
                && Publication::from_options(&other.options)
                    .is_ok_and(|other| staging_path(&other) == path)
        });
        path.filter(|_| !is_shared)
    }

    fn tear_down(
        &self,
        plugin: &Plugin,
        method: &'static str,
        handle: &str,
        path: String,
    ) -> Result<()> {
        let on_host = self.directory.resolve(&path);
        match plugin.call(
            method,
            &proto::TearDown {
                volume_id: handle.to_owned(),
                path,
            },
        ) {
            // An earlier attempt has deleted the inline volume, or the volume never existed.
            Err(error) if error.kind() == Kind::NotFound => {}
            other => other?,
        }
        if is_mounted(&on_host)? {
            return Err(Error::unavailable(format!(
                "the CSI driver left {} mounted",
                on_host.display()
            )));
        }
        self.prune_directories(&on_host);
        Ok(())
    }

    fn create_directory(&self, path: &Path) -> Result<()> {
        let _guard = self.directories.lock();
        fs::create_dir_all(path, 0o750)
    }

    /// Removes `path` and its parents if they are empty, except those that drivers mount.
    fn prune_directories(&self, path: &Path) {
        let _guard = self.directories.lock();
        for directory in path
            .ancestors()
            .take_while(|path| !self.directory.is_permanent(path))
        {
            let _ = std::fs::remove_dir(directory);
        }
    }
}

impl VolumeDriver for CsiVolumes {
    fn records(&self) -> &Records {
        &self.records
    }

    fn create(&self, volume: Volume) -> Result<(Volume, bool)> {
        if let Some(existing) = self.records.get(&volume.name) {
            return Ok((existing, false));
        }
        let target = |volume: &Volume| {
            Publication::from_options(&volume.options).map(|found| target_path(&found))
        };
        let path = target(&volume)?;
        if self
            .records
            .list()
            .iter()
            .any(|other| target(other).is_ok_and(|other| other == path))
        {
            return Err(Error::conflict(
                "an inline volume has the name of a PersistentVolume of the same pod: rename it",
            ));
        }
        self.records.check_no_local_data(&volume.name)?;
        self.records.save(VolumeRecord {
            format: FORMAT,
            volume: volume.clone(),
            mounts: BTreeSet::new(),
        })?;
        Ok((volume, true))
    }

    fn mount(&self, name: &str, owner: &Id) -> Result<PathBuf> {
        let _guard = self.lock_handle(name)?;
        let path = self.data_dir(name)?;
        self.adopt_mount(name, owner);
        Ok(path)
    }

    fn adopt_mount(&self, name: &str, owner: &Id) {
        self.active.lock().insert((owner.clone(), name.to_owned()));
    }

    fn release(&self, owner: &Id) -> Result<()> {
        self.active.lock().retain(|(id, _)| id != owner);
        Ok(())
    }

    /// Never returns the bare mount point of a persistent volume, where written data would be lost.
    fn data_dir(&self, name: &str) -> Result<PathBuf> {
        let publication = self.publication(name)?;
        let path = self.directory.resolve(&target_path(&publication));
        if is_mounted(&path)?
            || path.exists() && (path.is_symlink() || publication.mode == Mode::Inline)
        {
            return Ok(path);
        }
        Err(Error::unavailable(format!(
            "CSI driver {} has not mounted {} on this host: check that its node plugin mounts the kubelet's directory with `mountPropagation: Bidirectional`",
            publication.driver, publication.volume
        )))
    }

    fn remove(&self, name: &str, check_unused: CheckUnused<'_>) -> Result<Option<Volume>> {
        if self.records.get(name).is_none() {
            return Ok(None);
        }
        let (publication, _guard) = self.lock_handle(name)?;
        let volume = self.records.get(name);
        check_unused()?;
        if self.is_active(name) {
            return Err(Error::conflict(format!("remove {name}: volume is in use")));
        }
        if volume
            .as_ref()
            .is_some_and(|volume| !volume.mountpoint.is_empty())
        {
            let plugin = self.plugin(&publication)?;
            self.tear_down(
                &plugin,
                proto::UNPUBLISH,
                &publication.handle,
                target_path(&publication),
            )?;
            failpoint("csi", "unpublished");
            if let Some(path) =
                staging(&plugin, &publication).and(self.unshared_staging(name, &publication))
            {
                self.tear_down(&plugin, proto::UNSTAGE, &publication.handle, path)?;
                failpoint("csi", "unstaged");
            }
        }
        self.records.remove(name)?;
        Ok(volume)
    }

    /// Unmounts first, because the volume may be attached elsewhere as soon as the record is gone.
    fn forget(&self, name: &str) -> Result<()> {
        let (publication, _guard) = self.lock_handle(name)?;
        for path in [target_path(&publication)]
            .into_iter()
            .chain(self.unshared_staging(name, &publication))
        {
            let path = self.directory.resolve(&path);
            // The mount of a dead FUSE server cannot be examined.
            if is_mounted(&path).unwrap_or(true) {
                unmount_or_detach(&path)?;
            }
            self.prune_directories(&path);
        }
        self.records.remove(name)
    }
}

fn staging(plugin: &Plugin, publication: &Publication) -> Option<String> {
    staging_path(publication).filter(|_| plugin.supports(proto::STAGE_UNSTAGE_VOLUME))
}

fn to_proto(
    plugin: &Plugin,
    mode: Mode,
    capability: Capability,
    group: Option<u32>,
) -> proto::VolumeCapability {
    let Capability {
        access_mode,
        fs_type,
        mount_flags,
    } = capability;
    let access_mode = match access_mode.as_str() {
        "ReadOnlyMany" => proto::MULTI_NODE_READER_ONLY,
        "ReadWriteMany" => proto::MULTI_NODE_MULTI_WRITER,
        _ if !plugin.supports(proto::SINGLE_NODE_MODES) => proto::SINGLE_NODE_WRITER,
        "ReadWriteOncePod" => proto::SINGLE_NODE_SINGLE_WRITER,
        _ => proto::SINGLE_NODE_MULTI_WRITER,
    };
    let volume_mount_group = group.map(|gid| gid.to_string()).unwrap_or_default();
    proto::VolumeCapability {
        block: (mode == Mode::Block).then_some(()),
        mount: (mode != Mode::Block).then_some(proto::MountVolume {
            fs_type,
            mount_flags,
            volume_mount_group,
        }),
        access_mode: Some(access_mode),
    }
}
