//! Carries out a plan: as much at once as its graph allows. The only branch is success or failure.

mod canary;
pub mod cluster;
pub mod diagnosis;
pub(crate) mod hook;
mod late_labels;
pub(crate) mod rollout;
pub(crate) mod stop;
pub(crate) mod undo;
pub(crate) mod update_monitor;
pub(crate) mod wait;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::FuturesUnordered;
use orc_base::failpoint::failpoint;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::{ContainerSpec, RemoveOptions, SCHEDULE_LABEL};
use orc_host::image::Progress;
use orc_host::image_build::{BuildEvent, BuildRequest};
use orc_host::stop::StopOptions;

use crate::converge::update_monitor::{UpdateMonitor, Verdict};
use crate::converge::wait::Changes;
use crate::image_build::ImageBuild;
use crate::model::provider::Provided;
use crate::plan::cluster_action::ClusterAction;
use crate::plan::{Action, Operation, Plan};
use crate::provider::run::{self, Said};
use crate::provider::{NoPrograms, Programs};
use crate::state::config_hash::SharedConfig;
use crate::state::labels;

/// More steps are never under way at once.
pub const MAX_AT_ONCE: usize = 64;

/// What happens to a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationEvent {
    /// The step's number in the plan.
    pub id: usize,
    /// What it is about: `Container demo-web-1`.
    pub subject: String,
    /// One word: `Creating`, `Created`, `Waiting`, `Healthy`, `Error`.
    pub text: String,
    /// What happens.
    pub phase: Phase,
}

/// What happens to a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// It begins.
    Started,
    /// It goes on, and this is what for: `db: healthy (probe 3 of 10: connection refused)`.
    Waiting(String),
    /// A layer of an image goes on.
    Progress(Progress),
    /// A build goes on.
    Build(BuildEvent),
    /// A hook says something.
    Output {
        /// The service that it is for.
        service: String,
        /// One line, without its end.
        line: String,
    },
    /// Something was asked for and is not done.
    Warning(String),
    /// It is done.
    Done,
    /// It failed. The first line is the reason; more are a container's last ones.
    Failed(String),
}

/// Whoever shows progress. Called from one task; must not block.
pub trait Observer: Send + Sync {
    /// Something happens.
    fn event(&self, event: OperationEvent);
}

/// Shows nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quiet;

impl Observer for Quiet {
    fn event(&self, _event: OperationEvent) {}
}

/// What came of a plan.
#[derive(Debug)]
pub struct Outcome {
    /// The first failure that was not forgiven.
    pub done: Result<()>,
    /// The services whose update failed and that are to become what they were before, each with the
    /// digest of that when it is known.
    pub back: Vec<(String, Option<String>)>,
    /// What programs have given that stand for services and models.
    pub given: Provided,
}

/// Carries out `plan`. After a failure nothing new is begun, waits are given up, the rest of what is
/// under way is finished, replacements are completed or taken back (`undo.rs`), and the first
/// error is returned. What replicas of an update may cost is said in the plan (`trials.rs`).
pub async fn converge(plan: &Plan, host: &dyn Host, observer: &dyn Observer) -> Result<()> {
    carry_out(plan, host, &NoPrograms, observer).await.done
}

/// The same with programs that stand for services and models, what those have given, and what is to be
/// done about updates that failed.
pub async fn carry_out(
    plan: &Plan,
    host: &dyn Host,
    programs: &dyn Programs,
    observer: &dyn Observer,
) -> Outcome {
    execute(plan, host, None, programs, observer).await
}

/// The same for a plan that may have steps for a cluster.
pub async fn execute(
    plan: &Plan,
    host: &dyn Host,
    cluster: Option<&cluster::Cluster>,
    programs: &dyn Programs,
    observer: &dyn Observer,
) -> Outcome {
    let changes = Changes::new();
    let given = Mutex::default();
    let world = World {
        host,
        cluster,
        container_ids: &plan.container_ids,
        programs,
        given: &given,
        shared: &plan.shared,
        observer,
    };
    let mut outcome = follow(plan, &world, &changes).await;
    outcome.given = given.into_inner().unwrap_or_else(PoisonError::into_inner);
    outcome
}

async fn follow(plan: &Plan, world: &World<'_>, changes: &Changes) -> Outcome {
    let work = walk(plan, world, changes);
    if !plan.operations().iter().any(is_wait) {
        return work.await;
    }
    tokio::pin!(work);
    tokio::select! {
        biased;
        done = &mut work => done,
        () = changes.follow(world.host) => work.await,
    }
}

