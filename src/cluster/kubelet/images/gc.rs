//! Image garbage collection: removes images that the cluster pulled or built, least recently used first.
//!
//! Unreferenced images are removed first. The build cache and redundant copies follow only when the node is
//! close to disk pressure.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::{Id, Kind, Result};
use orc_host::Host;
use orc_host::container::origin::PROJECT_LABELS;
use orc_host::image::Image;
use orc_host::storage::prune;
use orc_host::storage::{CachePrune, CacheUsage, UsageQuery};
use orc_host::swarm::STACK;
use orc_swarm_api::read::service_groups;
use orc_volumes::images::MIN_COPIES;

use crate::images::ledger::Entry;
use crate::images::pull::peer_images;
use crate::shared::Shared;

/// The kubelet's `imageMinimumGCAge`.
const MIN_AGE: Duration = Duration::from_secs(120);
/// How long `orc up` may take from building an image to deploying it.
const PENDING_TIMEOUT: Duration = Duration::from_secs(3600);

type Candidate = (Image, Entry);

/// The images that may be removed, in removal order.
#[derive(Default)]
struct Candidates {
    unused: Vec<Candidate>,
    /// Still referenced, but enough other nodes have a copy.
    redundant: Vec<Candidate>,
}

/// Runs one collection. The build cache is trimmed even if the managers cannot report which images are in
/// use.
pub(crate) async fn collect(shared: &Shared) -> Result<()> {
    let (host, limits) = (&*shared.deps.host, &shared.deps.settings.limits);
    let candidates = candidates(shared).await;
    let unused = candidates.as_ref().map(|all| all.unused.as_slice());
    for candidate in unused.unwrap_or_default() {
        let info = host.info().await?;
        if limits.image_gc_bytes(&info) == 0 {
            return Ok(());
        }
        if shared.now().since(candidate.1.used) >= MIN_AGE || limits.disk_shortfall(&info) > 0 {
            remove(shared, candidate).await?;
        }
    }
    trim_build_cache(host, limits.disk_shortfall(&host.info().await?)).await?;
    for candidate in candidates?.redundant {
        if limits.disk_shortfall(&host.info().await?) == 0 {
            break;
        }
        remove(shared, &candidate).await?;
    }
    Ok(())
}

/// Clears the `pending` protection of adopted images that have been deployed.
pub(crate) async fn confirm_deployed(shared: &Shared) -> Result<()> {
    let (host, ledger) = (&*shared.deps.host, &shared.images.ledger);
    let mut pending = host.list_images().await?;
    pending.retain(|image| ledger.get(image).is_some_and(|entry| entry.pending));
    if !pending.is_empty() {
        let in_use = prune::in_use(host).await?.require_known("images")?;
        for image in pending.iter().filter(|image| in_use.has_image(image)) {
            ledger.add(image, false, shared.now());
        }
    }
    Ok(())
}

async fn candidates(shared: &Shared) -> Result<Candidates> {
    let (deps, mut found) = (&shared.deps, Candidates::default());
    let mut images = managed_images(shared).await?;
    if images.is_empty() {
        return Ok(found);
    }
    let in_use = prune::in_use(&*deps.host).await?.require_known("images")?;
    let peers = peer_images(deps).await;
    images.retain(|(image, _)| !in_use.runs_image(image));
    images.sort_by_key(|(image, entry)| (entry.used, image.created));
    for (image, entry) in images {
        // Only nodes with lower names count, so that two nodes never rely on each other's copy.
        let holders = peers.iter().filter(|(node, images)| {
            let is_copy = |names: &Vec<String>| {
                image
                    .tags
                    .iter()
                    .chain(&image.digests)
                    .chain([&image.id])
                    .all(|name| names.contains(name))
            };
            *node < deps.node && images.iter().any(is_copy)
        });
        let is_redundant = holders.count() >= MIN_COPIES;
        if !in_use.has_image(&image) {
            // An unnamed image has been superseded by a later build.
            let is_unnamed = image.tags.is_empty() && image.digests.is_empty();
            if !entry.pending || is_unnamed || shared.now().since(entry.used) >= PENDING_TIMEOUT {
                found.unused.push((image, entry));
            }
        } else if is_redundant {
            found.redundant.push((image, entry));
        }
    }
    Ok(found)
}

