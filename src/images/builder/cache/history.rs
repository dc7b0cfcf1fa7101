//! Remembers the inputs of each step, and finds the earlier build and step to compare a step with.
//!
//! Builds are comparable if they agree in context, Dockerfile, platform and Compose service. Among those, the last one
//! with the same target and tag is preferred. Of instructions and variables, only digests are stored.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use orc_archive::pipe::blocking;
use orc_base::{Context, Result};
use orc_dockerfile::graph::{Op, Plan, Step, StepId};
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::image::build::ContextSource;
use orc_notation::digest::Digest;

use crate::cache::key::KeyHasher;
use crate::executor::shared::BuildState;
use crate::source::session;

const COMPOSE_SERVICE: &str = "com.docker.compose.service";
/// Part of the name of a summary, so that another format is never read.
const FORMAT: &str = "build history 1";
/// How many combinations of target and tag are remembered for one Dockerfile.
const MAX_BUILDS: usize = 8;

/// The inputs of a step, except for the files that it reads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StepRecord {
    pub(crate) stage: String,
    pub(crate) keyword: String,
    /// The digest of the instruction as written.
    pub(crate) instruction: String,
    /// The digest of the file system that it modifies.
    pub(crate) parent: String,
    /// What follows `FROM`, if it is the first step on a base image.
    pub(crate) base: Option<String>,
    /// The digest of every other input, by its name in a message.
    pub(crate) inputs: BTreeMap<String, String>,
    /// Empty if it has never finished. The last one names the listing of its files.
    pub(crate) keys: Vec<Digest>,
    /// The last build failed before its end, so the other members are older.
    pub(crate) unfinished: bool,
}

impl StepRecord {
    pub(crate) fn new(step: &Step) -> Self {
        let text = &step.written.text;
        let keyword = text.split_whitespace().next().unwrap_or_default();
        Self {
            stage: step.stage.clone(),
            keyword: keyword.to_ascii_uppercase(),
            instruction: short_digest(text),
            ..Self::default()
        }
    }
}

