//! Resolves a project's image tags to their current registry digests.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::output::pins::{self, ImageLocation};
use orc_host::Host;
use orc_notation::reference::Reference;

/// Returns each image of a project with its digest, in docker compose's format:
/// `docker.io/library/busybox:1@sha256:…`. Each distinct image is looked up once.
pub async fn resolve_digests(
    host: &dyn Host,
    project: &Project,
    parallelism: usize,
) -> Result<BTreeMap<ImageLocation, String>> {
    let usages = pins::images(project);
    let images: BTreeSet<String> = usages.values().cloned().collect();
    let resolve = |image: String| async move {
        let reference = Reference::parse(&image)?;
        if reference.digest().is_some() {
            return Ok((image, reference.to_string()));
        }
        let found = host.resolve_image(&image, None).await?;
        let pinned = format!("{reference}@{}", found.digest);
        Ok::<_, Error>((image, pinned))
    };
    let pinned: BTreeMap<String, String> = stream::iter(images)
        .map(resolve)
        .buffer_unordered(parallelism)
        .try_collect()
        .await?;
    let by_usage = usages.into_iter().filter_map(|(usage, image)| {
        let pinned = pinned.get(&image)?;
        Some((usage, pinned.clone()))
    });
    Ok(by_usage.collect())
}
