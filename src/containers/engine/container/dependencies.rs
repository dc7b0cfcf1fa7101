//! Applies Compose's `depends_on` to starts that no client initiates: after a boot, and on a schedule.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_host::container::HealthStatus;
use orc_host::container::origin::{PROJECT_LABELS, SERVICE_LABELS};
use tokio::time::Instant;

use crate::container::handle::ContainerHandle;
use crate::container::health;
use crate::container::lifecycle::Phase;
use crate::core::Core;
use crate::state::records::ContainerRecord;

/// `SERVICE:CONDITION:RESTART`, joined by commas.
const DEPENDS_ON_LABEL: &str = "com.docker.compose.depends_on";
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this time, a restart policy applies although a dependency is not ready.
const BOOT_TIMEOUT: Duration = Duration::from_secs(300);

/// The project and service of a replica of a Compose service.
pub(crate) fn service_of(record: &ContainerRecord) -> Option<(&str, &str)> {
    let label = |key: &str| record.spec.labels.get(key).map(String::as_str);
    if record.sandbox.is_some() || label("com.docker.compose.oneoff") == Some("True") {
        return None;
    }
    label(PROJECT_LABELS[0]).zip(label(SERVICE_LABELS[0]))
}

/// Returns the replicas of each dependency in which no replica meets the condition.
pub(crate) fn unmet_dependencies(
    core: &Core,
    container: &ContainerHandle,
) -> Vec<Arc<ContainerHandle>> {
    let record = container.record();
    let (Some((project, _)), Some(list)) = (
        service_of(&record),
        record.spec.labels.get(DEPENDS_ON_LABEL),
    ) else {
        return Vec::new();
    };
    let mut unmet = Vec::new();
    for (service, rest) in list.split(',').filter_map(|entry| entry.split_once(':')) {
        let condition = rest.split(':').next().unwrap_or_default();
        let mut replicas = core.containers.all();
        replicas.retain(|other| service_of(&other.record()) == Some((project, service)));
        if !replicas
            .iter()
            .any(|other| meets_condition(other, condition))
        {
            unmet.extend(replicas);
        }
    }
    unmet
}

fn meets_condition(container: &ContainerHandle, condition: &str) -> bool {
    let state = container.state();
    let phase = &state.lifecycle.phase;
    let has_completed = matches!(phase, Phase::Exited { exit } if exit.code == 0 && !state.lifecycle.manually_stopped);
    let has_check = || {
        container
            .record()
            .effective
            .healthcheck
            .as_ref()
            .and_then(health::probe_config)
            .is_some()
    };
    match condition {
        "service_completed_successfully" => has_completed,
        "service_healthy" if has_check() => {
            phase.is_running()
                && state
                    .health
                    .is_some_and(|health| health.status == HealthStatus::Healthy)
        }
        _ => phase.is_running() || has_completed,
    }
}

/// Delays the first start after a boot while dependencies are still starting. A dependency that will stay
/// stopped is not waited for. Returns `false` if the daemon is shutting down.
pub(crate) async fn wait_after_boot(core: &Core, container: &ContainerHandle) -> bool {
    let is_waiting = || {
        !container.has_run()
            && matches!(container.phase(), Phase::Restarting { .. })
            && unmet_dependencies(core, container)
                .iter()
                .any(|other| !other.phase().is_stopped())
    };
    let deadline = Instant::now() + BOOT_TIMEOUT;
    while is_waiting() {
        if Instant::now() >= deadline {
            tracing::warn!(container = %container.record().name, "starting although its dependencies are not ready after {}s", BOOT_TIMEOUT.as_secs());
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    !core.closing.load(Ordering::Relaxed)
}
