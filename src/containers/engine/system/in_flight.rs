//! Tracks in-flight operations on Compose projects.
//!
//! The engine completes an operation even if its client dies. The next command on the project must wait for
//! it, or it would plan from a state that is about to change.

use orc_host::container::ContainerSpec;
use orc_host::container::origin::COMPOSE_PROJECT;
use tokio::sync::watch;

use crate::core::Core;

/// The Compose project that a container belongs to.
pub(crate) fn project_of(spec: &ContainerSpec) -> Option<&String> {
    spec.labels.get(COMPOSE_PROJECT)
}

/// Registers an in-flight container creation until dropped.
pub(crate) struct Creation<'a>(&'a watch::Sender<Vec<String>>, String);

impl<'a> Creation<'a> {
    pub(crate) fn begin(core: &'a Core, spec: &ContainerSpec) -> Option<Self> {
        let project = project_of(spec)?;
        core.creations.send_modify(|all| all.push(project.clone()));
        Some(Self(&core.creations, project.clone()))
    }
}

impl Drop for Creation<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|all| {
            if let Some(index) = all.iter().position(|project| *project == self.1) {
                all.swap_remove(index);
            }
        });
    }
}

/// Waits for the operations that have begun on the project's containers.
pub(crate) async fn wait(core: &Core, project: &str) {
    let mut creations = core.creations.subscribe();
    // Cannot fail, because `core` holds the sender.
    let _ = creations
        .wait_for(|all| all.iter().all(|name| name != project))
        .await;
    for container in core.containers.all() {
        if project_of(&container.record().spec).is_some_and(|name| name == project) {
            drop(container.op_lock.lock().await);
        }
    }
}
