//! By which names the nodes of a cluster find the images of a project.
//!
//! An image that is built here gets a name with its id, so that a new build is a new name, and the tasks of
//! its service are replaced; other nodes fetch it from the one that has it. What comes from a registry is
//! pinned to what the name means there now, as Docker does it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::{Context, Kind, Result};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_host::Host;
use orc_host::swarm::{STACK_IMAGE, Service as Running};
use orc_ui::out;

/// How many digits of an id are part of a name.
const DIGITS: usize = 12;
/// How long a registry may take to say what a name means.
const PATIENCE: Duration = Duration::from_secs(5);

/// When to resolve image tags to digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolve {
    /// On every deploy
    Always,
    /// Only when the image in the Compose file has changed
    Changed,
    /// Never
    Never,
}

/// The names by service, where they are not the file's.
pub async fn names(
    host: &dyn Host,
    project: &Project,
    resolve: Resolve,
    running: &[Running],
) -> Result<BTreeMap<String, String>> {
    let services = project.services.values();
    let services = services.filter(|service| service.provider.is_none());
    let all = join_all(services.map(async |service| {
        let name = match service.build.is_some() {
            true => Some(built(host, project, service).await?),
            false => pinned(host, project, service, resolve, running).await?,
        };
        Ok(name.map(|name| (service.name.clone(), name)))
    }));
    let all: Result<Vec<Option<(String, String)>>> = all.await.into_iter().collect();
    Ok(all?.into_iter().flatten().collect())
}

/// Gives what was built a name of its own.
async fn built(host: &dyn Host, project: &Project, service: &Service) -> Result<String> {
    let image = service.image_name(&project.name);
    let found = host.inspect_image(&image).await;
    let found = found.context(|| format!("service {}: inspect the built image", service.name))?;
    let name = own_name(&image, &found.id);
    host.tag_image(&found.id, &name).await?;
    Ok(name)
}

/// Takes the names of [`built`] away from the images of this machine, but for those that are `kept`.
pub async fn forget(host: &dyn Host, project: &Project, kept: &[String]) -> Result<()> {
    let built = project.services.values().filter(|one| one.build.is_some());
    let built: Vec<String> = built.map(|one| one.image_name(&project.name)).collect();
    for image in host.list_images().await? {
        let is_own = |tag: &&String| built.iter().any(|name| own_name(name, &image.id) == **tag);
        for tag in image
            .tags
            .iter()
            .filter(is_own)
            .filter(|tag| !kept.contains(tag))
        {
            host.remove_image(tag, false).await?;
        }
    }
    Ok(())
}

/// `shop-web` is `shop-web:1a2b3c4d5e6f`, and `me/web:2` is `me/web:2-1a2b3c4d5e6f`.
fn own_name(image: &str, id: &str) -> String {
    let digits = id.strip_prefix("sha256:").unwrap_or(id);
    let digits = digits.get(..DIGITS).unwrap_or(digits);
    let start = image.rfind('/').map_or(0, |slash| slash + 1);
    match image[start..].contains(':') {
        true => format!("{image}-{digits}"),
        false => format!("{image}:{digits}"),
    }
}

/// What a name means on its registry. `None` leaves it to each node.
async fn pinned(
    host: &dyn Host,
    project: &Project,
    service: &Service,
    resolve: Resolve,
    running: &[Running],
) -> Result<Option<String>> {
    let image = service.image_name(&project.name);
    let own = format!("{}_{}", project.name, service.name);
    let before = running.iter().find(|one| {
        one.spec.name == own
            && one
                .spec
                .labels
                .get(STACK_IMAGE)
                .is_some_and(|named| *named == image)
    });
    let before = before.map(|one| one.spec.task.container.image.clone());
    if resolve == Resolve::Never || image.contains('@') {
        return Ok(None);
    }
    if resolve == Resolve::Changed && before.is_some() {
        return Ok(before);
    }
    // What was loaded or built here is on no registry.
    match host.inspect_image(&image).await {
        Ok(found) if found.digests.is_empty() => return Ok(None),
        Err(error) if error.kind() != Kind::NotFound => return Err(error),
        _ => {}
    }
    let found = tokio::time::timeout(PATIENCE, host.look_up_image(&image, None)).await;
    match found {
        Ok(Ok(found)) => Ok(Some(format!("{image}@{}", found.digest))),
        _ => {
            out::warning(&format!(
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
    fn a_build_has_a_name_of_its_own() {
        let id = "sha256:1a2b3c4d5e6f7788990011";
        for (image, name) in [
            ("shop-web", "shop-web:1a2b3c4d5e6f"),
            ("me/web:2", "me/web:2-1a2b3c4d5e6f"),
            ("localhost:5000/web", "localhost:5000/web:1a2b3c4d5e6f"),
        ] {
            assert_eq!(own_name(image, id), name);
        }
    }
}
