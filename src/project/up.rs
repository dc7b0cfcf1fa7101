//! `up` on one host: converges, records a revision, and rolls back failed updates.

use orc_base::Result;
use orc_client::ufw;
use orc_compose::plan::{Goal, Up as Wanted};
use orc_compose::state::observe::Observed;

use crate::connection::Connection;
use crate::execute::Work;
use crate::revisions;
use crate::rollback::take_back;

/// Brings the project up and returns.
pub async fn in_background(
    work: &Work<'_>,
    session: &dyn Connection,
    wanted: Wanted,
    seen: Observed,
) -> Result<()> {
    let (wanted, seen) = work.refresh(wanted, seen, "up").await?;
    update(work, session, wanted, &seen).await?;
    ufw::warn_project(&*work.host, &work.project.name).await;
    Ok(())
}

/// What `up` in the foreground does before it shows lines.
pub(crate) async fn make_all(
    work: &Work<'_>,
    session: &dyn Connection,
    wanted: Wanted,
    seen: &Observed,
) -> Result<()> {
    if wanted.start {
        return update(work, session, wanted, seen).await;
    }
    let plan = work.decide(&Goal::Up(wanted), seen)?;
    work.carry_out(&plan, "up").await
}

/// Reaches the goal and writes it into the project's history; an update that failed is taken back when
/// the file says so.
async fn update(
    work: &Work<'_>,
    session: &dyn Connection,
    wanted: Wanted,
    seen: &Observed,
) -> Result<()> {
    let plan = work.decide(&Goal::Up(wanted), seen)?;
    let outcome = work.outcome(&plan, "up").await;
    if let Err(failure) = outcome.done {
        return Err(take_back(work, session, &outcome.back, failure).await);
    }
    let nothing_new = plan.is_empty() && revisions::exist(session, &work.project.name).await;
    if !work.options.dry_run && !nothing_new {
        revisions::record(session, work.project, "up").await;
    }
    Ok(())
}
