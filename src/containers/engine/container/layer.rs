//! Passes the writable layer of a task's container on to the next one.

use std::sync::Arc;

use orc_base::{Context, Error, Id, Name, Result};
use orc_host::container::sandbox::LayerSource;
use orc_image::store::snapshot::Snapshots;

use crate::core::{Core, blocking};

pub(crate) async fn keep(core: &Arc<Core>, container: &str, name: Name) -> Result<()> {
    unmounted(core, container, move |store, id| store.keep(id, &name))
        .await
        .context(|| "keep the writable layer")
}

pub(crate) async fn inherit(
    core: &Arc<Core>,
    container: &str,
    from: LayerSource<'_>,
) -> Result<()> {
    let heir = core.find(container)?.id().clone();
    match from {
        LayerSource::Container(other) => {
            unmounted(core, other, move |store, id| store.exchange(&heir, id)).await
        }
        LayerSource::Kept(name) => {
            let name = name.parse()?;
            unmounted(core, container, move |store, id| store.restore(id, &name)).await
        }
    }
    .context(|| "restore the writable layer")
}

/// Runs `change` while the container can neither run nor start.
async fn unmounted(
    core: &Arc<Core>,
    container: &str,
    change: impl FnOnce(&Snapshots, &Id) -> Result<()> + Send + 'static,
) -> Result<()> {
    let handle = core.find(container)?;
    let _guard = handle.op_lock.lock().await;
    if handle.phase().is_running() {
        return Err(Error::conflict("the container is running"));
    }
    handle.wait_for_teardown().await;
    let (core, id) = (core.clone(), handle.id().clone());
    blocking(move || change(core.images.snapshot_store(), &id)).await
}
