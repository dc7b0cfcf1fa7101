//! The planner: computes the operations that bring a project on a host to the desired state.
//!
//! `plan(project, observed, goal)` is pure. It returns every step (pull, create, start, wait, stop, remove)
//! as one dependency graph of operations, each with its cause. Printing the plan is the dry run;
//! `converge.rs` executes it and makes no decisions. `decide.rs` has the decisions that a cluster shares.

mod anonymous_volumes;
mod builds;
pub(crate) mod claims;
pub mod client_steps;
pub mod cluster_action;
pub mod compare;
mod crash_time;
pub(crate) mod decide;
mod describe;
mod down;
pub mod early;
pub(crate) mod graph;
pub mod handover;
pub(crate) mod head_start;
pub(crate) mod hooks;
mod host;
mod images;
mod lifecycle;
pub(crate) mod observation;
pub(crate) mod orphans;
pub mod outline;
mod planner;
mod pre_start;
mod predecessors;
pub(crate) mod preflight;
pub(crate) mod prerequisites;
mod preview;
mod providers;
mod removal;
mod replicas;
pub(crate) mod resources;
pub(crate) mod rolling;
mod routes;
pub(crate) mod stepless;

mod up;
mod update;
pub mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::Result;
use orc_host::container::ContainerSpec;
use orc_host::exec::ExecSpec;
use orc_host::ingress::RouteChanges;
use orc_host::network::NetworkSpec;
use orc_host::swarm::FailureAction;
use orc_host::volume::VolumeSpec;
use serde::{Deserialize, Serialize};

use crate::image_build::{ImageBuild, Overrides};
use crate::model::Project;
use crate::model::provider::Model;
use crate::model::service::{Condition, Service};
use crate::provider::invocation::Invocation;
use crate::provider::metadata::Verb;
use crate::state::config_hash::SharedConfig;
use crate::state::observe::{Observed, with_observed_services};

/// The command to plan.
#[derive(Debug, Clone, PartialEq)]
pub enum Goal {
    /// Pull the images whose policy is `always` and build those that are always rebuilt, before containers
    /// are compared. `up` runs this, observes the host again, and then runs [`Goal::Up`] with
    /// [`Up::refreshed`].
    Refresh(Up),
    /// Run one round of providers and models, with their dependencies: those that do not depend on another
    /// pending provider. `up` and `run` repeat this, adding the outputs to [`Project::provider_outputs`], until the
    /// plan is empty.
    RunProviders(Up),
    /// Create and start the project as its files describe it.
    Up(Up),
    /// Remove the project's containers and resources.
    Down(Down),
    /// Start existing containers.
    Start(Start),
    /// Stop running containers, dependents first.
    Stop(Stop),
    /// Restart existing containers.
    Restart(Restart),
    /// Send a signal to running containers.
    Kill(Kill),
    /// Remove stopped containers.
    Remove(Remove),
    /// Pull images.
    Pull(Pull),
    /// Build images.
    Build(Build),
}

/// Options of `up` and `create`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Up {
    /// The services to bring up, with their dependencies. Empty means all.
    pub services: Vec<String>,
    /// Replica counts that override the files.
    pub scale: BTreeMap<String, u64>,
    /// When existing containers are recreated.
    pub recreate: Recreate,
    /// Like `recreate`, for dependencies that were not named.
    pub recreate_dependencies: Recreate,
    /// Skip the dependencies of the named services.
    pub no_deps: bool,
    /// Remove containers of services that are not in the files.
    pub remove_orphans: bool,
    /// Also create the networks and volumes that no selected service uses.
    pub all_resources: bool,
    /// Start completed dependencies again, even if they are unchanged.
    pub rerun_completed: bool,
    /// Overrides each service's `pull_policy`.
    pub pull: Option<PullPolicy>,
    /// When services with a `build` section are built.
    pub build: BuildPolicy,
    /// [`Goal::Refresh`] has already run, so existing images are up to date.
    pub refreshed: bool,
    /// Start the containers. False for `create`.
    pub start: bool,
    /// Wait until every container is running, is healthy, or has completed successfully as a one-shot.
    pub wait: bool,
    /// Timeout for `wait`, and for the conditions of dependencies.
    pub wait_timeout: Option<Duration>,
    /// Stop timeout for containers that are replaced.
    pub timeout: Option<Duration>,
    /// Create new anonymous volumes instead of reusing those of the replaced container.
    pub renew_anonymous_volumes: bool,
    /// Host names of the volumes that may be recreated, losing their data, if they differ from the file. See
    /// [`changed_volumes`].
    pub renew_volumes: BTreeSet<String>,
    /// The project is a previous revision, so `rollback_config` governs how containers are replaced.
    pub rollback: bool,
    /// Services that are known to be up to date, although the client may lack their inputs.
    pub unchanged: BTreeSet<String>,
    /// Services to remove, without their anonymous volumes.
    pub remove: BTreeSet<String>,
    /// Start services although they would not find the data that they had.
    pub allow_empty_volumes: bool,
    /// As in `docker stack deploy`: services change without waiting for each other, orphans are not reported, networks and
    /// volumes stay as they are, and failed tasks are left to their restart policy.
    pub swarm_semantics: bool,
    /// The command fails unless the services that it changes [work](crate::record::judge).
    pub awaits_verdict: bool,
    /// The services that ran under another engine, and so must keep running.
    pub were_up: BTreeSet<String>,
    /// A restore has just put the data where the inventory has it, whichever directory the project is in.
    pub is_restore: bool,
}

