//! Chooses the image references that a cluster's nodes use for a project.
//!
//! `orc up` deploys exactly the image that this host would run ([`exact_references`]). `stack deploy` tags a
//! build with its ID, and resolves other names on their registry, as Docker does ([`swarm_references`]).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::{Context, Kind, Result};
use orc_compose::job::notice::Report;
use orc_compose::job::request::Resolve;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_host::Host;
use orc_host::image::Image;
use orc_host::swarm::{STACK_IMAGE, Service as SwarmService};
use orc_notation::reference::Reference;

use crate::context::ProjectContext;

/// The number of image ID digits in a build's unique tag.
const TAG_ID_DIGITS: usize = 12;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The reference to deploy for each service, where it differs from the Compose file.
pub(crate) async fn swarm_references(
    context: &ProjectContext<'_>,
    resolve: Resolve,
    running: &[SwarmService],
    tag: bool,
) -> Result<BTreeMap<String, String>> {
    let (host, project) = (&*context.world.host, context.project);
    let services = project.services.values();
    let services = services.filter(|service| service.provider.is_none());
    let all = join_all(services.map(async |service| {
        let name = match service.build.is_some() {
            true => Some(tag_build(host, project, service, tag).await?),
            false => resolve_digest(context, service, resolve, running).await?,
        };
        Ok(name.map(|name| (service.name.clone(), name)))
    }));
    let all: Result<Vec<Option<(String, String)>>> = all.await.into_iter().collect();
    Ok(all?.into_iter().flatten().collect())
}

/// The ID or registry digest of each service's image. Changes nothing. If this host lacks an image, the
/// service keeps the one that it runs.
pub(crate) async fn exact_references(
    host: &dyn Host,
    project: &Project,
    running: &[SwarmService],
) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for service in project
        .services
        .values()
        .filter(|candidate| candidate.provider.is_none())
    {
        let name = service.image_name(&project.name);
        let before = deployed_image(project, service, running);
        let exact = match host.inspect_image(&name).await {
            // Pushing the image is no reason to replace the tasks.
            Ok(image) if before.as_ref() == Some(&image.id) => before,
            Ok(image) => Some(exact_name(&name, &image)),
            Err(error) if error.kind() == Kind::NotFound => before,
            Err(error) => return Err(error),
        };
        all.extend(exact.map(|exact| (service.name.clone(), exact)));
    }
    Ok(all)
}

/// Replaces the names of the images that services mount, like [`exact_references`].
pub(crate) async fn pin_mounts(host: &dyn Host, project: &mut Project) -> Result<()> {
    let mounts = project
        .services
        .values_mut()
        .flat_map(|service| &mut service.volumes);
    let names = mounts
        .filter(|mount| mount.kind == "image")
        .filter_map(|mount| mount.source.as_mut());
    for name in names.filter(|name| !orc_host::volume::project_files::is_cluster_image(name)) {
        match host.inspect_image(name).await {
            Err(error) if error.kind() == Kind::NotFound => {}
            image => *name = exact_name(name, &image?),
        }
    }
    Ok(())
}

/// Prefers a digest, which lets each node pull its own platform. An image that was not pulled under this name
/// can only be identified by its ID.
fn exact_name(name: &str, image: &Image) -> String {
    if name.contains('@') {
        return name.to_owned();
    }
    let repository = |text: &str| Reference::parse(text).ok().map(|name| name.familiar_name());
    let pulled = image
        .digests
        .iter()
        .find(|digest| image.pulled.is_some() && repository(digest) == repository(name));
    let digest = pulled.and_then(|digest| digest.split_once('@'));
    digest.map_or_else(
        || image.id.clone(),
        |(_, digest)| format!("{name}@{digest}"),
    )
}

