//! One build from its request to its image.
//!
//! ```text
//! request ─► contexts ─► Dockerfile ─► sources ─► plan ─► executor ─► image
//! ```
//!
//! Whatever ends it, also whoever asked going away: threads that still work for it stop, and its place
//! goes with the last of them.

use std::collections::HashMap;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::Semaphore;

use orc_archive::compression::Compression;
use orc_archive::pipe::blocking;
use orc_base::{Error, Result, Time};
use orc_host::build_session::BuildResult;
use orc_host::image_build::{BuildEvent, BuildSpec, BuildStep};
use orc_image::image::Image;
use orc_image::images::Images;
use orc_image::store::Store;
use orc_image::store::index::StoredIndex;
use orc_image::transfer::flight::Flights;
use orc_registry::client::http::Http;
use orc_registry::oci::emulation;
use orc_registry::oci::manifest::Descriptor;
use orc_registry::oci::platform::Platform;
use orc_spec::digest::Digest;

use crate::blobs::{Blobs, Packing};
use crate::contexts::ContextArchive;
use crate::executor::{self, Outcome};
use crate::fingerprint::Fingerprints;
use crate::finish;
use crate::input::{self, Input};
use crate::place::WorkDirs;
use crate::platform_events::PlatformEvents;
use crate::remote_cache::{self, CacheLocation as CachePlace, Export, RemoteCache, Spec};
use crate::request::{Events, Request};
use crate::runner::StepRunner;
use crate::shared::Shared;
use crate::sources;
use crate::stop::{Stop, StopOnDrop};
use orc_dockerfile::graph::{Network, Op, Plan};
use orc_dockerfile::plan::make;
use orc_dockerfile::plan::options::PlanOptions;
use orc_dockerfile::syntax::ignore::Ignore;

/// What all builds of a store share.
#[derive(Debug, Clone)]
pub struct Builder {
    /// Where they work.
    places: WorkDirs,
    /// What files contain.
    fingerprints: Fingerprints,
    /// Who works on what.
    flights: Arc<Flights<Digest>>,
}

impl Builder {
    /// Works below `directory`, that of an open [`Images`], and removes what a crash left there.
    pub fn open(directory: &std::path::Path) -> Result<Self> {
        Ok(Self {
            places: WorkDirs::open(&directory.join("builds"))?,
            fingerprints: Fingerprints::default(),
            flights: Arc::default(),
        })
    }

    /// Builds an image into `images`. `archive` is the context of [`ContextSource::Archive`]. A check
    /// and a cache-only build return no image. Dropping the future cancels the build and cleans up after
    /// its steps.
    ///
    /// [`ContextSource::Archive`]: orc_host::image_build::ContextSource::Archive
    pub async fn build(
        &self,
        images: &Images,
        request: Request,
        mut archive: Option<ContextArchive>,
        runner: Arc<dyn StepRunner>,
        events: Arc<dyn Events>,
    ) -> Result<Option<Image>> {
        let (http, store) = (images.http(), images.store());
        let ingest = store.begin();
        let stop = Stop::default();
        let _stop = StopOnDrop(stop.clone());
        let cache_to = request.spec.cache_to.iter().map(|text| Spec::parse(text));
        let cache_to: Vec<Spec> = cache_to.collect::<Result<_>>()?;
        let inline = cache_to.iter().any(|spec| spec.place == CachePlace::Inline);
        let place = Arc::new(self.places.create()?);
        let mut targets: Vec<_> = request.platforms.iter().cloned().map(Some).collect();
        if targets.is_empty() {
            targets.push(None);
        }
        let merged = Arc::new(PlatformEvents::new(events.clone()));
        let (mut read, mut built) = (None, Vec::new());
        for target in targets {
            let events: Arc<dyn Events> = match &target {
                Some(platform) if request.platforms.len() > 1 => {
                    merged.begin(platform);
                    merged.clone()
                }
                _ => events.clone(),
            };
            let mut remote = Vec::new();
            for text in &request.spec.cache_from {
                remote.extend(open_cache(http, store, text, &request.spec, &*events).await?);
            }
            let shared = Arc::new(Shared {
                empty: place.directory("empty")?,
                place: place.clone(),
                runner: runner.clone(),
                events,
                fingerprints: self.fingerprints.clone(),
                flights: self.flights.clone(),
                stop: stop.clone(),
                blobs: Blobs::default(),
                packing: packing(&request.spec)?,
                target,
                platform: OnceLock::new(),
                first: OnceLock::new(),
                dockerfile: OnceLock::new(),
                http: http.clone(),
                remote,
                request: request.clone(),
                lanes: Semaphore::new(cores()),
                views: Mutex::new(HashMap::new()),
                paths: Mutex::new(HashMap::new()),
                ingest: ingest.clone(),
            });
            let input = match read.take() {
                Some(input) => input,
                None => input::read(&shared, archive.take()).await?,
            };
            built.extend(run(shared, &input, inline).await?);
            read = Some(input);
        }
        let image = publish(&built, &cache_to).await?;
        // What went well is in an image or remembered; what did not is collected.
        if !request.spec.cache_only {
            ingest.settle();
        }
        Ok(image)
    }
}

