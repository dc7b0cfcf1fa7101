//! Says why a step misses the cache, by comparing its inputs with those of an earlier build.
//!
//! Only the first miss of a chain gets reasons. They name what has changed, and never a value.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_archive::pipe::blocking;
use orc_base::Result;
use orc_dockerfile::graph::{CopyFrom, Mount, Op, Plan, Source, StepId};
use orc_host::image::build::BuildEvent;
use orc_notation::digest::Digest;

use crate::cache::history::{History, StepRecord, Visit, short_digest};
use crate::cache::listing::Listing;
use crate::executor::shared::BuildState;
use crate::rootfs::layer_chain::LayerChain;

/// How many files, and how many other inputs, are named for one step.
const MAX_NAMED: usize = 5;
const UNFINISHED: &str = "the step did not finish in the last build";

/// Explains one step of the plan.
#[derive(Debug, Clone)]
pub(crate) struct Explainer {
    history: Arc<History>,
    id: StepId,
    record: StepRecord,
}

/// What a step looks up in the cache.
#[derive(Debug, Default)]
pub(crate) struct Lookup {
    pub(crate) keys: Vec<Digest>,
    /// The files that the last key covers.
    pub(crate) files: Listing,
    /// The keys do not cover the parent, as with `COPY --link`.
    pub(crate) is_independent: bool,
}

impl Lookup {
    pub(crate) fn new(keys: &[Digest]) -> Self {
        Self {
            keys: keys.to_vec(),
            ..Self::default()
        }
    }
}

impl Explainer {
    /// `chains` are the images and stages among the step's dependencies.
    pub(crate) fn new(
        shared: &BuildState,
        history: &Arc<History>,
        id: StepId,
        parent: &LayerChain,
        chains: &BTreeMap<StepId, &LayerChain>,
    ) -> Self {
        let (plan, step) = (&history.plan, &history.plan.steps[id]);
        let base = step.op.parent().map(|parent| &plan.steps[parent]);
        let base = base.filter(|base| matches!(base.op, Op::Source(_)));
        let record = StepRecord {
            parent: parent.identity().short().to_owned(),
            base: base.map(|base| base.text.rsplit(' ').next().unwrap_or_default().to_owned()),
            inputs: named_inputs(shared, plan, id, chains),
            ..StepRecord::new(step)
        };
        Self {
            history: history.clone(),
            id,
            record,
        }
    }

    /// Names the result of another step for [`Listing::append`].
    pub(crate) fn origin(&self, id: StepId) -> String {
        origin(&self.history.plan, id)
    }

    /// Notes the result of a lookup, and reports the reasons of a miss.
    pub(crate) async fn observe(
        &self,
        shared: &Arc<BuildState>,
        lookup: Lookup,
        is_hit: bool,
    ) -> Result<()> {
        let (this, shared) = (self.clone(), shared.clone());
        blocking(move || {
            this.visit(&shared, &lookup, is_hit);
            Ok(())
        })
        .await
    }

