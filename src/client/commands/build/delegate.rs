//! Runs a daemon's builds on another daemon, and copies the results back without the layers that it has.
//!
//! The builder may run the same project, so its own tags never move. It keeps one image for each name, under an alias.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use orc_base::{Context, Error, Kind, Result};
use orc_compose::record::{Location, Revision};
use orc_docker_api::Client;
use orc_docker_api::projects::Projects as _;
use orc_docker_api::storage::Storage;
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::image::build::{BuildEvent, BuildRequest, BuildSpec, ContextSource};
use orc_host::image::platform;
use orc_host::stream::Stream;
use orc_host::{Images, System};
use orc_notation::digest::Digest;
use orc_notation::reference;

use crate::build::base_images;

/// The list must fit in a request. Any other blobs are sent again.
const MAX_LISTED_BLOBS: usize = 10_000;

/// A client of `target` whose builds run on `builder`.
pub fn building_on(target: &Client, builder: &Client) -> Client {
    let (destination, builder) = (target.clone(), builder.clone());
    target.clone().with_builder(Arc::new(move |request| {
        Box::pin(build(destination.clone(), builder.clone(), request))
    }))
}

async fn build(
    target: Client,
    builder: Client,
    mut request: BuildRequest,
) -> Result<Stream<BuildEvent>> {
    let spec = &mut request.spec;
    if spec.platform.as_deref().is_none_or(str::is_empty) {
        spec.platform = Some(platform::name("linux", &target.info().await?.architecture));
    }
    send_base_images(&target, &builder, spec).await?;
    let tags = std::mem::take(&mut spec.tags);
    let events = builder.build_image(request).await?;
    let delivered = events.and_then(move |event| {
        let (target, builder, tags) = (target.clone(), builder.clone(), tags.clone());
        async move {
            if let (BuildEvent::Built { image }, Some(name)) = (&event, tags.first()) {
                keep(&builder, name, image).await?;
                let copied = copy(&builder, &target, image).await;
                copied.context(|| format!("copy image {name} from the builder"))?;
                for tag in &tags {
                    target.tag_image(image, tag).await?;
                }
            }
            Ok(event)
        }
    });
    Ok(delivered.boxed())
}

/// Makes the build use the target's version of each base image that came from no registry, such as another service's.
async fn send_base_images(target: &Client, builder: &Client, spec: &mut BuildSpec) -> Result<()> {
    let architecture = builder.info().await?.architecture;
    let in_dockerfile = base_images::from_dockerfile(spec, &architecture).filter(|_| !spec.pull);
    let mut bases = Vec::from_iter(
        in_dockerfile
            .into_iter()
            .flatten()
            .map(|name| (name.clone(), name)),
    );
    for (key, source) in &spec.contexts {
        if let ContextSource::Image(name) = source {
            bases.push((key.clone(), name.clone()));
        }
    }
    for (key, name) in bases {
        let image = match target.inspect_image(&name).await {
            Err(error) if error.kind() == Kind::NotFound => continue,
            image => image?,
        };
        if image.digests.is_empty() {
            let copied = copy(target, builder, &image.id).await;
            copied.context(|| format!("copy base image {name} to the builder"))?;
            keep(builder, &name, &image.id).await?;
            spec.contexts
                .insert(key, ContextSource::Image(alias(&name)));
        }
    }
    Ok(())
}

fn alias(name: &str) -> String {
    let digest = Digest::of(reference::normalize(name).as_bytes());
    format!("orc.local/build:{}", digest.short())
}

/// Points the alias of `name` at an image, and removes the one that it replaces unless the builder needs that itself.
async fn keep(builder: &Client, name: &str, id: &str) -> Result<()> {
    let replaced = builder.inspect_image(&alias(name)).await;
    builder.tag_image(id, &alias(name)).await?;
    let removal = async {
        let old = builder.inspect_image(&replaced?.id).await?;
        if let Some(project) = old.config.labels.get(COMPOSE_PROJECT)
            && old.tags.is_empty()
            && !builder
                .record(project, Location::Host)
                .await?
                .revisions
                .iter()
                .flat_map(Revision::images)
                .any(|id| id == old.id)
        {
            builder.remove_image(&old.id, false).await?;
        }
        Ok::<_, Error>(())
    };
    // There may be none, or a container may use it.
    let _ = removal.await;
    Ok(())
}

async fn copy(from: &Client, to: &Client, id: &str) -> Result<()> {
    if to.inspect_image(id).await.is_ok() {
        return Ok(());
    }
    let load = async |tar| {
        to.load_images(tar)
            .await?
            .try_collect::<Vec<_>>()
            .await
            .map(drop)
    };
    let partial = async {
        let mut present = to.image_blobs().await?;
        present.digests.truncate(MAX_LISTED_BLOBS);
        load(from.save_image_without(id, present).await?).await
    };
    match partial.await {
        // A blob was removed in the meantime.
        Err(error) if error.kind() == Kind::NotFound => {
            load(from.save_images(&[id.to_owned()]).await?).await
        }
        copied => copied,
    }
}
