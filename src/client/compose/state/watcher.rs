//! Follows a project on a cluster, and reads it only when it has changed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use orc_base::Result;
use orc_host::stream::Stream;
use orc_host::swarm::Services;
use tokio::time::Instant;

use crate::state::deployed::Deployed;

/// A manager that is cut off reports no changes, and only a read notices that.
const MAX_AGE: Duration = Duration::from_secs(2);
/// Bounds the notifications that one call consumes.
const MAX_PENDING: usize = 1024;

pub struct Watcher {
    cluster: Arc<dyn Services>,
    project: String,
    /// If the watch has failed, every call reads the project.
    changes: Option<Stream<()>>,
    last: Option<(Instant, Arc<Deployed>)>,
}

impl Watcher {
    pub async fn start(cluster: Arc<dyn Services>, project: &str) -> Self {
        let changes = cluster.watch_project(project).await.ok();
        Self {
            cluster,
            project: project.to_owned(),
            changes,
            last: None,
        }
    }

    /// The current state. It is read anew if it is not newer than the caller's `last_write`, whose notification may still
    /// be on its way.
    pub async fn read(&mut self, last_write: Option<Instant>) -> Result<Arc<Deployed>> {
        let has_changed = self.has_changed();
        let is_current = |(time, _): &(Instant, _)| {
            !has_changed && Some(*time) > last_write && time.elapsed() < MAX_AGE
        };
        let current = match self.last.take().filter(is_current) {
            Some(current) => current,
            None => (
                Instant::now(),
                Deployed::read(&*self.cluster, &self.project).await?.into(),
            ),
        };
        Ok(Arc::clone(&self.last.insert(current).1))
    }

    fn has_changed(&mut self) -> bool {
        for count in 0..MAX_PENDING {
            match self
                .changes
                .as_mut()
                .map(|changes| changes.next().now_or_never())
            {
                Some(None) => return count > 0,
                Some(Some(Some(Ok(())))) => {}
                _ => {
                    self.changes = None;
                    break;
                }
            }
        }
        true
    }
}
