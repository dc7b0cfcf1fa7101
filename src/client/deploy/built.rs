//! Keeps what each image of a service was built from, in the user's cache and by image ID. The image stays as it is, and
//! a comparison needs no more from the daemon than that ID. A missing or damaged record only means that nothing is said.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_archive::pipe::blocking;
use orc_base::clock::{Clock, SystemClock};
use orc_base::fs::{self, Durability};
use orc_base::{Result, Time};
use orc_commands::build::inputs::{Difference, Inputs, read_dockerfile};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::model::Project;
use orc_compose::model::service::{Build, Service};
use orc_compose::plan::{Action, Plan};
use orc_compose::record::paths::binds;
use orc_host::Host;
use orc_host::image::Image;
use orc_host::image::build::{BuildEvent, BuildSpec};
use orc_notation::digest::Digest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::remote::cache::cache_home;

const MAX_RECORDS: usize = 256;
/// For each image name on each daemon.
const MAX_RECORDS_PER_NAME: usize = 3;
const MAX_RECORD_BYTES: u64 = 256 << 20;

#[derive(Default, Serialize, Deserialize)]
struct Record {
    service: String,
    /// A later pull makes the image the registry's.
    pulled: Option<Time>,
    inputs: Inputs,
}

/// A build of a plan.
struct Planned<'a> {
    service: &'a Service,
    build: &'a Build,
    spec: &'a BuildSpec,
    dockerfile: Option<Vec<u8>>,
}

/// Passes a plan's events on, and notes the images that it builds.
pub(crate) struct Recorder<'a> {
    display: &'a dyn Observer,
    began: Time,
    /// By step.
    builds: BTreeMap<usize, Planned<'a>>,
    images: Mutex<BTreeMap<usize, String>>,
}

impl Observer for Recorder<'_> {
    fn event(&self, event: OperationEvent) {
        if let Phase::Build(BuildEvent::Built { image }) = &event.phase {
            self.images.lock().insert(event.id, image.clone());
        }
        self.display.event(event);
    }
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(project: &'a Project, plan: &'a Plan, display: &'a dyn Observer) -> Self {
        // A checkout of one commit does not change.
        let is_fixed = project.remote.is_cached || project.commit.is_some();
        let builds = plan.operations().iter().filter_map(|step| {
            let spec = match &step.action {
                Action::BuildImage { build, .. } => &build.spec,
                Action::PullImage { fallback_build, .. } => &fallback_build.as_ref()?.spec,
                _ => return None,
            };
            let service = project.service(step.service.as_ref()?)?;
            let build = service.build.as_ref().filter(|_| !is_fixed)?;
            let planned = Planned {
                service,
                build,
                spec,
                dockerfile: read_dockerfile(build),
            };
            Some((step.id, planned))
        });
        Self {
            display,
            began: SystemClock.now(),
            builds: builds.collect(),
            images: Mutex::default(),
        }
    }

    pub(crate) async fn store(&self, host: &dyn Host, project: &Project) {
        let images = std::mem::take(&mut *self.images.lock());
        for (step, id) in images {
            if let Some(planned) = self.builds.get(&step)
                && let Err(error) = self.store_one(host, project, planned, &id).await
            {
                tracing::debug!(%error, "cannot record the inputs of a build");
            }
        }
    }

    async fn store_one(
        &self,
        host: &dyn Host,
        project: &Project,
        planned: &Planned<'_>,
        id: &str,
    ) -> Result<()> {
        let (directory, info, hex) = (directory()?, host.info().await?, hex(id).to_owned());
        let name = format!("{} {}", info.id, planned.service.image_name(&project.name));
        let owner = Digest::of(name.as_bytes()).short().to_owned();
        let (build, text) = (planned.build, planned.dockerfile.as_deref());
        let mut record = Record {
            service: planned.service.name.clone(),
            pulled: host.inspect_image(id).await?.pulled,
            inputs: Inputs::plan(host, &info.architecture, build, planned.spec, text).await?,
        };
        let (build, data, began) = (build.clone(), data(project), self.began);
        blocking(move || {
            let mut all = list(&directory);
            let is_own = |path: &PathBuf| file_name(path).starts_with(&owner);
            let earlier = all.iter().find(|path| is_own(path));
            let earlier: Record = earlier
                .and_then(|path| fs::read_json(path, MAX_RECORD_BYTES).ok())
                .unwrap_or_default();
            // Whatever happens next, the record of an earlier build with the same result is outdated.
            all.extract_if(.., |path| file_name(path).ends_with(&hex))
                .try_for_each(|path| fs::remove_file(&path))?;
            let times = (began, SystemClock.now());
            (record.inputs).read_files(&build, &data, &earlier.inputs, times)?;
            fs::create_dir_all(&directory, 0o700)?;
            let path = directory.join(format!("{owner}-{hex}"));
            fs::write_json(&path, &record, Durability::Volatile)?;
            let own = all.iter().filter(|path| is_own(path));
            own.skip(MAX_RECORDS_PER_NAME - 1)
                .chain(all.iter().skip(MAX_RECORDS - 1))
                .try_for_each(|path| fs::remove_file(path))
        })
        .await
    }
}

