//! Measures disk usage under the data root, as du(1) does, and prunes the build cache.

use std::path::Path;
use std::sync::Arc;

use orc_base::{Id, Result};
use orc_host::container::Mount;
use orc_host::storage::{CachePrune, ContainerUsage, DiskUsage, UsageQuery, VolumeUsage};
use orc_image::store::cache_records::{self, CacheFilter};
use orc_image::store::usage::Usage;

use crate::core::{Core, blocking};
use crate::state::records::ContainerRecord;
use crate::state::store::STANDBY_DIR;
use crate::volume::standby;

/// The IDs of the images that a container runs or mounts.
pub(crate) fn images_used_by(record: &ContainerRecord) -> Vec<String> {
    let mounted = record.mounts.iter().filter_map(|mount| match mount {
        Mount::Image { image, .. } => Some(image.clone()),
        _ => None,
    });
    mounted.chain([record.image_id.clone()]).collect()
}

/// Measures the requested categories.
pub(crate) async fn disk_usage(core: &Arc<Core>, request: &UsageQuery) -> Result<DiskUsage> {
    let (core, request) = (core.clone(), request.clone());
    let only: Vec<Id> = request
        .only_containers
        .iter()
        .map(|name| Ok(core.find(name)?.id().clone()))
        .collect::<Result<_>>()?;
    blocking(move || {
        let mut usage = DiskUsage::default();
        if request.images || request.build_cache {
            let containers = core.containers.all().into_iter();
            let used = containers
                .flat_map(|container| images_used_by(&container.record()))
                .collect();
            let store = core.images.store().disk_usage(&used)?;
            if request.images {
                usage.images = store.images;
                usage.images_bytes = store.images_bytes;
                usage.images_unused_bytes = store.images_unused_bytes;
            }
            if request.build_cache {
                usage.build_cache_bytes = store.build_cache_bytes;
                usage.build_cache = store.build_cache;
            }
        }
        if request.containers {
            usage.containers = container_usage(&core, &only)?;
        }
        if request.volumes {
            usage.volumes = volume_usage(&core, &request.only_volumes)?;
        }
        if request.other {
            usage.other_bytes = other_usage(core.store.dirs().data())?;
            let directory = core.store.dirs().volumes().join(STANDBY_DIR);
            for name in standby::list(&core)?.into_keys() {
                let bytes = Some(Usage::measure(&directory.join(&name))?.disk_bytes);
                usage.standbys.push(VolumeUsage { name, bytes });
            }
        }
        Ok(usage)
    })
    .await
}

fn container_usage(core: &Core, only: &[Id]) -> Result<Vec<ContainerUsage>> {
    let containers = core.containers.all();
    let wanted = containers
        .iter()
        .map(|container| container.id())
        .filter(|id| only.is_empty() || only.contains(id));
    wanted
        .map(|id| {
            Ok(ContainerUsage {
                id: id.to_string(),
                bytes: core.images.snapshot_usage(id)?.disk_bytes,
            })
        })
        .collect()
}

fn volume_usage(core: &Core, only: &[String]) -> Result<Vec<VolumeUsage>> {
    let volumes = core.volumes.list().into_iter();
    volumes
        .filter(|volume| only.is_empty() || only.contains(&volume.name))
        .map(|volume| {
            // A volume with options is a mount of external storage.
            let bytes = match volume.owns_data() {
                true => Some(Usage::measure(Path::new(&volume.mountpoint))?.disk_bytes),
                false => None,
            };
            Ok(VolumeUsage {
                name: volume.name,
                bytes,
            })
        })
        .collect()
}

/// Everything else under the data root: logs, records, downloads, and the directories themselves.
fn other_usage(data: &Path) -> Result<u64> {
    let counted = |path: &[&[u8]]| {
        let hidden = |name: &[u8]| name.first() == Some(&b'.');
        match path {
            [b"images", b"layers" | b"snapshots" | b"cache-mounts", name] => !hidden(name),
            [b"images", b"blobs", b"sha256" | b"sha512", name] => !hidden(name),
            [b"volumes", _, b"_data"] => true,
            [b"volumes", directory, _] => *directory == STANDBY_DIR.as_bytes(),
            _ => false,
        }
    };
    Ok(Usage::measure_except(data, &counted)?.disk_bytes)
}

/// Prunes the build cache. Returns the removed keys and the bytes reclaimed.
pub(crate) async fn prune_build_cache(
    core: &Arc<Core>,
    prune: &CachePrune,
) -> Result<(Vec<String>, u64)> {
    let filters = prune.filters.iter();
    let filters = filters.filter_map(|(key, value)| parse_filter(key, value).transpose());
    let prune = cache_records::CachePrune {
        all: prune.all,
        keep_bytes: prune.keep_bytes,
        filters: filters.collect::<Result<_>>()?,
    };
    let core = core.clone();
    blocking(move || {
        let pruned = core.images.store().cache_prune(&prune)?;
        let keys = pruned.keys.iter().map(|key| key.hex().to_owned());
        Ok((keys.collect(), pruned.bytes))
    })
    .await
}

/// Parses one of BuildKit's prune filters. `None` stands for a filter that matches every record.
fn parse_filter(key: &str, value: &str) -> Result<Option<CacheFilter>> {
    use orc_base::{Error, units};
    let flag = || match value {
        "" | "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        _ => Err(Error::invalid(format!(
            "invalid filter '{key}={value}': use true or false"
        ))),
    };
    Ok(Some(match key {
        "id" => CacheFilter::Id(value.into()),
        "parent" | "parents" => CacheFilter::Parent(value.into()),
        "description" => CacheFilter::Description(value.into()),
        "type" => CacheFilter::Kind(value.into()),
        "until" | "unused-for" => CacheFilter::UnusedFor(units::parse_duration(value)?),
        "inuse" => CacheFilter::InUse(flag()?),
        "shared" => CacheFilter::Shared(flag()?),
        "private" => CacheFilter::Shared(!flag()?),
        "mutable" => CacheFilter::Mutable(flag()?),
        "immutable" => CacheFilter::Mutable(!flag()?),
        _ => {
            return Err(Error::invalid(format!(
                "invalid filter '{key}': use id, parents, description, type, until, unused-for, inuse, shared, private, mutable or immutable"
            )));
        }
    }))
}