/// The images in the ledger, plus superseded builds of cluster projects from `compose build` and earlier
/// releases.
async fn managed_images(shared: &Shared) -> Result<Vec<Candidate>> {
    let (mut found, mut builds) = (Vec::new(), Vec::new());
    for image in shared.deps.host.list_images().await? {
        if let Some(entry) = shared.images.ledger.get(&image) {
            found.push((image, entry));
        } else if project_of_old_build(&image).is_some() {
            builds.push(image);
        }
    }
    if builds.iter().any(|image| image.tags.is_empty()) {
        // A worker node is not allowed to list services, and builds no images for them.
        let groups = service_groups(&*shared.deps.objects)
            .await
            .unwrap_or_default();
        let projects = BTreeSet::from_iter(
            groups
                .iter()
                .map(|group| group.service.spec.labels.get(STACK)),
        );
        builds.retain(|image| {
            !image.tags.is_empty() || projects.contains(&project_of_old_build(image))
        });
    }
    // Their age counts from now: a restore loads such an image before any service names it.
    for image in builds {
        shared.images.ledger.add(&image, false, shared.now());
        found.extend(shared.images.ledger.get(&image).map(|entry| (image, entry)));
    }
    Ok(found)
}

/// The project that built the image, if its only remaining name is the ID tag from a deployment.
fn project_of_old_build(image: &Image) -> Option<&String> {
    let digits = image.id.strip_prefix("sha256:")?.get(..Id::SHORT)?;
    let is_unnamed = image.digests.is_empty() && image.tags.iter().all(|tag| tag.ends_with(digits));
    image
        .config
        .labels
        .get(PROJECT_LABELS[0])
        .filter(|_| is_unnamed)
}

/// Removes an image and the build cache records that only it shared, unless it was used or tagged after it
/// was listed.
async fn remove(shared: &Shared, (image, entry): &Candidate) -> Result<()> {
    let host = &*shared.deps.host;
    let before = build_cache(host).await?;
    let current = match host.inspect_image(&image.id).await {
        Err(error) if error.kind() == Kind::NotFound => return Ok(()),
        current => current?,
    };
    if current != *image
        || shared.images.ledger.get(image).unwrap_or_default() != *entry
        || prune::remove_image(host, image).await?.is_empty()
    {
        return Ok(());
    }
    tracing::info!(image = %image.id, tags = ?image.tags, "removed an image to free disk space");
    for record in build_cache(host).await? {
        if !record.shared && before.iter().any(|old| old.shared && old.id == record.id) {
            let by_id = CachePrune {
                filters: vec![("id".into(), record.id)],
                ..CachePrune::default()
            };
            host.prune_build_cache(&by_id).await?;
        }
    }
    Ok(())
}

async fn trim_build_cache(host: &dyn Host, bytes: u64) -> Result<()> {
    if bytes > 0 {
        let records = build_cache(host).await?;
        let size: u64 = records
            .iter()
            .filter(|record| !record.shared)
            .map(|record| record.bytes)
            .sum();
        let oldest = CachePrune {
            keep_bytes: Some(size.saturating_sub(bytes)),
            ..CachePrune::default()
        };
        host.prune_build_cache(&oldest).await?;
    }
    Ok(())
}

async fn build_cache(host: &dyn Host) -> Result<Vec<CacheUsage>> {
    let scope = UsageQuery {
        build_cache: true,
        ..UsageQuery::default()
    };
    Ok(host.disk_usage(&scope).await?.build_cache)
}
