//! From a goal to its end: observe once, plan, show or do.
//!
//! What was seen goes from decision to decision until something is done, or somebody was waited for.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Result;
use orc_compose::converge::cluster::Cluster;
use orc_compose::converge::{Observer, Outcome, execute};
use orc_compose::model::Project;
use orc_compose::model::provider::Provided;
use orc_compose::model::service::Service;
use orc_compose::plan::{Goal, Plan, Up, changed_volumes, plan};
use orc_compose::state::observe::Observed;
use orc_host::Host;
use orc_host::container::Container;
use orc_host::event::{Event, EventFilter};
use orc_host::stream::{LogOptions, Stream};
use orc_host::swarm::Services;
use orc_host::volume::Volume;
use orc_ui::prefix::Prefixes;
use orc_ui::progress::{Progress, TICK};
use orc_ui::prompt;
use orc_ui::{out, terminal};

use crate::connection::Connection;
use crate::location::{self, Copies, Location};
use crate::lock::{Expiry, ProjectLock};
use crate::options::RunOptions;
use crate::programs::{self, OfThisMachine};
use crate::{dry_run, journal};

/// Where a project runs: all that Compose commands do differently on a host and on a cluster.
#[async_trait(?Send)]
pub trait Target {
    /// Which of the two it is.
    fn location(&self) -> Location;

