//! Stops containers when the host shuts down, and warns if they will not start at boot.

use std::sync::Arc;

use futures_util::future::join_all;
use orc_base::{Error, Result};
use orc_host::container::{ContainerSpec, RestartPolicy, SCHEDULE_LABEL};

use crate::container::stop;
use crate::core::Core;
use crate::sandbox::namespaces;
use crate::system::in_flight;

/// Stops all containers in parallel, each with its own signal and grace period. Unlike a manual stop,
/// this leaves their restart policies in force.
pub(crate) async fn stop_all(core: &Arc<Core>) -> Result<()> {
    let containers = core.containers.all();
    let mut results = join_all(
        containers
            .iter()
            .map(|container| stop::stop_keeping_policy(core, container)),
    )
    .await;
    for sandbox in core.sandboxes.all() {
        results.push(namespaces::tear_down(core, &sandbox.id).await);
    }
    // Without its overlay, a cluster node's firewall rules are released like any other host's.
    results.push(core.net.set_overlay(None).await);
    Error::all(results.into_iter().filter_map(Result::err))
}

/// Warns once per Compose project if nothing will apply its restart policies at boot.
pub(crate) fn boot_warning(core: &Core, spec: &ContainerSpec) -> Option<String> {
    let project = in_flight::project_of(spec)?;
    if core.starts_at_boot
        || (spec.restart == RestartPolicy::No && !spec.labels.contains_key(SCHEDULE_LABEL))
    {
        return None;
    }
    let mut warned = core.warned_projects.lock();
    let install = match orc_base::bridge_net::is_separate() {
        true => "orc system install --user",
        false => "sudo orc system install",
    };
    warned.insert(project.clone()).then(|| {
        let feature = if spec.restart == RestartPolicy::No { "schedules" } else { "restart policies" };
        format!("{feature} will not survive a reboot, because the daemon does not start at boot: run `{install}`")
    })
}