    fn visit(mut self, shared: &BuildState, lookup: &Lookup, is_hit: bool) {
        let history = self.history.clone();
        let step = &history.plan.steps[self.id];
        let parent = step.op.parent();
        let parent = parent.and_then(|parent| history.visits.lock().get(&parent).cloned());
        let (follows_miss, inherited) =
            parent.map_or_default(|parent| (parent.follows_miss, parent.unreported));
        let earlier = history.earlier.get(&self.id);
        let old = earlier.and_then(Option::as_ref);
        let is_same = |old: &&StepRecord| lookup.keys.iter().any(|key| old.keys.contains(key));
        let is_unchanged = old.filter(is_same).is_some();
        let has_new_parent = old.is_none_or(|old| old.parent != self.record.parent);
        let depends_on_change = has_new_parent && !lookup.is_independent;
        let uses_cache = shared.uses_cache(&step.stage);

        let mut from_parent = Vec::new();
        if let Some(old) = old.filter(|old| has_new_parent && !old.keys.is_empty()) {
            from_parent = self.parent_changes(old, inherited);
        }
        let own = match earlier {
            _ if is_unchanged || !uses_cache || (follows_miss && depends_on_change) => Vec::new(),
            None => Vec::new(),
            Some(None) => vec!["the instruction is new".to_owned()],
            Some(Some(old)) => self.changes(shared, old, lookup, depends_on_change),
        };
        let mut unreported = Vec::new();
        if is_hit {
            let located = own
                .iter()
                .map(|what| format!("{what} (line {})", step.line));
            unreported = from_parent.into_iter().chain(located).collect();
        } else {
            let mut reasons = own;
            // Otherwise an ancestor has said why.
            if !follows_miss {
                from_parent.retain(|_| depends_on_change);
                reasons.splice(..0, bounded(from_parent, "change"));
                reasons.extend(cache_problem(shared, uses_cache, old, reasons.is_empty()));
            }
            if !reasons.is_empty() {
                let step = shared.step_number(self.id);
                shared
                    .events
                    .report(BuildEvent::CacheMiss { step, reasons });
            }
        }

        if let (Some(id), Some(key), false) =
            (&history.id, lookup.keys.last(), lookup.files.0.is_empty())
            && let Err(error) = shared.store().write_inputs(id, Some(key), &lookup.files.0)
        {
            tracing::warn!(%error, "cannot record the files of a build step");
        }
        // A hit on the first of two keys has no listing of its own.
        let kept = old.filter(|old| is_same(old) && old.keys.len() > lookup.keys.len());
        self.record.keys = kept.map_or(&lookup.keys, |old| &old.keys).clone();
        let visit = Visit {
            record: self.record,
            follows_miss: follows_miss || !is_hit,
            unreported,
        };
        history.visits.lock().insert(self.id, visit);
    }

    /// Why the step starts from other files, although no earlier step has missed the cache.
    fn parent_changes(&self, old: &StepRecord, inherited: Vec<String>) -> Vec<String> {
        vec![match (&old.base, &self.record.base) {
            _ if !inherited.is_empty() => return inherited,
            (Some(old), Some(new)) if old == new => format!("base image {new} changed"),
            (Some(old), Some(new)) => format!("the base image changed from {old} to {new}"),
            _ if old.unfinished => UNFINISHED.into(),
            _ => "an earlier step was removed, moved or rebuilt".into(),
        }]
    }

    /// How the step itself differs. Its keys do, which its parent may explain.
    fn changes(
        &self,
        shared: &BuildState,
        old: &StepRecord,
        lookup: &Lookup,
        has_new_parent: bool,
    ) -> Vec<String> {
        let new = &self.record;
        if old.instruction != new.instruction {
            return vec!["the instruction changed".into()];
        }
        let Some(key) = old.keys.last() else {
            return Vec::new();
        };
        let set = new
            .inputs
            .iter()
            .filter_map(|(name, value)| match old.inputs.get(name) {
                None => Some(format!("{name} was set")),
                Some(before) => (before != value).then(|| format!("{name} changed")),
            });
        let unset = old
            .inputs
            .keys()
            .filter(|name| !new.inputs.contains_key(*name));
        let inputs = set.chain(unset.map(|name| format!("{name} was unset")));
        let mut changes = bounded(inputs.collect(), "input");
        let id = self.history.id.as_ref();
        let id = id.filter(|_| !lookup.files.0.is_empty());
        let files = id.and_then(|id| shared.store().read_inputs(id, Some(key)));
        let files = files.map(|files| lookup.files.changes_since(&Listing(files)));
        let is_listed = files.is_some();
        changes.extend(bounded(files.unwrap_or_default(), "file"));
        if changes.is_empty() && !has_new_parent {
            let is_run = matches!(self.history.plan.steps[self.id].op, Op::Run(_));
            let what = match (is_run, is_listed) {
                (true, _) if is_listed || lookup.files.0.is_empty() => "the order of the variables",
                (_, true) => "an attribute of the source files",
                (_, false) => "the source files",
            };
            changes.push(format!("{what} changed"));
        }
        changes
    }
}

