//! Image operations of the host API: calls into the image store, with events and progress streams.

use std::sync::Arc;

use futures_util::{TryStreamExt, stream};
use orc_base::{Error, Result};
use orc_dockerfile::syntax::apply::apply_changes;
use orc_host::container::Mount;
use orc_host::event::Subject;
use orc_host::image::{
    self as host, Credentials, ImageConfig, ImportSource, ImportTar, Progress, Removal,
};
use orc_host::progress::ProgressSink;
use orc_host::stream::{Bytes, Stream};
use orc_image::archive::import::ImportOptions;
use orc_image::image::Image;
use orc_image::transfer::pull::PullOptions;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

use crate::core::{Core, blocking};
use orc_archive::pipe::tar_stream;

/// The number of progress messages buffered for the client. Further ones are dropped.
const PROGRESS_BUFFER: usize = 256;

pub(crate) fn pull(
    core: &Arc<Core>,
    reference: &str,
    platform: Option<&str>,
    credentials: Option<Credentials>,
) -> Result<Stream<Progress>> {
    let reference = Reference::parse(reference)?;
    let options = PullOptions {
        platform: platform
            .filter(|text| !text.is_empty())
            .map(str::parse)
            .transpose()?,
        credentials,
    };
    let (core, images) = (core.clone(), core.request_images());
    Ok(stream_progress(move |progress| async move {
        images.pull(&reference, &options, progress.as_ref()).await?;
        let name = reference.familiar();
        if let Err(error) = core.pull_times.record(&name, core.now()) {
            tracing::warn!(
                "{}",
                error.within(format!("record the pull time of {name}"))
            );
        }
        emit(&core, "pull", &name, &reference.familiar_name());
        Ok(Vec::new())
    }))
}

pub(crate) fn push(
    core: &Arc<Core>,
    reference: &str,
    credentials: Option<Credentials>,
) -> Result<Stream<Progress>> {
    let reference = Reference::parse(reference)?;
    let (core, images) = (core.clone(), core.request_images());
    Ok(stream_progress(move |progress| async move {
        let pushed = images
            .push(&reference, credentials, progress.as_ref())
            .await?;
        emit(
            &core,
            "push",
            &reference.familiar(),
            &reference.familiar_name(),
        );
        let tag = reference.version().to_owned();
        Ok(vec![Progress::message(format!(
            "{tag}: digest: {} size: {}",
            pushed.digest, pushed.size_bytes
        ))])
    }))
}

/// Creates an image from a root file system archive.
pub(crate) fn import(core: &Arc<Core>, source: ImportSource) -> Result<Stream<Progress>> {
    let reference = source
        .reference
        .as_deref()
        .filter(|text| !text.is_empty())
        .map(Reference::parse)
        .transpose()?;
    let platform = source.platform.as_deref().map(str::parse).transpose()?;
    let (core, images) = (core.clone(), core.request_images());
    Ok(stream_progress(move |progress| async move {
        let mut options = ImportOptions {
            reference,
            platform,
            config: ImageConfig::default(),
            message: source.message,
        };
        apply_changes(&mut options.config, &source.changes)?;
        let image = match source.tar {
            ImportTar::Sent(tar) => core.images.import(reader(tar), options).await?,
            ImportTar::Remote(url) => images.import_url(&url, options, progress.as_ref()).await?,
        };
        let id = image.id.as_str();
        if let Some(reference) = image.references.first() {
            emit(&core, "tag", id, &reference.familiar());
        }
        emit(&core, "import", id, id);
        Ok(vec![image_id_line(&image)])
    }))
}

/// Loads the images of an archive.
pub(crate) fn load(core: &Arc<Core>, tar: Stream<Bytes>) -> Stream<Progress> {
    let core = core.clone();
    stream_progress(move |progress| async move {
        let loaded = core.images.load(reader(tar), progress.as_ref()).await?;
        let mut lines = Vec::new();
        for item in loaded {
            let id = item.image.id;
            let name = item.reference.as_ref().map(Reference::familiar);
            emit(&core, "load", id.as_str(), id.as_str());
            let text = match name {
                Some(name) => format!("Loaded image: {name}"),
                None => format!("Loaded image ID: {id}"),
            };
            lines.push(Progress {
                image: Some(id.to_string()),
                ..Progress::message(text)
            });
        }
        Ok(lines)
    })
}

/// Streams the images as one archive.
pub(crate) async fn save(
    core: &Arc<Core>,
    names: &[String],
    omitted: &[orc_notation::digest::Digest],
) -> Result<Stream<Bytes>> {
    // Validate before the first byte is sent, while an error can still set the HTTP status.
    let archive = core.images.prepare_save(names).await?.without(omitted);
    for image in names.iter().filter_map(|name| core.images.find(name).ok()) {
        emit(core, "save", image.id.as_str(), image.id.as_str());
    }
    Ok(tar_stream(|out| archive.write(out)))
}

/// Adds a tag to an image.
pub(crate) async fn tag(core: &Arc<Core>, name: &str, reference: &str) -> Result<()> {
    let reference = Reference::parse(reference)?;
    if reference.familiar_name() == "sha256" {
        return Err(Error::invalid(
            "the name `sha256` would be mistaken for an image ID: choose another",
        ));
    }
    let (inner, name) = (core.clone(), name.to_owned());
    let tagged = blocking(move || {
        inner.images.tag(&name, &reference)?;
        Ok((inner.images.find(&name)?.id, reference.familiar()))
    })
    .await?;
    emit(core, "tag", tagged.0.as_str(), &tagged.1);
    Ok(())
}

