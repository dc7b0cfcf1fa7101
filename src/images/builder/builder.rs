//! Runs one build: opens the contexts, reads the Dockerfile, resolves the sources, plans, executes, and
//! writes the image.
//!
//! However the build ends, including by a client disconnect, its worker threads are cancelled, and its work
//! directory is removed when the last of them exits.

pub(crate) mod finish;
pub(crate) mod platform_events;

use std::collections::HashMap;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use orc_archive::compression::Compression;
use orc_archive::pipe::blocking;
use orc_base::{Error, Result, Time};
use orc_host::image::build::{BuildEvent, BuildSpec, BuildStep};
use orc_host::image::build_session::BuildResult;
use orc_image::image::Image;
use orc_image::images::Images;
use orc_image::store::Store;
use orc_image::store::index::StoredIndex;
use orc_image::transfer::flight::Flights;
use orc_notation::digest::Digest;
use orc_registry::client::http::HttpClient;
use orc_registry::oci::emulation;
use orc_registry::oci::manifest::Descriptor;
use orc_registry::oci::platform::Platform;

use crate::builder::platform_events::PlatformEvents;
use crate::cache::blobs::{Blobs, PackSettings};
use crate::cache::remote::{self, CacheLocation, CacheSpec, Export, RemoteCache};
use crate::copy::fingerprint::Fingerprints;
use crate::executor::cancel::{CancelOnDrop, CancelToken};
use crate::executor::shared::BuildState;
use crate::executor::{self, Outcome};
use crate::request::{Events, Request};
use crate::rootfs::work_dir::WorkDirs;
use crate::runner::StepRunner;
use crate::source::contexts::ContextArchive;
use crate::source::input::{self, Input};
use crate::source::resolve;
use orc_dockerfile::graph::{CopyFrom, Network, Op, Plan};
use orc_dockerfile::plan::options::PlanOptions;
use orc_dockerfile::plan::planner;
use orc_dockerfile::syntax::ignore::Ignore;

/// State shared by all builds of one image store.
#[derive(Debug, Clone)]
pub struct Builder {
    work_dirs: WorkDirs,
    /// Cache of file content digests.
    fingerprints: Fingerprints,
    /// One lock per cache key, so that concurrent builds execute a step only once.
    key_locks: Arc<Flights<Digest>>,
}

impl Builder {
    /// Keeps work directories under `directory`, the directory of an open [`Images`], and removes those left
    /// by a crash.
    pub fn open(directory: &std::path::Path) -> Result<Self> {
        Ok(Self {
            work_dirs: WorkDirs::open(&directory.join("builds"))?,
            fingerprints: Fingerprints::default(),
            key_locks: Arc::default(),
        })
    }

    /// Builds an image into `images`. `archive` is the context of [`ContextSource::Archive`]. A check
    /// and a cache-only build return no image. Dropping the future cancels the build and cleans up after
    /// its steps.
    ///
    /// [`ContextSource::Archive`]: orc_host::image::build::ContextSource::Archive
    pub async fn build(
        &self,
        images: &Images,
        request: Request,
        mut archive: Option<ContextArchive>,
        runner: Arc<dyn StepRunner>,
        events: Arc<dyn Events>,
    ) -> Result<Option<Image>> {
        let (http, store) = (images.http(), images.store());
        let ingest = store.begin_ingest();
        let cancel = CancelToken::default();
        let _cancel_guard = CancelOnDrop(cancel.clone());
        let cache_to = request
            .spec
            .cache_to
            .iter()
            .map(|text| CacheSpec::parse(text));
        let cache_to: Vec<CacheSpec> = cache_to.collect::<Result<_>>()?;
        let inline = cache_to
            .iter()
            .any(|spec| spec.location == CacheLocation::Inline);
        let work_dir = Arc::new(self.work_dirs.create()?);
        let mut targets: Vec<_> = request.platforms.iter().cloned().map(Some).collect();
        if targets.is_empty() {
            targets.push(None);
        }
        let platform_events = Arc::new(PlatformEvents::new(events.clone()));
        let (mut cached_input, mut results) = (None, Vec::new());
        for target in targets {
            let events: Arc<dyn Events> = match &target {
                Some(platform) if request.platforms.len() > 1 => {
                    platform_events.begin(platform);
                    platform_events.clone()
                }
                _ => events.clone(),
            };
            let mut remote_caches = Vec::new();
            for text in &request.spec.cache_from {
                remote_caches.extend(open_cache(http, store, text, &request.spec, &*events).await?);
            }
            let shared = Arc::new(BuildState {
                empty_dir: work_dir.create_subdir("empty")?,
                work_dir: work_dir.clone(),
                runner: runner.clone(),
                events,
                fingerprints: self.fingerprints.clone(),
                key_locks: self.key_locks.clone(),
                cancel: cancel.clone(),
                blobs: Blobs::default(),
                pack_settings: pack_settings(&request.spec)?,
                requested_platform: target,
                platform: OnceLock::new(),
                step_offset: OnceLock::new(),
                dockerfile_name: OnceLock::new(),
                http: http.clone(),
                remote_caches,
                request: request.clone(),
                step_permits: Semaphore::new(cpu_count()),
                views: Mutex::new(HashMap::new()),
                mount_paths: Mutex::new(HashMap::new()),
                used_caches: Mutex::default(),
                ingest: ingest.clone(),
            });
            let input = match cached_input.take() {
                Some(input) => input,
                None => input::read(&shared, archive.take()).await?,
            };
            results.extend(build_platform(shared, &input, inline).await?);
            cached_input = Some(input);
        }
        let image = publish(&results, &cache_to).await?;
        // Successful steps are referenced by the image or the build cache; the rest is garbage-collected.
        if !request.spec.cache_only {
            ingest.mark_finished();
        }
        Ok(image)
    }
}

