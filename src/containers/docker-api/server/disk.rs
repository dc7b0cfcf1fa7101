//! Handlers for disk usage, pruning and storage checks.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::container::ContainerFilter;
use orc_host::storage::in_use::ReferenceKind;
use orc_host::storage::unused::{PruneKind, PruneReport, PruneRequest};
use orc_host::storage::{CachePrune, CheckOptions, DiskUsage, UsageQuery};

use crate::convert::{disk, image, summary, volume};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::server::{images, networks, volumes};
use crate::wire;

/// `GET /system/df`
pub(crate) async fn usage(call: Call) -> Result<Reply> {
    let mut request = disk::parse_usage_query(call.query.all("type"))?;
    request.only_containers = call.query.all("container").map(str::to_owned).collect();
    let usage = call.host.disk_usage(&request).await?;
    if call.is_extended() {
        return reply::ok(&wire::disk::DiskUsage {
            orc_usage: Some(usage),
            ..Default::default()
        });
    }
    let mut response = wire::disk::DiskUsage {
        layers_size: usage.images_bytes,
        builder_size: usage.build_cache_bytes,
        build_cache: usage.build_cache.iter().map(disk::cache_to_wire).collect(),
        ..Default::default()
    };
    if request.images {
        response.images = image_rows(&call, &usage).await?;
    }
    if request.containers {
        response.containers = container_rows(&call, &usage).await?;
    }
    if request.volumes {
        response.volumes = volume_rows(&call, &usage).await?;
    }
    reply::ok(&response)
}

async fn image_rows(call: &Call, usage: &DiskUsage) -> Result<Vec<wire::image::Summary>> {
    let all = call.host.list_images().await?;
    let mut rows: Vec<_> = all
        .iter()
        .map(|found| image::summary(found, false))
        .collect();
    images::add_usage(call, &mut rows, usage).await?;
    for row in &mut rows {
        if let Some(space) = usage.images.iter().find(|entry| entry.id == row.id) {
            row.size = space.bytes;
        }
    }
    Ok(rows)
}

async fn container_rows(call: &Call, usage: &DiskUsage) -> Result<Vec<wire::container::Summary>> {
    let found = call
        .host
        .list_containers(&ContainerFilter::everything())
        .await?;
    let sizes = sizes(call, usage).await?;
    let now = call.now();
    found
        .iter()
        .map(|container| {
            let mut row = summary::to_wire(container, now)?;
            if let Some(size) = sizes.get(&container.id) {
                (row.size_rw, row.size_root_fs) = (Some(size.0), Some(size.0 + size.1));
            }
            Ok(row)
        })
        .collect()
}

async fn volume_rows(call: &Call, usage: &DiskUsage) -> Result<Vec<wire::disk::VolumeUsage>> {
    let users = volumes::ref_counts(call).await?;
    let found = call.host.list_known_volumes().await?;
    let row = |found: &orc_host::volume::Volume| {
        let space = usage.volumes.iter().find(|entry| entry.name == found.name);
        let bytes = space.and_then(|entry| entry.bytes);
        wire::disk::VolumeUsage {
            volume: volume::to_wire(found, false),
            usage_data: wire::disk::UsageData {
                // In Docker, -1 means that the size is not available, as for a volume stored elsewhere.
                size: bytes.map_or(-1, signed),
                ref_count: users.get(&found.name).copied().unwrap_or(0),
            },
        }
    };
    Ok(found.iter().map(row).collect())
}

/// Returns the size of the writable layer and of the image, by container ID. An empty `only` selects all
/// containers.
pub(crate) async fn container_sizes(
    call: &Call,
    only: Vec<String>,
) -> Result<BTreeMap<String, (i64, i64)>> {
    let request = UsageQuery {
        containers: true,
        only_containers: only,
        ..UsageQuery::default()
    };
    let usage = call.host.disk_usage(&request).await?;
    sizes(call, &usage).await
}

