//! Watches on a shared map.
//!
//! Events are not queued per watcher. Each one reads the history at its own pace, and gets `Expired` if it
//! falls behind the retained history. So a slow watcher cannot make memory grow.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, stream};
use orc_base::{Error, Result};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::oneshot;

use crate::map::Map;
use crate::model::{IndexHint, Listing, Range, Revision, Update};
use crate::waiters::Waiters;
use crate::watch_channel;

/// The maximum number of events read from the history at once.
const BATCH_SIZE: usize = 256;
/// How often a watch gets a bookmark while only other keys change.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct State {
    map: RwLock<Map>,
    /// Waiters are added and woken only while the map is locked, so that no change is missed.
    waiters: Mutex<Waiters>,
}

impl State {
    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock()
    }
}

/// A map behind a lock, with change notifications.
#[derive(Debug, Clone)]
pub(crate) struct SharedMap {
    state: Arc<State>,
    changed: watch_channel::Sender<Revision>,
}

impl SharedMap {
    pub(crate) fn new(map: Map) -> Self {
        let (changed, _) = watch_channel::channel(map.revision());
        Self {
            state: Arc::new(State {
                map: RwLock::new(map),
                waiters: Mutex::default(),
            }),
            changed,
        }
    }

    pub(crate) fn read<T>(&self, f: impl FnOnce(&Map) -> T) -> T {
        f(&self.state.map.read())
    }

    /// Modifies the map and wakes the affected watchers.
    pub(crate) fn write<T>(&self, change: impl FnOnce(&mut Map) -> T) -> T {
        let mut map = self.state.map.write();
        let before = map.revision();
        let result = change(&mut map);
        let mut waiters = self.state.waiters();
        if before < map.compacted_revision() {
            waiters.wake_all(before);
        } else {
            map.events_after(before)
                .for_each(|event| waiters.wake(event));
        }
        drop(waiters);
        let revision = map.revision();
        drop(map);
        self.changed.send_replace(revision);
        result
    }

    /// Like [`Map::list`], but first builds the hint's index if needed.
    pub(crate) fn list(&self, range: &Range, at: Option<Revision>) -> Result<Listing> {
        if let Some(hint) = &range.hint
            && !self.read(|map| map.has_index(&hint.index))
        {
            // Bypass `Self::write`, which could publish its revision after a newer one.
            let mut map = self.state.map.write();
            map.add_index(&hint.index);
        }
        self.read(|map| map.list(range, at))
    }

    /// Waits until the map reaches `revision`. Fails with `Unavailable` if the store is closed.
    pub(crate) async fn wait_for_revision(&self, revision: Revision) -> Result<()> {
        let mut revisions = self.changed.subscribe();
        revisions
            .wait_for(|current| *current >= revision)
            .await
            .map(drop)
            .map_err(closed_error)?;
        Ok(())
    }

    /// Watches the changes under `prefix` after revision `after`.
    pub(crate) fn watch(
        &self,
        prefix: &str,
        hint: Option<IndexHint>,
        after: Revision,
    ) -> Result<Watch> {
        self.read(|map| map.changes(prefix, after, 0))?;
        let cursor = Cursor {
            state: Arc::downgrade(&self.state),
            waiting: None,
            hint,
            prefix: prefix.to_owned(),
            position: after,
            ready: VecDeque::new(),
            ended: false,
        };
        Ok(Watch(Box::pin(stream::unfold(cursor, Cursor::next))))
    }
}

/// A stream of updates, in order and without gaps. An error ends it.
pub struct Watch(Pin<Box<dyn Stream<Item = Result<Update>> + Send>>);

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Stream for Watch {
    type Item = Result<Update>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// The state of one watch.
struct Cursor {
    state: Weak<State>,
    /// Set once the watch has caught up.
    waiting: Option<oneshot::Receiver<Revision>>,
    hint: Option<IndexHint>,
    prefix: String,
    /// All events up to this revision have been delivered or are in `ready`.
    position: Revision,
    ready: VecDeque<Update>,
    ended: bool,
}

impl Cursor {
    async fn next(mut self) -> Option<(Result<Update>, Self)> {
        loop {
            if let Some(update) = self.ready.pop_front() {
                return Some((Ok(update), self));
            }
            if self.ended {
                return None;
            }
            if let Err(error) = self.fill().await {
                self.ended = true;
                return Some((Err(error), self));
            }
        }
    }

    /// Waits for changes and buffers them in `ready`, followed by a bookmark.
    async fn fill(&mut self) -> Result<()> {
        let mut woken = None;
        if let Some(waiting) = &mut self.waiting {
            woken = tokio::time::timeout(BOOKMARK_INTERVAL, waiting)
                .await
                .ok()
                .transpose()
                .map_err(closed_error)?;
        }
        let state = self.state.upgrade().ok_or_else(|| closed_error(()))?;
        let map = state.map.read();
        let mut from = self.position;
        if let Some(waiting) = &mut self.waiting {
            let woken = woken.or_else(|| waiting.try_recv().ok());
            from = from.max(woken.unwrap_or(map.revision()));
            self.waiting.take_if(|_| woken.is_some());
        }
        let (events, reached) = map.changes(&self.prefix, from, BATCH_SIZE)?;
        if self.waiting.is_none() && reached >= map.revision() {
            self.waiting = Some(state.waiters().add(&self.prefix, self.hint.as_ref()));
        }
        if reached > self.position {
            self.position = reached;
            self.ready.extend(events.into_iter().map(Update::Event));
            self.ready.push_back(Update::Bookmark(reached));
        }
        Ok(())
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.waiting = None;
        if let Some(state) = self.state.upgrade() {
            state.waiters().prune(&self.prefix, self.hint.as_ref());
        }
    }
}

fn closed_error<T>(_: T) -> Error {
    Error::unavailable("the store is closed")
}
