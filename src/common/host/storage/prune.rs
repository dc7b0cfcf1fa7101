//! Removes objects that are not [in use](crate::storage::in_use).
//!
//! Candidates are listed before their users, so an object created in between is kept. So is one that a
//! container starts to use before it is removed.

use std::collections::BTreeMap;

use orc_base::{Kind, Result};

use crate::Host;
use crate::container::{ContainerFilter, RemoveOptions};
use crate::image::{Image, Removal};
use crate::storage::in_use::{InUse, ReferenceKind, References};
use crate::storage::unused::{PruneFilter, PruneKind, PruneReport, PruneRequest};
use crate::storage::{DiskUsage, UsageQuery};
use crate::volume::Volume;

/// Determines which images and volumes are in use. On a worker, this sends a request to a manager.
pub async fn in_use<H: Host + ?Sized>(host: &H) -> Result<InUse> {
    let references = resolved_references(host).await;
    in_use_without(host, references, &[]).await
}

/// Ignores the containers with the IDs `removed`.
async fn in_use_without<H: Host + ?Sized>(
    host: &H,
    references: Result<References>,
    removed: &[String],
) -> Result<InUse> {
    let mut containers = host.list_containers(&ContainerFilter::everything()).await?;
    containers.retain(|container| !removed.contains(&container.id));
    Ok(InUse::new(&containers, references))
}

/// Resolves image names to IDs, as creating a container would.
async fn resolved_references<H: Host + ?Sized>(host: &H) -> Result<References> {
    let mut references = host.references(ReferenceKind::Data).await?;
    let scheduled = std::mem::take(&mut references.scheduled_images);
    for name in std::mem::take(&mut references.images) {
        let id = match host.inspect_image(&name).await {
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => continue,
            image => image?.id,
        };
        if scheduled.contains(&name) {
            references.scheduled_images.insert(id.clone());
        }
        references.images.insert(id);
    }
    Ok(references)
}

/// Removes the unused objects that `prune` selects.
pub async fn prune<H: Host + ?Sized>(host: &H, prune: &PruneRequest) -> Result<PruneReport> {
    let filter = &prune.filter;
    match prune.kind {
        PruneKind::Containers => prune_containers(host, filter).await,
        PruneKind::Networks => prune_networks(host, filter).await,
        PruneKind::Volumes { named } => prune_volumes(host, named, filter).await,
        PruneKind::Images { named } => prune_images(host, named, filter).await,
    }
}

/// The IDs of the containers that a prune would remove.
pub async fn unused_containers<H: Host + ?Sized>(
    host: &H,
    filter: &PruneFilter,
) -> Result<Vec<String>> {
    let all = host.list_containers(&ContainerFilter::everything()).await?;
    let references = host.references(ReferenceKind::Containers).await;
    let used = InUse::new(&all, references).require_known("containers")?;
    Ok(all
        .into_iter()
        .filter(|container| {
            !used.has_container(container)
                && filter.matches(Some(container.created), &container.labels)
        })
        .map(|container| container.id)
        .collect())
}

async fn prune_containers<H: Host + ?Sized>(host: &H, filter: &PruneFilter) -> Result<PruneReport> {
    let candidates = unused_containers(host, filter).await?;
    if candidates.is_empty() {
        return Ok(PruneReport::default());
    }
    let usage = disk_usage(
        host,
        UsageQuery {
            containers: true,
            only_containers: candidates.clone(),
            ..UsageQuery::default()
        },
    )
    .await;
    let sizes: BTreeMap<&str, u64> = usage
        .containers
        .iter()
        .map(|container| (container.id.as_str(), container.bytes))
        .collect();
    let mut pruned = PruneReport::default();
    for id in candidates {
        let removed = host.remove_container(&id, RemoveOptions::default()).await;
        if was_removed(removed)? {
            pruned.bytes += sizes.get(id.as_str()).copied().unwrap_or(0);
            pruned.removed.push(id);
        }
    }
    Ok(pruned)
}

async fn prune_networks<H: Host + ?Sized>(host: &H, filter: &PruneFilter) -> Result<PruneReport> {
    let all = host.list_networks().await?;
    let used = in_use_without(host, Ok(References::default()), &[]).await?;
    let mut pruned = PruneReport::default();
    for network in all {
        let name = network.spec.name.clone();
        let keep = used.has_network(&network)
            || !filter.matches(Some(network.created), &network.spec.labels);
        if !keep && was_removed(host.remove_network(&network.id).await)? {
            pruned.removed.push(name);
        }
    }
    Ok(pruned)
}

