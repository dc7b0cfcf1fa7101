//! Waits for the daemon to promote or fail a canary, a new version that gets a share of the requests.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::ingress::CanaryState;

use crate::converge::wait::with_diagnosis;
use crate::state::labels;
use crate::state::observe::label;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns immediately if no older version is running, or if this one is already promoted.
pub(crate) async fn wait(
    host: &dyn Host,
    name: &str,
    on_progress: &(dyn Fn(String) + Sync),
) -> Result<()> {
    let first = host.inspect_container(name).await?;
    let (Some(ingress), Some(project), Some(service)) = (
        host.ingress(),
        label(&first, labels::PROJECT),
        label(&first, labels::SERVICE),
    ) else {
        return Ok(());
    };
    loop {
        let state = ingress
            .project_routes(project)
            .await?
            .remove(service)
            .and_then(|routed| routed.canary);
        let container = host.inspect_container(name).await?;
        let reason = match state {
            _ if !container.state.is_running() || container.restart_count > first.restart_count => {
                "it exited".into()
            }
            Some(CanaryState::Failed(reason)) => reason,
            Some(CanaryState::Promoted) | None => return Ok(()),
            Some(CanaryState::Testing(_)) if is_unhealthy(&container) => "it is unhealthy".into(),
            Some(CanaryState::Testing(progress)) => {
                on_progress(format!("{service}: canary at {progress}"));
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        let error = Error::conflict(format!("the canary of {service} failed: {reason}"));
        return Err(with_diagnosis(host, &container, error).await);
    }
}

fn is_unhealthy(container: &orc_host::container::Container) -> bool {
    let health = container.health.as_ref();
    health.is_some_and(|health| health.status == orc_host::container::HealthStatus::Unhealthy)
}
