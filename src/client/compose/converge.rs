//! Executes a plan with as much concurrency as its dependency graph allows. The executor branches only on
//! success or failure.

mod canary;
pub mod cluster;
mod crashes;
pub mod diagnosis;
mod head_start;
pub mod hook;
mod late_labels;
mod listening;
pub(crate) mod rollout;
pub(crate) mod stop;
pub mod swarm;
pub mod translate;
pub(crate) mod undo;
pub(crate) mod update_monitor;
pub(crate) mod wait;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::FuturesUnordered;
use orc_base::failpoint::job_failpoint;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::stop::StopOptions;
use orc_host::container::{ContainerSpec, RemoveOptions};
use orc_host::image::Progress;
use orc_host::image::build::{BuildEvent, BuildRequest};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::converge::head_start::{HeadStart, Starts};
use crate::converge::update_monitor::{StepOutcome, UpdateMonitor};
use crate::converge::wait::ContainerEvents;
use crate::image_build::ImageBuild;
use crate::model::provider::ProviderOutputs;
use crate::plan::cluster_action::ClusterAction;
use crate::plan::{Action, HookPhase, Operation, Plan};
use crate::provider::run::{self, ProviderEvent};
use crate::provider::{NoProgramRunner, ProgramRunner};
use crate::state::config_hash::SharedConfig;
use crate::state::labels;

/// The maximum number of steps that run concurrently.
pub const MAX_CONCURRENCY: usize = 64;

/// The text of a step that failed without failing the plan.
pub(crate) const SKIPPED: &str = "Skipped";
/// The text of a replacement that was removed again after a failure.
pub(crate) const NOT_REPLACED: &str = "Not replaced";

/// A progress event for one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationEvent {
    /// The step's ID in the plan.
    pub id: usize,
    /// For example, `Container demo-web-1`.
    pub subject: String,
    /// A one-word status: `Creating`, `Created`, `Waiting`, `Healthy`, `Error`.
    pub text: String,
    pub phase: Phase,
}

impl Operation {
    pub fn event(&self, text: &str, phase: Phase) -> OperationEvent {
        OperationEvent {
            id: self.id,
            subject: self.action.progress_subject(),
            text: text.to_owned(),
            phase,
        }
    }
}

/// The kind of a progress event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The step has started.
    Started,
    /// The step is waiting, with the reason: `db: not healthy yet (probe 3 of 10: connection refused)`.
    Waiting(String),
    /// Progress of an image layer.
    Progress(Progress),
    /// Progress of a build.
    Build(BuildEvent),
    /// Output of a hook.
    Output {
        /// The service that the hook belongs to.
        service: String,
        /// One line, without the line terminator.
        line: String,
    },
    /// Something that was requested could not be done.
    Warning(String),
    /// The step has succeeded.
    Done,
    /// The step has failed. The first line is the reason, and any further lines are a container's log tail.
    Failed(String),
}

/// Receives progress events. It is called from a single task and must not block.
pub trait Observer: Send + Sync {
    fn event(&self, event: OperationEvent);
}

/// An observer that discards all events.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoopObserver;

impl Observer for NoopObserver {
    fn event(&self, _event: OperationEvent) {}
}

/// The result of executing a plan.
#[derive(Debug)]
pub struct Outcome {
    /// The first failure that was not tolerated.
    pub result: Result<()>,
    /// The services whose update failed and that must be rolled back, each with the digest of its previous
    /// version if known.
    pub rollbacks: Vec<(String, Option<String>)>,
    /// A container was started, but one of its `post_start` hooks did not succeed.
    pub misses_hooks: bool,
    /// The values returned by service providers and model runners.
    pub provider_outputs: ProviderOutputs,
}

/// Executes `plan`.
///
/// After a failure, no new step starts and waits are canceled. Other running steps finish, replacements are
/// completed or reverted (`undo.rs`), and the first error is returned. The plan defines how many failed
/// replicas an update tolerates (`update_monitor.rs`).
pub async fn converge(plan: &Plan, host: &dyn Host, observer: &dyn Observer) -> Result<()> {
    converge_with_providers(plan, host, &NoProgramRunner, observer)
        .await
        .result
}

/// Like [`converge`], but also runs service providers and model runners, and returns their values and the
/// required rollbacks.
pub async fn converge_with_providers(
    plan: &Plan,
    host: &dyn Host,
    programs: &dyn ProgramRunner,
    observer: &dyn Observer,
) -> Outcome {
    execute(plan, host, None, programs, observer).await
}

