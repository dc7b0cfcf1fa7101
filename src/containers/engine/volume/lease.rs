//! Keeps volumes mounted for work outside a running container, such as a copy or an export.

use std::sync::Arc;

use orc_base::Id;

use crate::core::Core;

/// When dropped, releases the volumes that were mounted for its ID.
pub(crate) struct MountLease {
    core: Arc<Core>,
    pub(crate) id: Id,
}

impl MountLease {
    pub(crate) fn new(core: &Arc<Core>) -> Self {
        Self {
            core: core.clone(),
            id: Id::random(),
        }
    }
}

impl Drop for MountLease {
    fn drop(&mut self) {
        unmount_in_background(&self.core, self.core.volumes.plugins.deactivate(&self.id));
        if let Err(error) = self.core.volumes.release(&self.id) {
            tracing::warn!(%error, "cannot unmount a volume");
        }
    }
}

/// Releases the stale mounts of plugin volumes without waiting for the plugins.
pub(crate) fn unmount_in_background(core: &Arc<Core>, names: Vec<String>) {
    if names.is_empty() {
        return;
    }
    let core = core.clone();
    let thread = std::thread::Builder::new().name("orc-unmount".into());
    if let Err(error) = thread.spawn(move || core.volumes.plugins.unmount_stale(&names)) {
        tracing::warn!(%error, "cannot start a thread to unmount plugin volumes");
    }
}