/// The result for one platform.
struct Built {
    shared: Arc<Shared>,
    plan: Arc<Plan>,
    outcomes: Vec<Outcome>,
    manifest: Descriptor,
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(2, |cores| cores.get())
}

fn packing(options: &BuildSpec) -> Result<Packing> {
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
    Ok(Packing {
        compression,
        clamp: epoch.transpose()?,
    })
}

/// A cache that cannot be read is a warning; one that cannot be is an error.
async fn open_cache(
    http: &Arc<Http>,
    store: &Store,
    text: &str,
    options: &BuildSpec,
    events: &dyn Events,
) -> Result<Option<RemoteCache>> {
    let spec = Spec::parse(text)?;
    match RemoteCache::open(http, store, &spec, &options.credentials).await {
        Ok(cache) => Ok(Some(cache)),
        Err(error) => {
            let why = format!("skipping cache import from `{text}`: {error}");
            events.report(BuildEvent::Warning(why));
            Ok(None)
        }
    }
}

/// Builds for one platform. A check has no result.
async fn run(shared: Arc<Shared>, input: &Input, inline: bool) -> Result<Option<Built>> {
    let dockerfile = &input.dockerfile;
    let _ = shared.dockerfile.set(dockerfile.source.name.clone());
    let plan_options = plan_options(&shared, &input.ignore)?;
    let found = sources::find(&shared, dockerfile, &plan_options, input.context.clone()).await?;
    let plan = make::plan(dockerfile, &plan_options, &found.bases)?;
    for warning in &plan.warnings {
        shared.events.report(BuildEvent::Warning(warning.clone()));
    }
    if shared.request.spec.check {
        return Ok(None);
    }
    can_run(&plan)?;
    announce(&shared, &plan, found.steps);
    let (plan, sources) = (Arc::new(plan), Arc::new(found.sources));
    let outcomes = executor::execute(&shared, &plan, &sources).await?;
    let manifest = finish::write(&shared, &plan, &outcomes, inline).await?;
    Ok(Some(Built {
        shared,
        plan,
        outcomes,
        manifest,
    }))
}