/// Like [`converge_with_providers`], for a plan that may have cluster steps.
pub async fn execute(
    plan: &Plan,
    host: &dyn Host,
    cluster: Option<&cluster::Cluster>,
    programs: &dyn ProgramRunner,
    observer: &dyn Observer,
) -> Outcome {
    let changes = ContainerEvents::new();
    let provided = Mutex::default();
    let context = ExecutionContext {
        plan,
        starts: Starts::default(),
        host,
        cluster,
        container_ids: &plan.container_ids,
        programs,
        provider_outputs: &provided,
        shared: &plan.shared_configs,
        observer,
    };
    let mut outcome = run_with_events(plan, &context, &changes).await;
    outcome.provider_outputs = provided.into_inner();
    outcome
}

async fn run_with_events(
    plan: &Plan,
    context: &ExecutionContext<'_>,
    changes: &ContainerEvents,
) -> Outcome {
    let work = run_graph(plan, context, changes);
    if !plan.operations().iter().any(is_wait) {
        return work.await;
    }
    tokio::pin!(work);
    tokio::select! {
        biased;
        result = &mut work => result,
        () = changes.watch(context.host) => work.await,
    }
}

async fn run_graph(
    plan: &Plan,
    context: &ExecutionContext<'_>,
    changes: &ContainerEvents,
) -> Outcome {
    let operations = plan.operations();
    let concurrency = plan
        .max_parallel
        .unwrap_or(MAX_CONCURRENCY)
        .clamp(1, MAX_CONCURRENCY);
    let step = |operation| Step { operation, context };
    let mut pending_dependencies: Vec<usize> = operations
        .iter()
        .map(|operation| operation.after.len())
        .collect();
    let mut dependents = vec![Vec::new(); operations.len()];
    for operation in operations {
        for other in &operation.after {
            dependents[*other].push(operation.id);
        }
    }
    let mut ready: VecDeque<usize> = (0..operations.len())
        .filter(|id| pending_dependencies[*id] == 0)
        .collect();
    let mut running = FuturesUnordered::new();
    let mut first_error: Option<Error> = None;
    let mut succeeded = vec![false; operations.len()];
    let mut monitor = UpdateMonitor::new(plan);
    let (cancel, canceled) = tokio::sync::watch::channel(false);
    loop {
        while running.len() < concurrency {
            let Some(id) = ready.pop_front() else { break };
            if first_error.is_some() && !undo::must_finish(plan, &succeeded, &operations[id]) {
                continue;
            }
            let mode = match (
                monitor.should_skip(&operations[id]),
                monitor.take_earlier_error(&operations[id]),
            ) {
                (true, _) => RunMode::Skip,
                (false, Some(error)) => RunMode::Fail(error),
                (false, None) => RunMode::Execute,
            };
            running.push(step(&operations[id]).run(mode, changes, canceled.clone()));
        }
        let Some((id, outcome_of_step)) = running.next().await else {
            break;
        };
        let operation = &operations[id];
        let verdict = match outcome_of_step {
            Some(Err(error)) if is_optional(plan, operation, &error) => {
                step(operation).emit(SKIPPED, Phase::Done);
                StepOutcome::Tolerated(error)
            }
            Some(result) => monitor.record_result(operation, result),
            None => StepOutcome::Tolerated(Error::conflict("skipped")),
        };
        match verdict {
            StepOutcome::Failed(error) => {
                step(operation).emit("Error", Phase::Failed(error.to_string()));
                first_error.get_or_insert(error);
                cancel.send_replace(true);
                continue;
            }
            StepOutcome::Done => {
                job_failpoint("compose", operation.action.verb());
                succeeded[id] = true;
                context.starts.record(operation);
                step(operation).emit(operation.action.progress_labels().1, Phase::Done);
            }
            StepOutcome::Tolerated(error) => {
                // A warning must be a single line.
                let text = error.to_string().replace('\n', " ");
                step(operation).emit("Warning", Phase::Warning(text));
            }
        }
        for dependent in &dependents[id] {
            pending_dependencies[*dependent] -= 1;
            if pending_dependencies[*dependent] == 0 {
                ready.push_back(*dependent);
            }
        }
    }
    let rollbacks = monitor.rollbacks();
    for operation in undo::unused_replacements(plan, &succeeded) {
        if let Some(name) = operation.action.container()
            && undo::remove(context.host, name).await
        {
            step(operation).emit(NOT_REPLACED, Phase::Done);
        }
    }
    undo::restore_networks(plan, context.host).await;
    Outcome {
        result: first_error.map_or(Ok(()), Err),
        rollbacks,
        misses_hooks: operations.iter().any(|step| {
            matches!(
                step.action,
                Action::RunHook {
                    phase: HookPhase::PostStart,
                    ..
                }
            ) && !succeeded[step.id]
                && step.after.iter().all(|earlier| succeeded[*earlier])
        }),
        provider_outputs: ProviderOutputs::default(),
    }
}

