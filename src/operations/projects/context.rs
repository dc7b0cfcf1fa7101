//! The core of every job: observe the daemon, plan for a goal, then execute or show the plan.
//!
//! An observation is reused for successive plans until something is executed.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_compose::converge::cluster::Cluster;
use orc_compose::converge::{NoopObserver, Observer, Outcome, execute};
use orc_compose::job::definition::Local;
use orc_compose::job::need::{Consent, Need};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::{Deployment, Event, Reply};
use orc_compose::job::request::{InheritedLogins, Options, Origin};
use orc_compose::model::Project;
use orc_compose::model::provider::ProviderOutputs;
use orc_compose::model::service::Service;
use orc_compose::plan::client_steps::ClientStep;
use orc_compose::plan::{Action, Goal, Operation, Plan, Up, plan};
use orc_compose::provider::NoProgramRunner;
use orc_compose::record::{Location, Record};
use orc_compose::stack::job::Job;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::observe::Observed;
use orc_compose::state::target::{self, TargetView};
use orc_compose::state::usage::Usage;
use orc_docker_api::projects::Permission;
use orc_host::image::Image;
use orc_host::swarm::Services;
use orc_records::Sharing;

use crate::target::location;
use crate::turn::Turn;
use crate::world::World;
use crate::{lock, queue};

/// Where a project runs. Covers what jobs do differently on a host and on a cluster.
#[async_trait(?Send)]
pub(crate) trait Target {
    fn location(&self) -> Location;

    /// The copies of the record that a release updates.
    fn sharing(&self, was_on_cluster: bool) -> Sharing;

    /// Whether a job fails if the cluster does not answer. A project on the host must not depend on its quorum.
    fn needs_quorum(&self) -> bool;

    /// The services that `up` deploys.
    fn scope(&self, project: &Project, up: &Up) -> Result<BTreeSet<String>> {
        up.scope(project)
    }

    /// Whether anything is left for `down` to remove.
    async fn has_workloads(&self, context: &ProjectContext<'_>) -> Result<bool> {
        Ok(!context.view().reported_containers().await?.is_empty())
    }

    /// Reads the daemon's objects that plans depend on.
    async fn observe(&self, context: &ProjectContext<'_>) -> Result<Observed> {
        context.view().observe().await
    }

    /// The names of the volumes that `up` needs and that differ from the file.
    async fn changed_volumes(
        &self,
        context: &ProjectContext<'_>,
        observed: &Observed,
        up: &Up,
    ) -> Result<BTreeSet<String>>;

    /// The steps that reach a goal.
    async fn plan(
        &self,
        context: &ProjectContext<'_>,
        goal: &Goal,
        observed: &Observed,
    ) -> Result<Plan>;

    /// All steps of `up`, including pulls and builds. `context` must be in dry-run mode.
    async fn preview(
        &self,
        context: &ProjectContext<'_>,
        up: &Up,
        observed: &Observed,
    ) -> Result<Plan>;

    /// The steps of `watch` after a build.
    async fn plan_rebuilt(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        observed: &Observed,
    ) -> Result<Plan>;

    /// Starts the dependencies of `job`, and creates its container.
    async fn create_one_off(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        job: &Job,
    ) -> Result<Reply>;

    /// What the stopped ones of `services` would write to, with its other writers.
    async fn stopped_usages(
        &self,
        context: &ProjectContext<'_>,
        observed: &Observed,
        services: &BTreeSet<&str>,
    ) -> Result<Vec<Usage>>;

    /// Fetches the images that other nodes have built. Returns whether there may be new ones.
    async fn fetch_builds(&self, _context: &ProjectContext<'_>, _ids: BTreeSet<&String>) -> bool {
        false
    }

    /// Removes those of `images` that were built for revisions that `record` no longer has.
    async fn remove_old_builds(
        &self,
        _context: &ProjectContext<'_>,
        _record: &Record,
        _images: &[Image],
    ) {
    }

    /// Waits until what `down` has removed no longer holds ports or routes.
    async fn wait_for_removal(&self, _context: &ProjectContext<'_>) -> Result<()> {
        Ok(())
    }