impl Up {
    /// Applies `--renew-anon-volumes`, which also recreates what is up to date.
    #[must_use]
    pub fn renewing_volumes(mut self, renew: bool) -> Self {
        self.renew_anonymous_volumes = renew;
        if renew && self.recreate == Recreate::Diverged {
            self.recreate = Recreate::Force;
        }
        self
    }

    /// The options of `stack deploy`.
    pub fn for_stack(project: &Project, prune: bool, wait: bool) -> Self {
        Self {
            remove_orphans: prune,
            remove: project.disabled.keys().filter(|_| prune).cloned().collect(),
            wait,
            swarm_semantics: true,
            ..Self::default()
        }
    }

    fn replicas_of(&self, service: &Service) -> u64 {
        self.scale
            .get(&service.name)
            .copied()
            .unwrap_or_else(|| service.replicas())
    }

    /// The policy for a service in the scope.
    pub fn recreate_of(&self, service: &str) -> Recreate {
        if self.services.is_empty() || self.services.iter().any(|name| name == service) {
            self.recreate
        } else {
            self.recreate_dependencies
        }
    }

    /// The selected services and, unless `no_deps` is set, their dependencies.
    pub fn scope(&self, project: &Project) -> Result<BTreeSet<String>> {
        let selected = project.select(&self.services)?;
        Ok(if self.no_deps {
            selected
        } else {
            project.with_dependencies(&selected)
        })
    }
}

impl Default for Up {
    fn default() -> Self {
        Self {
            services: Vec::new(),
            scale: BTreeMap::new(),
            recreate: Recreate::Diverged,
            recreate_dependencies: Recreate::Diverged,
            no_deps: false,
            remove_orphans: false,
            all_resources: false,
            rerun_completed: false,
            pull: None,
            build: BuildPolicy::Missing,
            refreshed: false,
            start: true,
            wait: false,
            wait_timeout: None,
            timeout: None,
            renew_anonymous_volumes: false,
            renew_volumes: BTreeSet::new(),
            rollback: false,
            unchanged: BTreeSet::new(),
            remove: BTreeSet::new(),
            allow_empty_volumes: false,
            swarm_semantics: false,
            awaits_verdict: false,
            were_up: BTreeSet::new(),
            is_restore: false,
        }
    }
}

/// When existing containers are recreated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Recreate {
    /// When their configuration or image has changed.
    #[default]
    Diverged,
    Force,
    Never,
}

/// When images are pulled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    Always,
    /// Only if the image is not present.
    Missing,
    Never,
}

/// When images are built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum BuildPolicy {
    /// If the image is not present, or the service has `pull_policy: build`.
    #[default]
    Missing,
    Always,
    Never,
}

/// Options of `build`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Build {
    /// Empty means all services.
    pub services: Vec<String>,
    /// Also build their dependencies.
    pub with_dependencies: bool,
    /// Command-line build options.
    pub overrides: Overrides,
}

/// Options of `down`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Down {
    /// The services to remove; all active ones when empty.
    pub services: Vec<String>,
    /// Also remove the declared named volumes and anonymous volumes.
    pub volumes: bool,
    /// Include the networks and volumes that no selected service uses.
    pub all_resources: bool,
    /// Also remove images.
    pub images: Option<RemoveImages>,
    /// Also remove containers of services that are not in the files.
    pub remove_orphans: bool,
    /// Stop timeout per container.
    pub timeout: Option<Duration>,
}

