//! Executes the actions that [`crate::container::lifecycle`] returns, and releases the host resources of a
//! finished run.

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Context, Error, Id, Result};

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Action;
use crate::container::resource_events;
use crate::core::{Core, DeferredAction, blocking};

/// Executes the actions of a state transition in order.
pub(crate) async fn perform(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    actions: Vec<Action>,
) {
    for action in actions {
        match action {
            Action::Emit(action_name, attributes) => {
                resource_events::emit_before(core, &container.record(), action_name);
                core.emit(container, action_name, &attributes);
            }
            Action::TearDown => finish_run(core, container).await,
            Action::RetryAfter(delay) => retry_after(core, container.id(), delay),
            // The send fails only if the engine's loop has exited, which means shutdown.
            Action::Remove => drop(
                core.deferred
                    .send(DeferredAction::Remove(container.id().clone())),
            ),
        }
    }
}

/// Requests a restart once the restart policy's delay has passed.
pub(crate) fn retry_after(core: &Arc<Core>, id: &Id, delay: Duration) {
    let (exit_actions, id) = (core.deferred.clone(), id.clone());
    core.spawn("restart timer", async move {
        tokio::time::sleep(delay).await;
        let _ = exit_actions.send(DeferredAction::Retry(id));
    });
}

/// Tears down the last run and notifies waiters.
pub(crate) async fn finish_run(core: &Arc<Core>, container: &Arc<ContainerHandle>) {
    core.debug_sessions.end_beside(container.id()).await;
    if let Err(error) = tear_down(core, container.id(), &core.cgroup_of(container.id())).await {
        // The next start, or the removal, retries the teardown.
        let name = container.record().name.clone();
        tracing::warn!("{}", error.within(format!("clean up after {name}")));
    }
    container.mark_torn_down();
}

/// Releases the resources of a container's last run: network, namespaces, cgroup, run directory, and volume
/// mounts that no other container uses. It is idempotent, and reports all failures together.
pub(crate) async fn tear_down(core: &Arc<Core>, id: &Id, cgroup: &str) -> Result<()> {
    let (directory, cgroup) = (
        core.store.dirs().run_container(id),
        core.runtime.cgroup(cgroup),
    );
    let (inner, owner) = (core.clone(), id.clone());
    let rest = blocking(move || {
        inner.volumes.release(&owner)?;
        cgroup
            .and_then(|cgroup| cgroup.remove())
            .context(|| "remove the cgroup")?;
        // Removed last, because it signals to the next daemon that resources may remain.
        orc_base::fs::remove_dir_all(&directory)
    });
    let (network, rest) = tokio::join!(release_namespaces(core, id), rest);
    let errors = network
        .into_iter()
        .chain([rest])
        .filter_map(|result| result.err());
    Error::all(errors)
}

/// Detaches a container or sandbox from its networks, and removes its network and user namespaces.
pub(crate) async fn release_namespaces(core: &Core, id: &Id) -> [Result<()>; 2] {
    let detached = core.net.detach(id).await.context(|| "detach the network");
    let detached = detached.and(crate::network::overlays::on_container_changed(core, id).await);
    let removed = core
        .net
        .remove_namespace(id)
        .await
        .context(|| "remove the network namespace");
    let removed = removed.and(crate::isolation::users::remove(core, id));
    [detached, removed]
}
