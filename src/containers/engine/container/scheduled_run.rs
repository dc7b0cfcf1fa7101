//! Starts a container when its schedule is due.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_base::{Result, Time};

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Event;
use crate::container::start::launch;
use crate::container::{dependencies, schedule};
use crate::core::Core;

/// The wall clock is rechecked this often, because timers ignore host suspension and clock steps.
const MAX_SLEEP: Duration = Duration::from_secs(30);

/// Waits until `due` and for the container's dependencies. The run is skipped if the previous one has not ended.
pub(crate) async fn run_at(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    due: Time,
) -> Result<()> {
    let is_pending = || {
        container.next_run() == Some(due)
            && !container.wait_state().removed
            && !core.closing.load(Ordering::Relaxed)
    };
    while is_pending() && core.now() < due {
        // `due` was computed while the clock was ahead.
        if schedule::next_due(core, container).is_some_and(|next| due.is_far_ahead_of(next)) {
            let _guard = container.op_lock.lock().await;
            if is_pending() {
                schedule::advance(core, container).await;
            }
            return Ok(());
        }
        tokio::time::sleep(due.since(core.now()).min(MAX_SLEEP)).await;
    }
    while is_pending()
        && container.phase().is_stopped()
        && !dependencies::unmet_dependencies(core, container).is_empty()
    {
        tokio::time::sleep(dependencies::POLL_INTERVAL).await;
    }
    let _guard = container.op_lock.lock().await;
    if !is_pending() {
        return Ok(());
    }
    schedule::advance(core, container).await;
    if !container.phase().is_stopped() {
        tracing::warn!(container = %container.record().name, "skipping a scheduled run: the previous one has not ended");
        return Ok(());
    }
    launch(core, container, Event::Start).await
}
