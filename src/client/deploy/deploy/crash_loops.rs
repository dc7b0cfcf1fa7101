//! Warns about crash loops that `up --wait` leaves as they are. They do not fail it: Docker Compose succeeds
//! too, and a container that has just recovered still counts as looping.

use orc_base::{Result, Time};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::plan::Up;
use orc_compose::state::task_containers;
use orc_host::container::State;
use orc_terminal::out;

use crate::containers::names;
use crate::deploy::execute::ProjectContext;
use crate::stack::services::deployed;
use crate::target::location::Location;

/// Skips the containers created since `began`, which may only have waited for their dependencies.
pub(super) async fn warn(context: &ProjectContext<'_>, up: &Up, began: Time) -> Result<()> {
    // `Target::containers` would inspect each task on its node.
    let containers = if context.target.location() == Location::Cluster {
        task_containers::from_deployed(&deployed(context).await?)
    } else {
        context.target.containers(context, &[]).await?
    };
    let (scope, now) = (up.scope(context.project)?, context.connection.now());
    for container in &containers {
        let service = names::service(container);
        let diagnosis = Diagnosis::without_log(container).with_restarts(container, now);
        let is_between_runs = matches!(container.state, State::Restarting { .. });
        if (diagnosis.is_crash_loop || is_between_runs)
            && container.created < began
            && scope.contains(service)
        {
            out::warning(&format!(
                "{} {}: see `orc why {service}`",
                container.name, diagnosis.status
            ));
        }
    }
    Ok(())
}
