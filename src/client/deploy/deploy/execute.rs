//! The core of every Compose command: observe the daemon, plan for a goal, then execute or print the plan.
//!
//! An observation is reused for successive plans until something is executed or the command waits for the
//! user.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Result;
use orc_compose::converge::cluster::Cluster;
use orc_compose::converge::{Observer, Outcome, execute};
use orc_compose::model::Project;
use orc_compose::model::provider::ProviderOutputs;
use orc_compose::model::service::Service;
use orc_compose::plan::{Action, Goal, Plan, Up, plan};
use orc_compose::record::Running;
use orc_compose::state::observe::Observed;
use orc_host::Host;
use orc_host::container::Container;
use orc_host::event::{Event, EventFilter};
use orc_host::stream::{LogOptions, Stream};
use orc_host::swarm::Services;
use orc_host::volume::Volume;
use orc_terminal::prefix::Prefixes;
use orc_terminal::progress::{Progress, TICK_INTERVAL};
use orc_terminal::prompt;
use orc_terminal::{out, terminal};

use crate::connection::Connection;
use crate::deploy::dry_run;
use crate::deploy::lock::{LockExpiry, ProjectLock};
use crate::deploy::options::RunOptions;
use crate::handover::replicas;
use crate::providers::programs::{self, LocalPrograms};
use crate::stack::credentials;
use crate::target::location::{self, Deployment, Location};

/// Where a project runs. Covers everything that Compose commands do differently on a host and on a cluster.
#[async_trait(?Send)]
pub trait Target {
    fn location(&self) -> Location;