/// Which images `down` removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemoveImages {
    /// Only those of services without an `image` attribute.
    Local,
    /// All images that the services use.
    All,
}

/// Options of `start`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Start {
    /// The services to start, with their dependencies. Empty means all.
    pub services: Vec<String>,
    /// As in [`Up::wait`].
    pub wait: bool,
    /// As in [`Up::wait_timeout`].
    pub wait_timeout: Option<Duration>,
}

/// Options of `stop`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stop {
    /// Empty means all services.
    pub services: Vec<String>,
    /// Stop timeout per container.
    pub timeout: Option<Duration>,
}

/// Options of `restart`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Restart {
    /// Empty means all services.
    pub services: Vec<String>,
    /// Stop timeout per container.
    pub timeout: Option<Duration>,
    /// Do not restart dependents that set `depends_on.*.restart`.
    pub no_deps: bool,
}

/// Options of `kill`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Kill {
    /// Empty means all services.
    pub services: Vec<String>,
    /// Defaults to `SIGKILL`.
    pub signal: Option<String>,
    /// Also kill containers of services that are not in the files.
    pub remove_orphans: bool,
}

/// Options of `rm`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Remove {
    /// Empty means all services.
    pub services: Vec<String>,
    /// Stop running containers first.
    pub stop: bool,
    /// Also remove their anonymous volumes.
    pub volumes: bool,
}

/// Options of `pull`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pull {
    /// Empty means all services.
    pub services: Vec<String>,
    /// Also pull the images of their dependencies.
    pub include_deps: bool,
    /// Overrides each service's `pull_policy`. If neither is set, images are always pulled.
    pub policy: Option<PullPolicy>,
}

/// A dependency graph of operations, and warnings for the user.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    operations: Vec<Operation>,
    pub warnings: Vec<String>,
    /// The images that `pull` skips, each with the reason.
    pub skipped: Vec<(String, &'static str)>,
    /// See [`Self::events_without_steps`].
    pub(crate) stepless: Vec<crate::events::ResourceEvent>,
    /// The maximum number of steps that run concurrently.
    pub max_parallel: Option<usize>,
    /// The copies of project files that its services mount.
    pub sent: crate::record::SentFiles,
    /// A service with `failure_action: rollback` that cannot return to its previous version alone.
    pub rolls_back_for: Option<String>,
    /// A service of a cluster is stopped without its ports or networks, and a failure may leave it so.
    pub has_interim_specs: bool,
    /// The services that have no dependency to wait for. See [`Self::crash_time`].
    pub(crate) unexcused: BTreeSet<String>,
    /// The config hashes that depend on container IDs, by service.
    pub(crate) shared_configs: BTreeMap<String, SharedConfig>,
    /// The previous specs of the networks that the plan recreates.
    pub(crate) replaced_networks: Vec<NetworkSpec>,
    /// A volume or image that is still in use is kept with a warning, instead of failing the plan.
    pub(crate) skip_in_use: bool,
    /// The IDs of containers that their engine knows under another name, keyed by the name used in the plan.
    pub(crate) container_ids: BTreeMap<String, String>,
}

/// One step of a plan.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    /// The index in [`Plan::operations`].
    pub id: usize,
    pub action: Action,
    /// The reason for the step, shown to the user.
    pub cause: String,
    /// The service that the step belongs to.
    pub service: Option<String>,
    /// The steps that must succeed first. Their IDs are always smaller than `id`.
    pub after: Vec<usize>,
}

