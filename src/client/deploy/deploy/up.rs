//! `up`: converges, records a revision, and rolls back failed updates.

use orc_base::Result;
use orc_commands::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_compose::plan::{Goal, Recreate, Up};
use orc_compose::state::observe::Observed;

use crate::deploy::execute::ProjectContext;
use crate::deploy::revisions;
use crate::deploy::rollback::roll_back_failed;
use crate::handover::journal;
use crate::protection::settings::Protection;
use crate::routes;

/// [`run_detached`], with a rollback of canaries after Ctrl-C. A second Ctrl-C leaves that to the daemon.
pub(crate) async fn run_interruptible(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
) -> Outcome {
    let (starts, waits) = (options.start, options.wait);
    let outcome = or_interrupted(async {
        run_detached(context, options, observed).await?;
        if starts {
            routes::print(context, waits).await;
        }
        Ok(OK)
    })
    .await;
    if outcome
        .as_ref()
        .is_err_and(|failure| failure.code == INTERRUPTED)
        && !context.options.dry_run
    {
        or_interrupted(async { Ok(context.target.on_interrupt(context).await.map(|()| OK)?) })
            .await?;
    }
    outcome
}

/// Brings the project up without attaching. The caller holds its lock.
pub async fn run_detached(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
) -> Result<()> {
    let (options, observed) = context.refresh_images(options, observed, "up").await?;
    let goal = Goal::Up(options);
    update(context, &goal, &observed).await?;
    context.finish(&goal).await
}

/// The part of an attached `up` that runs before logs are shown.
pub(crate) async fn create_containers(
    context: &ProjectContext<'_>,
    options: Up,
    observed: &Observed,
) -> Result<()> {
    if options.start {
        return update(context, &Goal::Up(options), observed).await;
    }
    let protection = Protection::prepare(context).await?;
    let plan = context.plan_from(&Goal::Up(options), observed).await?;
    context.execute(&plan, "up").await?;
    protection.apply(context).await
}

/// Applies the goal and records a revision. A failed update is rolled back if the Compose file asks for that.
async fn update(context: &ProjectContext<'_>, goal: &Goal, observed: &Observed) -> Result<()> {
    let protection = Protection::prepare(context).await?;
    let plan = context.plan_from(goal, observed).await?;
    let outcome = context.execute_for_outcome(&plan, "up").await;
    if let Err(failure) = outcome.result {
        return Err(roll_back_failed(context, observed, &outcome.rollbacks, failure).await);
    }
    if let Goal::Up(options) = goal
        && !observed.inherited_volumes.is_empty()
        && !context.options.dry_run
    {
        let scope = options.scope(context.project)?;
        journal::remove_entries(context.connection, &context.project.name, |service| {
            scope.contains(service)
        })
        .await?;
    }
    // With an empty plan, the daemon may have finished the update for a client that disconnected. But if the
    // plan covered only part of the project, the rest may never have been deployed.
    let is_partial =
        matches!(goal, Goal::Up(up) if !up.services.is_empty() || up.recreate == Recreate::Never);
    if !(context.options.dry_run || plan.is_empty() && is_partial) {
        revisions::record(context, "up", plan.is_empty()).await;
    }
    protection.apply(context).await
}
