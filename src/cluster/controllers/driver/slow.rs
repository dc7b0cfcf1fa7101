//! Moves slow writes, such as those that call an admission webhook, to the background so that they do not
//! block the driver's loop.
//!
//! Most writes finish immediately. The loop waits for those, so that later decisions see them in order.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;

use crate::driver::execute::Outcome;
use crate::driver::queue::Key;

/// How long the loop waits for a write: normally, and while other slow writes are in flight.
const INLINE_TIMEOUT: Duration = Duration::from_millis(500);
const SHORT_INLINE_TIMEOUT: Duration = Duration::from_millis(10);

/// The result of a decision's writes.
pub(super) struct FinishedWrites {
    pub(super) manager: &'static str,
    /// `None` for the scheduler.
    pub(super) key: Option<Key>,
    /// `None` after a panic.
    pub(super) outcome: Option<Outcome>,
}

#[derive(Default)]
pub(super) struct SlowWrites {
    tasks: JoinSet<FinishedWrites>,
    /// These keys are not reconciled again until their writes finish.
    busy: BTreeSet<Key>,
    /// The UIDs that watches reported as deleted meanwhile. The result of a write must not resurrect them in
    /// the cache.
    deleted: HashSet<String>,
}

impl SlowWrites {
    /// `None` if the writes continue in the background.
    pub(super) async fn run(
        &mut self,
        key: Option<Key>,
        mut writes: BoxFuture<'static, FinishedWrites>,
    ) -> Option<FinishedWrites> {
        if self.tasks.is_empty() {
            self.deleted.clear();
        }
        let timeout = if self.tasks.is_empty() {
            INLINE_TIMEOUT
        } else {
            SHORT_INLINE_TIMEOUT
        };
        let finished = tokio::time::timeout(timeout, &mut writes).await.ok();
        if finished.is_none() {
            self.busy.extend(key);
            self.tasks.spawn(writes);
        }
        finished
    }

    pub(super) fn is_busy(&self, key: &Key) -> bool {
        self.busy.contains(key)
    }

    /// Waits for background writes to finish. Never resolves if there are none.
    pub(super) async fn next(&mut self) -> FinishedWrites {
        let finished = match self.tasks.join_next().await {
            Some(joined) => {
                joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
            }
            None => std::future::pending().await,
        };
        self.busy.retain(|key| Some(key) != finished.key.as_ref());
        finished
    }

    pub(super) fn record_deletion(&mut self, uid: &str) {
        if !self.tasks.is_empty() {
            self.deleted.insert(uid.to_owned());
        }
    }

    pub(super) fn was_deleted(&self, uid: &str) -> bool {
        self.deleted.contains(uid)
    }
}
