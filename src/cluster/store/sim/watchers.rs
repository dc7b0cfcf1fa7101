//! Simulated watchers, which resume on random members, and the checks of the events that they receive.
//!
//! Between two revisions, every watcher must receive exactly the changes that happened: in order, once each,
//! and identical for all watchers. When its history has been compacted, a watch fails with `Expired`, and the
//! watcher relists and resumes from there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::Kind;

use crate::model::{Consistency, Event, Revision, Update};
use crate::sim::history::{History, Value, key_name, value_of};
use crate::sim::runtime::SimRng;
use crate::sim::world::World;
use crate::{Range, Store as _};

/// The key and the new value of an event.
type KeyValue = (String, Value);

/// The events that one watcher received without relisting: all changes under `prefix` after `from`, up to and
/// including `to`.
#[derive(Debug, Clone)]
pub(crate) struct WatchSpan {
    prefix: String,
    from: Revision,
    to: Revision,
    events: Vec<(Revision, KeyValue)>,
}

pub(crate) struct Watchers {
    stopped: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<Vec<WatchSpan>>>,
}

/// Starts three watchers of all keys and two of a single key.
pub(crate) fn start(world: &World) -> Watchers {
    let stopped = Arc::new(AtomicBool::new(false));
    let prefixes = ["", "", "", "k/1", "k/2"];
    let tasks = prefixes.map(|prefix| {
        let (world, stopped) = (world.clone(), stopped.clone());
        tokio::spawn(async move { run_watcher(&world, prefix, &stopped).await })
    });
    Watchers {
        stopped,
        tasks: tasks.into(),
    }
}

impl Watchers {
    pub(crate) async fn stop(self) -> Vec<WatchSpan> {
        self.stopped.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for task in self.tasks {
            all.extend(task.await.expect("a watcher task panicked"));
        }
        all
    }
}

async fn run_watcher(world: &World, prefix: &str, stopped: &AtomicBool) -> Vec<WatchSpan> {
    let new_span = |from| WatchSpan {
        prefix: prefix.to_owned(),
        from,
        to: from,
        events: Vec::new(),
    };
    let (mut spans, mut current) = (Vec::new(), new_span(Revision(0)));
    while !stopped.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(10 + SimRng::below(100))).await;
        let Some(store) = world.random_store() else {
            continue;
        };
        let expired = match store.watch(prefix, current.to).await {
            Ok(watch) => consume(watch, &mut current, stopped).await,
            Err(error) => error.kind() == Kind::Expired,
        };
        if expired && let Ok(list) = store.list(&Range::default(), Consistency::Latest).await {
            spans.push(std::mem::replace(&mut current, new_span(list.revision)));
        }
    }
    spans.push(current);
    spans
}

/// Reads from `watch` for a random time. Returns whether it expired.
async fn consume(mut watch: crate::Watch, current: &mut WatchSpan, stopped: &AtomicBool) -> bool {
    let until = tokio::time::Instant::now() + Duration::from_millis(200 + SimRng::below(3000));
    while !stopped.load(Ordering::Relaxed) {
        let poll_deadline = until.min(tokio::time::Instant::now() + Duration::from_millis(300));
        match tokio::time::timeout_at(poll_deadline, watch.next()).await {
            Ok(Some(Ok(Update::Bookmark(revision)))) => current.to = current.to.max(revision),
            Ok(Some(Ok(Update::Event(event)))) => {
                current.events.push((event.revision(), key_value(&event)));
                current.to = event.revision();
                // Simulate a slow reader.
                if SimRng::chance(3) {
                    tokio::time::sleep(Duration::from_millis(SimRng::below(400))).await;
                }
            }
            Ok(Some(Err(error))) => return error.kind() == Kind::Expired,
            Ok(None) => return false,
            Err(_) if tokio::time::Instant::now() >= until => return false,
            Err(_) => {}
        }
    }
    false
}

fn key_value(event: &Event) -> KeyValue {
    let value = match event {
        Event::Put { entry, .. } => value_of(Some(entry)),
        Event::Removed { .. } => None,
    };
    (event.key().to_string(), value)
}

