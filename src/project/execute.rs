//! From a goal to its end: observe once, plan, show or do.
//!
//! What was seen goes from decision to decision until something is done, or somebody was waited for.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::TryStreamExt;
use orc_base::{Kind, Result};
use orc_compose::converge::{Observer, Outcome, carry_out};
use orc_compose::model::Project;
use orc_compose::model::provider::Provided;
use orc_compose::model::service::Service;
use orc_compose::plan::{Goal, Plan, Up, changed_volumes, plan};
use orc_compose::state::observe::{Observed, observe};
use orc_host::Host;
use orc_host::stream::Stream;
use orc_ui::progress::{Progress, TICK};
use orc_ui::prompt;
use orc_ui::{out, terminal};

use crate::connection::Connection;
use crate::dry_run;
use crate::options::RunOptions;
use crate::programs::{self, OfThisMachine};

/// A project, how its plans are executed, and the machine it is for.
pub struct Work<'a> {
    /// How plans are executed and displayed.
    pub options: RunOptions,
    /// The project.
    pub project: &'a Project,
    /// The machine.
    pub host: Arc<dyn Host>,
}

/// Keeps other commands from changing a project until it is dropped.
#[must_use]
pub struct ProjectLock {
    _connection: Option<Stream<bool>>,
}

impl Work<'_> {
    /// Waits until no other command changes the project. A dry run does not wait.
    pub async fn lock(&self, session: &dyn Connection) -> Result<ProjectLock> {
        let none = ProjectLock { _connection: None };
        let (false, Ok(name)) = (self.options.dry_run, self.project.name.parse()) else {
            return Ok(none);
        };
        let mut lock = match session.storage().await?.lock_project(&name).await {
            // The daemon of an earlier release has no locks.
            Err(error) if error.kind() == Kind::Unsupported => return Ok(none),
            lock => lock?,
        };
        while lock.try_next().await? == Some(false) {
            out::note(&format!(
                "Waiting for another command on project {name} to finish"
            ));
        }
        Ok(ProjectLock {
            _connection: Some(lock),
        })
    }

    /// Looks at the machine.
    pub async fn look(&self) -> Result<Observed> {
        let mut seen = observe(&*self.host, &self.project.name).await?;
        orc_compose::state::observe::look_up_networks(&*self.host, self.project, &mut seen).await;
        programs::look(self.project, &mut seen).await;
        Ok(seen)
    }

    /// Looks at the machine and decides.
    pub async fn plan(&self, goal: &Goal) -> Result<Plan> {
        self.decide(goal, &self.look().await?)
    }

    /// Decides what `goal` takes, and says what is to be said about it.
    pub fn decide(&self, goal: &Goal, seen: &Observed) -> Result<Plan> {
        let mut plan = plan(self.project, seen, goal)?;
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

    /// Fetches and builds the images that somebody wants new each time, before anybody decides which
    /// containers differ. The answer is what is left to be done, and what is seen now.
    pub async fn refresh(&self, wanted: Up, seen: Observed, verb: &str) -> Result<(Up, Observed)> {
        let plan = self.decide(&Goal::Refresh(wanted.clone()), &seen)?;
        self.carry_out(&plan, verb).await?;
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
        let plan = self.plan(goal).await?;
        self.carry_out(&plan, verb).await?;
        Ok(plan)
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
        let display = Progress::new(self.options.progress, self.options.ansi, verb);
        let done = self.watched(plan, &display).await;
        display.finish();
        done
    }

    async fn watched(&self, plan: &Plan, display: &Progress) -> Outcome {
        let mut work = std::pin::pin!(carry_out(plan, &*self.host, &OfThisMachine, display));
        let mut clock = tokio::time::interval(TICK);
        loop {
            tokio::select! {
                done = &mut work => return done,
                _ = clock.tick() => display.tick(),
            }
        }
    }

    /// Executes the plan and reports only to `observer`.
    pub(crate) async fn carry_out_with(&self, plan: &Plan, observer: &dyn Observer) -> Result<()> {
        carry_out(plan, &*self.host, &OfThisMachine, observer)
            .await
            .done
    }
}
