//! Recent changes, for resuming watches and for reads at past revisions.
//!
//! The history is bounded by count and by size. Eviction depends only on the sequence of changes, never on
//! time or on readers, so it is identical on every member.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::model::{Event, Revision};

/// Bounds on the retained history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of events.
    pub events: usize,
    /// The maximum total size of their keys and values. The newest event is always kept.
    pub bytes: usize,
}

impl Default for Limits {
    /// Enough for a few minutes of a busy cluster with hundreds of nodes.
    fn default() -> Self {
        Self {
            events: 50_000,
            bytes: 64 << 20,
        }
    }
}

/// Consecutive events, oldest first.
#[derive(Debug, Clone)]
pub(crate) struct History {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    /// The newest revision that has been evicted or compacted.
    compacted: Revision,
    limits: Limits,
}

impl History {
    pub(crate) fn new(compacted: Revision, limits: Limits) -> Self {
        Self {
            events: VecDeque::new(),
            bytes: 0,
            compacted,
            limits,
        }
    }

    /// Rebuilds a history from the events after `compacted`, oldest first.
    pub(crate) fn restore(
        compacted: Revision,
        limits: Limits,
        events: impl IntoIterator<Item = Event>,
    ) -> Self {
        let mut history = Self::new(compacted, limits);
        events.into_iter().for_each(|event| history.push(event));
        history
    }

    /// The oldest revision that can still be read, or that a watch can resume from.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, event: Event) {
        self.bytes += event_size(&event);
        self.events.push_back(Arc::new(event));
        while self.events.len() > self.limits.events.max(1)
            || (self.bytes > self.limits.bytes && self.events.len() > 1)
        {
            self.evict_oldest();
        }
    }

    pub(crate) fn compact(&mut self, upto: Revision) {
        while self.events.front().is_some_and(|e| e.revision() <= upto) {
            self.evict_oldest();
        }
        self.compacted = self.compacted.max(upto);
    }

    fn evict_oldest(&mut self) {
        if let Some(event) = self.events.pop_front() {
            self.bytes -= event_size(&event);
            self.compacted = event.revision();
        }
    }

    /// The events after `revision`, which must not be older than the compacted revision.
    pub(crate) fn after(&self, revision: Revision) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        let start = self.events.partition_point(|e| e.revision() <= revision);
        self.events.range(start..)
    }
}

fn event_size(event: &Event) -> usize {
    let new = match event {
        Event::Put { entry, .. } => entry.value.len(),
        Event::Removed { .. } => 0,
    };
    event.key().as_str().len() + new + event.previous().map_or(0, |entry| entry.value.len())
}
