//! What the jobs of one command share: the project's lock, and how far a change has got that waits for its client.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use orc_base::{Error, Id, Result, Time};
use orc_compose::job::notice::Holder;
use orc_compose::job::request::{JobId, Origin, Request};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::lock::{LockExpiry, ProjectLock};

/// A client chooses the name.
const MAX_USER_CHARS: usize = 100;

/// It lasts while one of its jobs runs, or has a client.
pub(crate) struct Turn {
    pub(crate) project: String,
    pub(crate) holder: Holder,
    /// See [`Change::is_decisive`](orc_compose::job::request::Change::is_decisive).
    pub(crate) is_decisive: bool,
    /// Its user has only a kubeconfig.
    pub(crate) is_scoped: bool,
    /// Its job goes on without a client.
    pub(crate) is_orphaned: AtomicBool,
    /// Who has cancelled it.
    cancelled: watch::Sender<Option<String>>,
    others: Weak<Turns>,
    pub(crate) lock: Mutex<ProjectLock>,
    pub(crate) expiry: LockExpiry,
    /// Held by the job that runs.
    pub(crate) running: tokio::sync::Mutex<()>,
    newest: watch::Sender<()>,
    /// At most one of each type.
    stages: Mutex<Vec<Box<dyn Any + Send>>>,
}

impl Turn {
    /// For what the daemon does of its own accord.
    pub(crate) fn internal(project: &str, since: Time) -> Self {
        Self {
            project: project.to_owned(),
            holder: Holder {
                since,
                ..Holder::default()
            },
            is_decisive: false,
            is_scoped: false,
            is_orphaned: AtomicBool::default(),
            cancelled: watch::Sender::default(),
            others: Weak::new(),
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

    /// The other command of this daemon that has the project's lock.
    pub(crate) fn blocker(&self) -> Option<Arc<Self>> {
        let all = Vec::from_iter(
            self.others
                .upgrade()?
                .0
                .lock()
                .values()
                .filter_map(Weak::upgrade),
        );
        all.into_iter().find(|other| {
            other.project == self.project
                && !std::ptr::eq(&**other, self)
                && other.lock.lock().is_held()
        })
    }

    /// Ends its job and fails all later ones. Returns once the lock is free.
    pub(crate) async fn cancel(&self, by: &Holder) {
        self.cancelled.send_replace(Some(
            by.user.clone().unwrap_or_else(|| "another user".into()),
        ));
        let _idle = self.running.lock().await;
        self.unlock();
    }

    pub(crate) async fn cancelled(&self) -> Error {
        let mut changes = self.cancelled.subscribe();
        let user = changes
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|user| user.clone())
            .unwrap_or_default();
        Error::conflict(format!(
            "{user} has cancelled this command, which may be incomplete"
        ))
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

/// The commands that a daemon is carrying out.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<JobId, Weak<Turn>>>);

impl Turns {
    /// The turn that a request continues, or else a new one.
    pub(crate) fn of(
        self: &Arc<Self>,
        project: &str,
        request: &Request,
        tenant: Option<&String>,
        now: Time,
    ) -> Result<(JobId, Arc<Turn>)> {
        let mut turns = self.0.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        if let Some(id) = &request.after {
            let turn = turns
                .get(id)
                .and_then(Weak::upgrade)
                .filter(|turn| turn.project == project);
            return Ok((id.clone(), turn.ok_or_else(crate::lock::lost)?));
        }
        let Request {
            change, options, ..
        } = request;
        let turn = Arc::new(Turn {
            holder: Holder {
                command: change.command().into(),
                user: tenant
                    .or(options.user.as_ref())
                    .map(|name| name.chars().take(MAX_USER_CHARS).collect()),
                since: now,
                origin: options.origin,
            },
            is_decisive: change.is_decisive() && options.origin == Origin::Person,
            is_scoped: tenant.is_some(),
            others: Arc::downgrade(self),
            ..Turn::internal(project, now)
        });
        let id = Id::random().to_string();
        turns.insert(id.clone(), Arc::downgrade(&turn));
        Ok((id, turn))
    }
}
