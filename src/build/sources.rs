//! The images and contexts that a plan starts from: found here, or brought here.
//!
//! Asks the plan again until it wants nothing new, for a base image may have triggers. What is not
//! here is pulled as `orc pull` would, side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;

use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Kind, Result};
use orc_host::image::Progress;
use orc_host::image_build::{BuildEvent, BuildStep, StepState};
use orc_host::progress::ProgressSink;
use orc_image::transfer::pull::{self, PullOptions};
use orc_image::unpack::unpacker;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::{self, Descriptor, MAX_DOCUMENT_BYTES, Manifest};
use orc_registry::oci::platform::Platform;
use orc_spec::digest::Digest;
use orc_spec::reference::Reference;

use crate::contexts::{self, Opened};
use crate::executor::Sources;
use crate::files::Files;
use crate::layout::Layout;
use crate::shared::Shared;
use crate::step_copy::Tree;
use crate::view::View;
use orc_dockerfile::graph::{Bases, Source};
use orc_dockerfile::plan::make;
use orc_dockerfile::plan::options::PlanOptions;
use orc_dockerfile::syntax::ast::Dockerfile;
use orc_dockerfile::syntax::ignore::Ignore;

/// What was found.
pub(crate) struct Found {
    /// The file systems.
    pub(crate) sources: Sources,
    /// The configs of the images among them.
    pub(crate) bases: Bases,
    /// The steps that bringing them here took, for people.
    pub(crate) steps: Vec<BuildStep>,
}

/// Finds all that the plan wants. `main` is the main context.
pub(crate) async fn find(
    shared: &Arc<Shared>,
    dockerfile: &Dockerfile,
    plan: &PlanOptions,
    main: Arc<View>,
) -> Result<Found> {
    let mut found = Found {
        sources: BTreeMap::from([(Source::Context(None), Tree::Context(main))]),
        bases: Bases::new(),
        steps: Vec::new(),
    };
    let mut asked = BTreeSet::from([Source::Context(None)]);
    loop {
        let wanted = make::wanted(dockerfile, plan, &found.bases)?;
        let new = wanted
            .into_iter()
            .filter(|(source, _)| asked.insert(source.clone()));
        let new: Vec<_> = new.collect();
        if new.is_empty() {
            return Ok(found);
        }
        let mut jobs = Vec::new();
        for (source, need) in new {
            let place = format!("{}:{}", dockerfile.source.name, need.line);
            let step = found.steps.len();
            if let Some(text) = missing(shared, &source) {
                found.steps.push(BuildStep {
                    stage: String::new(),
                    position: None,
                    text,
                    line: need.line,
                });
            }
            let own = (found.steps.len() > step).then_some(step);
            jobs.push(async move {
                let resolved = resolve(shared, &source, own).await;
                if let (Some(step), Err(error)) = (own, &resolved) {
                    let failed = StepState::Failed {
                        why: error.to_string(),
                        exit_code: None,
                        command: Vec::new(),
                    };
                    shared.state(step, failed);
                }
                resolved
                    .map(|resolved| (source, resolved))
                    .context(|| place)
            });
        }
        if !found.steps.is_empty() {
            shared
                .events
                .report(BuildEvent::Planned(found.steps.clone()));
        }
        for (source, (tree, config)) in try_join_all(jobs).await? {
            if let Some(config) = config {
                found.bases.insert(source.clone(), config);
            }
            found.sources.insert(source, tree);
        }
    }
}

type Resolved = (Tree, Option<ConfigFile>);

/// What has to be done to have a source, when that may take long.
fn missing(shared: &Shared, source: &Source) -> Option<String> {
    let Source::Image {
        reference,
        platform,
    } = source
    else {
        return None;
    };
    let parsed = Reference::parse(reference).ok()?;
    let here = !shared.request.spec.pull && here(shared, &parsed, platform).is_some();
    (!here).then(|| format!("pull {reference}"))
}

async fn resolve(shared: &Arc<Shared>, source: &Source, step: Option<usize>) -> Result<Resolved> {
    match source {
        Source::Image {
            reference,
            platform,
        } => image(shared, reference, platform, step).await,
        Source::Context(None) => Err(Error::internal(
            "the main build context is already resolved",
        )),
        Source::Context(Some(name)) => {
            let given = shared.request.spec.contexts.get(name);
            let given = given
                .ok_or_else(|| Error::not_found(format!("build context `{name}` not found")))?;
            let opened = contexts::open(shared, given, None).await;
            let platform = shared.target.clone().unwrap_or_else(Platform::host);
            match opened.context(|| format!("build context `{name}`"))? {
                Opened::Image(name) => match Digest::parse(&name) {
                    Ok(digest) => build_result(shared, digest, &platform),
                    Err(_) => image(shared, &name, &platform, step).await,
                },
                Opened::Layout { path, version } => {
                    let taken = layout(shared, &path, &version, &platform).await;
                    taken.context(|| format!("build context `{name}`"))
                }
                Opened::Directory(root) => {
                    let ignore = contexts::ignore_file(&root, &[".dockerignore".into()])?;
                    let ignore = ignore.map(|text| Ignore::parse(&text)).transpose()?;
                    let view = Arc::new(View::of_context(root, ignore));
                    Ok((Tree::Context(view), None))
                }
                Opened::Dockerfile(_) => Err(Error::invalid(format!(
                    "build context `{name}` is a single file: expected an archive, a Git repository or a directory"
                ))),
            }
        }
    }
}