    /// Removes the images that a rebuild of `watch` has `replaced`, unless they are in use.
    async fn prune(&self, context: &ProjectContext<'_>, replaced: &BTreeSet<String>);

    /// The executor for the cluster steps of this target's plans.
    async fn cluster(&self, _context: &ProjectContext<'_>) -> Result<Option<Cluster>> {
        Ok(None)
    }

    /// Completes a goal after its plan has succeeded.
    async fn finish(&self, context: &ProjectContext<'_>, goal: &Goal) -> Result<()>;

    /// Rolls back the canaries of an interrupted `up`.
    async fn on_interrupt(&self, context: &ProjectContext<'_>) -> Result<()>;
}

/// A project and its target, within a job.
#[derive(Clone)]
pub(crate) struct ProjectContext<'a> {
    pub(crate) options: Options,
    pub(crate) project: &'a Project,
    pub(crate) local: &'a Local,
    /// The number of the revision that `project` was loaded from.
    pub(crate) revision: Option<u64>,
    pub(crate) world: &'a World,
    pub(crate) target: &'a dyn Target,
    pub(crate) turn: &'a Turn,
    pub(crate) inherited_logins: InheritedLogins,
}

impl Report for ProjectContext<'_> {
    fn warn(&self, text: &str) {
        self.world.warn(text);
    }

    fn notice(&self, notice: Notice) {
        self.world.notice(notice);
    }
}

impl<'a> ProjectContext<'a> {
    /// For what the daemon does of its own accord.
    pub(crate) fn internal(
        world: &'a World,
        project: &'a Project,
        target: &'a dyn Target,
        turn: &'a Turn,
    ) -> Self {
        static NOTHING: LazyLock<Local> = LazyLock::new(Local::default);
        Self {
            options: Options::default(),
            project,
            local: &NOTHING,
            revision: None,
            world,
            target,
            turn,
            inherited_logins: InheritedLogins::new(),
        }
    }

    /// The same target with another version of the project.
    pub(crate) fn with_project<'p>(&'p self, project: &'p Project) -> ProjectContext<'p> {
        ProjectContext {
            project,
            ..self.clone()
        }
    }

    pub(crate) fn location(&self) -> Location {
        self.target.location()
    }

    pub(crate) fn view(&self) -> TargetView<'a> {
        TargetView {
            host: &*self.world.host,
            membership: &*self.world.membership,
            project: self.project,
            location: self.location(),
        }
    }

    pub(crate) fn is_from_source(&self) -> bool {
        self.options.origin == Origin::Source
    }

    pub(crate) async fn services(&self) -> Result<Arc<dyn Services>> {
        self.world.membership.services().await
    }

    /// See [`Target::needs_quorum`]. Without an answer, the result is empty.
    pub(crate) async fn ask_cluster<T: Default>(
        &self,
        query: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if self.target.needs_quorum() {
            query.await
        } else {
            Ok(target::optional(query).await.unwrap_or_default())
        }
    }

    pub(crate) async fn has_cluster(&self) -> Result<bool> {
        target::has_cluster(&*self.world.membership).await
    }

    pub(crate) async fn deployed(&self) -> Result<Deployed> {
        target::deployed(&*self.world.membership, &self.project.name).await
    }

    async fn runs_on_other_target(&self) -> Result<bool> {
        Ok(location::find(self.world, &self.project.name).await?
            == Deployment::Only(self.location().other()))
    }

    /// Fails if the project runs only on the other target.
    pub(crate) async fn check_location(&self) -> Result<()> {
        let is_wrong = self.runs_on_other_target().await?;
        Error::all(is_wrong.then(|| self.location().wrong_target(&self.project.name)))
    }

    /// Takes the project's lock, then checks that the project did not move to the other target in the meantime.
    pub(crate) async fn lock(&self) -> Result<()> {
        self.lock_unchecked().await?;
        self.check_location().await
    }

    /// Takes the lock for the rest of the turn, regardless of where the project runs. A dry run takes none.
    pub(crate) async fn lock_unchecked(&self) -> Result<()> {
        let (world, project, held) = (self.world, &self.project.name, &self.turn.lock);
        if self.options.dry_run || project.parse::<orc_base::Name>().is_err() {
            return Ok(());
        }
        if self.turn.expiry.has_expired() {
            return Err(lock::lost());
        }
        if world.is_scoped() {
            world.authorize(Permission::Lock, project).await?;
        } else if held.lock().host.is_none() {
            let acquired = queue::acquire(
                world,
                self.turn,
                world.records.host.lock(project, "").await?,
            )
            .await?;
            held.lock().host = Some(acquired);
        }
        if held.lock().has_lease()
            || !world.is_manager().await?
            || !self.target.needs_quorum() && !self.runs_on_other_target().await?
        {
            return Ok(());
        }
        if world.is_scoped() && !world.records.journal(project).await?.replicas.is_empty() {
            return Err(Error::conflict(format!(
                "project {project} is moving between a host and the cluster: an administrator must finish that with `orc up --cluster`"
            )));
        }
        let holder = serde_json::to_string(&self.turn.holder)?;
        let lease = queue::acquire(
            world,
            self.turn,
            world.records.cluster.lock(project, &holder).await?,
        )
        .await?;
        held.lock().keep_lease(lease, self.turn.expiry.clone());
        Ok(())
    }

