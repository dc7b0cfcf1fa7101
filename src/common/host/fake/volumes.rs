//! Volume operations and disk usage of the fake host.

use orc_base::{Error, Name, Result};

use crate::container::ContainerFilter;
use crate::fake::FakeHost;
use crate::image::Image;
use crate::storage::{ContainerUsage, DiskUsage, ImageUsage, UsageQuery, VolumeUsage};
use crate::volume::{Volume, VolumeContent, VolumeSpec};
use crate::{Containers as _, Images as _};

pub(crate) fn create(host: &FakeHost, spec: &VolumeSpec) -> Result<Volume> {
    if !spec.name.is_empty() {
        spec.name.parse::<Name>()?;
    }
    let mut state = host.lock();
    if !state.volumes.contains_key(&spec.name) {
        state.calls.push(format!("create volume {}", spec.name));
    }
    Ok(state.add_volume(spec, host.clock.now()))
}

pub(crate) fn remove(host: &FakeHost, name: &str, force: bool) -> Result<()> {
    let mut state = host.lock();
    if !state.volumes.contains_key(name) {
        return match force {
            true => Ok(()),
            false => Err(Error::not_found(format!("get {name}: no such volume"))),
        };
    }
    let user = state.containers.values().find(|entry| {
        entry
            .container
            .mounts
            .iter()
            .any(|mount| mount.name.as_deref() == Some(name))
    });
    if let Some(entry) = user {
        let user = &entry.container.name;
        return Err(Error::conflict(format!(
            "volume {name} is used by container {user}"
        )));
    }
    state.volumes.remove(name);
    state.volume_files.remove(name);
    state.calls.push(format!("remove volume {name}"));
    Ok(())
}

pub(crate) fn inspect(host: &FakeHost, name: &str) -> Result<Volume> {
    host.lock()
        .volumes
        .get(name)
        .cloned()
        .ok_or_else(|| Error::not_found(format!("get {name}: no such volume")))
}

pub(crate) fn write(host: &FakeHost, name: &str, content: &VolumeContent) -> Result<()> {
    inspect(host, name)?;
    let Some(files) = &content.files else {
        return Ok(());
    };
    if let Some(bad) = files.iter().find(|file| file.path.contains("..")) {
        return Err(Error::invalid(format!(
            "`{}` is no path below a volume",
            bad.path
        )));
    }
    let files = files
        .iter()
        .map(|file| (file.path.clone(), file.content.0.clone()));
    host.lock()
        .volume_files
        .insert(name.into(), files.collect());
    Ok(())
}

impl FakeHost {
    /// Removes a volume, also if containers use it.
    pub fn forget_volume(&self, name: &str) {
        self.lock().volumes.remove(name);
    }

    /// Returns the content of a file that was written to a volume.
    pub fn volume_file(&self, volume: &str, path: &str) -> Option<Vec<u8>> {
        self.lock().volume_files.get(volume)?.get(path).cloned()
    }
}

pub(crate) async fn usage(host: &FakeHost, query: &UsageQuery) -> Result<DiskUsage> {
    let images = host.list_images().await?;
    let containers = host.list_containers(&ContainerFilter::everything()).await?;
    let is_selected = |id: &str| {
        query.only_containers.is_empty() || query.only_containers.iter().any(|item| item == id)
    };
    let mut usage = DiskUsage::default();
    if query.images {
        usage.images_bytes = images.iter().map(|image| image.size_bytes).sum();
        let to_usage = |image: &Image| ImageUsage {
            id: image.id.clone(),
            bytes: image.size_bytes,
            shared_bytes: 0,
        };
        usage.images = images.iter().map(to_usage).collect();
    }
    if query.containers {
        let ids = containers.into_iter().map(|item| item.id);
        let to_usage = |id| ContainerUsage { id, bytes: 0 };
        usage.containers = ids.filter(|id| is_selected(id)).map(to_usage).collect();
    }
    if query.volumes {
        let names = host.lock().volumes.keys().cloned().collect::<Vec<_>>();
        let to_usage = |name| VolumeUsage {
            name,
            bytes: Some(0),
        };
        usage.volumes = names.into_iter().map(to_usage).collect();
    }
    Ok(usage)
}