/// A reason that is not a change of the inputs.
fn cache_problem(
    shared: &BuildState,
    uses_cache: bool,
    old: Option<&StepRecord>,
    is_unexplained: bool,
) -> Option<String> {
    let is_kept = |key: &Digest| shared.store().cache_contains(key);
    let reason = match old {
        _ if shared.request.spec.no_cache => "--no-cache was given",
        _ if !uses_cache => "--no-cache-filter names this stage",
        Some(old) if !old.keys.is_empty() && !old.keys.iter().any(is_kept) => {
            "the last result was pruned from the build cache"
        }
        Some(old) if old.unfinished && is_unexplained => UNFINISHED,
        _ => return None,
    };
    Some(reason.into())
}

fn bounded(mut changes: Vec<String>, noun: &str) -> Vec<String> {
    // One more takes no more room than its count.
    if changes.len() > MAX_NAMED + 1 {
        let rest = changes.split_off(MAX_NAMED).len();
        changes.push(format!("and {rest} more {noun}s"));
    }
    changes
}

fn origin(plan: &Plan, id: StepId) -> String {
    match &plan.steps[id].op {
        Op::Source(Source::Context(None)) => String::new(),
        Op::Source(Source::Context(Some(name))) => format!("context {name}"),
        Op::Source(Source::Image { reference, .. }) => format!("image {reference}"),
        _ => format!("stage {}", plan.steps[id].stage),
    }
}

/// The digests of what the step's key covers besides its parent, its instruction and its listing.
fn named_inputs(
    shared: &BuildState,
    plan: &Plan,
    id: StepId,
    chains: &BTreeMap<StepId, &LayerChain>,
) -> BTreeMap<String, String> {
    let (step, mut inputs) = (&plan.steps[id], BTreeMap::new());
    let mut add = |name: &str, value: &str| drop(inputs.insert(name.into(), short_digest(value)));
    let mut variables = &step.written.variables;
    match &step.op {
        Op::Source(_) => {}
        Op::MakeDirectory { path, user, .. } => {
            add("the directory", path);
            add("the user", user);
        }
        Op::Copy(copy) => {
            add("the destination", &copy.target);
            let is_inline = |from: &&CopyFrom| matches!(from, CopyFrom::Inline(_));
            let documents = Vec::from_iter(copy.from.iter().filter(is_inline));
            add("the here-document", &format!("{documents:?}"));
        }
        Op::Run(run) => {
            variables = &run.env;
            if let Some((script, shell)) = run.argv.split_last() {
                add("the shell", &shell.join("\0"));
                add("the here-document", &format!("{script} {:?}", run.files));
            }
            add("the user", &run.user);
            add("the working directory", &run.working_dir);
            add("the network mode", &format!("{:?}", run.network));
            add("a resource limit or extra host", &shared.runner.settings());
            for mount in &run.mounts {
                if let Mount::Bind { from, target, .. } | Mount::Cache { from, target, .. } = mount
                    && let Some(from) = from
                    && let Some(chain) = chains.get(from)
                {
                    let name = format!("{}, mounted at {target},", origin(plan, *from));
                    add(&name, chain.identity().as_str());
                }
            }
        }
    }
    for (name, value) in variables.iter().filter_map(|entry| entry.split_once('=')) {
        let is_argument = step.written.arguments.contains(name);
        let kind = if is_argument {
            "build argument"
        } else {
            "variable"
        };
        add(&format!("{kind} {name}"), value);
    }
    // These take effect without an `ARG`.
    let args = &shared.request.spec.args;
    for name in ["SOURCE_DATE_EPOCH", "BUILDKIT_CACHE_MOUNT_NS"] {
        if let Some(value) = args.get(name) {
            add(&format!("build argument {name}"), value);
        }
    }
    inputs
}
