//! Executes the step graph. Each step starts as soon as its dependencies have finished.
//!
//! The first failure cancels all other steps, and a final state is reported for each.

pub(crate) mod cache_mounts;
pub(crate) mod cancel;
pub(crate) mod debug;
pub(crate) mod mounts;
pub(crate) mod shared;
pub(crate) mod step_copy;
pub(crate) mod step_run;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use tokio::task::JoinSet;

use orc_base::{Context, Error, Result};
use orc_host::image::build::{BuildEvent, ContextSource, StepState};
use orc_host::image::build_session::FileFilter;

use crate::cache::history::History;
use crate::cache::miss::Explainer;
use crate::cache::step_cache::{StepContext, StepResult};
use crate::executor::shared::BuildState;
use crate::executor::step_copy::Tree;
use crate::executor::step_run::StepFailure;
use crate::rootfs::layer_chain::LayerChain;
use crate::source::view::View;
use crate::source::{contexts, session};
use orc_dockerfile::graph::{Copy, CopyFrom, Mount, Op, Plan, Source, Step, StepId};

/// The resolved file system of each source in a plan.
pub(crate) type Sources = BTreeMap<Source, Tree>;

/// The result of a step.
#[derive(Debug, Clone)]
pub(crate) enum Outcome {
    /// A base image or a build context.
    Source(Tree),
    /// The output of a `RUN`, `COPY`, `ADD` or `WORKDIR` step.
    Built(StepResult),
}

impl Outcome {
    pub(crate) fn tree(&self) -> Tree {
        match self {
            Self::Source(tree) => tree.clone(),
            Self::Built(output) => Tree::Layers(output.chain.clone()),
        }
    }
}

/// Executes all steps of the plan, and returns their outcomes in plan order.
pub(crate) async fn execute(
    shared: &Arc<BuildState>,
    plan: &Arc<Plan>,
    sources: &Arc<Sources>,
) -> Result<Vec<Outcome>> {
    let (chain, history) = (result_chain(plan), History::load(shared, plan));
    let mut pending_deps: Vec<BTreeSet<StepId>> = plan.steps.iter().map(dependencies).collect();
    let mut outcomes: Vec<Option<Outcome>> = vec![None; plan.steps.len()];
    let mut tasks = JoinSet::new();
    let mut started = vec![false; plan.steps.len()];
    loop {
        for (id, pending_deps) in pending_deps.iter().enumerate() {
            if started[id] || !pending_deps.is_empty() {
                continue;
            }
            started[id] = true;
            let inputs = input_trees(&plan.steps[id], &outcomes);
            let job = Job {
                shared: shared.clone(),
                plan: plan.clone(),
                sources: sources.clone(),
                history: history.clone(),
                id,
                inputs,
                wants_blob: chain.contains(&id),
            };
            tasks.spawn(async move { (id, job.run().await) });
        }
        let Some(joined) = tasks.join_next().await else {
            break;
        };
        let (id, result) =
            joined.map_err(|error| Error::internal(format!("build step task failed: {error}")))?;
        match result {
            Ok(outcome) => {
                outcomes[id] = Some(outcome);
                for pending_deps in &mut pending_deps {
                    pending_deps.remove(&id);
                }
            }
            Err(failure) => {
                shared.cancel.cancel();
                tasks.shutdown().await;
                report_failure(shared, plan, id, &failure, &outcomes);
                history.save(shared, &cached_steps(&outcomes)).await;
                let mut error = failure.error.within(step_location(shared, &plan.steps[id]));
                if let Some(shell) = shared.request.spec.debug
                    && let Err(why) = debug::open_shell(shared, failure.run, shell).await
                {
                    let text = format!("{error}\n--debug cannot open a shell: {why}");
                    error = Error::new(error.kind(), text);
                }
                return Err(error);
            }
        }
    }
    history.save(shared, &cached_steps(&outcomes)).await;
    let all = outcomes.into_iter().collect::<Option<Vec<_>>>();
    all.ok_or_else(|| Error::internal("dependency cycle between build steps"))
}

/// The steps whose results are in the build cache.
fn cached_steps(outcomes: &[Option<Outcome>]) -> HashSet<StepId> {
    let has_keys = |id: &StepId| matches!(&outcomes[*id], Some(Outcome::Built(result)) if !result.keys.is_empty());
    (0..outcomes.len()).filter(has_keys).collect()
}

fn report_failure(
    shared: &BuildState,
    plan: &Plan,
    failed: StepId,
    failure: &StepFailure,
    outcomes: &[Option<Outcome>],
) {
    let why = failure.error.to_string();
    let exit_code = failure.exit_code;
    let command = match &plan.steps[failed].op {
        Op::Run(run) if exit_code.is_some() => run.argv.clone(),
        _ => Vec::new(),
    };
    shared.report_state(
        shared.step_number(failed),
        StepState::Failed {
            reason: why,
            exit_code,
            command,
        },
    );
    for (id, outcome) in outcomes.iter().enumerate() {
        if id != failed && outcome.is_none() {
            shared.report_state(shared.step_number(id), StepState::Cancelled);
        }
    }
}

/// Formats the Dockerfile line and text of a step for error messages.
fn step_location(shared: &BuildState, step: &Step) -> String {
    let name = shared
        .dockerfile_name
        .get()
        .map_or("Dockerfile", String::as_str);
    match (step.line, &step.op) {
        (0, _) => step.text.clone(),
        // The error of a process quotes its command.
        (line, Op::Run(_)) => format!("{name}:{line}"),
        (line, _) => format!("{name}:{line}: {}", step.text),
    }
}

