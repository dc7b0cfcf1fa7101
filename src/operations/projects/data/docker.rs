//! Keeps a new service from starting without the data that Docker has for it.

use orc_base::Result;
use orc_compose::job::need::Need;
use orc_compose::plan::Up;
use orc_compose::state::observe::Observed;

use crate::context::ProjectContext;
use crate::data::journal;

/// Only the client can ask Docker whether it has the data of the services that are new.
pub(crate) async fn check(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<()> {
    if !context.options.has_dockerd || up.allow_empty_volumes || context.is_from_source() {
        return Ok(());
    }
    let running = context.view().running(observed).await?.services;
    let is_new = |name: &String| {
        !running.contains_key(name)
            && context
                .project
                .service(name)
                .is_some_and(|service| service.provider.is_none())
    };
    if up.scope(context.project)?.iter().any(is_new) {
        // That explains it better.
        journal::check_start(context, false).await?;
        context.world.job.need(Need::DockerCheck)?;
    }
    Ok(())
}