struct PlatformResult {
    shared: Arc<BuildState>,
    plan: Arc<Plan>,
    outcomes: Vec<Outcome>,
    manifest: Descriptor,
}

fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(2, |cores| cores.get())
}

fn pack_settings(options: &BuildSpec) -> Result<PackSettings> {
    let compression = match options.compression.as_deref() {
        None | Some("gzip") => Compression::Gzip,
        Some("zstd") => Compression::Zstd,
        Some("uncompressed") => Compression::None,
        Some(other) => {
            return Err(Error::invalid(format!(
                "invalid layer compression `{other}`: expected gzip, zstd or uncompressed"
            )));
        }
    };
    let epoch = options.args.get("SOURCE_DATE_EPOCH");
    let epoch = epoch.filter(|text| !text.is_empty()).map(|text| {
        let seconds: Option<i64> = text.parse().ok();
        let seconds = seconds.filter(|seconds| *seconds >= 0);
        seconds.map(Time::from_secs).ok_or_else(|| {
            Error::invalid(format!(
                "invalid SOURCE_DATE_EPOCH `{text}`: expected a Unix timestamp in seconds"
            ))
        })
    });
    Ok(PackSettings {
        compression,
        clamp: epoch.transpose()?,
    })
}

/// An unreadable cache is only a warning, but an invalid cache option is an error.
async fn open_cache(
    http: &Arc<HttpClient>,
    store: &Store,
    text: &str,
    options: &BuildSpec,
    events: &dyn Events,
) -> Result<Option<RemoteCache>> {
    let spec = CacheSpec::parse(text)?;
    match RemoteCache::open(http, store, &spec, &options.credentials).await {
        Ok(cache) => Ok(Some(cache)),
        Err(error) => {
            let message = format!("skipping cache import from `{text}`: {error}");
            events.report(BuildEvent::Warning(message));
            Ok(None)
        }
    }
}

/// Returns `None` for a check-only build.
async fn build_platform(
    shared: Arc<BuildState>,
    input: &Input,
    inline: bool,
) -> Result<Option<PlatformResult>> {
    let dockerfile = &input.dockerfile;
    let _ = shared.dockerfile_name.set(dockerfile.source.name.clone());
    let plan_options = plan_options(&shared, &input.ignore)?;
    let resolved =
        resolve::resolve_all(&shared, dockerfile, &plan_options, input.context.clone()).await?;
    let plan = planner::plan(dockerfile, &plan_options, &resolved.bases)?;
    for warning in &plan.warnings {
        shared.events.report(BuildEvent::Warning(warning.clone()));
    }
    if shared.request.spec.check {
        return Ok(None);
    }
    check_emulation(&plan)?;
    if shared.request.spec.denies_downloads && has_download(&plan) {
        return Err(Error::denied(
            "`ADD` of a URL uses the host's network and SSH keys: grant that with `--allow build.downloads`, or download in a `RUN` step",
        ));
    }
    report_plan(&shared, &plan, resolved.steps);
    let (plan, sources) = (Arc::new(plan), Arc::new(resolved.sources));
    let outcomes = executor::execute(&shared, &plan, &sources).await?;
    let manifest = finish::write_manifest(&shared, &plan, &outcomes, inline).await?;
    Ok(Some(PlatformResult {
        shared,
        plan,
        outcomes,
        manifest,
    }))
}

/// Hands the results of all platforms to the image store, the cache exports and the session.
async fn publish(results: &[PlatformResult], cache_to: &[CacheSpec]) -> Result<Option<Image>> {
    let Some(first) = results.first() else {
        return Ok(None);
    };
    let shared = first.shared.clone();
    let manifests: Vec<_> = results
        .iter()
        .map(|result| result.manifest.clone())
        .collect();
    let (index, image) = blocking(move || {
        let write = || StoredIndex::write(shared.store().content(), &manifests);
        let index = (manifests.len() > 1).then(write).transpose()?;
        let commit = || finish::commit(&shared, &manifests, index.as_ref());
        let image = (!shared.request.spec.cache_only).then(commit).transpose()?;
        Ok((index, image))
    })
    .await?;
    for spec in cache_to {
        export_cache(first, results, spec).await?;
    }
    if let Some(session) = &first.shared.request.session {
        let mut roots = Vec::new();
        for result in results {
            let view = result
                .shared
                .view(&finish::result_layers(&result.plan, &result.outcomes)?)?;
            let platform = result
                .shared
                .requested_platform
                .as_ref()
                .unwrap_or(&result.plan.platform);
            let root = view.root().as_fd().try_clone_to_owned()?;
            roots.push((platform.to_string(), root));
        }
        let index_descriptor = index.as_ref().map(|index| &index.descriptor);
        session.deliver(BuildResult {
            digest: index_descriptor
                .unwrap_or(&first.manifest)
                .digest
                .to_string(),
            roots,
            guard: Box::new((first.shared.work_dir.clone(), first.shared.ingest.clone())),
        });
    }
    Ok(image)
}

