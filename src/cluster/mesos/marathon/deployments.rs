//! `/v2/deployments`.

use orc_kube::{Reason, Status};

use crate::http;
use crate::marathon::context::{Context, Failure, Result, reply};
use crate::marathon::controller;
use crate::marathon::plan::Change;
use crate::marathon::state::Action;
use crate::marathon::view;

pub(super) fn list(context: &Context<'_>) -> Result {
    let parts = context
        .apps
        .values()
        .filter_map(|stored| Some((stored, stored.active_step()?)));
    Ok(reply(200, view::deployments(parts).into_values().collect()))
}

/// Rolls a deployment back or, with `force`, only releases its apps.
pub(super) async fn cancel(context: &Context<'_>, id: &str) -> Result {
    let unfinished = Vec::from_iter(
        context
            .apps
            .values()
            .filter(|stored| stored.active_step().is_some_and(|step| step.id == id)),
    );
    let version = &unfinished
        .first()
        .ok_or_else(|| Failure::not_found("DeploymentPlan", id))?
        .history
        .version;
    if context.flag("force") == Some(true) {
        let writes = unfinished
            .iter()
            .map(|stored| controller::finish(&stored.workload))
            .collect();
        context.commit(writes).await?;
        return Ok(http::text(202, ""));
    }
    let mut changes = Vec::new();
    // The apps that have finished their step are recognized by the version.
    for stored in context
        .apps
        .values()
        .filter(|stored| stored.history.version == *version)
    {
        changes.push(
            match (stored.history.action, stored.history.previous.first()) {
                (_, Some(previous)) => Change::Restore(previous.clone()),
                (Some(Action::Start), None) => Change::Remove(stored.app.id.clone()),
                _ => {
                    return Err(Status::new(
                        Reason::Invalid,
                        format!(
                            "the previous version of {} was too large to keep",
                            stored.app.id
                        ),
                    )
                    .into());
                }
            },
        );
    }
    context.start(200, &changes, Vec::new()).await
}
