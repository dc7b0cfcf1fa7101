//! Starts a container when its schedule is due.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_base::{Result, Time};

use crate::container::cell::Cell;
use crate::container::lifecycle::Event;
use crate::container::start::launch;
use crate::container::{dependencies, schedule};
use crate::core::Core;

/// Timers follow neither a suspended host nor a step of the wall clock.
const MAX_SLEEP: Duration = Duration::from_secs(30);

/// Waits until `due` and for the container's dependencies. The run is skipped if the previous one has not ended.
pub(crate) async fn run_at(core: &Arc<Core>, cell: &Arc<Cell>, due: Time) -> Result<()> {
    let is_wanted = || {
        cell.next_run() == Some(due)
            && !cell.pulse().removed
            && !core.closing.load(Ordering::Relaxed)
    };
    while is_wanted() && core.now() < due {
        // A clock that was ahead chose `due`.
        if schedule::next(core, cell).is_some_and(|next| due.is_far_ahead_of(next)) {
            let _turn = cell.turn.lock().await;
            if is_wanted() {
                schedule::advance(core, cell).await;
            }
            return Ok(());
        }
        tokio::time::sleep(due.since(core.now()).min(MAX_SLEEP)).await;
    }
    while is_wanted() && cell.phase().is_at_rest() && !dependencies::unmet(core, cell).is_empty() {
        tokio::time::sleep(dependencies::POLL).await;
    }
    let _turn = cell.turn.lock().await;
    if !is_wanted() {
        return Ok(());
    }
    schedule::advance(core, cell).await;
    if !cell.phase().is_at_rest() {
        tracing::warn!(container = %cell.record().name, "skipping a scheduled run: the previous one has not ended");
        return Ok(());
    }
    launch(core, cell, Event::Start).await
}
