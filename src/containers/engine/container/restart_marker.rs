//! Keeps restart policies correct across a power failure.
//!
//! `state.json` changes too often to be synced. For a container with a restart policy, a marker file next to
//! it is synced instead, which also commits the last rename of `state.json`. If that file is then found
//! truncated, the marker shows whether the container was meant to run. The syncs run on blocking threads, so
//! the file system commits those of concurrent containers together.

use std::sync::Arc;

use orc_base::{Id, Kind, Result};
use orc_host::container::RestartPolicy;

use crate::container::handle::ContainerHandle;
use crate::core::{Core, blocking};
use crate::state::store::Store;

/// Records that the container is meant to run.
pub(crate) async fn set(core: &Arc<Core>, container: &ContainerHandle) -> Result<()> {
    update(core, container, Store::mark_started).await
}

/// Records that the container was stopped or has finished.
pub(crate) async fn clear(core: &Arc<Core>, container: &ContainerHandle) -> Result<()> {
    match update(core, container, Store::unmark_started).await {
        // The container was removed in the meantime.
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        result => result,
    }
}

async fn update(
    core: &Arc<Core>,
    container: &ContainerHandle,
    write: fn(&Store, &Id) -> Result<()>,
) -> Result<()> {
    if container.record().spec.restart == RestartPolicy::No {
        return Ok(());
    }
    let (core, id) = (core.clone(), container.id().clone());
    blocking(move || write(&core.store, &id)).await
}