async fn sizes(call: &Call, usage: &DiskUsage) -> Result<BTreeMap<String, (i64, i64)>> {
    let images = call.host.list_images().await?;
    let image_sizes: BTreeMap<&str, u64> = images
        .iter()
        .map(|image| (image.id.as_str(), image.size_bytes))
        .collect();
    let containers = call
        .host
        .list_containers(&ContainerFilter::everything())
        .await?;
    let image_ids: BTreeMap<&str, &str> = containers
        .iter()
        .map(|entry| (entry.id.as_str(), entry.image_id.as_str()))
        .collect();
    let size = |entry: &orc_host::storage::ContainerUsage| {
        let image = image_ids.get(entry.id.as_str());
        let image = image.and_then(|image| image_sizes.get(image)).copied();
        (
            entry.id.clone(),
            (signed(entry.bytes), signed(image.unwrap_or(0))),
        )
    };
    Ok(usage.containers.iter().map(size).collect())
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// `POST /containers/prune`
pub(crate) async fn prune_containers(call: Call) -> Result<Reply> {
    let pruned = prune(&call, |_| Ok(PruneKind::Containers)).await?;
    reply::ok(&wire::container::Pruned {
        containers_deleted: pruned.removed,
        space_reclaimed: pruned.bytes,
    })
}

/// `POST /networks/prune`
pub(crate) async fn prune_networks(call: Call) -> Result<Reply> {
    let mut pruned = prune(&call, |_| Ok(PruneKind::Networks)).await?;
    let filter = disk::prune_filter(&mut call.query.filters()?, call.now())?;
    pruned
        .removed
        .extend(networks::prune_overlays(&call, &filter).await);
    reply::ok(&wire::network::Pruned {
        networks_deleted: pruned.removed,
    })
}

/// `POST /volumes/prune`
pub(crate) async fn prune_volumes(call: Call) -> Result<Reply> {
    let pruned = prune(&call, |filters| {
        let named = filters
            .take_flag("all")?
            .unwrap_or(call.api_version < (1, 42));
        Ok(PruneKind::Volumes { named })
    })
    .await?;
    reply::ok(&wire::volume::Pruned {
        volumes_deleted: pruned.removed,
        space_reclaimed: pruned.bytes,
    })
}

/// `POST /images/prune`
pub(crate) async fn prune_images(call: Call) -> Result<Reply> {
    let pruned = prune(&call, |filters| {
        let named = filters.take_flag("dangling")? == Some(false);
        Ok(PruneKind::Images { named })
    })
    .await?;
    reply::ok(&wire::image::Pruned {
        images_deleted: pruned.images.iter().map(image::removal_to_wire).collect(),
        space_reclaimed: pruned.bytes,
    })
}

async fn prune(
    call: &Call,
    parse_kind: impl FnOnce(&mut crate::convert::filter::Filters) -> Result<PruneKind>,
) -> Result<PruneReport> {
    let mut filters = call.query.filters()?;
    let parse_kind = parse_kind(&mut filters)?;
    let filter = disk::prune_filter(&mut filters, call.now())?;
    filters.finish()?;
    call.host
        .prune(&PruneRequest {
            kind: parse_kind,
            filter,
        })
        .await
}

/// `GET /orc/v1/references`
pub(crate) async fn references(call: Call) -> Result<Reply> {
    let to = if call.query.flag("containers") {
        ReferenceKind::Containers
    } else {
        ReferenceKind::Data
    };
    reply::ok(&call.host.references(to).await?)
}

/// `POST /build/prune`
///
/// `reserved-space` (formerly `keep-storage`) is the amount that is always kept, and `max-used-space` the
/// amount that may be kept. As in BuildKit, the larger one applies.
pub(crate) async fn prune_builds(call: Call) -> Result<Reply> {
    let query = &call.query;
    let reserved = query.number::<u64>("reserved-space")?;
    let keep = [
        reserved.or(query.number("keep-storage")?),
        query.number("max-used-space")?,
    ];
    let prune = CachePrune {
        all: query.flag("all"),
        keep_bytes: keep.into_iter().flatten().filter(|keep| *keep > 0).max(),
        filters: disk::cache_filters(query.filters()?)?,
    };
    let pruned = call.host.prune_build_cache(&prune).await?;
    reply::ok(&wire::disk::BuildsPruned {
        caches_deleted: pruned.removed,
        space_reclaimed: pruned.bytes,
    })
}

/// `POST /orc/system/check`
pub(crate) async fn check(call: Call) -> Result<Reply> {
    let options = CheckOptions {
        quick: call.query.flag("quick"),
        repair: call.query.flag("repair"),
    };
    reply::ok(&call.host.check_storage(options).await?)
}
