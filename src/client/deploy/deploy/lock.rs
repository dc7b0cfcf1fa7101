//! The client side of project locks. A lock is held for as long as its connection is open.

use futures_util::TryStreamExt;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_terminal::out;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Keeps other commands from changing a project until it is dropped.
#[must_use]
#[derive(Default)]
pub struct ProjectLock {
    host: Option<Stream<bool>>,
    cluster: JoinSet<()>,
}

impl ProjectLock {
    pub(crate) async fn acquire_on_host(
        &mut self,
        project: &str,
        request: Result<Stream<bool>>,
    ) -> Result<()> {
        self.host = Some(acquire(project, request?).await?);
        Ok(())
    }

    /// The cluster lock expires if its manager is partitioned, and another command can then take it.
    pub(crate) async fn acquire_in_cluster(
        &mut self,
        project: &str,
        request: Result<Stream<bool>>,
        expiry: LockExpiry,
    ) -> Result<()> {
        let mut lock = acquire(project, request?).await?;
        expiry.0.send_replace(false);
        self.cluster.spawn(async move {
            while let Ok(Some(_)) = lock.try_next().await {}
            expiry.0.send_replace(true);
        });
        Ok(())
    }
}

async fn acquire(project: &str, mut lock: Stream<bool>) -> Result<Stream<bool>> {
    while lock.try_next().await? == Some(false) {
        out::note(&format!(
            "Waiting for another command on project {project} to finish"
        ));
    }
    Ok(lock)
}

/// Signals that the command has lost the cluster lock.
#[derive(Debug, Clone, Default)]
pub(crate) struct LockExpiry(watch::Sender<bool>);

impl LockExpiry {
    pub(crate) fn has_expired(&self) -> bool {
        *self.0.borrow()
    }

    /// Cancels `future` if the lock is lost.
    pub(crate) async fn cancel_on_expiry<T>(&self, future: impl Future<Output = T>) -> Result<T> {
        let mut expired = self.0.subscribe();
        tokio::select! {
            biased;
            _ = expired.wait_for(|expired| *expired) => Err(Error::conflict(
                "lost the project's lock, so another command may be changing it: run this one again",
            )),
            output = future => Ok(output),
        }
    }
}
