//! The registry of pod workers: spawns one per pod, and routes updates to their mailboxes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::task::Tasks;
use parking_lot::Mutex;

use crate::engine_state;
use crate::eviction::DiskLimitedPods;
use crate::mailbox::{Inbox, Mailbox};
use crate::pod_state::DesiredState;
use crate::shared::Shared;
use crate::worker::Worker;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The workers by pod UID. Dropping this cancels them.
pub(crate) struct PodWorkers {
    /// The pods that have a disk limit.
    pub(crate) disk_limited: Arc<DiskLimitedPods>,
    shared: Arc<Shared>,
    mailboxes: Arc<Mutex<BTreeMap<String, Arc<Mailbox>>>>,
    workers: Tasks,
}

impl PodWorkers {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            disk_limited: Arc::default(),
            shared,
            mailboxes: Arc::default(),
            workers: Tasks::default(),
        }
    }

    /// Sends an update to the pod's worker, spawning one if necessary.
    pub(crate) fn send(&self, uid: &str, update: impl FnOnce(&mut Inbox)) {
        let mut mailboxes = self.mailboxes.lock();
        if let Some(mailbox) = mailboxes.get(uid) {
            return mailbox.put(update);
        }
        let mailbox = Arc::new(Mailbox::default());
        mailbox.put(update);
        mailboxes.insert(uid.to_owned(), mailbox.clone());
        let shared = self.shared.clone();
        let (mailboxes, uid) = (self.mailboxes.clone(), uid.to_owned());
        self.workers.spawn("pod", async move {
            run_worker(&shared, &uid, &mailbox).await;
            mailboxes.lock().remove(&uid);
        });
    }

    /// Sends an update to the pod's worker, if it has one.
    pub(crate) fn send_if_present(&self, uid: &str, update: impl FnOnce(&mut Inbox)) {
        if let Some(mailbox) = self.mailboxes.lock().get(uid) {
            mailbox.put(update);
        }
    }

    /// Sends an update to all existing workers.
    pub(crate) fn broadcast(&self, update: impl Fn(&mut Inbox)) {
        for mailbox in self.mailboxes.lock().values() {
            mailbox.put(&update);
        }
    }

    /// Whether the pod has a worker.
    pub(crate) fn contains(&self, uid: &str) -> bool {
        self.mailboxes.lock().contains_key(uid)
    }

    /// Terminates every pod whose UID fails the predicate.
    pub(crate) fn retain(&self, is_wanted: impl Fn(&str) -> bool) {
        let since = self.shared.now();
        for (uid, mailbox) in self.mailboxes.lock().iter() {
            if !is_wanted(uid) {
                let is_deleted = orc_kube::pod_rules::is_static(uid);
                mailbox.put(|mailbox| {
                    mailbox.desired = Some(DesiredState::Gone { since, is_deleted });
                });
            }
        }
    }
}

/// After a panic, a new worker adopts the pod's containers.
async fn run_worker(shared: &Arc<Shared>, uid: &str, mailbox: &Arc<Mailbox>) {
    let mut has_started = false;
    let start = || {
        let is_restart = std::mem::replace(&mut has_started, true);
        async move {
            if is_restart {
                mailbox.replay(engine_state::observe(&*shared.deps.host).await?.remove(uid));
            }
            let worker = Worker::new(shared.clone(), uid.to_owned(), mailbox.clone());
            let span = tracing::info_span!("pod", %uid);
            tracing::Instrument::instrument(worker.run(), span).await;
            Ok(())
        }
    };
    Duty::new("pod-worker", RETRY_DELAY).retry(start).await;
}