pub(crate) fn short_digest(text: &str) -> String {
    Digest::of(text.as_bytes()).short().to_owned()
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct BuildRecord {
    target: Option<String>,
    repository: Option<String>,
    tag: Option<String>,
    steps: Vec<StepRecord>,
}

impl BuildRecord {
    fn similarity(&self, other: &Self) -> [bool; 3] {
        [
            self.target == other.target,
            self.tag == other.tag,
            self.repository == other.repository,
        ]
    }
}

/// A step that has been looked up in the cache.
#[derive(Debug, Clone)]
pub(crate) struct Visit {
    pub(crate) record: StepRecord,
    /// It or one of its ancestors missed the cache.
    pub(crate) follows_miss: bool,
    /// What has changed up to here without causing a miss, because another build had cached the result.
    pub(crate) unreported: Vec<String>,
}

/// One build of one platform, and the earlier build that it is compared with.
#[derive(Debug)]
pub(crate) struct History {
    /// Names the comparable builds. `None` if nothing tells which they are.
    pub(crate) id: Option<Digest>,
    pub(crate) plan: Arc<Plan>,
    /// The counterpart of each step, or `None` for a new one. The steps of a stage's first build are absent.
    pub(crate) earlier: BTreeMap<StepId, Option<StepRecord>>,
    pub(crate) visits: Mutex<BTreeMap<StepId, Visit>>,
    /// This build, without its steps.
    current: BuildRecord,
}

impl History {
    pub(crate) fn load(shared: &BuildState, plan: &Arc<Plan>) -> Arc<Self> {
        let tag = shared.request.tags.first();
        let current = BuildRecord {
            target: shared.request.spec.target.clone(),
            repository: tag.map(|tag| tag.familiar_name()),
            tag: tag.map(|tag| tag.familiar()),
            steps: Vec::new(),
        };
        let id = identify(shared, plan, &current);
        let builds = id.iter().flat_map(|id| read(shared, id));
        // Of equally similar builds, this takes the last.
        let closest = builds.max_by_key(|build| build.similarity(&current));
        Arc::new(Self {
            id,
            plan: plan.clone(),
            earlier: pair(plan, &closest.map_or_default(|build| build.steps)),
            visits: Mutex::default(),
            current,
        })
    }

    /// Records the build, whether it has succeeded or not. `cached` are the steps whose results are now in the
    /// cache. An unchanged build writes nothing.
    pub(crate) async fn save(&self, shared: &Arc<BuildState>, cached: &HashSet<StepId>) {
        let Some(id) = self.id.clone() else { return };
        let mut build = self.current.clone();
        for (number, step) in instructions(&self.plan) {
            let is_cached = cached.contains(&number);
            let visit = self.visits.lock().remove(&number).filter(|_| is_cached);
            let unfinished = || {
                let earlier = self.earlier.get(&number).cloned().flatten();
                StepRecord {
                    unfinished: true,
                    ..earlier.unwrap_or_else(|| StepRecord::new(step))
                }
            };
            let record = visit.map_or_else(unfinished, |visit| visit.record);
            build.steps.push(record);
        }
        let _lock = shared.key_locks.lock(&id).await;
        let shared = shared.clone();
        if let Err(error) = blocking(move || write(&shared, &id, build)).await {
            tracing::warn!(%error, "cannot record the inputs of a build");
        }
    }
}

fn identify(shared: &BuildState, plan: &Plan, build: &BuildRecord) -> Option<Digest> {
    // Such a client shows no reasons, and does not say where its context is.
    if session::is_buildkit(&shared.request) {
        return None;
    }
    let spec = &shared.request.spec;
    let mut hasher = KeyHasher::new(FORMAT);
    match &spec.context {
        ContextSource::Directory { path, .. } => hasher.path(path),
        ContextSource::Session(name) | ContextSource::Remote(name) => hasher.text(name),
        _ => hasher.text(build.repository.as_ref()?),
    }
    hasher.text(session::dockerfile_name(shared));
    hasher.text(&plan.platform.to_string());
    for label in [COMPOSE_PROJECT, COMPOSE_SERVICE] {
        hasher.option(spec.labels.get(label).map(String::as_str));
    }
    Some(hasher.finish())
}

/// Oldest first. A damaged summary counts as none.
fn read(shared: &BuildState, id: &Digest) -> Vec<BuildRecord> {
    let bytes = shared.store().read_inputs(id, None).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn write(shared: &BuildState, id: &Digest, build: BuildRecord) -> Result<()> {
    let mut builds = read(shared, id);
    if builds.last() == Some(&build) {
        return Ok(());
    }
    builds.retain(|other| other.similarity(&build).contains(&false));
    builds.push(build);
    let builds = &builds[builds.len().saturating_sub(MAX_BUILDS)..];
    let bytes = serde_json::to_vec(builds).context(|| "serialize the summary")?;
    shared.store().write_inputs(id, None, &bytes)?;
    let steps = builds.iter().flat_map(|build| &build.steps);
    let keys: HashSet<_> = steps.filter_map(|step| step.keys.last()).collect();
    let store = shared.store();
    store.retain_listings(|build, key| build != id || keys.contains(key))
}

fn instructions(plan: &Plan) -> impl Iterator<Item = (StepId, &Step)> {
    let steps = plan.steps.iter().enumerate();
    steps.filter(|(_, step)| !matches!(step.op, Op::Source(_)))
}

/// Pairs each step with the same instruction in the earlier build of its stage, or else with the one that it replaces.
fn pair(plan: &Plan, earlier: &[StepRecord]) -> BTreeMap<StepId, Option<StepRecord>> {
    let steps = Vec::from_iter(instructions(plan).map(|(id, step)| (id, StepRecord::new(step))));
    let mut pairs = BTreeMap::new();
    for stage in steps.chunk_by(|(_, a), (_, b)| a.stage == b.stage) {
        let mut unpaired =
            Vec::from_iter(earlier.iter().filter(|old| old.stage == stage[0].1.stage));
        if unpaired.is_empty() {
            continue;
        }
        for (position, (id, step)) in stage.iter().enumerate() {
            let is_replaced = |old: &&&StepRecord| {
                let mut later = stage[position..].iter();
                old.keyword == step.keyword
                    && later.all(|(_, other)| other.instruction != old.instruction)
            };
            let replaced = unpaired.first().filter(is_replaced).map(|_| 0);
            let mut candidates = unpaired.iter();
            let same = candidates.position(|old| old.instruction == step.instruction);
            let found = same
                .or(replaced)
                .and_then(|at| unpaired.drain(..=at).next_back());
            pairs.insert(*id, found.cloned());
        }
    }
    pairs
}
