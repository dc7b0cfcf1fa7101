//! What the jobs of one command share: the project's lock, and how far a change has got that waits for its client.

use std::any::Any;

use orc_base::Time;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::lock::{LockExpiry, ProjectLock};

/// It lasts while one of its jobs runs, or has a client.
pub(crate) struct Turn {
    pub(crate) project: String,
    pub(crate) began: Time,
    pub(crate) lock: Mutex<ProjectLock>,
    pub(crate) expiry: LockExpiry,
    /// Held by the job that runs.
    pub(crate) running: tokio::sync::Mutex<()>,
    newest: watch::Sender<()>,
    /// At most one of each type.
    stages: Mutex<Vec<Box<dyn Any + Send>>>,
}

impl Turn {
    pub(crate) fn new(project: &str, began: Time) -> Self {
        Self {
            project: project.to_owned(),
            began,
            lock: Mutex::default(),
            expiry: LockExpiry::default(),
            running: tokio::sync::Mutex::default(),
            newest: watch::Sender::default(),
            stages: Mutex::default(),
        }
    }

    /// Ends the job that runs. The result completes when the same happens to the next.
    pub(crate) fn supersede(&self) -> impl Future<Output = ()> + use<> {
        self.newest.send_replace(());
        let mut newest = self.newest.subscribe();
        async move { _ = newest.changed().await }
    }

    pub(crate) fn unlock(&self) {
        *self.lock.lock() = ProjectLock::default();
    }

    /// Where an earlier job of the same change has left off.
    pub(crate) fn stage<T: Any + Clone>(&self) -> Option<T> {
        self.stages
            .lock()
            .iter()
            .find_map(|stage| stage.downcast_ref().cloned())
    }

    pub(crate) fn set_stage<T: Any + Send>(&self, stage: Option<T>) {
        let mut stages = self.stages.lock();
        stages.retain(|other| !other.is::<T>());
        stages.extend(stage.map(|stage| Box::new(stage) as Box<dyn Any + Send>));
    }

    /// For a new change.
    pub(crate) fn clear_stages(&self) {
        self.stages.lock().clear();
    }
}