async fn walk(plan: &Plan, world: &World<'_>, changes: &Changes) -> Outcome {
    let operations = plan.operations();
    let at_once = plan.at_once.unwrap_or(MAX_AT_ONCE).clamp(1, MAX_AT_ONCE);
    let step = |operation| Step { operation, world };
    let mut missing: Vec<usize> = operations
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
        .filter(|id| missing[*id] == 0)
        .collect();
    let mut under_way = FuturesUnordered::new();
    let mut first_error: Option<Error> = None;
    let mut succeeded = vec![false; operations.len()];
    let mut trials = UpdateMonitor::new(plan);
    let (give_up, given_up) = tokio::sync::watch::channel(false);
    loop {
        while under_way.len() < at_once {
            let Some(id) = ready.pop_front() else { break };
            if first_error.is_some() && !undo::must_finish(plan, &succeeded, &operations[id]) {
                continue;
            }
            let how = match (
                trials.leaves_out(&operations[id]),
                trials.failed_before(&operations[id]),
            ) {
                (true, _) => Run::LeaveOut,
                (false, Some(error)) => Run::Fail(error),
                (false, None) => Run::Act,
            };
            under_way.push(step(&operations[id]).run(how, changes, given_up.clone()));
        }
        let Some((id, ran)) = under_way.next().await else {
            break;
        };
        let operation = &operations[id];
        let verdict = match ran {
            Some(Err(error)) if is_optional(plan, operation, &error) => {
                step(operation).tell("Skipped", Phase::Done);
                Verdict::Forgiven(error)
            }
            Some(done) => trials.judge(operation, done),
            None => Verdict::Forgiven(Error::conflict("skipped")),
        };
        match verdict {
            Verdict::Failed(error) => {
                step(operation).tell("Error", Phase::Failed(error.to_string()));
                first_error.get_or_insert(error);
                give_up.send_replace(true);
                continue;
            }
            Verdict::Done => {
                failpoint("compose", operation.action.verb());
                succeeded[id] = true;
                step(operation).tell(operation.action.words().1, Phase::Done);
            }
            Verdict::Forgiven(error) => {
                // A warning is one line.
                let text = error.to_string().replace('\n', " ");
                step(operation).tell("Warning", Phase::Warning(text));
            }
        }
        for dependent in &dependents[id] {
            missing[*dependent] -= 1;
            if missing[*dependent] == 0 {
                ready.push_back(*dependent);
            }
        }
    }
    let back = trials.back();
    for operation in undo::unused_replacements(plan, &succeeded) {
        if let Some(name) = operation.action.container()
            && undo::remove(world.host, name).await
        {
            step(operation).tell("Not replaced", Phase::Done);
        }
    }
    undo::restore_networks(plan, world.host).await;
    Outcome {
        done: first_error.map_or(Ok(()), Err),
        back,
        given: Provided::default(),
    }
}

/// How a step is run.
enum Run {
    Act,
    /// It has failed before it began.
    Fail(Error),
    /// It is not wanted any more.
    LeaveOut,
}

/// Whether the plan continues after this failure, with a warning.
fn is_optional(plan: &Plan, operation: &Operation, error: &Error) -> bool {
    match operation.action {
        Action::Wait { required, .. } => !required,
        Action::Cluster(ref action) => {
            matches!(&**action, ClusterAction::Wait(wait) if !wait.required)
        }
        Action::RemoveVolume { .. } | Action::RemoveImage { .. } => {
            plan.keeps_used && error.kind() == Kind::Conflict
        }
        _ => false,
    }
}

fn is_wait(operation: &Operation) -> bool {
    matches!(
        operation.action,
        Action::Wait { .. } | Action::Prove { .. } | Action::Pause { .. }
    )
}

/// Whether a step is ended when another one has failed, instead of coming to its end.
fn is_given_up(operation: &Operation) -> bool {
    let runs_program = matches!(
        operation.action,
        Action::RunProvider { .. } | Action::PrepareModel { .. }
    );
    let awaits_service = matches!(&operation.action, Action::Cluster(action) if matches!(**action, ClusterAction::Wait(_)));
    runs_program || awaits_service || is_wait(operation)
}

/// What steps act on, and who is told.
struct World<'a> {
    host: &'a dyn Host,
    cluster: Option<&'a cluster::Cluster>,
    container_ids: &'a BTreeMap<String, String>,
    programs: &'a dyn Programs,
    given: &'a Mutex<Provided>,
    shared: &'a BTreeMap<String, SharedConfig>,
    observer: &'a dyn Observer,
}

/// One step on its way.
struct Step<'a> {
    operation: &'a Operation,
    world: &'a World<'a>,
}