/// The image that a service runs, if the Compose file still names the same one.
fn deployed_image(
    project: &Project,
    service: &Service,
    running: &[SwarmService],
) -> Option<String> {
    let service_name = format!("{}_{}", project.name, service.name);
    let spec = &running
        .iter()
        .find(|candidate| candidate.spec.name == service_name)?
        .spec;
    let is_same = spec.labels.get(STACK_IMAGE) == Some(&service.image_name(&project.name));
    is_same.then(|| spec.task.container.image.clone())
}

/// Returns the unique tag of a built image. With `tag`, also applies it.
async fn tag_build(
    host: &dyn Host,
    project: &Project,
    service: &Service,
    tag: bool,
) -> Result<String> {
    let image = service.image_name(&project.name);
    let found = host.inspect_image(&image).await;
    let found = found.context(|| format!("service {}: inspect the built image", service.name))?;
    let name = unique_tag(&image, &found.id);
    if tag {
        host.tag_image(&found.id, &name).await?;
    }
    Ok(name)
}

/// Removes the tags that `tag_build` added on this host, except those in `kept`.
pub(crate) async fn remove_build_tags(
    host: &dyn Host,
    project: &Project,
    kept: &[String],
) -> Result<()> {
    let built = project
        .services
        .values()
        .filter(|candidate| candidate.build.is_some());
    let built: Vec<String> = built
        .map(|candidate| candidate.image_name(&project.name))
        .collect();
    for image in host.list_images().await? {
        let is_build_tag = |tag: &&String| {
            built
                .iter()
                .any(|name| unique_tag(name, &image.id) == **tag)
        };
        for tag in image
            .tags
            .iter()
            .filter(is_build_tag)
            .filter(|tag| !kept.contains(tag))
        {
            host.remove_image(tag, false).await?;
        }
    }
    Ok(())
}

/// `shop-web` becomes `shop-web:1a2b3c4d5e6f`, and `me/web:2` becomes `me/web:2-1a2b3c4d5e6f`.
fn unique_tag(image: &str, id: &str) -> String {
    let digits = id.strip_prefix("sha256:").unwrap_or(id);
    let digits = digits.get(..TAG_ID_DIGITS).unwrap_or(digits);
    let start = image.rfind('/').map_or(0, |slash| slash + 1);
    match image[start..].contains(':') {
        true => format!("{image}-{digits}"),
        false => format!("{image}:{digits}"),
    }
}

/// Resolves a service's image to a registry digest. With `None`, each node resolves the tag itself.
async fn resolve_digest(
    context: &ProjectContext<'_>,
    service: &Service,
    resolve: Resolve,
    running: &[SwarmService],
) -> Result<Option<String>> {
    let (host, project) = (&*context.world.host, context.project);
    let image = service.image_name(&project.name);
    let before = deployed_image(project, service, running);
    if resolve == Resolve::Never || image.contains('@') {
        return Ok(None);
    }
    if resolve == Resolve::Changed && before.is_some() {
        return Ok(before);
    }
    // An image that was loaded or built locally is on no registry.
    match host.inspect_image(&image).await {
        Ok(found) if found.digests.is_empty() => return Ok(None),
        Err(error) if error.kind() != Kind::NotFound => return Err(error),
        _ => {}
    }
    context.world.login(&image);
    if context.world.job.check_inputs().is_err() {
        return Ok(before);
    }
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, host.resolve_image(&image, None)).await;
    match found {
        Ok(Ok(found)) => Ok(Some(format!("{image}@{}", found.digest))),
        _ => {
            context.warn(&format!(
                "cannot resolve image {image} on its registry: each node resolves the tag independently"
            ));
            Ok(before)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unique_tag_includes_image_id() {
        let id = "sha256:1a2b3c4d5e6f7788990011";
        for (image, name) in [
            ("shop-web", "shop-web:1a2b3c4d5e6f"),
            ("me/web:2", "me/web:2-1a2b3c4d5e6f"),
            ("localhost:5000/web", "localhost:5000/web:1a2b3c4d5e6f"),
        ] {
            assert_eq!(unique_tag(image, id), name);
        }
    }
}
