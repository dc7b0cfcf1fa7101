//! Gives a restored project the images that its data was written with.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use orc_base::{Context, Result};
use orc_compose::model::Project;
use orc_host::Host;
use orc_host::backup::ItemKind;
use orc_notation::reference::Reference;
use orc_terminal::{escape, out};

use crate::backup::session::Session;
use crate::connection::Connection;

/// Loads the backup's images that the host lacks. Returns the ID for each service.
pub(super) async fn load(host: &dyn Host, session: &Session) -> Result<BTreeMap<String, String>> {
    let mut images = BTreeMap::new();
    for (index, item) in session.manifest.items.iter().enumerate() {
        let ItemKind::Image { id, services } = &item.kind else {
            continue;
        };
        if host.inspect_image(id).await.is_err() {
            let load = async {
                host.load_images(session.read(index).await?)
                    .await?
                    .try_collect::<Vec<_>>()
                    .await
            };
            load.await.context(|| format!("copy {}", item.title()))?;
        }
        images.extend(services.iter().map(|service| (service.clone(), id.clone())));
    }
    Ok(images)
}

/// Loads or pulls the images. Returns the ID or digest reference for each service.
pub(super) async fn fetch(
    connection: &dyn Connection,
    session: &Session,
) -> Result<BTreeMap<String, String>> {
    let host = connection.host().await?;
    let mut images = load(&*host, session).await?;
    for (service, digest) in &session.manifest.digests {
        if host.inspect_image(digest).await.is_err() {
            out::note(&escape::line(&format!("Pulling {digest}")));
            let pull = async {
                host.pull_image(digest, None, connection.credentials(digest).await)
                    .await?
                    .try_collect::<Vec<_>>()
                    .await
            };
            if let Err(error) = pull.await {
                out::warning(&format!(
                    "service {service} uses the current image of its tag instead: {error}"
                ));
                continue;
            }
        }
        images.insert(service.clone(), digest.clone());
    }
    Ok(images)
}

/// Tags the images, but moves no tag that other projects may use. Such a service is pinned instead.
pub(super) async fn assign(
    host: &dyn Host,
    project: &mut Project,
    images: &BTreeMap<String, String>,
    may_tag: bool,
) -> Result<()> {
    for service in project
        .services
        .values_mut()
        .chain(project.disabled.values_mut())
    {
        let Some(image) = images.get(&service.name) else {
            continue;
        };
        let (name, id) = (
            service.image_name(&project.name),
            host.inspect_image(image).await?.id,
        );
        let is_own =
            service.build.is_some() || name == format!("{}-{}", project.name, service.name);
        let current = host
            .inspect_image(&name)
            .await
            .ok()
            .map(|current| current.id);
        service.pull_policy = None;
        if current.as_ref() == Some(&id) {
            continue;
        }
        if may_tag && (current.is_none() || is_own) && fits(image, &name) {
            host.tag_image(&id, &name).await?;
        } else {
            service.image = Some(image.clone());
        }
    }
    Ok(())
}

/// Whether an ID or digest reference may get the tag `name`. A namespace's editor may have chosen the digest.
fn fits(image: &str, name: &str) -> bool {
    let repository = |text: &str| Reference::parse(text).ok().map(|parsed| parsed.name());
    !name.contains('@') && (!image.contains('@') || repository(image) == repository(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_tagged_only_in_its_own_repository() {
        let id = format!("sha256:{}", "a".repeat(64));
        let digest = format!("docker.io/library/redis@{id}");
        assert!(fits(&id, "shop-web"));
        assert!(fits(&digest, "redis:7"));
        for name in [
            "postgres:17",
            "example.com/library/redis",
            "shop-web",
            digest.as_str(),
        ] {
            assert!(!fits(&digest, name), "{name}");
        }
    }
}