/// What a step does.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Acts on a cluster.
    Cluster(Box<cluster_action::ClusterAction>),
    PullImage {
        image: String,
        /// For example `linux/amd64`.
        platform: Option<String>,
        /// How to build the image if the pull fails.
        fallback_build: Option<Box<ImageBuild>>,
    },
    BuildImage {
        image: String,
        build: Box<ImageBuild>,
    },
    CreateNetwork(NetworkSpec),
    RemoveNetwork {
        name: String,
    },
    CreateVolume(VolumeSpec),
    RemoveVolume {
        name: String,
    },
    CreateContainer {
        name: String,
        spec: Box<ContainerSpec>,
    },
    StartContainer {
        name: String,
    },
    StopContainer {
        name: String,
        /// Grace period before the container is killed.
        timeout: Option<Duration>,
    },
    RestartContainer {
        name: String,
        /// Grace period before the container is killed.
        timeout: Option<Duration>,
    },
    /// Runs a lifecycle hook in a container.
    RunHook {
        /// The container name.
        container: String,
        phase: HookPhase,
        /// The 1-based position in the service's list of hooks.
        number: usize,
        process: Box<ExecSpec>,
    },
    /// Sends a signal to a container.
    KillContainer {
        name: String,
        /// Defaults to `SIGKILL`.
        signal: Option<String>,
    },
    RemoveContainer {
        name: String,
        /// Also remove its anonymous volumes.
        volumes: bool,
    },
    RenameContainer {
        name: String,
        new_name: String,
    },
    /// Waits until a container of a rolling update is ready and stays ready.
    Monitor {
        name: String,
        /// How long it must stay ready.
        min_ready: Duration,
        /// Whether it must then also pass the canary check.
        canary: bool,
        /// What happens if it fails.
        failure_policy: FailurePolicy,
    },
    /// Replaces the routes of services.
    SetRoutes {
        /// The project name.
        project: String,
        /// By service name.
        changes: RouteChanges,
    },
    /// The delay between two batches of a rolling update.
    Pause {
        duration: Duration,
    },
    /// Waits until containers reach a condition.
    Wait {
        service: String,
        /// Container names.
        containers: Vec<String>,
        until: WaitCondition,
        /// If false, a failure only produces a warning.
        required: bool,
        timeout: Option<Duration>,
        early: Option<early::EarlyProbes>,
    },
    /// Runs the provider program of a service.
    RunProvider {
        service: String,
        verb: Verb,
        invocation: Box<Invocation>,
    },
    /// Pulls and configures a model.
    PrepareModel {
        /// The model's key in the Compose file.
        key: String,
        model: Box<Model>,
        /// The invocation of the model plugin; its arguments are filled in later.
        invocation: Box<Invocation>,
    },
    RemoveImage {
        image: String,
    },
}

/// How the failure of one replica affects its rolling update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailurePolicy {
    /// The number of replicas that may fail with only a warning.
    pub allowed_failures: usize,
    /// The action taken when more replicas fail.
    pub on_failure: FailureAction,
    /// In a start-first update, the old container, which keeps running until the new one has passed
    /// monitoring.
    pub old_container: Option<String>,
    /// The config hash of the replaced container.
    pub previous_hash: Option<String>,
}

/// The condition that a wait step waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCondition {
    /// The healthcheck passes.
    Healthy,
    /// Exited with code 0.
    Completed,
    /// Running, and healthy if it has a healthcheck; or exited with code 0 and not going to be restarted.
    Ready,
}

/// When a lifecycle hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookPhase {
    PostStart,
    PreStop,
}

impl HookPhase {
    /// The key in a Compose file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PostStart => "post_start",
            Self::PreStop => "pre_stop",
        }
    }
}

impl WaitCondition {
    pub(crate) fn from_depends_on(condition: Condition) -> Option<Self> {
        match condition {
            Condition::ServiceStarted => None,
            Condition::ServiceHealthy => Some(Self::Healthy),
            Condition::ServiceCompletedSuccessfully => Some(Self::Completed),
        }
    }

    /// The progress label of a wait that has succeeded.
    fn label(self) -> &'static str {
        match self {
            Self::Healthy => "Healthy",
            Self::Completed => "Exited",
            Self::Ready => "Ready",
        }
    }

    /// The name used in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Completed => "completed",
            Self::Ready => "ready",
        }
    }
}

impl Action {
    /// Returns the container name if the step acts on a single container.
    pub fn container(&self) -> Option<&str> {
        match self {
            Self::CreateContainer { name, .. }
            | Self::StartContainer { name }
            | Self::StopContainer { name, .. }
            | Self::RestartContainer { name, .. }
            | Self::KillContainer { name, .. }
            | Self::RemoveContainer { name, .. }
            | Self::RenameContainer { name, .. }
            | Self::Monitor { name, .. }
            | Self::RunHook {
                container: name, ..
            } => Some(name),
            _ => None,
        }
    }
}

