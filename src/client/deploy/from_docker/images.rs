//! Gives orc the images that the project has in Docker.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use orc_base::{Context, Error, Result};
use orc_docker_api::dockerd::{Dockerd, Image};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_notation::reference::normalize;
use orc_terminal::out;

/// After this long without progress from its registry, an image is copied from Docker instead.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn copy(
    host: &dyn Host,
    docker: &Dockerd,
    images: &BTreeMap<String, Image>,
) -> Result<()> {
    let containers = host.list_containers(&ContainerFilter::everything()).await?;
    for (name, image) in images {
        let fetched = fetch(host, docker, name, image).await;
        let id = fetched.context(|| format!("copy image {name} from Docker"))?;
        let is_different = host.inspect_image(name).await.is_ok_and(|own| own.id != id);
        match containers
            .iter()
            .find(|user| is_different && normalize(&user.spec.image) == normalize(name))
        {
            // Its next `up` would get a version that its data is not meant for.
            Some(user) => out::warning(&format!(
                "image {name} differs from Docker's, and stays as it is because container {} uses it",
                user.name
            )),
            None => host.tag_image(&id, name).await?,
        }
    }
    Ok(())
}

/// Returns the ID in orc, which differs if Docker uses containerd's image store.
async fn fetch(host: &dyn Host, docker: &Dockerd, name: &str, image: &Image) -> Result<String> {
    if let Ok(present) = host.inspect_image(&image.id).await {
        return Ok(present.id);
    }
    out::note(&format!("Copying image {name}"));
    // An archive has no registry digest, which update checks and nodes of other architectures need.
    if let Some(digest) = image.digests.first()
        && let Some(id) = pull(host, digest).await
    {
        return Ok(id);
    }
    let loading = host
        .load_images(docker.save_image(&image.id).await?)
        .await?;
    let lines: Vec<_> = loading.try_collect().await?;
    let id = lines.into_iter().find_map(|line| line.image);
    id.ok_or_else(|| Error::unavailable("the daemon closed the connection"))
}

async fn pull(host: &dyn Host, reference: &str) -> Option<String> {
    let mut progress = in_time(host.pull_image(reference, None, None)).await?;
    while in_time(progress.try_next()).await?.is_some() {}
    Some(host.inspect_image(reference).await.ok()?.id)
}

async fn in_time<T>(step: impl Future<Output = Result<T>>) -> Option<T> {
    tokio::time::timeout(REGISTRY_TIMEOUT, step)
        .await
        .ok()?
        .ok()
}
