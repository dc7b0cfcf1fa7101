//! Resolves the base images and named contexts of a plan.
//!
//! Planning is repeated until it needs no new source, because a base image may have `ONBUILD` triggers.
//! Missing images are pulled concurrently, as by `orc pull`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;

use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Kind, Result};
use orc_host::image::Progress;
use orc_host::image::build::{BuildEvent, BuildStep, StepState};
use orc_host::progress::ProgressSink;
use orc_image::transfer::pull::{self, PullOptions};
use orc_image::unpack::unpacker;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::{self, Descriptor, MAX_DOCUMENT_BYTES, Manifest};
use orc_registry::oci::platform::Platform;

use crate::executor::Sources;
use crate::executor::shared::BuildState;
use crate::executor::step_copy::Tree;
use crate::rootfs::layer_chain::LayerChain;
use crate::source::contexts::{self, OpenedContext};
use crate::source::layout::Layout;
use crate::source::session;
use crate::source::view::View;
use orc_dockerfile::graph::{Bases, Source};
use orc_dockerfile::plan::options::PlanOptions;
use orc_dockerfile::plan::planner;
use orc_dockerfile::syntax::ast::Dockerfile;
use orc_dockerfile::syntax::ignore::Ignore;

pub(crate) struct ResolvedSources {
    pub(crate) sources: Sources,
    /// The configs of the base images.
    pub(crate) bases: Bases,
    /// The progress steps reported for pulls.
    pub(crate) steps: Vec<BuildStep>,
}

/// Resolves every source that the plan needs. `main` is the main context.
pub(crate) async fn resolve_all(
    shared: &Arc<BuildState>,
    dockerfile: &Dockerfile,
    plan: &PlanOptions,
    main: Arc<View>,
) -> Result<ResolvedSources> {
    let mut all = ResolvedSources {
        sources: BTreeMap::from([(Source::Context(None), Tree::Context(main))]),
        bases: Bases::new(),
        steps: Vec::new(),
    };
    let mut requested = BTreeSet::from([Source::Context(None)]);
    loop {
        let required = planner::required_sources(dockerfile, plan, &all.bases)?;
        let new = required
            .into_iter()
            .filter(|(source, _)| requested.insert(source.clone()));
        let new: Vec<_> = new.collect();
        if new.is_empty() {
            return Ok(all);
        }
        let mut jobs = Vec::new();
        for (source, need) in new {
            let location = format!("{}:{}", dockerfile.source.name, need.line);
            let step = all.steps.len();
            if let Some(text) = pull_step_text(shared, &source) {
                all.steps.push(BuildStep {
                    stage: String::new(),
                    position: None,
                    text,
                    line: need.line,
                });
            }
            let pull_step = (all.steps.len() > step).then_some(step);
            jobs.push(async move {
                let resolved = resolve(shared, &source, pull_step).await;
                if let (Some(step), Err(error)) = (pull_step, &resolved) {
                    let failed = StepState::Failed {
                        reason: error.to_string(),
                        exit_code: None,
                        command: Vec::new(),
                    };
                    shared.report_state(step, failed);
                }
                resolved
                    .map(|resolved| (source, resolved))
                    .context(|| location)
            });
        }
        if !all.steps.is_empty() {
            shared.events.report(BuildEvent::Planned(all.steps.clone()));
        }
        for (source, (tree, config)) in try_join_all(jobs).await? {
            if let Some(config) = config {
                all.bases.insert(source.clone(), config);
            }
            all.sources.insert(source, tree);
        }
    }
}

type Resolved = (Tree, Option<ConfigFile>);

/// Returns the text of a progress step if `source` has to be pulled.
fn pull_step_text(shared: &BuildState, source: &Source) -> Option<String> {
    let Source::Image {
        reference,
        platform,
    } = source
    else {
        return None;
    };
    let parsed = Reference::parse(reference).ok()?;
    let is_local =
        !shared.request.spec.pull && find_local(shared, &parsed, Some(platform)).is_some();
    (!is_local).then(|| format!("pull {reference}"))
}

async fn resolve(
    shared: &Arc<BuildState>,
    source: &Source,
    step: Option<usize>,
) -> Result<Resolved> {
    match source {
        Source::Image {
            reference,
            platform,
        } => resolve_image(shared, reference, platform, step).await,
        Source::Context(None) => Err(Error::internal(
            "the main build context is already resolved",
        )),
        Source::Context(Some(name)) => {
            let context = shared.request.spec.contexts.get(name);
            let context = context
                .ok_or_else(|| Error::not_found(format!("build context `{name}` not found")))?;
            let opened = contexts::open(shared, context, None).await;
            let platform = shared
                .requested_platform
                .clone()
                .unwrap_or_else(Platform::host);
            match opened.context(|| format!("build context `{name}`"))? {
                OpenedContext::Image(name) => match Digest::parse(&name) {
                    Ok(digest) => resolve_build_result(shared, digest, &platform),
                    Err(_) => resolve_image(shared, &name, &platform, step).await,
                },
                OpenedContext::Layout { path, version } => {
                    let imported = import_layout(shared, &path, &version, &platform).await;
                    imported.context(|| format!("build context `{name}`"))
                }
                OpenedContext::Directory(root) => {
                    let ignore = contexts::read_ignore_file(&root, &[".dockerignore".into()])?;
                    let ignore = ignore.filter(|_| contexts::is_client_directory(context));
                    let ignore = ignore.map(|text| Ignore::parse(&text)).transpose()?;
                    if let Some(ignore) = &ignore {
                        session::remove_excluded(shared, context, ignore, false).await?;
                    }
                    let view = Arc::new(View::for_context(root, ignore));
                    Ok((Tree::Context(view), None))
                }
                OpenedContext::Dockerfile(_) => Err(Error::invalid(format!(
                    "build context `{name}` is a single file: expected an archive, a Git repository or a directory"
                ))),
            }
        }
    }
}