/// The stored records.
pub(crate) struct Records(Vec<PathBuf>);

impl Records {
    /// `None` if this user has built nothing.
    pub(crate) fn open() -> Option<Self> {
        let all = list(&directory().ok()?);
        (!all.is_empty()).then_some(Self(all))
    }

    /// How the inputs of `image` have changed, and the `build` section among `builders` that has them. `None` if that is
    /// not known.
    pub(crate) async fn compare(
        &self,
        project: &Project,
        builders: &[&Service],
        image: &Image,
    ) -> Option<(Build, Difference)> {
        let is_match = |path: &&PathBuf| file_name(path).ends_with(hex(&image.id));
        let path = self.0.iter().find(is_match)?.clone();
        let sections = builders
            .iter()
            .filter_map(|service| Some((service.name.clone(), service.build.clone()?)));
        let mut sections = BTreeMap::from_iter(sections);
        let (data, pulled) = (data(project), image.pulled);
        let compared = blocking(move || {
            let mut record: Record = fs::read_json(&path, MAX_RECORD_BYTES)?;
            let own = sections.remove(&record.service);
            let build = own.or_else(|| sections.into_values().next());
            let Some(build) = build.filter(|_| record.pulled == pulled) else {
                return Ok(None);
            };
            let difference = record.inputs.compare(&build, &data, SystemClock.now())?;
            if difference.has_read {
                // It only saves time.
                let _ = fs::write_json(&path, &record, Durability::Volatile);
            }
            Ok(Some((build, difference)))
        });
        let log = |error: &_| tracing::debug!(%error, "cannot compare the inputs of a build");
        compared.await.inspect_err(log).ok()?
    }
}

/// The paths that ready-made images, such as a database's, may write to.
fn data(project: &Project) -> Vec<PathBuf> {
    let all = || project.services.values().chain(project.disabled.values());
    let is_built = |service: &Service| {
        let name = service.image_name(&project.name);
        all().any(|other| other.build.is_some() && other.image_name(&project.name) == name)
    };
    let mounts = all().filter(|service| !is_built(service));
    let mounts = mounts.flat_map(|service| binds(project, service));
    let written = mounts.filter(|(_, mount)| !mount.read_only);
    written.map(|(path, _)| path.to_owned()).collect()
}

fn directory() -> Result<PathBuf> {
    Ok(cache_home()?.join("orc/builds"))
}

/// The newest first.
fn list(directory: &Path) -> Vec<PathBuf> {
    let mut all = fs::list(directory).unwrap_or_default();
    let modified = |path: &PathBuf| path.metadata().and_then(|found| found.modified()).ok();
    all.sort_by_cached_key(|path| std::cmp::Reverse(modified(path)));
    all
}

fn file_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

/// The digits of an image ID.
fn hex(id: &str) -> &str {
    id.rsplit(|c: char| !c.is_ascii_alphanumeric())
        .next()
        .unwrap_or(id)
}
