//! The clients that attach to a container before it starts, and the output that is held for one that comes late.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_runtime::{Attachment, MAX_ATTACHED};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// How long output is held for a client, which may have gone.
pub(crate) const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct EarlyClients {
    waiting: Mutex<Vec<oneshot::Sender<Attachment>>>,
    held: Arc<Mutex<Option<Attachment>>>,
}

impl EarlyClients {
    /// Returns the output of the next start, unless that `has_begun`.
    pub(crate) fn wait(
        &self,
        has_begun: impl FnOnce() -> bool,
    ) -> Result<Option<oneshot::Receiver<Attachment>>> {
        let mut waiting = self.waiting.lock();
        if has_begun() {
            return Ok(None);
        }
        waiting.retain(|client| !client.is_closed());
        if waiting.len() == MAX_ATTACHED {
            return Err(Error::exhausted(format!(
                "the container already has {MAX_ATTACHED} attached clients"
            )));
        }
        let (sender, receiver) = oneshot::channel();
        waiting.push(sender);
        Ok(Some(receiver))
    }

    /// Connects the waiting clients once a start has begun, and returns their sockets for the shim. If there is none
    /// although the container `awaits_client`, its output is held for [`EarlyClients::take_held`].
    pub(crate) fn connect(&self, awaits_client: bool) -> Result<Vec<OwnedFd>> {
        let mut sockets = Vec::new();
        for client in self.waiting.lock().drain(..) {
            let (attachment, socket) = Attachment::new()?;
            sockets.extend(client.send(attachment).ok().map(|()| socket));
        }
        if awaits_client && sockets.is_empty() {
            let (attachment, socket) = Attachment::new()?;
            sockets.push(socket);
            *self.held.lock() = Some(attachment);
            let held = Arc::downgrade(&self.held);
            tokio::spawn(async move {
                tokio::time::sleep(HOLD_TIMEOUT).await;
                drop(held.upgrade().and_then(|held| held.lock().take()));
            });
        }
        Ok(sockets)
    }

    pub(crate) fn take_held(&self) -> Option<Attachment> {
        self.held.lock().take()
    }
}