enum RunMode {
    Execute,
    /// The step fails without running.
    Fail(Error),
    /// The step is no longer needed.
    Skip,
}

/// Whether the plan continues after this failure, with a warning.
fn is_optional(plan: &Plan, operation: &Operation, error: &Error) -> bool {
    match operation.action {
        Action::Wait { required, .. } => !required,
        Action::Cluster(ref action) => {
            matches!(&**action, ClusterAction::Wait(wait) if !wait.required)
        }
        Action::RemoveVolume { .. } | Action::RemoveImage { .. } => {
            plan.skip_in_use && error.kind() == Kind::Conflict
        }
        _ => false,
    }
}

fn is_wait(operation: &Operation) -> bool {
    matches!(
        operation.action,
        Action::Wait { .. } | Action::Monitor { .. } | Action::Pause { .. }
    )
}

/// Whether a step is canceled when another one fails, instead of running to completion.
fn is_cancelable(operation: &Operation) -> bool {
    let runs_program = matches!(
        operation.action,
        Action::RunProvider { .. } | Action::PrepareModel { .. }
    );
    let awaits_service = matches!(&operation.action, Action::Cluster(action) if matches!(**action, ClusterAction::Wait(_)));
    runs_program || awaits_service || is_wait(operation)
}

/// What the steps act on, and the observer that they report to.
struct ExecutionContext<'a> {
    plan: &'a Plan,
    starts: Starts,
    host: &'a dyn Host,
    cluster: Option<&'a cluster::Cluster>,
    container_ids: &'a BTreeMap<String, String>,
    programs: &'a dyn ProgramRunner,
    provider_outputs: &'a Mutex<ProviderOutputs>,
    shared: &'a BTreeMap<String, SharedConfig>,
    observer: &'a dyn Observer,
}

/// A step being executed.
struct Step<'a> {
    operation: &'a Operation,
    context: &'a ExecutionContext<'a>,
}

