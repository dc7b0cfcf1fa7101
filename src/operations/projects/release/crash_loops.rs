//! Warns about the crash loops of services that `up --wait` leaves as they are, and that are no longer on trial. They do
//! not fail it: a container that has just recovered still counts as looping.

use orc_base::{Result, Time};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::job::notice::Report;
use orc_compose::plan::Up;
use orc_compose::state::names;
use orc_host::container::State;

use crate::context::ProjectContext;

/// Skips the containers created since `began`, which may only have waited for their dependencies.
pub(super) async fn warn(context: &ProjectContext<'_>, up: &Up, began: Time) -> Result<()> {
    let containers = context.view().reported_containers().await?;
    let (scope, now) = (up.scope(context.project)?, context.world.now());
    for container in &containers {
        let service = names::service(container);
        let diagnosis = Diagnosis::without_log(container).with_restarts(container, now);
        let is_between_runs = matches!(container.state, State::Restarting { .. });
        if (diagnosis.is_crash_loop || is_between_runs)
            && container.created < began
            && scope.contains(service)
        {
            context.warn(&format!(
                "{} {}: see `orc why {service}`",
                container.name, diagnosis.status
            ));
        }
    }
    Ok(())
}