    /// Reads the daemon's objects that plans depend on.
    async fn observe(&self, context: &ProjectContext<'_>) -> Result<Observed>;

    /// The project's services as they are deployed.
    async fn running(&self, context: &ProjectContext<'_>, observed: &Observed) -> Result<Running>;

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

    /// The executor for the cluster steps of this target's plans.
    async fn cluster(&self, _context: &ProjectContext<'_>) -> Result<Option<Cluster>> {
        Ok(None)
    }

    /// Completes a goal after its plan has succeeded.
    async fn finish(&self, context: &ProjectContext<'_>, goal: &Goal) -> Result<()>;

    /// Rolls back the canaries of an interrupted `up`.
    async fn on_interrupt(&self, context: &ProjectContext<'_>) -> Result<()>;

    /// The project's containers, including at least those of `services`. Their IDs are valid on
    /// [`ProjectContext::host`].
    async fn containers(
        &self,
        context: &ProjectContext<'_>,
        services: &[String],
    ) -> Result<Vec<Container>>;

    /// The project's volumes.
    async fn volumes(&self, context: &ProjectContext<'_>) -> Result<Vec<Volume>>;

    /// The events of the project's containers.
    async fn events(
        &self,
        context: &ProjectContext<'_>,
        filter: EventFilter,
    ) -> Result<Stream<Event>>;

    /// Prints the logs of `services`, or of all. `index` selects one replica.
    async fn logs(
        &self,
        context: &ProjectContext<'_>,
        services: &[String],
        index: Option<u64>,
        options: &LogOptions,
        prefixes: Prefixes,
    ) -> Result<()>;
}

/// A project, its target, and the options for executing its plans.
#[derive(Clone)]
pub struct ProjectContext<'a> {
    /// How plans are executed and displayed.
    pub options: RunOptions,
    pub project: &'a Project,
    pub connection: &'a dyn Connection,
    /// The daemon's engine.
    pub host: Arc<dyn Host>,
    /// Where the project runs.
    pub target: &'a dyn Target,
    pub(crate) expiry: LockExpiry,
    /// See [`Self::hold_lock`].
    pub(crate) is_source_run: bool,
    pub(crate) inherited_logins: credentials::Inherited,
}

impl ProjectContext<'_> {
    /// The same target with another version of the project.
    pub fn with_project<'p>(&'p self, project: &'p Project) -> ProjectContext<'p> {
        ProjectContext {
            project,
            ..self.clone()
        }
    }

    pub(crate) async fn services(&self) -> Result<Arc<dyn Services>> {
        self.connection.membership().await?.services().await
    }

    pub(crate) async fn runs_on_other_target(&self) -> Result<bool> {
        let copies = location::find(self.connection, &self.project.name).await?;
        Ok(copies == Deployment::Only(self.target.location().other()))
    }

    /// Fails if the project runs only on the other target.
    pub async fn check_location(&self) -> Result<()> {
        if self.runs_on_other_target().await? {
            return Err(location::wrong_target_error(
                &self.project.name,
                self.target.location(),
            ));
        }
        Ok(())
    }

    /// Takes the project lock, then checks that the project did not move to the other target in the meantime.
    pub async fn lock(&self) -> Result<ProjectLock> {
        let lock = self.lock_unchecked().await?;
        self.check_location().await?;
        Ok(lock)
    }

    /// Takes the lock for a whole run of the project's source, whose commands then leave both alone.
    pub async fn hold_lock(&mut self) -> Result<ProjectLock> {
        let lock = self.lock().await?;
        self.is_source_run = true;
        Ok(lock)
    }

    /// Takes the project lock, regardless of where the project runs. A dry run takes no lock.
    pub(crate) async fn lock_unchecked(&self) -> Result<ProjectLock> {
        let mut lock = ProjectLock::default();
        let project = &self.project.name;
        let (false, Ok(name)) = (self.options.dry_run || self.is_source_run, project.parse())
        else {
            return Ok(lock);
        };
        if self.connection.is_scoped() {
            let request = self
                .services()
                .await?
                .lock_project_in_cluster(project)
                .await;
            lock.acquire_in_cluster(project, request, self.expiry.clone())
                .await?;
            return Ok(lock);
        }
        lock.acquire_on_host(
            project,
            self.connection.storage().await?.lock_project(&name).await,
        )
        .await?;
        if location::is_manager(self.connection).await?
            && (self.target.location() == Location::Cluster || self.runs_on_other_target().await?)
        {
            lock.acquire_in_cluster(
                project,
                self.services()
                    .await?
                    .lock_project_in_cluster(project)
                    .await,
                self.expiry.clone(),
            )
            .await?;
            replicas::resume(self.connection, project).await?;
        }
        Ok(lock)
    }

    /// Reads the project's current state from the target, the handover journal and the host.
    pub async fn observe(&self) -> Result<Observed> {
        let (mut observed, inherited) = tokio::try_join!(
            self.target.observe(self),
            replicas::read(self.connection, &self.project.name)
        )?;
        observed.inherited_volumes = inherited;
        programs::observe(self.project, &mut observed).await;
        Ok(observed)
    }

    /// Observes the current state and plans for `goal`.
    pub async fn plan(&self, goal: &Goal) -> Result<Plan> {
        self.plan_from(goal, &self.observe().await?).await
    }

    /// Plans for `goal` from an existing observation, and prints the plan's warnings.
    pub async fn plan_from(&self, goal: &Goal, observed: &Observed) -> Result<Plan> {
        let mut plan = self.target.plan(self, goal, observed).await?;
        if let (Goal::Refresh(_), Some(member)) = (goal, self.connection.member()) {
            plan = member.without_copied_images(plan);
        }
        plan.max_parallel = Some(self.options.parallel);
        plan.warnings
            .iter()
            .for_each(|warning| out::warning(warning));
        Ok(plan)
    }

    /// Whether `up` would perform a rolling update.
    pub(crate) fn has_rolling_update(&self, up: &Up, observed: &Observed) -> Result<bool> {
        let may_roll = |service: &Service| service.deploy.is_some() || service.route.is_some();
        if !self.project.services.values().any(may_roll) {
            return Ok(false);
        }
        let plan = plan(self.project, observed, &Goal::Up(up.clone()))?;
        Ok(plan.has_rolling_update())
    }

    /// Runs the pulls and builds of `up`. On a cluster, images that are not in `observed` become eligible for
    /// the node's garbage collection.
    pub(crate) async fn fetch_images(
        &self,
        plan: &Plan,
        observed: &Observed,
        verb: &str,
    ) -> Result<()> {
        self.execute(plan, verb).await?;
        if plan.is_empty() || self.options.dry_run || self.target.location() != Location::Cluster {
            return Ok(());
        }
        for service in self.project.services.values() {
            if let Ok(image) = self
                .host
                .inspect_image(&service.image_name(&self.project.name))
                .await
                && observed.image(&image.id).is_none()
            {
                // A host that has no cluster yet simply keeps the image.
                let _ = self
                    .connection
                    .membership()
                    .await?
                    .adopt_image(&image.id)
                    .await;
            }
        }
        Ok(())
    }

    /// See [`crate::group::Member::copy_images`]. Does nothing outside a context group, or with a kubeconfig.
    pub async fn copy_group_images(&self, up: &Up) -> Result<bool> {
        let Some(member) = self
            .connection
            .member()
            .filter(|_| !self.connection.is_scoped())
        else {
            return Ok(false);
        };
        member
            .copy_images(
                &self.host,
                &*self.connection.membership().await?,
                self.project,
                up,
                self.options.dry_run,
            )
            .await
    }

    /// Runs the pulls and builds that are requested on every `up`. This must happen before containers are
    /// compared with their services. Returns the remaining options and a current observation.
    pub async fn refresh_images(
        &self,
        up: Up,
        observed: Observed,
        verb: &str,
    ) -> Result<(Up, Observed)> {
        let plan = self
            .plan_from(&Goal::Refresh(up.clone()), &observed)
            .await?;
        self.fetch_images(&plan, &observed, verb).await?;
        let up = Up {
            refreshed: true,
            ..up
        };
        if plan.is_empty() {
            return Ok((up, observed));
        }
        let mut observed = self.observe().await?;
        if self.options.dry_run
            && self.options.events.as_docker
            && self.target.location() == Location::Host
        {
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
        Ok((up, observed))
    }

    /// Asks whether to recreate each volume that differs from the Compose file, if stdin is a terminal. `yes`
    /// confirms without asking. For a declined volume, the plan reports the alternatives. Also returns a
    /// current observation.
    pub async fn confirm_volume_recreation(&self, up: Up, yes: bool) -> Result<(Up, Observed)> {
        let observed = self.observe().await?;
        let changed = self.target.changed_volumes(self, &observed, &up).await?;
        let is_interactive = !yes && !self.options.dry_run && terminal::stdin_is_terminal();
        let prompted = is_interactive && !changed.is_empty();
        let mut renew_volumes = BTreeSet::new();
        for name in changed {
            let question = format!(
                "Volume {name} exists but does not match the Compose file. Recreating it deletes all its data."
            );
            if yes || (is_interactive && prompt::confirm_async(question).await?) {
                renew_volumes.insert(name);
            }
        }
        let up = Up {
            renew_volumes,
            ..up
        };
        match prompted {
            true => Ok((up, self.observe().await?)),
            false => Ok((up, observed)),
        }
    }

    /// Plans for `goal` and executes the plan. A dry run prints it instead.
    pub async fn apply(&self, goal: &Goal, verb: &str) -> Result<Plan> {
        self.apply_from(goal, &self.observe().await?, verb).await
    }

    /// Like `apply`, but from an existing observation.
    pub async fn apply_from(&self, goal: &Goal, observed: &Observed, verb: &str) -> Result<Plan> {
        let plan = self.plan_from(goal, observed).await?;
        self.execute(&plan, verb).await?;
        self.finish(goal).await?;
        Ok(plan)
    }

    /// See [`Target::finish`]. A dry run does nothing.
    pub async fn finish(&self, goal: &Goal) -> Result<()> {
        if self.options.dry_run {
            Ok(())
        } else {
            self.target.finish(self, goal).await
        }
    }

    /// Executes `plan` with a progress display. A dry run prints it instead.
    pub async fn execute(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.execute_for_outcome(plan, verb).await.result
    }

    /// Like `execute`, but also returns the rollbacks that failed updates require.
    pub async fn execute_for_outcome(&self, plan: &Plan, verb: &str) -> Outcome {
        let empty = Outcome {
            result: Ok(()),
            rollbacks: Vec::new(),
            misses_hooks: false,
            provider_outputs: ProviderOutputs::default(),
        };
        if self.options.dry_run {
            return Outcome {
                result: dry_run::show(&*self.host, self.options, plan, verb).await,
                ..empty
            };
        }
        let display = self.options.display(verb).for_plan(plan);
        display.announce(plan);
        if plan.is_empty() {
            return empty;
        }
        let cluster = match self.target.cluster(self).await {
            Ok(cluster) => cluster,
            Err(error) => {
                return Outcome {
                    result: Err(error),
                    ..empty
                };
            }
        };
        let steps = execute(
            plan,
            &*self.host,
            cluster.as_ref(),
            &LocalPrograms,
            &display,
        );
        let result = self
            .expiry
            .cancel_on_expiry(with_ticks(&display, steps))
            .await;
        display.finish();
        result.unwrap_or_else(|error| Outcome {
            result: Err(error),
            ..empty
        })
    }

    /// Executes the plan and reports only to `observer`.
    pub(crate) async fn execute_with(&self, plan: &Plan, observer: &dyn Observer) -> Result<()> {
        let cluster = self.target.cluster(self).await?;
        execute(
            plan,
            &*self.host,
            cluster.as_ref(),
            &LocalPrograms,
            observer,
        )
        .await
        .result
    }
}

/// Animates the display until `future` completes.
pub(crate) async fn with_ticks<T>(display: &Progress, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    loop {
        tokio::select! {
            result = &mut future => return result,
            _ = ticker.tick() => display.tick(),
        }
    }
}