impl<'a> Step<'a> {
    /// Returns the step's ID and its result, which is `None` if it was skipped.
    fn run(
        self,
        mode: RunMode,
        changes: &'a ContainerEvents,
        mut canceled: tokio::sync::watch::Receiver<bool>,
    ) -> BoxFuture<'a, (usize, Option<Result<()>>)> {
        async move {
            let id = self.operation.id;
            match mode {
                RunMode::Skip => return (id, None),
                RunMode::Fail(error) => return (id, Some(Err(error))),
                RunMode::Execute => {}
            }
            self.emit(self.operation.action.progress_labels().0, Phase::Started);
            let work = self.execute_action(changes);
            let result = match is_cancelable(self.operation) {
                false => work.await,
                true => tokio::select! {
                    biased;
                    result = work => result,
                    _ = canceled.wait_for(|canceled| *canceled) => {
                        Err(Error::new(Kind::Unavailable, "canceled because another step failed"))
                    }
                },
            };
            (id, Some(result))
        }
        .boxed()
    }

    fn emit(&self, text: &str, phase: Phase) {
        self.context
            .observer
            .event(self.operation.event(text, phase));
    }

    async fn execute_action(&self, changes: &ContainerEvents) -> Result<()> {
        let host = self.context.host;
        let id = |name: &String| self.context.container_ids.get(name).unwrap_or(name).clone();
        let head_start = HeadStart {
            plan: self.context.plan,
            wait: self.operation,
            starts: &self.context.starts,
        };
        match &self.operation.action {
            Action::Cluster(action) => {
                let cluster = self
                    .context
                    .cluster
                    .ok_or_else(|| Error::internal("the plan needs a cluster"))?;
                let result = cluster
                    .execute(host, action, &head_start, &|phase| {
                        self.emit("Waiting", phase);
                    })
                    .await;
                let subject = self
                    .operation
                    .service
                    .clone()
                    .unwrap_or_else(|| action.to_string());
                result
                    .map_err(|error| error.within(format!("{subject} ({})", self.operation.cause)))
            }
            Action::PullImage {
                image,
                platform,
                fallback_build: or_build,
            } => match (self.pull(image, platform.as_deref()).await, or_build) {
                (Err(error), Some(build)) => {
                    let text = format!("{error}; building the image instead");
                    self.emit("Warning", Phase::Warning(text));
                    self.build(build)
                        .await
                        .map_err(with_context("build", image))
                }
                (pulled, _) => pulled,
            },
            Action::BuildImage { image, build } => self
                .build(build)
                .await
                .map_err(with_context("build", image)),
            Action::CreateNetwork(spec) => {
                let created = host.create_network(spec).await.map(drop);
                created.map_err(with_context("create network", &spec.name))
            }
            Action::RemoveNetwork { name } => ignore_not_found(host.remove_network(name).await)
                .map_err(with_context("remove network", name)),
            Action::CreateVolume(spec) => {
                let created = host.create_volume(spec).await.map(drop);
                created.map_err(with_context("create volume", &spec.name))
            }
            Action::RemoveVolume { name } => {
                ignore_not_found(host.remove_volume(name, false).await)
                    .map_err(with_context("remove volume", name))
            }
            Action::CreateContainer { name, spec } => {
                let spec = with_image_label(host, spec).await;
                let spec = late_labels::complete(host, spec, self.context.shared).await;
                let created = host.create_container(Some(name), &spec).await;
                let created = created.map_err(with_context("create", name))?;
                for warning in created.warnings {
                    self.emit("Warning", Phase::Warning(warning));
                }
                Ok(())
            }
            Action::StartContainer { name } => ignore_unchanged(host.start_container(name).await)
                .map_err(with_context("start", name)),
            Action::RunHook {
                container,
                phase: when,
                number,
                process,
            } => {
                let service = self.operation.service.clone().unwrap_or_default();
                let on_line = |line: String| {
                    let service = service.clone();
                    self.emit("Running", Phase::Output { service, line });
                };
                hook::run(host, &id(container), *when, process, &on_line)
                    .await
                    .map_err(|error| {
                        let description = format!("{} {number} of {container}", when.as_str());
                        error.within(description)
                    })
            }
            Action::StopContainer { name, timeout } => {
                let stopped = stop::stop(host, name, *timeout).await.map(|warning| {
                    if let Some(warning) = warning {
                        self.emit("Warning", Phase::Warning(warning));
                    }
                });
                ignore_not_found(ignore_unchanged(stopped)).map_err(with_context("stop", name))
            }
            Action::RestartContainer { name, timeout } => host
                .restart_container(&id(name), &StopOptions::with_timeout(*timeout))
                .await
                .map_err(with_context("restart", name)),
            Action::KillContainer { name, signal } => host
                .kill_container(&id(name), signal.as_deref())
                .await
                .map_err(with_context("kill", name)),
            Action::RemoveContainer { name, volumes } => {
                let options = RemoveOptions {
                    force: false,
                    volumes: *volumes,
                };
                ignore_not_found(host.remove_container(name, options).await)
                    .map_err(with_context("remove", name))
            }
            Action::RunProvider {
                service,
                invocation: call,
                ..
            } => {
                let provided = run::run_provider(self.context.programs, call, &|message| {
                    self.forward_message(message);
                })
                .await
                .map_err(|error| error.within(format!("provider {}", call.program)))
                .map_err(with_context("service", service))?;
                self.store_provider_outputs(|all| {
                    all.services.insert(service.clone(), provided).is_none()
                });
                Ok(())
            }
            Action::PrepareModel {
                key,
                model,
                invocation: call,
            } => {
                let programs = self.context.programs;
                let endpoint = run::prepare_model(programs, call, model, &|message| {
                    self.forward_message(message);
                })
                .await
                .map_err(with_context("model", key))?;
                self.store_provider_outputs(|all| {
                    all.endpoints.insert(key.clone(), endpoint).is_none()
                });
                Ok(())
            }
            Action::RemoveImage { image } => {
                let removed = host.remove_image(image, false).await.map(drop);
                ignore_not_found(removed).map_err(with_context("remove image", image))
            }
            Action::RenameContainer { name, new_name } => host
                .rename_container(name, new_name)
                .await
                .map_err(with_context("rename", name)),
            Action::SetRoutes { project, changes } => match host.ingress() {
                Some(ingress) => ingress.set_routes(project, changes).await,
                None => Err(Error::unsupported("this host does not support routes")),
            },
            Action::Monitor {
                name,
                min_ready: steady,
                canary,
                failure_policy,
            } => {
                let on_progress = |text: String| self.emit("Waiting", Phase::Waiting(text));
                wait::wait_stable(host, changes, name, *steady, &on_progress).await?;
                if *canary {
                    canary::wait(host, name, &on_progress).await
                } else if failure_policy.old_container.is_some() {
                    listening::wait(host, name, &on_progress).await
                } else {
                    Ok(())
                }
            }
            Action::Pause { duration: time } => {
                tokio::time::sleep(*time).await;
                Ok(())
            }
            Action::Wait {
                service,
                containers,
                until,
                required,
                timeout,
                early,
            } => {
                let on_progress = |text: String| self.emit("Waiting", Phase::Waiting(text));
                let request = wait::WaitRequest {
                    service,
                    containers: &Vec::from_iter(containers.iter().map(id)),
                    condition: *until,
                    timeout: *timeout,
                    crash_time: self.context.plan.crash_time(service),
                    early: early.map(|_| &head_start),
                };
                let waited = wait::wait(host, changes, &request, &on_progress).await;
                let waited = waited.map_err(|error| {
                    error.within(format!("{} ({})", service, self.operation.cause))
                });
                if *required {
                    waited
                } else {
                    waited.map_err(|error| error.within("optional dependency"))
                }
            }
        }
    }

    /// Forwards a message from a provider to the observer.
    fn forward_message(&self, message: ProviderEvent) {
        match message {
            ProviderEvent::Info(text) => self.emit("Waiting", Phase::Waiting(text)),
            ProviderEvent::Warning(text) => self.emit("Warning", Phase::Warning(text)),
        }
    }

    fn store_provider_outputs(&self, put: impl FnOnce(&mut ProviderOutputs) -> bool) {
        let mut provided = self.context.provider_outputs.lock();
        let new = put(&mut provided);
        assert!(new, "a provider runs only once per plan");
    }

    async fn build(&self, build: &ImageBuild) -> Result<()> {
        let request = BuildRequest {
            spec: build.resolve()?,
            archive: None,
            session: None,
        };
        let mut events = self.context.host.build_image(request).await?;
        while let Some(event) = events.next().await {
            self.emit("Building", Phase::Build(event?));
        }
        Ok(())
    }

    async fn pull(&self, image: &str, platform: Option<&str>) -> Result<()> {
        let work = async {
            let mut progress = self.context.host.pull_image(image, platform, None).await?;
            while let Some(item) = progress.next().await {
                self.emit("Pulling", Phase::Progress(item?));
            }
            Ok(())
        };
        work.await.map_err(with_context("pull", image))
    }
}

/// Adds the image ID label, which the plan cannot know for an image that it pulls or builds. Docker Compose
/// recreates containers that lack it.
async fn with_image_label<'s>(host: &dyn Host, spec: &'s ContainerSpec) -> Cow<'s, ContainerSpec> {
    let is_compose = spec.labels.contains_key(labels::SERVICE);
    if !is_compose || spec.labels.contains_key(labels::IMAGE) {
        return Cow::Borrowed(spec);
    }
    let mut spec = spec.clone();
    // A missing image is reported when the container is created.
    if let Ok(image) = host.inspect_image(&spec.image).await {
        spec.labels.insert(labels::IMAGE.into(), image.id);
    }
    Cow::Owned(spec)
}

/// Adds `VERB NAME` as error context, unless the error already mentions the name.
fn with_context<'a>(verb: &'a str, name: &'a str) -> impl FnOnce(Error) -> Error + 'a {
    move |error| match error.to_string().contains(name) {
        true => error,
        false => error.within(format!("{verb} {name}")),
    }
}

/// Treats `NotFound` as success.
fn ignore_not_found(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        result => result,
    }
}

/// Treats `Unchanged` as success.
fn ignore_unchanged(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::Unchanged => Ok(()),
        result => result,
    }
}