/// Removes a reference, and the image if that was its last one.
pub(crate) async fn remove(core: &Arc<Core>, name: &str, force: bool) -> Result<Vec<Removal>> {
    let (inner, name) = (core.clone(), name.to_owned());
    let (id, is_by_id, removed) = blocking(move || {
        // An image with a damaged config cannot be found, but must be removable.
        let id = inner.images.find(&name).map(|image| image.id).ok();
        if let Some(id) = &id {
            check_not_running(&inner, &name, id)?;
        }
        let in_use = |id: &Digest| container_using_image(&inner, id.as_str());
        let removed = inner.images.remove(&name, force, &in_use)?;
        let is_by_id = id.as_ref().is_none_or(|id| is_id_prefix(&name, id));
        Ok((id.map_or(name, |id| id.to_string()), is_by_id, removed))
    })
    .await?;
    // The digests that go with a tag have no events of their own.
    let untagged = removed
        .iter()
        .filter(|removal| matches!(removal, Removal::Untagged(_)));
    for _ in untagged.take(if is_by_id { usize::MAX } else { 1 }) {
        emit(core, "untag", &id, &id);
    }
    if removed.contains(&Removal::Deleted(id.clone())) {
        emit(core, "delete", &id, &id);
    }
    Ok(removed)
}

fn is_id_prefix(name: &str, id: &Digest) -> bool {
    id.hex().starts_with(name.trim_start_matches("sha256:"))
}

/// Removal by ID cannot be forced while a container runs the image, so `rmi -f $(images -q)` keeps its tags.
fn check_not_running(core: &Core, name: &str, id: &Digest) -> Result<()> {
    if !is_id_prefix(name, id) {
        return Ok(());
    }
    let mut containers = core.containers.all().into_iter();
    match containers.find(|container| {
        container.phase().is_running() && container.record().image_id == id.as_str()
    }) {
        None => Ok(()),
        Some(container) => Err(Error::conflict(format!(
            "conflict: unable to delete {} (cannot be forced) - image is being used by running container {}",
            id.short(),
            container.record().name
        ))),
    }
}

/// The name of a container that runs or mounts the image.
pub(crate) fn container_using_image(core: &Core, image: &str) -> Option<String> {
    let records = core
        .containers
        .all()
        .into_iter()
        .map(|container| container.record());
    records
        .chain(core.debug_sessions.records())
        .find_map(|record| {
            let is_mounted = record
                .mounts
                .iter()
                .any(|mount| matches!(mount, Mount::Image { image: used, .. } if used == image));
            (record.image_id == image || is_mounted).then(|| record.name.to_string())
        })
}

pub(crate) async fn list(core: &Arc<Core>) -> Result<Vec<host::Image>> {
    let core = core.clone();
    blocking(move || {
        let images = core.images.list()?.into_iter();
        Ok(images.map(|image| to_api_image(&core, image)).collect())
    })
    .await
}

pub(crate) async fn inspect(core: &Arc<Core>, name: &str) -> Result<host::Image> {
    let (core, name) = (core.clone(), name.to_owned());
    blocking(move || {
        core.images
            .find(&name)
            .map(|image| to_api_image(&core, image))
    })
    .await
}

fn to_api_image(core: &Core, image: Image) -> host::Image {
    let tags: Vec<String> = image
        .references
        .iter()
        .filter(|reference| reference.digest().is_none())
        .map(Reference::familiar)
        .collect();
    host::Image {
        id: image.id.to_string(),
        pulled: core.pull_times.last_pull(&tags),
        tags,
        digests: image.repo_digests,
        created: image.created,
        size_bytes: image.size_bytes,
        architecture: image.architecture,
        variant: image.variant,
        os: image.os,
        config: image.config,
        layers: image.layers.iter().map(Digest::to_string).collect(),
        layer_sizes: image.layer_sizes,
        author: image.author,
        history: image.history,
    }
}

pub(crate) fn reader(tar: Stream<Bytes>) -> impl tokio::io::AsyncRead + Send + Unpin {
    StreamReader::new(tar.map_err(|error| std::io::Error::other(error.to_string())))
}

fn image_id_line(image: &Image) -> Progress {
    Progress {
        image: Some(image.id.to_string()),
        ..Progress::message(image.id.to_string())
    }
}

pub(crate) fn emit(core: &Core, action: &str, id: &str, name: &str) {
    let labels = core.images.find(id).map(|image| image.config.labels);
    let mut attributes = labels.unwrap_or_default();
    attributes.insert("name".into(), name.into());
    core.events.emit(Subject::Image, action, id, attributes);
}

/// Forwards progress to the client. Messages are only informational, so they are dropped if the buffer is
/// full.
struct ProgressSender(mpsc::Sender<Result<Progress>>);

impl ProgressSink for ProgressSender {
    fn report(&self, event: Progress) {
        let _ = self.0.try_send(Ok(event));
    }
}

/// Runs `work` and streams its progress, followed by its final lines or its error. Dropping the stream
/// cancels the work.
fn stream_progress<W>(
    work: impl FnOnce(Arc<ProgressSender>) -> W + Send + 'static,
) -> Stream<Progress>
where
    W: Future<Output = Result<Vec<Progress>>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(PROGRESS_BUFFER);
    tokio::spawn(async move {
        let work = work(Arc::new(ProgressSender(sender.clone())));
        let result = tokio::select! {
            result = work => result,
            () = sender.closed() => return,
        };
        let result = match result {
            Ok(result) => result.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        };
        for line in result {
            if sender.send(line).await.is_err() {
                return;
            }
        }
    });
    Box::pin(stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|line| (line, receiver))
    }))
}