/// Uses the local image unless it is missing or `--pull` is set.
async fn resolve_image(
    shared: &Arc<BuildState>,
    name: &str,
    platform: &Platform,
    step: Option<usize>,
) -> Result<Resolved> {
    let reference = Reference::parse(name)?;
    if !shared.request.spec.pull
        && let Some(resolved) = find_local(shared, &reference, Some(platform))
    {
        return Ok(resolved);
    }
    let pull = PullOptions {
        platform: Some(platform.clone()),
        credentials: shared.request.credentials(reference.registry()).await,
    };
    let report_state = |report_state| {
        if let Some(step) = step {
            shared.report_state(step, report_state);
        }
    };
    report_state(StepState::Running);
    let progress = PullProgress { shared, step };
    // A tag points to one platform, and must not move with each platform of the build.
    if shared.request.platforms.len() > 1 && *platform != Platform::host() {
        let pulled = pull::pull_layers(&shared.http, &shared.ingest, &reference, &pull, &progress);
        let image = pulled.await?;
        report_state(StepState::Done);
        return Ok(register_image(shared, &image.manifest, image.config));
    }
    let pulled = pull::pull(&shared.http, shared.store(), &reference, &pull, &progress).await;
    pulled?;
    report_state(StepState::Done);
    // The planner warns if the registry has only an image for another platform.
    find_local(shared, &reference, None)
        .ok_or_else(|| Error::conflict(format!("image {name} was removed during the build")))
}

/// Resolves the result of another build that its session still holds, by the digest of its manifest or index.
fn resolve_build_result(
    shared: &BuildState,
    digest: Digest,
    platform: &Platform,
) -> Result<Resolved> {
    let content = shared.store().content();
    let read = |digest: &Digest| content.read(digest, MAX_DOCUMENT_BYTES);
    let (_, manifest) = manifest::resolve(&Descriptor::new("", digest, 0), platform, read)?;
    let config = content.config(&manifest.config.digest)?;
    Ok(register_image(shared, &manifest, config))
}

struct PullProgress<'a> {
    shared: &'a BuildState,
    step: Option<usize>,
}

impl ProgressSink for PullProgress<'_> {
    fn report(&self, event: Progress) {
        let (Some(step), Some(layer), Some((current, total))) =
            (self.step, event.layer, event.bytes)
        else {
            return;
        };
        self.shared.events.report(BuildEvent::Progress {
            step,
            item: format!("{} {layer}", event.status.to_lowercase()),
            current,
            total: Some(total),
        });
    }
}

/// Returns the local image if it exists and matches `platform`.
fn find_local(
    shared: &BuildState,
    reference: &Reference,
    platform: Option<&Platform>,
) -> Option<Resolved> {
    let store = shared.store();
    let (image, manifest_digest) = match store.find_manifest(&reference.to_string()) {
        Ok(found) => found,
        Err(error) if error.kind() == Kind::NotFound => return None,
        Err(error) => {
            tracing::warn!(%error, "cannot read image");
            return None;
        }
    };
    let image_platform = Platform::new(&image.os, &image.architecture, &image.variant);
    if !image_platform.architecture.is_empty()
        && platform.is_some_and(|platform| !platform.accepts(&image_platform))
    {
        return None;
    }
    let manifest = store.content().manifest(&manifest_digest).ok()?;
    let config = store.content().config(&image.id).ok()?;
    Some(register_image(shared, &manifest, config))
}

fn register_image(shared: &BuildState, manifest: &Manifest, config: ConfigFile) -> Resolved {
    for (diff_id, blob) in config.diff_ids.iter().zip(&manifest.layers) {
        shared.blobs.insert(diff_id, blob.clone());
    }
    let chain = LayerChain {
        layers: config.diff_ids.clone(),
    };
    (Tree::Layers(chain), Some(config))
}

/// Imports the layers of an image in an OCI layout, without adding the image to the store.
async fn import_layout(
    shared: &Arc<BuildState>,
    path: &std::path::Path,
    version: &str,
    platform: &Platform,
) -> Result<Resolved> {
    let (task_shared, path) = (shared.clone(), path.to_owned());
    let (version, platform) = (version.to_owned(), platform.clone());
    let (manifest, config) = blocking(move || {
        let layout = Layout::open(&path)?;
        let manifest = layout.manifest(&version, &platform)?;
        manifest::require_image(&manifest)?;
        let config = layout.config(&manifest)?;
        if config.diff_ids.len() != manifest.layers.len() {
            return Err(Error::invalid(
                "the manifest and the image config list different numbers of layers",
            ));
        }
        for blob in &manifest.layers {
            task_shared.cancel.check()?;
            layout.import_blob(task_shared.store().content(), blob)?;
        }
        Ok((manifest, config))
    })
    .await?;
    for (diff_id, blob) in config.diff_ids.iter().zip(&manifest.layers) {
        unpacker::unpack_blob(&shared.ingest, &blob.digest, diff_id, |_| ()).await?;
    }
    Ok(register_image(shared, &manifest, config))
}
