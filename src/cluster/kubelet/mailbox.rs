//! A pod worker's mailbox. Updates are coalesced, so its size is bounded however many arrive.

use std::collections::BTreeSet;

use orc_host::container::sandbox::Sandbox;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::attempt::Attempt;
use crate::pod_state::DesiredState;

/// The engine's resources for one pod.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedPod {
    pub(crate) sandbox: Option<Sandbox>,
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) has_volumes: bool,
    pub(crate) has_csi_volumes: bool,
}

/// The updates that the worker has not processed yet.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The latest desired state.
    pub(crate) desired: Option<DesiredState>,
    /// The IDs of containers that had an event.
    pub(crate) changed: BTreeSet<String>,
    /// Events may have been missed, so all containers must be inspected.
    pub(crate) needs_resync: bool,
    /// The engine's state when the agent started.
    pub(crate) observed: Option<ObservedPod>,
}

impl Inbox {
    pub(crate) fn mark_changed(&mut self, id: &str) {
        self.changed.insert(id.to_owned());
    }
}

#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    inbox: Mutex<Inbox>,
    /// The last desired state that was taken.
    desired: Mutex<Option<DesiredState>>,
    arrived: Notify,
}

impl Mailbox {
    /// Modifies the pending updates and wakes the worker.
    pub(crate) fn put(&self, update: impl FnOnce(&mut Inbox)) {
        update(&mut self.inbox.lock());
        self.arrived.notify_one();
    }

    /// Takes all pending updates.
    pub(crate) fn take(&self) -> Inbox {
        let inbox = std::mem::take(&mut *self.inbox.lock());
        if inbox.desired.is_some() {
            self.desired.lock().clone_from(&inbox.desired);
        }
        inbox
    }

    /// Gives a worker that replaces another what it would get when the agent starts.
    pub(crate) fn replay(&self, observed: Option<ObservedPod>) {
        let last = self.desired.lock().take();
        self.put(|inbox| {
            inbox.desired = inbox.desired.take().or(last);
            inbox.observed = observed;
        });
    }

    /// Waits for a `put`. Returns immediately if there has been one since the last wait.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}
