//! `up`: converges, records a revision, and rolls back failed updates.

use orc_base::Result;
use orc_client::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_compose::plan::{Goal, Recreate, Up};
use orc_compose::state::observe::Observed;

use crate::execute::Work;
use crate::journal;
use crate::revisions;
use crate::rollback::take_back;
use crate::routes;

/// [`in_background`], with a rollback of canaries after Ctrl-C. A second Ctrl-C leaves that to the daemon.
pub(crate) async fn interruptible(work: &Work<'_>, wanted: Up, seen: Observed) -> Outcome {
    let (starts, waits) = (wanted.start, wanted.wait);
    let outcome = or_interrupted(async {
        in_background(work, wanted, seen).await?;
        if starts {
            routes::print(work, waits).await;
        }
        Ok(OK)
    })
    .await;
    if outcome
        .as_ref()
        .is_err_and(|failure| failure.code == INTERRUPTED)
        && !work.options.dry_run
    {
        or_interrupted(async { Ok(work.target.interrupted(work).await.map(|()| OK)?) }).await?;
    }
    outcome
}

/// Brings the project up and returns. The caller holds its lock.
pub async fn in_background(work: &Work<'_>, wanted: Up, seen: Observed) -> Result<()> {
    let (wanted, seen) = work.refresh(wanted, seen, "up").await?;
    let goal = Goal::Up(wanted);
    update(work, &goal, &seen).await?;
    work.finish(&goal).await
}

/// What `up` in the foreground does before it shows logs.
pub(crate) async fn make_all(work: &Work<'_>, wanted: Up, seen: &Observed) -> Result<()> {
    if wanted.start {
        return update(work, &Goal::Up(wanted), seen).await;
    }
    let plan = work.decide(&Goal::Up(wanted), seen).await?;
    work.carry_out(&plan, "up").await
}

/// Reaches the goal and records it. A failed update is rolled back if the file asks for that.
async fn update(work: &Work<'_>, goal: &Goal, seen: &Observed) -> Result<()> {
    let plan = work.decide(goal, seen).await?;
    let outcome = work.outcome(&plan, "up").await;
    if let Err(failure) = outcome.done {
        return Err(take_back(work, seen, &outcome.back, failure).await);
    }
    if let Goal::Up(wanted) = goal
        && !seen.inherited.is_empty()
        && !work.options.dry_run
    {
        let scope = wanted.scope(work.project)?;
        journal::forget(work.session, &work.project.name, |service| {
            scope.contains(service)
        })
        .await?;
    }
    // With an empty plan, the daemon may have finished the update of a client that was lost. But if the
    // plan covered only a part of the files, the rest of them may never have run.
    let is_partial =
        matches!(goal, Goal::Up(up) if !up.services.is_empty() || up.recreate == Recreate::Never);
    if !(work.options.dry_run || plan.is_empty() && is_partial) {
        revisions::record(work, "up", plan.is_empty()).await;
    }
    Ok(())
}