/// Computes the plan for a goal. On error there is no partial plan, and nothing may be executed.
///
/// A project without files is reconstructed from the labels of its remaining resources.
pub fn plan(project: &Project, observed: &Observed, goal: &Goal) -> Result<Plan> {
    let has_no_files = project.files.is_empty();
    let completed = has_no_files.then(|| with_observed_services(project, observed));
    let project = completed.as_ref().unwrap_or(project);
    match goal {
        Goal::Refresh(options) => images::refresh(project, observed, options),
        Goal::RunProviders(options) => providers::plan_round(project, observed, options),
        Goal::Up(options) => up::plan(project, observed, options),
        Goal::Down(options) => down::plan(project, observed, options),
        Goal::Start(options) => lifecycle::start(project, observed, options),
        Goal::Stop(options) => lifecycle::stop(project, observed, options),
        Goal::Restart(options) => lifecycle::restart(project, observed, options),
        Goal::Kill(options) => lifecycle::kill(project, observed, options),
        Goal::Remove(options) => lifecycle::remove(project, observed, options),
        Goal::Pull(options) => images::pull(project, observed, options),
        Goal::Build(options) => builds::plan(project, observed, options),
    }
}

/// Plans a complete `up` from a single observation: [`Goal::Refresh`], then [`Goal::Up`] with
/// [`Up::refreshed`].
///
/// It is not known in advance whether a pull or build changes an image, so the containers that would be
/// recreated as a result appear as a warning rather than as steps. Fails in the same cases as [`plan`].
pub fn preview(project: &Project, observed: &Observed, options: &Up) -> Result<Plan> {
    preview::preview(project, observed, options)
}

/// Returns the host names of the volumes that `up` needs and that differ from the file. Recreating them loses
/// their data, so it requires confirmation through [`Up::renew_volumes`].
pub fn changed_volumes(
    project: &Project,
    observed: &Observed,
    options: &Up,
) -> Result<BTreeSet<String>> {
    let scope = options.scope(project)?;
    Ok(resources::changed_volumes(project, observed, &scope))
}

/// Plans all pulls and builds that `up` needs. Images in `available` are not treated as missing.
pub fn images(
    project: &Project,
    observed: &Observed,
    options: &Up,
    available: &BTreeSet<String>,
) -> Result<Plan> {
    images::plan_all(project, observed, options, available)
}

impl Plan {
    /// Appends `next`, to run after this plan.
    #[must_use]
    pub fn then(self, next: Self) -> Self {
        preview::concat(self, next)
    }

    /// Returns the steps that `keep` accepts, chained sequentially.
    #[must_use]
    pub fn filter(self, keep: impl Fn(&Action) -> bool) -> Self {
        let mut filtered = Self {
            skip_in_use: self.skip_in_use,
            ..Self::default()
        };
        let mut after = Vec::new();
        for step in self
            .operations
            .into_iter()
            .filter(|step| keep(&step.action))
        {
            after = vec![filtered.add(step.service.as_deref(), step.action, step.cause, after)];
        }
        filtered
    }

    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// The steps in topological order.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The steps that act on a cluster.
    pub fn cluster_actions(&mut self) -> impl Iterator<Item = &mut cluster_action::ClusterAction> {
        self.operations
            .iter_mut()
            .filter_map(|step| match &mut step.action {
                Action::Cluster(action) => Some(&mut **action),
                _ => None,
            })
    }

    /// The names of containers that the plan starts, in order.
    pub fn started(&self) -> impl Iterator<Item = &str> {
        self.operations
            .iter()
            .filter_map(|operation| match &operation.action {
                Action::StartContainer { name } | Action::RestartContainer { name, .. } => {
                    Some(name.as_str())
                }
                _ => None,
            })
    }

    /// The names of the containers or services that the plan removes.
    pub fn removed(&self) -> impl Iterator<Item = &str> {
        self.operations
            .iter()
            .filter_map(|step| match &step.action {
                Action::RemoveContainer { name, .. } => Some(name.as_str()),
                Action::Cluster(action) => match &**action {
                    cluster_action::ClusterAction::Remove(name) => Some(name.as_str()),
                    _ => None,
                },
                _ => None,
            })
    }

    /// Whether the plan replaces containers in monitored batches.
    pub fn has_rolling_update(&self) -> bool {
        let mut steps = self.operations.iter();
        steps.any(|step| matches!(step.action, Action::Monitor { .. }))
    }

    /// Adds a step and returns its ID.
    pub(crate) fn add(
        &mut self,
        service: Option<&str>,
        action: Action,
        cause: impl Into<String>,
        mut after: Vec<usize>,
    ) -> usize {
        let id = self.operations.len();
        after.sort_unstable();
        after.dedup();
        assert!(after.iter().all(|other| *other < id));
        self.operations.push(Operation {
            id,
            action,
            cause: cause.into(),
            service: service.map(str::to_owned),
            after,
        });
        id
    }

    pub(crate) fn warn(&mut self, text: impl Into<String>) {
        let text = text.into();
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
        }
    }
}