/// An image by its name: the one that is here unless it is to be asked for anew.
async fn image(
    shared: &Arc<Shared>,
    name: &str,
    platform: &Platform,
    step: Option<usize>,
) -> Result<Resolved> {
    let reference = Reference::parse(name)?;
    if !shared.request.spec.pull
        && let Some(resolved) = here(shared, &reference, platform)
    {
        return Ok(resolved);
    }
    let pull = PullOptions {
        platform: Some(platform.clone()),
        credentials: shared.request.credentials(reference.registry()).await,
    };
    let state = |state| {
        if let Some(step) = step {
            shared.state(step, state);
        }
    };
    state(StepState::Running);
    let progress = Pulling { shared, step };
    // A tag names one platform, and must not change with each platform of the build.
    if shared.request.platforms.len() > 1 && *platform != Platform::host() {
        let pulled = pull::pull_layers(&shared.http, &shared.ingest, &reference, &pull, &progress);
        let image = pulled.await?;
        state(StepState::Done);
        return Ok(known(shared, &image.manifest, image.config));
    }
    let pulled = pull::pull(&shared.http, shared.store(), &reference, &pull, &progress).await;
    pulled?;
    state(StepState::Done);
    here(shared, &reference, platform)
        .ok_or_else(|| Error::conflict(format!("image {name} was removed during the build")))
}

/// The result of another build that its session still holds, by the digest of its manifest or index.
fn build_result(shared: &Shared, digest: Digest, platform: &Platform) -> Result<Resolved> {
    let content = shared.store().content();
    let read = |digest: &Digest| content.read(digest, MAX_DOCUMENT_BYTES);
    let (_, parts) = manifest::resolve(&Descriptor::new("", digest, 0), platform, read)?;
    let config = content.config(&parts.config.digest)?;
    Ok(known(shared, &parts, config))
}

struct Pulling<'a> {
    shared: &'a Shared,
    step: Option<usize>,
}

impl ProgressSink for Pulling<'_> {
    fn report(&self, event: Progress) {
        let (Some(step), Some(layer), Some((current, total))) =
            (self.step, event.layer, event.bytes)
        else {
            return;
        };
        self.shared.events.report(BuildEvent::Progress {
            step,
            what: format!("{} {layer}", event.status.to_lowercase()),
            current,
            total: Some(total),
        });
    }
}

/// The image of this name, if it is here and for the platform.
fn here(shared: &Shared, reference: &Reference, platform: &Platform) -> Option<Resolved> {
    let store = shared.store();
    let (image, manifest) = match store.find_manifest(&reference.to_string()) {
        Ok(found) => found,
        Err(error) if error.kind() == Kind::NotFound => return None,
        Err(error) => {
            tracing::warn!(%error, "cannot read image");
            return None;
        }
    };
    let own = Platform::new(&image.os, &image.architecture, &image.variant);
    if !own.architecture.is_empty() && !platform.accepts(&own) {
        return None;
    }
    let parts = store.content().manifest(&manifest).ok()?;
    let config = store.content().config(&image.id).ok()?;
    Some(known(shared, &parts, config))
}

fn known(shared: &Shared, parts: &Manifest, config: ConfigFile) -> Resolved {
    for (diff_id, blob) in config.diff_ids.iter().zip(&parts.layers) {
        shared.blobs.know(diff_id, blob.clone());
    }
    let files = Files {
        layers: config.diff_ids.clone(),
    };
    (Tree::Files(files), Some(config))
}

/// An image of a layout, whose layers are brought here and are nobody's afterwards.
async fn layout(
    shared: &Arc<Shared>,
    path: &std::path::Path,
    version: &str,
    platform: &Platform,
) -> Result<Resolved> {
    let (work, path) = (shared.clone(), path.to_owned());
    let (version, platform) = (version.to_owned(), platform.clone());
    let (parts, config) = blocking(move || {
        let layout = Layout::open(&path)?;
        let parts = layout.manifest(&version, &platform)?;
        manifest::require_image(&parts)?;
        let config = layout.config(&parts)?;
        if config.diff_ids.len() != parts.layers.len() {
            return Err(Error::invalid(
                "the manifest and the image config list different numbers of layers",
            ));
        }
        for blob in &parts.layers {
            work.stop.check()?;
            layout.take(work.store().content(), blob)?;
        }
        Ok((parts, config))
    })
    .await?;
    for (diff_id, blob) in config.diff_ids.iter().zip(&parts.layers) {
        unpacker::unpack_blob(&shared.ingest, &blob.digest, diff_id, |_| ()).await?;
    }
    Ok(known(shared, &parts, config))
}
