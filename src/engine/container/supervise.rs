//! What follows when a container's program runs: its health is probed, and its end is dealt with.

use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::fs::Durability;
use orc_runtime::spec::Exit;

use crate::container::actions::perform;
use crate::container::cell::{Cell, Run};
use crate::container::lifecycle::{Action, Event};
use crate::container::{identity, probe, readings, restart_marker};
use crate::core::Core;

pub(crate) const SHIM_LOST: &str = "the shim exited unexpectedly, so the container was killed";

/// Follows a run to its end, in the background.
pub(crate) fn supervise(core: &Arc<Core>, cell: &Arc<Cell>, run: Arc<Run>) {
    let (core_, cell_) = (core.clone(), cell.clone());
    core.spawn("container", async move {
        let probes = probe::probe(&core_, &cell_, &run);
        let exit = tokio::select! {
            exit = run.monitor.wait() => exit,
            never = probes => match never {},
            never = identity::renew(&core_, &cell_) => match never {},
        };
        let error = run.monitor.was_lost().then(|| SHIM_LOST.into());
        drop(run);
        ended(&core_, &cell_, exit, error).await;
    });
}

/// Deals with the end of a program. `error` says what is odd about it.
pub(crate) async fn ended(core: &Arc<Core>, cell: &Arc<Cell>, exit: Exit, error: Option<String>) {
    readings::keep_final(core, cell, exit);
    let event = Event::Ended {
        code: exit.code,
        oom_killed: exit.oom_killed,
        error,
        at: exit.at,
    };
    let actions = match cell.step(event, core.now()) {
        Ok(actions) => actions,
        Err(error) => {
            tracing::error!(
                "{}",
                error.within(format!("container {}", cell.id().short()))
            );
            return;
        }
    };
    cell.forget_run();
    failpoint("stop", "exited");
    core.execs.forget_unstarted(cell.id());
    // After a crash, recovery finds it ended and removes it just the same.
    if !actions.contains(&Action::Remove) {
        cell.save_or_warn(&core.store, Durability::Process);
    }
    let life = cell.state().life;
    if life.phase.is_at_rest()
        && !life.by_hand
        && let Err(error) = restart_marker::clear(core, cell).await
    {
        tracing::error!(%error, container = cell.id().short(), "cannot clear the restart marker after the container exited");
    }
    perform(core, cell, actions).await;
}