/// The volumes that a prune may remove, once the containers with the IDs `removed` are gone.
pub async fn unused_volumes<H: Host + ?Sized>(
    host: &H,
    named: bool,
    filter: &PruneFilter,
    removed: &[String],
) -> Result<Vec<Volume>> {
    let mut candidates = host.list_known_volumes().await?;
    let used = in_use_without(host, Ok(References::default()), removed).await?;
    candidates.retain(|volume| {
        (named || volume.anonymous)
            && volume.owns_data()
            && !used.has_volume(volume)
            && filter.matches(Some(volume.created), &volume.labels)
    });
    // A project's references end with its last container.
    if !candidates.is_empty() && removed.is_empty() {
        let used = in_use(host).await?.require_known("volumes")?;
        candidates.retain(|volume| !used.has_volume(volume));
    }
    Ok(candidates)
}

async fn prune_volumes<H: Host + ?Sized>(
    host: &H,
    named: bool,
    filter: &PruneFilter,
) -> Result<PruneReport> {
    let candidates = unused_volumes(host, named, filter, &[]).await?;
    if candidates.is_empty() {
        return Ok(PruneReport::default());
    }
    let usage = disk_usage(
        host,
        UsageQuery {
            volumes: true,
            ..UsageQuery::default()
        },
    )
    .await;
    let sizes: BTreeMap<&str, u64> = usage
        .volumes
        .iter()
        .map(|volume| (volume.name.as_str(), volume.bytes.unwrap_or(0)))
        .collect();
    let mut pruned = PruneReport::default();
    for volume in candidates {
        let name = volume.name;
        if was_removed(host.remove_volume(&name, false).await)? {
            pruned.bytes += sizes.get(name.as_str()).copied().unwrap_or(0);
            pruned.removed.push(name);
        }
    }
    Ok(pruned)
}

async fn prune_images<H: Host + ?Sized>(
    host: &H,
    named: bool,
    filter: &PruneFilter,
) -> Result<PruneReport> {
    let mut candidates = host.list_images().await?;
    let used = in_use_without(host, Ok(References::default()), &[]).await?;
    candidates.retain(|image| {
        (named || image.tags.is_empty())
            && !used.has_image(image)
            && filter.matches(image.created, &image.config.labels)
    });
    if !candidates.is_empty() {
        let used = in_use(host).await?.require_known("images")?;
        candidates.retain(|image| !used.has_image(image));
    }
    if candidates.is_empty() {
        return Ok(PruneReport::default());
    }
    // Layers shared with other images or the build cache are not freed, so measure usage before and after.
    let query = UsageQuery {
        images: true,
        build_cache: true,
        ..UsageQuery::default()
    };
    let before = image_and_cache_bytes(&disk_usage(host, query.clone()).await);
    let mut pruned = PruneReport::default();
    for image in candidates {
        pruned.images.extend(remove_image(host, &image).await?);
    }
    let after = image_and_cache_bytes(&disk_usage(host, query).await);
    pruned.bytes = before.saturating_sub(after);
    Ok(pruned)
}

/// Removes an image with all its tags. It is not an error if a container has started to use it.
pub async fn remove_image<H: Host + ?Sized>(host: &H, image: &Image) -> Result<Vec<Removal>> {
    // Removal by ID needs `force`, because the image may have digests from several registries.
    let by_id = image.tags.is_empty();
    let mut removals = Vec::new();
    for name in image.tags.iter().chain(by_id.then_some(&image.id)) {
        let removed = host.remove_image(name, by_id).await;
        was_removed(removed.map(|more| removals.extend(more)))?;
    }
    Ok(removals)
}

fn image_and_cache_bytes(usage: &DiskUsage) -> u64 {
    usage.images_bytes + usage.build_cache_bytes
}

/// Best-effort disk usage: a failure here must not fail the prune.
async fn disk_usage<H: Host + ?Sized>(host: &H, query: UsageQuery) -> DiskUsage {
    host.disk_usage(&query).await.unwrap_or_default()
}

/// Whether this call removed the object. `false` if it is now in use or was removed concurrently.
fn was_removed(removed: Result<()>) -> Result<bool> {
    match removed {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => Ok(false),
        Err(error) => Err(error),
    }
}
