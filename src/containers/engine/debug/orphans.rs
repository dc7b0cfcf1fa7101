//! Ends the debug sessions whose targets are being removed.

use crate::container::lifecycle::Phase;
use crate::core::Core;
use crate::debug::sessions::Session;
use crate::state::records::ContainerRecord;

/// Returns when they have released their networks and volumes.
pub(crate) async fn end(core: &Core) {
    let is_orphan = |session: &Session| {
        session
            .target
            .as_ref()
            .is_some_and(|target| is_gone(core, target))
    };
    core.debug_sessions.end(is_orphan).await;
}

/// A pod in a crash loop keeps replacing its container, so there the sandbox must be gone too.
pub(super) fn is_gone(core: &Core, target: &ContainerRecord) -> bool {
    let sandbox = target
        .sandbox
        .as_ref()
        .and_then(|id| core.sandboxes.get(id));
    let container = core.containers.get(&target.id);
    sandbox.is_none()
        && container.is_none_or(|found| matches!(found.phase(), Phase::Removing { .. }))
}
