//! A project's lock on this host, and across the managers of its cluster.

use futures_util::TryStreamExt;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Keeps other commands from changing a project until it is dropped.
#[derive(Default)]
pub(crate) struct ProjectLock {
    pub(crate) host: Option<Stream<bool>>,
    cluster: JoinSet<()>,
}

impl ProjectLock {
    pub(crate) fn is_held(&self) -> bool {
        self.host.is_some() || self.has_lease()
    }

    pub(crate) fn has_lease(&self) -> bool {
        !self.cluster.is_empty()
    }

    /// The lease expires if its manager is partitioned, and another command can then take it.
    pub(crate) fn keep_lease(&mut self, mut lease: Stream<bool>, expiry: LockExpiry) {
        expiry.0.send_replace(false);
        self.cluster.spawn(async move {
            while let Ok(Some(_)) = lease.try_next().await {}
            expiry.0.send_replace(true);
        });
    }
}

pub(crate) fn lost() -> Error {
    Error::new(
        orc_base::Kind::Expired,
        "lost the project's lock, so another command may be changing it: run this one again",
    )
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
            _ = expired.wait_for(|expired| *expired) => Err(lost()),
            output = future => Ok(output),
        }
    }
}
