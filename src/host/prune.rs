//! Removes what is not [in use](crate::in_use).
//!
//! Candidates are listed before their users, so an object that is created meanwhile stays. So does one
//! that a container has begun to use when its turn comes.

use std::collections::BTreeMap;

use orc_base::{Kind, Result};

use crate::Host;
use crate::container::{ContainerFilter, RemoveOptions};
use crate::image::{Image, Removal};
use crate::in_use::{InUse, References, Referent};
use crate::storage::{DiskUsage, UsageOf};
use crate::unused::{Prunable, Prune, PruneFilter, Pruned};

/// The images and volumes that are in use. On a worker, this is a request to a manager.
pub async fn in_use<H: Host + ?Sized>(host: &H) -> Result<InUse> {
    let references = resolved_references(host).await;
    with_containers(host, references).await
}

async fn with_containers<H: Host + ?Sized>(
    host: &H,
    references: Result<References>,
) -> Result<InUse> {
    let containers = host.list_containers(&ContainerFilter::everything()).await?;
    Ok(InUse::new(&containers, references))
}

/// Replaces image names with IDs, in the way that creating a container would.
async fn resolved_references<H: Host + ?Sized>(host: &H) -> Result<References> {
    let mut references = host.references(Referent::Data).await?;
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

/// Removes what `prune` says.
pub async fn prune<H: Host + ?Sized>(host: &H, prune: &Prune) -> Result<Pruned> {
    let filter = &prune.filter;
    match prune.what {
        Prunable::Containers => containers(host, filter).await,
        Prunable::Networks => networks(host, filter).await,
        Prunable::Volumes { named } => volumes(host, named, filter).await,
        Prunable::Images { named } => images(host, named, filter).await,
    }
}

async fn containers<H: Host + ?Sized>(host: &H, filter: &PruneFilter) -> Result<Pruned> {
    let all = host.list_containers(&ContainerFilter::everything()).await?;
    let references = host.references(Referent::Containers).await;
    let used = InUse::new(&all, references).certain("containers")?;
    let doomed: Vec<String> = all
        .into_iter()
        .filter(|one| !used.has_container(one) && filter.matches(Some(one.created), &one.labels))
        .map(|one| one.id)
        .collect();
    if doomed.is_empty() {
        return Ok(Pruned::default());
    }
    let usage = usage(
        host,
        UsageOf {
            containers: true,
            only: doomed.clone(),
            ..UsageOf::default()
        },
    )
    .await;
    let sizes: BTreeMap<&str, u64> = usage
        .containers
        .iter()
        .map(|one| (one.id.as_str(), one.bytes))
        .collect();
    let mut pruned = Pruned::default();
    for id in doomed {
        let removed = host.remove_container(&id, RemoveOptions::default()).await;
        if is_gone(removed)? {
            pruned.bytes += sizes.get(id.as_str()).copied().unwrap_or(0);
            pruned.removed.push(id);
        }
    }
    Ok(pruned)
}

async fn networks<H: Host + ?Sized>(host: &H, filter: &PruneFilter) -> Result<Pruned> {
    let all = host.list_networks().await?;
    let used = with_containers(host, Ok(References::default())).await?;
    let mut pruned = Pruned::default();
    for network in all {
        let name = network.spec.name.clone();
        let stays = used.has_network(&network)
            || !filter.matches(Some(network.created), &network.spec.labels);
        if !stays && is_gone(host.remove_network(&network.id).await)? {
            pruned.removed.push(name);
        }
    }
    Ok(pruned)
}

async fn volumes<H: Host + ?Sized>(host: &H, named: bool, filter: &PruneFilter) -> Result<Pruned> {
    let mut doomed = host.list_known_volumes().await?;
    let used = with_containers(host, Ok(References::default())).await?;
    doomed.retain(|one| {
        (named || one.anonymous)
            && one.owns_data()
            && !used.has_volume(one)
            && filter.matches(Some(one.created), &one.labels)
    });
    if !doomed.is_empty() {
        let used = in_use(host).await?.certain("volumes")?;
        doomed.retain(|one| !used.has_volume(one));
    }
    if doomed.is_empty() {
        return Ok(Pruned::default());
    }
    let usage = usage(
        host,
        UsageOf {
            volumes: true,
            ..UsageOf::default()
        },
    )
    .await;
    let sizes: BTreeMap<&str, u64> = usage
        .volumes
        .iter()
        .map(|one| (one.name.as_str(), one.bytes.unwrap_or(0)))
        .collect();
    let mut pruned = Pruned::default();
    for volume in doomed {
        let name = volume.name;
        if is_gone(host.remove_volume(&name, false).await)? {
            pruned.bytes += sizes.get(name.as_str()).copied().unwrap_or(0);
            pruned.removed.push(name);
        }
    }
    Ok(pruned)
}

async fn images<H: Host + ?Sized>(host: &H, named: bool, filter: &PruneFilter) -> Result<Pruned> {
    let mut doomed = host.list_images().await?;
    let used = with_containers(host, Ok(References::default())).await?;
    doomed.retain(|image| {
        (named || image.tags.is_empty())
            && !used.has_image(image)
            && filter.matches(image.created, &image.config.labels)
    });
    if !doomed.is_empty() {
        let used = in_use(host).await?.certain("images")?;
        doomed.retain(|image| !used.has_image(image));
    }
    if doomed.is_empty() {
        return Ok(Pruned::default());
    }
    // What an image leaves to others or to the build cache is not free.
    let wanted = UsageOf {
        images: true,
        build_cache: true,
        ..UsageOf::default()
    };
    let before = space(&usage(host, wanted.clone()).await);
    let mut pruned = Pruned::default();
    for image in doomed {
        pruned.images.extend(remove_image(host, &image).await?);
    }
    let after = space(&usage(host, wanted).await);
    pruned.bytes = before.saturating_sub(after);
    Ok(pruned)
}

/// Removes an image with all its tags. It is no error if a container has begun to use it.
pub async fn remove_image<H: Host + ?Sized>(host: &H, image: &Image) -> Result<Vec<Removal>> {
    // By its ID, it may have the digests of several registries.
    let by_id = image.tags.is_empty();
    let mut removals = Vec::new();
    for name in image.tags.iter().chain(by_id.then_some(&image.id)) {
        let removed = host.remove_image(name, by_id).await;
        is_gone(removed.map(|more| removals.extend(more)))?;
    }
    Ok(removals)
}

fn space(usage: &DiskUsage) -> u64 {
    usage.images_bytes + usage.build_cache_bytes
}

/// How much space things take; not worth failing for.
async fn usage<H: Host + ?Sized>(host: &H, of: UsageOf) -> DiskUsage {
    host.disk_usage(&of).await.unwrap_or_default()
}

/// Whether it was removed here: not when somebody uses it by now, or was faster.
fn is_gone(removed: Result<()>) -> Result<bool> {
    match removed {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => Ok(false),
        Err(error) => Err(error),
    }
}