    /// Reads the project's current state from the target and the journal.
    pub(crate) async fn observe(&self) -> Result<Observed> {
        let mut observed = self.target.observe(self).await?;
        observed.inherited_volumes =
            location::inherited_volumes(self.world, &self.project.name).await?;
        observed.programs.clone_from(&self.local.programs);
        Ok(observed)
    }

    /// Observes the current state and plans for `goal`.
    pub(crate) async fn plan(&self, goal: &Goal) -> Result<Plan> {
        self.plan_from(goal, &self.observe().await?).await
    }

    /// Plans for `goal` from an existing observation, and reports the plan's warnings.
    pub(crate) async fn plan_from(&self, goal: &Goal, observed: &Observed) -> Result<Plan> {
        let mut plan = self.remaining(self.target.plan(self, goal, observed).await?);
        plan.max_parallel = Some(self.options.parallel);
        self.warn_all(&plan.warnings);
        Ok(plan)
    }

    /// `plan` without the steps that the client has carried out.
    pub(crate) fn remaining(&self, plan: Plan) -> Plan {
        let is_done = |step: &Operation| {
            ClientStep::of(step).is_some_and(|step| {
                matches!(self.world.job.result(&step.key()), Some(Ok(())))
                    || step
                        .image()
                        .is_some_and(|image| self.options.copied_images.contains(image))
            })
        };
        if plan.operations().iter().any(is_done) {
            plan.retain(|step| !is_done(step))
        } else {
            plan
        }
    }

    /// Whether `up` would perform a rolling update.
    pub(crate) fn has_rolling_update(&self, up: &Up, observed: &Observed) -> Result<bool> {
        let may_roll = |service: &Service| service.deploy.is_some() || service.route.is_some();
        if !self.project.services.values().any(may_roll) {
            return Ok(false);
        }
        Ok(plan(self.project, observed, &Goal::Up(up.clone()))?.has_rolling_update())
    }

    /// Has the client run the pulls and builds of `plan`.
    pub(crate) fn need_images(&self, plan: &Plan, verb: &str) -> Result<()> {
        let is_image =
            |step: &Operation| ClientStep::of(step).is_some_and(|step| step.image().is_some());
        if self.options.dry_run || !plan.operations().iter().any(is_image) {
            return Ok(());
        }
        self.need_steps(&self.remaining(plan.retain(is_image)), verb)
    }

    fn need_steps(&self, plan: &Plan, verb: &str) -> Result<()> {
        let steps = Vec::from_iter(plan.operations().iter().filter_map(ClientStep::of));
        let is_for_cluster = self.location() == Location::Cluster;
        self.world.job.need(Need::Steps {
            verb: verb.into(),
            steps,
            revision: self.revision,
            is_for_cluster,
            is_anonymous: self.world.is_confined,
        })
    }

    /// Runs the pulls and builds that are requested on every `up`. This must happen before containers are compared with
    /// their services. Returns the remaining options.
    pub(crate) async fn refresh_images(
        &self,
        up: Up,
        observed: &mut Observed,
        verb: &str,
    ) -> Result<Up> {
        let plan = self.plan_from(&Goal::Refresh(up.clone()), observed).await?;
        self.execute(&plan, verb).await?;
        if self.options.dry_run && self.project.as_docker && self.location() == Location::Host {
            // Compose assumes that a pull changes an image, and that a build does not.
            for step in plan.operations() {
                match &step.action {
                    Action::BuildImage { image, .. } if observed.image(image).is_some() => {}
                    Action::PullImage { image, .. } | Action::BuildImage { image, .. } => {
                        observed.assume_new_image(image);
                    }
                    _ => {}
                }
            }
        }
        Ok(Up {
            refreshed: true,
            ..up
        })
    }

    /// Asks whether to recreate each volume that differs from the Compose file. For a declined volume, the plan reports the
    /// alternatives. Also returns a current observation.
    pub(crate) async fn confirm_volume_recreation(&self, up: Up) -> Result<(Up, Observed)> {
        let (observed, mut renew_volumes) = (self.observe().await?, BTreeSet::new());
        for name in self.target.changed_volumes(self, &observed, &up).await? {
            if self.options.yes
                || !self.options.dry_run
                    && self
                        .world
                        .job
                        .consent(&Consent::RecreateVolume(name.clone()))?
            {
                renew_volumes.insert(name);
            }
        }
        Ok((
            Up {
                renew_volumes,
                ..up
            },
            observed,
        ))
    }

    /// Has the client run providers and models, in rounds, until all their variables are known. Those are part of the
    /// containers' configuration. A dry run starts none of them.
    pub(crate) async fn run_providers(&self, up: &Up, verb: &str) -> Result<()> {
        if self.options.dry_run || !self.project.has_providers() {
            return Ok(());
        }
        self.warn_all(&orc_compose::provider::variables::warnings(self.project));
        self.execute(&self.plan(&Goal::RunProviders(up.clone())).await?, verb)
            .await
    }

