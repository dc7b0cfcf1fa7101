//! Removes a project's builds from a host once no revision names them. On a cluster, `files::collect_garbage` does.

use std::collections::BTreeSet;

use orc_base::{Kind, Result};
use orc_compose::job::notice::Report;
use orc_compose::record::{Location, Record, Revision};
use orc_compose::state::labels;
use orc_host::container::ContainerFilter;
use orc_host::image::Image;
use orc_host::storage::prune;

use crate::context::ProjectContext;
use crate::record;

/// Whether the project has built the image, and nobody has tagged or pushed it.
pub(crate) fn is_unnamed_build(image: &Image, project: &str) -> bool {
    let found = &image.config.labels;
    image.tags.is_empty()
        && image.digests.is_empty()
        && found.get(labels::PROJECT).is_some_and(|owner| owner == project)
        // `commit` passes on the labels of a container.
        && !found.contains_key(labels::ONE_OFF)
}

fn names(record: &Record, image: &Image) -> bool {
    record
        .revisions
        .iter()
        .flat_map(Revision::images)
        .any(|id| id == image.id)
}

/// Sends no request unless one of `images` is a candidate. The caller holds the project's lock.
pub(crate) async fn remove(context: &ProjectContext<'_>, record: &Record, images: &[Image]) {
    let is_old =
        |image: &&Image| is_unnamed_build(image, &context.project.name) && !names(record, image);
    let old = Vec::from_iter(images.iter().filter(is_old));
    if !old.is_empty()
        && let Err(error) = remove_unused(context, old).await
    {
        context.warn(&format!("old builds were not removed: {error}"));
    }
}

async fn remove_unused(context: &ProjectContext<'_>, mut old: Vec<&Image>) -> Result<()> {
    let (host, own) = (&*context.world.host, &context.project.name);
    let used = orc_compose::state::target::optional(prune::in_use(host)).await?;
    old.retain(|image| !used.has_image(image));
    // Another project may have run them, and can roll back too.
    let containers = host.list_containers(&ContainerFilter::everything()).await?;
    let projects = containers
        .iter()
        .filter_map(|container| container.spec.labels.get(labels::PROJECT));
    for project in BTreeSet::from_iter(projects.chain([own])) {
        let record = record::read_at(context.world, project, Location::Host).await?;
        old.retain(|image| !names(&record, image));
    }
    for image in old {
        // A removal by ID would also remove a tag that it has got since it was listed.
        if host
            .inspect_image(&image.id)
            .await
            .is_ok_and(|image| is_unnamed_build(&image, own))
            && let Err(error) = host.remove_image(&image.id, false).await
            && !matches!(error.kind(), Kind::Conflict | Kind::NotFound)
        {
            return Err(error);
        }
    }
    Ok(())
}