    /// The daemon's objects that plans depend on.
    async fn observe(&self, work: &Work<'_>) -> Result<Observed>;

    /// The steps that reach a goal.
    async fn plan(&self, work: &Work<'_>, goal: &Goal, seen: &Observed) -> Result<Plan>;

    /// All steps of `up`, including pulls and builds. `work` is a dry run.
    async fn preview(&self, work: &Work<'_>, wanted: &Up, seen: &Observed) -> Result<Plan>;

    /// What executes the cluster steps of its plans.
    async fn cluster(&self, _work: &Work<'_>) -> Result<Option<Cluster>> {
        Ok(None)
    }

    /// Completes a goal after its plan has succeeded.
    async fn finish(&self, work: &Work<'_>, goal: &Goal) -> Result<()>;

    /// Rolls back the canaries of an interrupted `up`.
    async fn interrupted(&self, work: &Work<'_>) -> Result<()>;

    /// The project's containers, at least those of `services`. [`Work::host`] reaches them by ID.
    async fn containers(&self, work: &Work<'_>, services: &[String]) -> Result<Vec<Container>>;

    /// The project's volumes.
    async fn volumes(&self, work: &Work<'_>) -> Result<Vec<Volume>>;

    /// The events of the project's containers.
    async fn events(&self, work: &Work<'_>, filter: EventFilter) -> Result<Stream<Event>>;

    /// Prints the logs of `services`, or of all. `index` selects one replica.
    async fn logs(
        &self,
        work: &Work<'_>,
        services: &[String],
        index: Option<u64>,
        options: &LogOptions,
        prefixes: Prefixes,
    ) -> Result<()>;
}

/// A project on its target, and how its plans are executed.
#[derive(Clone)]
pub struct Work<'a> {
    /// How plans are executed and displayed.
    pub options: RunOptions,
    /// The project.
    pub project: &'a Project,
    /// The user's connection to the daemon.
    pub session: &'a dyn Connection,
    /// The daemon's engine.
    pub host: Arc<dyn Host>,
    /// Where the project runs.
    pub target: &'a dyn Target,
    pub(crate) expiry: Expiry,
}

impl Work<'_> {
    /// The same target with another version of the project.
    pub fn with<'p>(&'p self, project: &'p Project) -> Work<'p> {
        Work {
            project,
            ..self.clone()
        }
    }

    pub(crate) async fn services(&self) -> Result<Arc<dyn Services>> {
        self.session.membership().await?.services().await
    }

    pub(crate) async fn runs_elsewhere(&self) -> Result<bool> {
        let copies = location::find(self.session, &self.project.name).await?;
        Ok(copies == Copies::Only(self.target.location().other()))
    }

    /// Fails if the project runs only on the other target.
    pub async fn check_location(&self) -> Result<()> {
        if self.runs_elsewhere().await? {
            return Err(location::elsewhere(
                &self.project.name,
                self.target.location(),
            ));
        }
        Ok(())
    }

    /// Waits until no other command changes the project, which must not have moved meanwhile.
    pub async fn lock(&self) -> Result<ProjectLock> {
        let lock = self.lock_anywhere().await?;
        self.check_location().await?;
        Ok(lock)
    }

    /// The same wherever the project runs. A dry run does not wait.
    pub(crate) async fn lock_anywhere(&self) -> Result<ProjectLock> {
        let mut lock = ProjectLock::default();
        let project = &self.project.name;
        let (false, Ok(name)) = (self.options.dry_run, project.parse()) else {
            return Ok(lock);
        };
        if self.session.is_scoped() {
            let request = self.services().await?.lock_in_cluster(project).await;
            lock.acquire_in_cluster(project, request, self.expiry.clone())
                .await?;
            return Ok(lock);
        }
        lock.acquire_on_host(
            project,
            self.session.storage().await?.lock_project(&name).await,
        )
        .await?;
        if location::is_manager(self.session).await?
            && (self.target.location() == Location::Cluster || self.runs_elsewhere().await?)
        {
            lock.acquire_in_cluster(
                project,
                self.services().await?.lock_in_cluster(project).await,
                self.expiry.clone(),
            )
            .await?;
            journal::resume(self.session, project).await?;
        }
        Ok(lock)
    }

    /// Looks at the machine.
    pub async fn look(&self) -> Result<Observed> {
        let (mut seen, inherited) = tokio::try_join!(
            self.target.observe(self),
            journal::read(self.session, &self.project.name)
        )?;
        seen.inherited = inherited;
        programs::look(self.project, &mut seen).await;
        Ok(seen)
    }

    /// Looks at the machine and decides.
    pub async fn plan(&self, goal: &Goal) -> Result<Plan> {
        self.decide(goal, &self.look().await?).await
    }

    /// Decides what `goal` takes, and says what is to be said about it.
    pub async fn decide(&self, goal: &Goal, seen: &Observed) -> Result<Plan> {
        let mut plan = self.target.plan(self, goal, seen).await?;
        plan.at_once = Some(self.options.parallel);
        plan.warnings
            .iter()
            .for_each(|warning| out::warning(warning));
        Ok(plan)
    }

    /// Whether `up` replaces containers lot after lot.
    pub(crate) fn updates(&self, wanted: &Up, seen: &Observed) -> Result<bool> {
        let deploys = |service: &Service| service.deploy.is_some() || service.route.is_some();
        if !self.project.services.values().any(deploys) {
            return Ok(false);
        }
        let plan = plan(self.project, seen, &Goal::Up(wanted.clone()))?;
        Ok(plan.updates())
    }

    /// Runs the pulls and builds of `up`. On a cluster, the node may later collect the images that were not `seen` before.
    pub(crate) async fn fetch_images(
        &self,
        plan: &Plan,
        seen: &Observed,
        verb: &str,
    ) -> Result<()> {
        self.carry_out(plan, verb).await?;
        if plan.is_empty() || self.options.dry_run || self.target.location() != Location::Cluster {
            return Ok(());
        }
        for service in self.project.services.values() {
            if let Ok(image) = self
                .host
                .inspect_image(&service.image_name(&self.project.name))
                .await
                && seen.image(&image.id).is_none()
            {
                // An earlier release, or a host that has no cluster yet, just keeps the image.
                let _ = self
                    .session
                    .membership()
                    .await?
                    .adopt_image(&image.id)
                    .await;
            }
        }
        Ok(())
    }

    /// Fetches and builds the images that somebody wants new each time, before anybody decides which
    /// containers differ. The answer is what is left to be done, and what is seen now.
    pub async fn refresh(&self, wanted: Up, seen: Observed, verb: &str) -> Result<(Up, Observed)> {
        let plan = self.decide(&Goal::Refresh(wanted.clone()), &seen).await?;
        self.fetch_images(&plan, &seen, verb).await?;
        let wanted = Up {
            refreshed: true,
            ..wanted
        };
        match plan.is_empty() {
            true => Ok((wanted, seen)),
            false => Ok((wanted, self.look().await?)),
        }
    }

    /// Asks about volumes that are not as the file says, when there is somebody to ask; `yes` is the
    /// answer beforehand. Who does not want to lose data is told what else there is by the plan. What
    /// is seen now comes back, too.
    pub async fn renewing(&self, wanted: Up, yes: bool) -> Result<(Up, Observed)> {
        let seen = self.look().await?;
        let changed = changed_volumes(self.project, &seen, &wanted)?;
        let asks = !yes && !self.options.dry_run && terminal::stdin_is_terminal();
        let waited = asks && !changed.is_empty();
        let mut renew_volumes = BTreeSet::new();
        for name in changed {
            let question = format!(
                "Volume {name} exists but does not match the Compose file. Recreating it deletes all its data."
            );
            if yes || (asks && prompt::ask(question).await?) {
                renew_volumes.insert(name);
            }
        }
        let wanted = Up {
            renew_volumes,
            ..wanted
        };
        match waited {
            true => Ok((wanted, self.look().await?)),
            false => Ok((wanted, seen)),
        }
    }

    /// Plans and does; a dry run prints the plan instead.
    pub async fn reach(&self, goal: &Goal, verb: &str) -> Result<Plan> {
        self.reach_from(goal, &self.look().await?, verb).await
    }

    /// The same from an earlier observation.
    pub async fn reach_from(&self, goal: &Goal, seen: &Observed, verb: &str) -> Result<Plan> {
        let plan = self.decide(goal, seen).await?;
        self.carry_out(&plan, verb).await?;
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

    /// Does what was planned, with progress; a dry run prints it instead.
    pub async fn carry_out(&self, plan: &Plan, verb: &str) -> Result<()> {
        self.outcome(plan, verb).await.done
    }

    /// The same, and what is to be done about updates that failed.
    pub async fn outcome(&self, plan: &Plan, verb: &str) -> Outcome {
        let nothing = Outcome {
            done: Ok(()),
            back: Vec::new(),
            given: Provided::default(),
        };
        if self.options.dry_run {
            dry_run::show(plan, self.options.progress);
            return nothing;
        }
        if plan.is_empty() {
            return nothing;
        }
        let cluster = match self.target.cluster(self).await {
            Ok(cluster) => cluster,
            Err(error) => {
                return Outcome {
                    done: Err(error),
                    ..nothing
                };
            }
        };
        let display = Progress::new(self.options.progress, self.options.ansi, verb);
        let steps = execute(
            plan,
            &*self.host,
            cluster.as_ref(),
            &OfThisMachine,
            &display,
        );
        let done = self.expiry.guard(ticking(&display, steps)).await;
        display.finish();
        done.unwrap_or_else(|error| Outcome {
            done: Err(error),
            ..nothing
        })
    }

    /// Executes the plan and reports only to `observer`.
    pub(crate) async fn carry_out_with(&self, plan: &Plan, observer: &dyn Observer) -> Result<()> {
        let cluster = self.target.cluster(self).await?;
        execute(
            plan,
            &*self.host,
            cluster.as_ref(),
            &OfThisMachine,
            observer,
        )
        .await
        .done
    }
}

/// Animates the display until `work` is done.
pub(crate) async fn ticking<T>(display: &Progress, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    let mut clock = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = clock.tick() => display.tick(),
        }
    }
}