    /// Plans for `goal` and executes the plan.
    pub(crate) async fn apply(&self, goal: &Goal, verb: &str) -> Result<Plan> {
        self.apply_from(goal, &self.observe().await?, verb).await
    }

    /// Like `apply`, but from an existing observation.
    pub(crate) async fn apply_from(
        &self,
        goal: &Goal,
        observed: &Observed,
        verb: &str,
    ) -> Result<Plan> {
        let plan = self.plan_from(goal, observed).await?;
        self.execute(&plan, verb).await?;
        self.finish(goal).await?;
        Ok(plan)
    }

    /// See [`Target::finish`]. A dry run does nothing.
    pub(crate) async fn finish(&self, goal: &Goal) -> Result<()> {
        if self.options.dry_run {
            return Ok(());
        }
        self.world.job.check_inputs()?;
        self.target.finish(self, goal).await
    }

    /// Executes `plan`, and reports each step. A dry run only shows it.
    pub(crate) async fn execute(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.execute_for_outcome(plan, verb).await.result
    }

    /// Like `execute`, but also returns the rollbacks that failed updates require.
    pub(crate) async fn execute_for_outcome(&self, plan: &Plan, verb: &str) -> Outcome {
        let outcome = async {
            if self.options.dry_run {
                return self.run(plan, Some(verb)).await;
            }
            self.need_images(plan, verb)?;
            let plan = self.own_steps(plan, verb).await?;
            self.run(&plan, Some(verb)).await
        };
        outcome.await.unwrap_or_else(|error| ended(Err(error)))
    }

    /// Executes the plan without events.
    pub(crate) async fn execute_silently(&self, plan: &Plan) -> Result<()> {
        self.run(plan, None).await?.result
    }

    /// If `plan` has programs to run, executes all that need not wait for them, and leaves the first to the client.
    async fn own_steps<'p>(&self, plan: &'p Plan, verb: &str) -> Result<Cow<'p, Plan>> {
        if plan
            .operations()
            .iter()
            .all(|step| ClientStep::of(step).is_none())
        {
            return Ok(Cow::Borrowed(plan));
        }
        let (plan, mut is_blocked) = (self.remaining(plan.clone()), Vec::new());
        let waits =
            |step: &Operation, is_blocked: &[bool]| step.after.iter().any(|id| is_blocked[*id]);
        for step in plan.operations() {
            is_blocked.push(ClientStep::of(step).is_some() || waits(step, &is_blocked));
        }
        if is_blocked.contains(&true) {
            self.run(&plan.retain(|step| !is_blocked[step.id]), Some(verb))
                .await?
                .result?;
            self.need_steps(
                &plan.retain(|step| is_blocked[step.id] && !waits(step, &is_blocked)),
                verb,
            )?;
        }
        Ok(Cow::Owned(plan))
    }

    /// The only place that executes a plan. Without a `verb`, it sends no events.
    async fn run(&self, plan: &Plan, verb: Option<&str>) -> Result<Outcome> {
        let job = &*self.world.job;
        job.check_inputs()?;
        let is_executed = !plan.is_empty() && !self.options.dry_run;
        let cluster = if is_executed {
            self.target.cluster(self).await?
        } else {
            None
        };
        let observer: &dyn Observer = if verb.is_some() { job } else { &NoopObserver };
        if let Some(verb) = verb {
            job.send(Event::PlanBegan {
                verb: verb.into(),
                outline: plan.outline(),
            });
        }
        let mut outcome = Ok(ended(Ok(())));
        if is_executed {
            let steps = execute(
                plan,
                &*self.world.host,
                cluster.as_ref(),
                &NoProgramRunner,
                observer,
            );
            outcome = self.turn.expiry.cancel_on_expiry(steps).await;
        }
        if verb.is_some() {
            job.send(Event::PlanEnded);
        }
        outcome
    }

    /// Reports the published ports for which `is_own` holds, if ufw closes them to other hosts.
    pub(crate) async fn report_blocked_ports(
        &self,
        is_own: impl Fn(&orc_host::system::doctor::BlockedPort) -> bool,
    ) {
        let mut ports = self.world.host.blocked_ports().await.unwrap_or_default();
        ports.retain(is_own);
        if !ports.is_empty() {
            self.notice(Notice::BlockedPorts(ports));
        }
    }
}

fn ended(result: Result<()>) -> Outcome {
    Outcome {
        result,
        rollbacks: Vec::new(),
        misses_hooks: false,
        provider_outputs: ProviderOutputs::default(),
    }
}