/// Hands the results of all platforms to the image store, the cache exports and the session.
async fn publish(built: &[Built], cache_to: &[Spec]) -> Result<Option<Image>> {
    let Some(first) = built.first() else {
        return Ok(None);
    };
    let work = first.shared.clone();
    let manifests: Vec<_> = built.iter().map(|one| one.manifest.clone()).collect();
    let (index, image) = blocking(move || {
        let write = || StoredIndex::write(work.store().content(), &manifests);
        let index = (manifests.len() > 1).then(write).transpose()?;
        let commit = || finish::commit(&work, &manifests, index.as_ref());
        let image = (!work.request.spec.cache_only).then(commit).transpose()?;
        Ok((index, image))
    })
    .await?;
    for spec in cache_to {
        export(first, built, spec).await?;
    }
    if let Some(session) = &first.shared.request.session {
        let mut roots = Vec::new();
        for one in built {
            let view = one
                .shared
                .view(&finish::result(&one.plan, &one.outcomes)?)?;
            let platform = one.shared.target.as_ref().unwrap_or(&one.plan.platform);
            let root = view.root().as_fd().try_clone_to_owned()?;
            roots.push((platform.to_string(), root));
        }
        let top = index.as_ref().map(|index| &index.descriptor);
        session.deliver(BuildResult {
            digest: top.unwrap_or(&first.manifest).digest.to_string(),
            roots,
            guard: Box::new((first.shared.place.clone(), first.shared.ingest.clone())),
        });
    }
    Ok(image)
}

fn plan_options(shared: &Shared, ignore: &Ignore) -> Result<PlanOptions> {
    let options = &shared.request.spec;
    let allows = |what: &str| options.allow.iter().any(|one| one == what);
    let network = match options.network.as_deref() {
        Some("none") => Network::None,
        Some("host") => Network::Host,
        // The runner knows which network that is.
        _ => Network::Default,
    };
    for what in &options.allow {
        if !["network.host", "security.insecure"].contains(&what.as_str()) {
            return Err(Error::invalid(format!(
                "invalid entitlement `{what}`: expected network.host or security.insecure"
            )));
        }
    }
    Ok(PlanOptions {
        target: options.target.clone(),
        args: options.args.clone(),
        labels: options.labels.clone(),
        platform: shared.target.clone(),
        contexts: options.contexts.keys().cloned().collect(),
        network,
        allow_host_network: allows("network.host") || network == Network::Host,
        allow_insecure: allows("security.insecure"),
        ignore: ignore.clone(),
        all_stages: options.check,
        ..PlanOptions::new(Platform::host())
    })
}

/// Programs for another processor run where an emulator is registered (binfmt_misc, proc(5)). A stage
/// may be for this machine while the image is not: that is how one builds for others.
fn can_run(plan: &Plan) -> Result<()> {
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

/// Says what will be done: after what was done already to find out.
fn announce(shared: &Shared, plan: &Plan, before: Vec<BuildStep>) {
    let _ = shared.first.set(before.len());
    let _ = shared.platform.set(plan.platform.clone());
    let mut all = before;
    all.extend(plan.steps.iter().map(|step| BuildStep {
        stage: step.stage.clone(),
        position: step.position,
        text: step.text.clone(),
        line: step.line,
    }));
    shared.events.report(BuildEvent::Planned(all));
}

/// Keeps results elsewhere.
async fn export(first: &Built, built: &[Built], spec: &Spec) -> Result<()> {
    if spec.place == CachePlace::Inline {
        return Ok(());
    }
    let mut records = Vec::new();
    let mut layers: Vec<(Digest, _)> = Vec::new();
    for one in built {
        let own = finish::records(&one.plan, &one.outcomes, spec.all);
        let owners = finish::owners(&one.outcomes);
        for layer in own.iter().filter_map(|record| record.layer.as_ref()) {
            if layers.iter().any(|(known, _)| known == layer) {
                continue;
            }
            if layers.len() == remote_cache::MAX_LAYERS {
                break;
            }
            let Some(files) = owners.get(layer) else {
                continue;
            };
            layers.push((
                layer.clone(),
                finish::blob(&one.shared, files, layer).await?,
            ));
        }
        records.extend(own);
    }
    let Built { shared, plan, .. } = first;
    let here = |one: &remote_cache::Travelling| {
        let layer = one.layer.as_ref();
        layer.is_none_or(|layer| layers.iter().any(|(known, _)| known == layer))
    };
    let export = Export {
        records: records.into_iter().filter(here).collect(),
        layers: layers.clone(),
        platform: plan.platform.clone(),
    };
    let sent = export.send(
        &shared.http,
        shared.store(),
        &spec.place,
        &shared.request.spec.credentials,
    );
    sent.await
}