/// The steps whose layers make up the final image.
fn result_chain(plan: &Plan) -> BTreeSet<StepId> {
    let mut chain = BTreeSet::new();
    let mut current = plan.result;
    while let Some(id) = current {
        chain.insert(id);
        current = plan.steps.get(id).and_then(|step| step.op.parent());
    }
    chain
}

fn dependencies(step: &Step) -> BTreeSet<StepId> {
    let mut deps: BTreeSet<_> = step.op.parent().into_iter().collect();
    match &step.op {
        Op::Run(run) => deps.extend(run.mounts.iter().filter_map(|mount| match mount {
            Mount::Bind { from, .. } | Mount::Cache { from, .. } => *from,
            _ => None,
        })),
        Op::Copy(Copy { from, .. }) => deps.extend(from.iter().filter_map(|from| match from {
            CopyFrom::Tree { step, .. } => Some(*step),
            _ => None,
        })),
        Op::Source(_) | Op::MakeDirectory { .. } => {}
    }
    deps
}

fn input_trees(step: &Step, outcomes: &[Option<Outcome>]) -> BTreeMap<StepId, Tree> {
    let tree = |id: StepId| Some((id, outcomes.get(id)?.as_ref()?.tree()));
    dependencies(step).into_iter().filter_map(tree).collect()
}

/// A running step.
struct Job {
    shared: Arc<BuildState>,
    plan: Arc<Plan>,
    sources: Arc<Sources>,
    history: Arc<History>,
    id: StepId,
    inputs: BTreeMap<StepId, Tree>,
    wants_blob: bool,
}

impl Job {
    async fn run(self) -> Result<Outcome, StepFailure> {
        let step = &self.plan.steps[self.id];
        let number = self.shared.step_number(self.id);
        let tree_of = |id: StepId| {
            let input = self.inputs.get(&id).cloned();
            input.ok_or_else(|| Error::internal("build step started before its dependencies"))
        };
        let output = match &step.op {
            Op::Source(source) => return Ok(self.load_source(source).await?),
            Op::Run(run) => {
                let context = self.step_context(step).await?;
                step_run::run(&self.shared, number, context, run, &tree_of).await?
            }
            Op::Copy(copy) => {
                let context = self.step_context(step).await?;
                step_copy::copy(&self.shared, number, context, copy, &tree_of).await?
            }
            Op::MakeDirectory { path, user, .. } => {
                let context = self.step_context(step).await?;
                step_copy::create_workdir(&self.shared, number, context, path, user).await?
            }
        };
        self.shared.report_state(
            number,
            match output.cached {
                true => StepState::Cached,
                false => StepState::Done,
            },
        );
        Ok(Outcome::Built(output))
    }

    async fn load_source(&self, source: &Source) -> Result<Outcome> {
        let number = self.shared.step_number(self.id);
        self.shared.report_state(number, StepState::Running);
        let found = self.sources.get(source).cloned();
        let tree = found.ok_or_else(|| Error::internal("unresolved build source"));
        let mut tree = tree.context(|| format!("{source:?}"))?;
        let spec = &self.shared.request.spec;
        let context = match source {
            Source::Context(None) => Some(&spec.context),
            Source::Context(Some(name)) => spec.contexts.get(name),
            Source::Image { .. } => None,
        };
        if let (Some(ContextSource::Session(name)), Tree::Context(view)) = (context, tree.clone()) {
            tree = Tree::Context(Arc::new(self.transfer(name, &view).await?));
        }
        if let Tree::Context(view) = &tree
            && context.is_some_and(contexts::is_client_directory)
        {
            view.paths_read
                .get_or_init(|| session::paths_read(&self.plan, self.id));
        }
        self.shared.report_state(number, StepState::Done);
        Ok(Outcome::Source(tree))
    }

    /// Fetches what the plan reads from a directory of the client. `opened` has only its ignore file.
    async fn transfer(&self, name: &str, opened: &View) -> Result<View> {
        let ignore = opened.ignore().cloned();
        let filter = FileFilter {
            paths: session::paths_read(&self.plan, self.id),
            excludes: ignore.iter().flat_map(|ignore| ignore.patterns()).collect(),
        };
        let progress = |current: u64| {
            self.shared.events.report(BuildEvent::Progress {
                step: self.shared.step_number(self.id),
                item: format!("transferring {name}:"),
                current,
                total: None,
            });
        };
        let root = session::fetch(&self.shared, name, &filter, &progress).await?;
        Ok(View::for_context(root, ignore))
    }

    async fn step_context(&self, step: &Step) -> Result<StepContext> {
        let use_cache = self.shared.uses_cache(&step.stage);
        let explain = |parent: &LayerChain| {
            let chains = self.inputs.iter().filter_map(|(id, tree)| match tree {
                Tree::Layers(chain) => Some((*id, chain)),
                Tree::Context(_) => None,
            });
            Explainer::new(
                &self.shared,
                &self.history,
                self.id,
                parent,
                &chains.collect(),
            )
        };
        let with_parent = |parent: LayerChain| StepContext {
            explainer: Some(explain(&parent)),
            parent,
            use_cache,
            text: step.text.clone(),
            wants_blob: self.wants_blob,
        };
        let Some(parent) = step.op.parent() else {
            return Ok(with_parent(LayerChain::default()));
        };
        match self.inputs.get(&parent) {
            Some(Tree::Layers(files)) => Ok(with_parent(files.clone())),
            Some(Tree::Context(view)) => {
                // `FROM` a directory context: its whole content becomes the first layer.
                let base = StepContext {
                    explainer: None,
                    ..with_parent(LayerChain::default())
                };
                let output = step_copy::copy_whole_context(&self.shared, base, view).await;
                let output = output.context(|| "create a layer from the build context")?;
                Ok(with_parent(output.chain))
            }
            None => Err(Error::internal("build step started before its parent")),
        }
    }
}