/// Checks all spans against each other and against the acknowledged writes. Returns the number of events.
pub(crate) fn check(spans: &[WatchSpan], history: &History) -> Result<usize, String> {
    let mut all: BTreeMap<Revision, KeyValue> = BTreeMap::new();
    for (revision, delivered) in spans.iter().flat_map(|span| &span.events) {
        let before = all.entry(*revision).or_insert_with(|| delivered.clone());
        if before != delivered {
            return Err(format!(
                "revision {revision} was told as {before:?} and as {delivered:?}"
            ));
        }
    }
    for (revision, key, value) in &history.committed {
        let expected = (key_name(*key).to_string(), *value);
        if all
            .get(revision)
            .is_some_and(|delivered| *delivered != expected)
        {
            let delivered = &all[revision];
            return Err(format!(
                "{expected:?} was acknowledged at revision {revision}, but {delivered:?} is there"
            ));
        }
    }
    spans
        .iter()
        .try_for_each(|span| check_no_gaps(span, &all))?;
    Ok(spans.iter().map(|span| span.events.len()).sum())
}

fn check_no_gaps(span: &WatchSpan, all: &BTreeMap<Revision, KeyValue>) -> Result<(), String> {
    let prefix = &span.prefix;
    let mut last = span.from;
    for (revision, _) in &span.events {
        if *revision <= last {
            return Err(format!("revision {revision} was told behind {last}"));
        }
        if prefix.is_empty() && revision.0 != last.0 + 1 {
            return Err(format!("revision {revision} was told next to {last}"));
        }
        last = *revision;
    }
    if prefix.is_empty() && last < span.to {
        return Err(format!(
            "changes up to {} were promised, but {last} was the last",
            span.to
        ));
    }
    let in_span = all
        .range((
            std::ops::Bound::Excluded(span.from),
            std::ops::Bound::Included(span.to),
        ))
        .filter(|(_, (key, _))| key.starts_with(prefix));
    let delivered: Vec<Revision> = span.events.iter().map(|(revision, _)| *revision).collect();
    match in_span
        .map(|(revision, _)| *revision)
        .find(|revision| !delivered.contains(revision))
    {
        Some(missed) => Err(format!(
            "a watch of `{prefix}` was not told of revision {missed}"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(prefix: &str, from: u64, to: u64, events: &[u64]) -> WatchSpan {
        let delivered = |revision: &u64| {
            (
                Revision(*revision),
                (format!("k/{}", revision % 2), Some(*revision)),
            )
        };
        WatchSpan {
            prefix: prefix.to_owned(),
            from: Revision(from),
            to: Revision(to),
            events: events.iter().map(delivered).collect(),
        }
    }

    fn is_valid(spans: &[WatchSpan]) -> bool {
        check(spans, &History::default()).is_ok()
    }

    #[test]
    fn detects_invalid_event_sequences() {
        let complete = span("", 0, 5, &[1, 2, 3, 4, 5]);
        assert!(is_valid(&[
            complete.clone(),
            span("k/1", 0, 5, &[1, 3, 5]),
            span("", 2, 4, &[3, 4])
        ]));
        assert!(is_valid(&[complete.clone(), span("k/1", 1, 4, &[3])]));
        for invalid in [
            span("", 0, 5, &[1, 2, 4, 5]),
            span("", 0, 5, &[1, 2, 2, 3, 4, 5]),
            span("", 0, 5, &[1, 3, 2, 4, 5]),
            span("", 0, 5, &[1, 2, 3, 4]),
            span("", 1, 5, &[1, 2, 3, 4, 5]),
            span("k/1", 0, 5, &[1, 5]),
            span("k/1", 0, 5, &[1, 3]),
            span("k/1", 0, 5, &[1, 3, 3, 5]),
        ] {
            assert!(
                !is_valid(&[complete.clone(), invalid.clone()]),
                "{invalid:?}"
            );
        }
        let mut other = span("", 2, 3, &[3]);
        other.events[0].1.1 = Some(77);
        assert!(!is_valid(&[complete.clone(), other]));
        let acknowledged = History {
            committed: vec![(Revision(3), 1, Some(77))],
            ..History::default()
        };
        assert!(check(&[complete], &acknowledged).is_err());
    }
}
