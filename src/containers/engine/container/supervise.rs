//! Supervises a running container: runs its health checks, renews its identity certificate, watches its
//! shim, and handles its exit.

use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::fs::Durability;
use orc_runtime::spec::Exit;

use crate::container::actions::perform;
use crate::container::handle::{ContainerHandle, Run};
use crate::container::lifecycle::{Action, Event};
use crate::container::{identity, probe, readings, restart_marker, stalls};
use crate::core::Core;

pub(crate) const SHIM_LOST: &str =
    "the shim exited unexpectedly or stalled, so the container was killed";

/// Supervises a run in a background task until it exits.
pub(crate) fn supervise(core: &Arc<Core>, container: &Arc<ContainerHandle>, run: Arc<Run>) {
    let (task_core, task_container) = (core.clone(), container.clone());
    core.spawn("container", async move {
        let probes = probe::run_health_checks(&task_core, &task_container, &run);
        let exit = tokio::select! {
            exit = run.shim.wait() => exit,
            never = probes => never,
            never = stalls::watch(&task_core, &task_container) => never,
            never = identity::renew(&task_core, &task_container) => never,
        };
        let error = run.shim.was_lost().then(|| SHIM_LOST.into());
        drop(run);
        handle_exit(&task_core, &task_container, exit, error).await;
    });
}

/// Handles the exit of a container's process. `error` describes an abnormal exit.
pub(crate) async fn handle_exit(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    exit: Exit,
    error: Option<String>,
) {
    readings::record_final(core, container, exit);
    let event = Event::Ended {
        code: exit.code,
        oom_killed: exit.oom_killed,
        error,
        at: exit.at,
    };
    let actions = match container.transition(event, core.now()) {
        Ok(actions) => actions,
        Err(error) => {
            tracing::error!(
                "{}",
                error.within(format!("container {}", container.id().short()))
            );
            return;
        }
    };
    container.clear_run();
    failpoint("stop", "exited");
    core.execs.remove_unstarted(container.id());
    // An auto-removed container needs no save: after a crash, recovery finds it exited and removes it anyway.
    if !actions.contains(&Action::Remove) {
        container.save_or_warn(&core.store, Durability::Process);
    }
    let lifecycle = container.state().lifecycle;
    if lifecycle.phase.is_stopped()
        && !lifecycle.manually_stopped
        && let Err(error) = restart_marker::clear(core, container).await
    {
        tracing::error!(%error, container = container.id().short(), "cannot clear the restart marker after the container exited");
    }
    perform(core, container, actions).await;
}
