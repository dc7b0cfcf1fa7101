//! The open debug sessions.

use std::sync::Arc;

use orc_base::Id;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::state::records::ContainerRecord;

#[derive(Default)]
pub(crate) struct Sessions(watch::Sender<Vec<Session>>);

pub(super) struct Session {
    pub record: Arc<ContainerRecord>,
    /// The snapshot that takes the writes to a target that is not running.
    pub scratch: Id,
    /// `None` for an image.
    pub target: Option<Arc<ContainerRecord>>,
    /// Whether it is in the namespaces of a running target.
    pub is_live: bool,
    pub cancel: CancellationToken,
}

impl Session {
    fn has_target(&self, id: &Id) -> bool {
        self.target.as_ref().is_some_and(|target| target.id == *id)
    }
}

impl Sessions {
    pub(super) fn insert(&self, session: Session) {
        self.0.send_modify(|all| all.push(session));
    }

    pub(super) fn remove(&self, id: &Id) {
        self.0
            .send_modify(|all| all.retain(|session| session.record.id != *id));
    }

    /// The records of the sessions' containers, which name the images that they use.
    pub(crate) fn records(&self) -> Vec<Arc<ContainerRecord>> {
        Vec::from_iter(self.0.borrow().iter().map(|session| session.record.clone()))
    }

    pub(crate) fn uses_snapshot(&self, id: &Id) -> bool {
        let uses = |session: &Session| {
            session.record.id == *id || session.scratch == *id || session.has_target(id)
        };
        self.0.borrow().iter().any(uses)
    }

    /// Ends the sessions in the namespaces of a container that has exited. They keep its root mounted.
    pub(crate) async fn end_beside(&self, container: &Id) {
        self.end(|session| session.is_live && session.has_target(container))
            .await;
    }

    /// Ends the sessions that have joined a network for a stopped container, which itself does not keep that in use.
    pub(crate) async fn end_on(&self, network: &Id) {
        self.end(|session| {
            let mut attachments = session.record.attachments.iter();
            !session.is_live && attachments.any(|attachment| attachment.network == *network)
        })
        .await;
    }

    /// Waits until no session uses the container's layer.
    pub(crate) async fn wait_for(&self, container: &Id) {
        self.wait_until_none(|session| session.has_target(container))
            .await;
    }

    pub(super) async fn end(&self, is_due: impl Fn(&Session) -> bool) {
        let mut due = Vec::new();
        for session in self.0.borrow().iter().filter(|session| is_due(session)) {
            session.cancel.cancel();
            due.push(session.record.id.clone());
        }
        self.wait_until_none(|session| due.contains(&session.record.id))
            .await;
    }

    async fn wait_until_none(&self, matches: impl Fn(&Session) -> bool) {
        let mut all = self.0.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = all.wait_for(|all| !all.iter().any(&matches)).await;
    }
}
