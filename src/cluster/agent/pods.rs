//! The pods of a node, each with its worker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orc_base::task::Tasks;

use crate::agent::eviction::Limited;
use crate::agent::known::Wanted;
use crate::agent::mailbox::{Mail, Mailbox};
use crate::agent::shared::Shared;
use crate::agent::worker::Worker;

/// The workers of all pods, by uid. They end with this.
pub(crate) struct Pods {
    /// Those whose disk usage is limited.
    pub(crate) limited: Arc<Limited>,
    shared: Arc<Shared>,
    boxes: Arc<Mutex<BTreeMap<String, Arc<Mailbox>>>>,
    workers: Tasks,
}

impl Pods {
    /// No pods yet.
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            limited: Arc::default(),
            shared,
            boxes: Arc::default(),
            workers: Tasks::default(),
        }
    }

    /// Tells the worker of a pod something; one that has none gets one.
    pub(crate) fn tell(&self, uid: &str, write: impl FnOnce(&mut Mail)) {
        let mut boxes = lock(&self.boxes);
        if let Some(mail) = boxes.get(uid) {
            return mail.put(write);
        }
        let mail = Arc::new(Mailbox::default());
        mail.put(write);
        boxes.insert(uid.to_owned(), mail.clone());
        let worker = Worker::new(self.shared.clone(), uid.to_owned(), mail);
        let (boxes, uid) = (self.boxes.clone(), uid.to_owned());
        self.workers.spawn("pod", async move {
            let span = tracing::info_span!("pod", %uid);
            tracing::Instrument::instrument(worker.run(), span).await;
            lock(&boxes).remove(&uid);
        });
    }

    /// Tells the worker of a pod something, if there is one.
    pub(crate) fn hint(&self, uid: &str, write: impl FnOnce(&mut Mail)) {
        if let Some(mail) = lock(&self.boxes).get(uid) {
            mail.put(write);
        }
    }

    /// Tells the workers that are there.
    pub(crate) fn tell_all(&self, write: impl Fn(&mut Mail)) {
        for mail in lock(&self.boxes).values() {
            mail.put(&write);
        }
    }

    /// Whether the pod has a worker.
    pub(crate) fn has(&self, uid: &str) -> bool {
        lock(&self.boxes).contains_key(uid)
    }

    /// Ends all pods whose uid is not wanted.
    pub(crate) fn keep(&self, is_wanted: impl Fn(&str) -> bool) {
        let since = self.shared.now();
        for (uid, mail) in lock(&self.boxes).iter() {
            if !is_wanted(uid) {
                let is_deleted = orc_kube::pod_rules::is_static(uid);
                mail.put(|mail| mail.wanted = Some(Wanted::Gone { since, is_deleted }));
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