impl<'a> Step<'a> {
    /// The step's number and how it ended; `None` when it was left out.
    fn run(
        self,
        how: Run,
        changes: &'a Changes,
        mut given_up: tokio::sync::watch::Receiver<bool>,
    ) -> BoxFuture<'a, (usize, Option<Result<()>>)> {
        async move {
            let id = self.operation.id;
            match how {
                Run::LeaveOut => return (id, None),
                Run::Fail(error) => return (id, Some(Err(error))),
                Run::Act => {}
            }
            self.tell(self.operation.action.words().0, Phase::Started);
            let work = self.act(changes);
            let done = match is_given_up(self.operation) {
                false => work.await,
                true => tokio::select! {
                    biased;
                    done = work => done,
                    _ = given_up.wait_for(|given_up| *given_up) => {
                        Err(Error::new(Kind::Unavailable, "canceled because another step failed"))
                    }
                },
            };
            (id, Some(done))
        }
        .boxed()
    }

    fn tell(&self, text: &str, phase: Phase) {
        self.world.observer.event(OperationEvent {
            id: self.operation.id,
            subject: self.operation.action.subject(),
            text: text.to_owned(),
            phase,
        });
    }

    async fn act(&self, changes: &Changes) -> Result<()> {
        let host = self.world.host;
        let id = |name: &String| self.world.container_ids.get(name).unwrap_or(name).clone();
        match &self.operation.action {
            Action::Cluster(action) => {
                let cluster = self
                    .world
                    .cluster
                    .ok_or_else(|| Error::internal("the plan needs a cluster"))?;
                let done = cluster
                    .execute(host, action, &|phase| self.tell("Waiting", phase))
                    .await;
                let subject = self
                    .operation
                    .service
                    .clone()
                    .unwrap_or_else(|| action.to_string());
                done.map_err(|error| error.within(format!("{subject} ({})", self.operation.cause)))
            }
            Action::PullImage {
                image,
                platform,
                or_build,
            } => match (self.pull(image, platform.as_deref()).await, or_build) {
                (Err(error), Some(build)) => {
                    let text = format!("{error}; building the image instead");
                    self.tell("Warning", Phase::Warning(text));
                    self.build(build).await.map_err(naming("build", image))
                }
                (pulled, _) => pulled,
            },
            Action::BuildImage { image, build } => {
                self.build(build).await.map_err(naming("build", image))
            }
            Action::CreateNetwork(spec) => {
                let made = host.create_network(spec).await.map(drop);
                made.map_err(naming("create network", &spec.name))
            }
            Action::RemoveNetwork { name } => {
                gone(host.remove_network(name).await).map_err(naming("remove network", name))
            }
            Action::CreateVolume(spec) => {
                let made = host.create_volume(spec).await.map(drop);
                made.map_err(naming("create volume", &spec.name))
            }
            Action::RemoveVolume { name } => {
                gone(host.remove_volume(name, false).await).map_err(naming("remove volume", name))
            }
            Action::CreateContainer { name, spec } => {
                let spec = with_image(host, spec).await;
                let spec = late_labels::complete(host, spec, self.world.shared).await;
                let made = host.create_container(Some(name), &spec).await;
                let made = made.map_err(naming("create", name))?;
                check_schedule(host, name, &spec).await?;
                for warning in made.warnings {
                    self.tell("Warning", Phase::Warning(warning));
                }
                Ok(())
            }
            Action::StartContainer { name } => {
                settled(host.start_container(name).await).map_err(naming("start", name))
            }
            Action::RunHook {
                container,
                when,
                number,
                process,
            } => {
                let service = self.operation.service.clone().unwrap_or_default();
                let tell = |line: String| {
                    let service = service.clone();
                    self.tell("Running", Phase::Output { service, line });
                };
                hook::run(host, &id(container), *when, process, &tell)
                    .await
                    .map_err(|error| {
                        let what = format!("{} {number} of {container}", when.as_str());
                        error.within(what)
                    })
            }
            Action::StopContainer { name, timeout } => {
                let stopped = stop::stop(host, name, *timeout).await.map(|deaf| {
                    if let Some(deaf) = deaf {
                        self.tell("Warning", Phase::Warning(deaf));
                    }
                });
                gone(settled(stopped)).map_err(naming("stop", name))
            }
            Action::RestartContainer { name, timeout } => host
                .restart_container(&id(name), &StopOptions::within(*timeout))
                .await
                .map_err(naming("restart", name)),
            Action::KillContainer { name, signal } => host
                .kill_container(&id(name), signal.as_deref())
                .await
                .map_err(naming("kill", name)),
            Action::RemoveContainer { name, volumes } => {
                let options = RemoveOptions {
                    force: false,
                    volumes: *volumes,
                };
                gone(host.remove_container(name, options).await).map_err(naming("remove", name))
            }
            Action::RunProvider { service, call, .. } => {
                let given = run::provider(self.world.programs, call, &|said| self.heard(said))
                    .await
                    .map_err(|error| error.within(format!("provider {}", call.program)))
                    .map_err(naming("service", service))?;
                self.keep(|all| all.services.insert(service.clone(), given).is_none());
                Ok(())
            }
            Action::PrepareModel { key, model, call } => {
                let programs = self.world.programs;
                let endpoint = run::model(programs, call, model, &|said| self.heard(said))
                    .await
                    .map_err(naming("model", key))?;
                self.keep(|all| all.endpoints.insert(key.clone(), endpoint).is_none());
                Ok(())
            }
            Action::RemoveImage { image } => {
                let removed = host.remove_image(image, false).await.map(drop);
                gone(removed).map_err(naming("remove image", image))
            }
            Action::RenameContainer { name, new_name } => host
                .rename_container(name, new_name)
                .await
                .map_err(naming("rename", name)),
            Action::SetRoutes { project, changes } => match host.ingress() {
                Some(ingress) => ingress.set_routes(project, changes).await,
                None => Err(Error::unsupported("this host does not support routes")),
            },
            Action::Prove {
                name,
                steady,
                canary,
                ..
            } => {
                let note = |text: String| self.tell("Waiting", Phase::Waiting(text));
                wait::prove(host, changes, name, *steady, &note).await?;
                if *canary {
                    canary::wait(host, name, &note).await
                } else {
                    Ok(())
                }
            }
            Action::Pause { time } => {
                tokio::time::sleep(*time).await;
                Ok(())
            }
            Action::Wait {
                service,
                containers,
                until,
                required,
                timeout,
            } => {
                let note = |text: String| self.tell("Waiting", Phase::Waiting(text));
                let wanted = wait::Wanted {
                    service,
                    containers: &Vec::from_iter(containers.iter().map(id)),
                    until: *until,
                    timeout: *timeout,
                };
                let waited = wait::wait(host, changes, &wanted, &note).await;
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

    /// A program says something.
    fn heard(&self, said: Said) {
        match said {
            Said::Info(text) => self.tell("Waiting", Phase::Waiting(text)),
            Said::Warning(text) => self.tell("Warning", Phase::Warning(text)),
        }
    }

    fn keep(&self, put: impl FnOnce(&mut Provided) -> bool) {
        let given = self.world.given.lock();
        let new = put(&mut given.unwrap_or_else(PoisonError::into_inner));
        assert!(new, "a provider runs only once per plan");
    }

    async fn build(&self, build: &ImageBuild) -> Result<()> {
        let request = BuildRequest {
            spec: build.whole()?,
            archive: None,
            session: None,
        };
        let mut events = self.world.host.build_image(request).await?;
        while let Some(event) = events.next().await {
            self.tell("Building", Phase::Build(event?));
        }
        Ok(())
    }

    async fn pull(&self, image: &str, platform: Option<&str>) -> Result<()> {
        let work = async {
            let mut progress = self.world.host.pull_image(image, platform, None).await?;
            while let Some(item) = progress.next().await {
                self.tell("Pulling", Phase::Progress(item?));
            }
            Ok(())
        };
        work.await.map_err(naming("pull", image))
    }
}

/// The container with the label that names its image, which the plan could not know of an image that
/// it fetches or builds: docker compose replaces what lacks it.
async fn with_image<'s>(host: &dyn Host, spec: &'s ContainerSpec) -> Cow<'s, ContainerSpec> {
    let ours = spec.labels.contains_key(labels::SERVICE);
    if !ours || spec.labels.contains_key(labels::IMAGE) {
        return Cow::Borrowed(spec);
    }
    let mut spec = spec.clone();
    // What is not there is told by whoever makes the container.
    if let Ok(image) = host.inspect_image(&spec.image).await {
        spec.labels.insert(labels::IMAGE.into(), image.id);
    }
    Cow::Owned(spec)
}

/// Removes a scheduled container from a daemon without schedules, which would run it at once and never again.
async fn check_schedule(host: &dyn Host, name: &str, spec: &ContainerSpec) -> Result<()> {
    if !spec.labels.contains_key(SCHEDULE_LABEL)
        || host.inspect_container(name).await?.details.is_scheduled
    {
        return Ok(());
    }
    undo::remove(host, name).await;
    Err(Error::unsupported(format!(
        "{name}: x-orc-schedule needs a daemon of orc 0.3.0 or later"
    )))
}

/// Adds what was done to which thing, unless the cause names the thing already.
fn naming<'a>(verb: &'a str, name: &'a str) -> impl FnOnce(Error) -> Error + 'a {
    move |error| match error.to_string().contains(name) {
        true => error,
        false => error.within(format!("{verb} {name}")),
    }
}

/// What is gone already need not go.
fn gone(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        result => result,
    }
}

/// What is so already need not be done.
fn settled(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::Unchanged => Ok(()),
        result => result,
    }
}
