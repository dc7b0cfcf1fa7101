//! Following the changes of a map.
//!
//! Nothing is queued for a reader: it takes from the history at its own pace, and one that falls behind
//! what is kept is told so. Any number of readers therefore costs no memory but their own.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, stream};
use orc_base::{Error, Result};
use tokio::sync::oneshot;

use crate::map::Map;
use crate::model::{Hint, Listing, Range, Revision, Update};
use crate::news;
use crate::waiters::Waiters;

/// Changes that are taken from the history at once.
const BATCH: usize = 256;
/// How often a watch gets a bookmark while only other keys change.
const IDLE_BOOKMARK: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct State {
    map: RwLock<Map>,
    /// Added to and woken only with the map locked, so that no change falls in between.
    waiters: Mutex<Waiters>,
}

impl State {
    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A map that is shared, and the news that it has changed.
#[derive(Debug, Clone)]
pub(crate) struct Shared {
    state: Arc<State>,
    changed: news::Sender<Revision>,
}

impl Shared {
    pub(crate) fn new(map: Map) -> Self {
        let (changed, _) = news::channel(map.revision());
        Self {
            state: Arc::new(State {
                map: RwLock::new(map),
                waiters: Mutex::default(),
            }),
            changed,
        }
    }

    /// Looks at the map.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Map) -> T) -> T {
        look(
            &self
                .state
                .map
                .read()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    /// Changes the map, and tells everyone who waits.
    pub(crate) fn write<T>(&self, change: impl FnOnce(&mut Map) -> T) -> T {
        let mut map = self
            .state
            .map
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        let before = map.revision();
        let result = change(&mut map);
        let mut waiters = self.state.waiters();
        if before < map.floor() {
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

    /// [`Map::list`], which first builds the index of a hint.
    pub(crate) fn list(&self, range: &Range, at: Option<Revision>) -> Result<Listing> {
        if let Some(hint) = &range.hint
            && !self.read(|map| map.has_index(&hint.index))
        {
            // Not `Self::write`, which could announce its revision after a newer one.
            let map = self.state.map.write();
            map.unwrap_or_else(PoisonError::into_inner)
                .add_index(&hint.index);
        }
        self.read(|map| map.list(range, at))
    }

    /// Waits until the map has reached a revision. `Unavailable` when it never will.
    pub(crate) async fn reach(&self, revision: Revision) -> Result<()> {
        let mut news = self.changed.subscribe();
        news.wait_for(|now| *now >= revision)
            .await
            .map(drop)
            .map_err(closed)?;
        Ok(())
    }

    /// All changes below a prefix after a revision.
    pub(crate) fn watch(&self, prefix: &str, hint: Option<Hint>, after: Revision) -> Result<Watch> {
        self.read(|map| map.changes(prefix, after, 0))?;
        let reader = Reader {
            state: Arc::downgrade(&self.state),
            waiting: None,
            hint,
            prefix: prefix.to_owned(),
            told: after,
            ready: VecDeque::new(),
            ended: false,
        };
        Ok(Watch(Box::pin(stream::unfold(reader, Reader::next))))
    }
}

/// Updates in order, without gaps; the last item may be an error.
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

/// Where one reader is.
struct Reader {
    state: Weak<State>,
    /// Set once it has caught up.
    waiting: Option<oneshot::Receiver<Revision>>,
    hint: Option<Hint>,
    prefix: String,
    /// All up to here has been told or is ready.
    told: Revision,
    ready: VecDeque<Update>,
    ended: bool,
}

impl Reader {
    async fn next(mut self) -> Option<(Result<Update>, Self)> {
        loop {
            if let Some(update) = self.ready.pop_front() {
                return Some((Ok(update), self));
            }
            if self.ended {
                return None;
            }
            if let Err(error) = self.take().await {
                self.ended = true;
                return Some((Err(error), self));
            }
        }
    }

    /// Waits for changes and makes them ready, with a bookmark behind.
    async fn take(&mut self) -> Result<()> {
        let mut woken = None;
        if let Some(waiting) = &mut self.waiting {
            woken = tokio::time::timeout(IDLE_BOOKMARK, waiting)
                .await
                .ok()
                .transpose()
                .map_err(closed)?;
        }
        let state = self.state.upgrade().ok_or_else(|| closed(()))?;
        let map = state.map.read().unwrap_or_else(PoisonError::into_inner);
        let mut from = self.told;
        if let Some(waiting) = &mut self.waiting {
            let woken = woken.or_else(|| waiting.try_recv().ok());
            from = from.max(woken.unwrap_or(map.revision()));
            self.waiting.take_if(|_| woken.is_some());
        }
        let (events, told) = map.changes(&self.prefix, from, BATCH)?;
        if self.waiting.is_none() && told >= map.revision() {
            self.waiting = Some(state.waiters().add(&self.prefix, self.hint.as_ref()));
        }
        if told > self.told {
            self.told = told;
            self.ready.extend(events.into_iter().map(Update::Event));
            self.ready.push_back(Update::Bookmark(told));
        }
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.waiting = None;
        if let Some(state) = self.state.upgrade() {
            state.waiters().prune(&self.prefix, self.hint.as_ref());
        }
    }
}

fn closed<T>(_: T) -> Error {
    Error::unavailable("the store is closed")
}