fn plan_options(shared: &BuildState, ignore: &Ignore) -> Result<PlanOptions> {
    let options = &shared.request.spec;
    let allows = |entitlement: &str| options.allow.iter().any(|allowed| allowed == entitlement);
    let network = match options.network.as_deref() {
        Some("none") => Network::None,
        Some("host") => Network::Host,
        // The runner resolves the network name.
        _ => Network::Default,
    };
    for entitlement in &options.allow {
        if !["network.host", "security.insecure"].contains(&entitlement.as_str()) {
            return Err(Error::invalid(format!(
                "invalid entitlement `{entitlement}`: expected network.host or security.insecure"
            )));
        }
    }
    Ok(PlanOptions {
        target: options.target.clone(),
        args: options.args.clone(),
        labels: options.labels.clone(),
        platform: shared.requested_platform.clone(),
        contexts: options.contexts.keys().cloned().collect(),
        network,
        allow_host_network: allows("network.host") || network == Network::Host,
        allow_insecure: allows("security.insecure"),
        ignore: ignore.clone(),
        all_stages: options.check,
        ..PlanOptions::new(Platform::host())
    })
}

fn has_download(plan: &Plan) -> bool {
    let is_url = |from: &CopyFrom| matches!(from, CopyFrom::Url { .. } | CopyFrom::Git { .. });
    plan.steps
        .iter()
        .any(|step| matches!(&step.op, Op::Copy(copy) if copy.from.iter().any(is_url)))
}

/// Fails if a `RUN` step needs an emulator that is not registered (binfmt_misc, proc(5)). Checked per step,
/// because a cross-compiling stage runs on the host platform while the image targets another.
fn check_emulation(plan: &Plan) -> Result<()> {
    let foreign = plan.steps.iter().find_map(|step| match &step.op {
        Op::Run(run) if !emulation::can_execute(&run.platform) => Some(&run.platform),
        _ => None,
    });
    let Some(platform) = foreign else {
        return Ok(());
    };
    Err(Error::unsupported(format!(
        "cannot run {platform} binaries on this {} host: register a binfmt_misc emulator (for example, install qemu-user-static), or build without RUN",
        Platform::host()
    )))
}

/// Reports the planned steps, numbered after the pulls that were needed to make the plan.
fn report_plan(shared: &BuildState, plan: &Plan, pull_steps: Vec<BuildStep>) {
    let _ = shared.step_offset.set(pull_steps.len());
    let _ = shared.platform.set(plan.platform.clone());
    let mut steps = pull_steps;
    steps.extend(plan.steps.iter().map(|step| BuildStep {
        stage: step.stage.clone(),
        position: step.position,
        text: step.text.clone(),
        line: step.line,
    }));
    shared.events.report(BuildEvent::Planned(steps));
}

/// Exports the build cache to one `--cache-to` destination.
async fn export_cache(
    first: &PlatformResult,
    results: &[PlatformResult],
    spec: &CacheSpec,
) -> Result<()> {
    if spec.location == CacheLocation::Inline {
        return Ok(());
    }
    let mut records = Vec::new();
    let mut layers: Vec<(Digest, _)> = Vec::new();
    for result in results {
        let platform_records =
            finish::cache_records(&result.plan, &result.outcomes, spec.all_stages);
        let snapshots = finish::chains_by_layer(&result.outcomes);
        for layer in platform_records
            .iter()
            .filter_map(|record| record.layer.as_ref())
        {
            if layers.iter().any(|(known, _)| known == layer) {
                continue;
            }
            if layers.len() == remote::MAX_LAYERS {
                break;
            }
            let Some(snapshot) = snapshots.get(layer) else {
                continue;
            };
            layers.push((
                layer.clone(),
                finish::layer_blob(&result.shared, snapshot, layer).await?,
            ));
        }
        records.extend(platform_records);
    }
    let PlatformResult { shared, plan, .. } = first;
    let is_exported = |result: &remote::ExportedRecord| {
        let layer = result.layer.as_ref();
        layer.is_none_or(|layer| layers.iter().any(|(known, _)| known == layer))
    };
    let export = Export {
        records: records.into_iter().filter(is_exported).collect(),
        layers: layers.clone(),
        platform: plan.platform.clone(),
    };
    let upload = export.send(
        &shared.http,
        shared.store(),
        &spec.location,
        &shared.request.spec.credentials,
    );
    upload.await
}
