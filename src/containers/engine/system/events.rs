//! The engine's event bus: a ring buffer of recent events and a broadcast channel for new ones.
//!
//! Both are bounded. A subscriber that falls behind gets an error and is disconnected; it never blocks the
//! engine.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::stream;
use orc_base::{Clock, Error, Result};
use orc_host::event::{Event, EventFilter, Origin, Subject};
use orc_host::stream::Stream;
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// The number of events kept for replay, as in Docker.
const HISTORY_LEN: usize = 256;
const MAX_SUBSCRIBER_LAG: usize = 4096;

pub(crate) struct EventBus {
    /// One for each origin, so that health checks do not displace the other events.
    history: Mutex<[History; 3]>,
    live: broadcast::Sender<Arc<Event>>,
    clock: Arc<dyn Clock>,
}

/// The latest events, as JSON in one buffer. As thousands of small allocations, they would keep most
/// of the heap's pages resident after a burst of work.
#[derive(Default)]
struct History {
    text: VecDeque<u8>,
    lengths: VecDeque<usize>,
}

impl History {
    fn push(&mut self, event: &Event) {
        if self.lengths.len() == HISTORY_LEN {
            self.text.drain(..self.lengths.pop_front().unwrap_or(0));
        }
        // Serialization cannot fail: all keys are strings.
        let json = serde_json::to_vec(event).unwrap_or_default();
        self.text.extend(&json);
        self.lengths.push_back(json.len());
    }

    fn events(&mut self) -> impl Iterator<Item = Event> {
        let events = serde_json::Deserializer::from_slice(self.text.make_contiguous());
        events.into_iter().map_while(Result::ok)
    }
}

impl EventBus {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            history: Mutex::default(),
            live: broadcast::channel(MAX_SUBSCRIBER_LAG).0,
            clock,
        }
    }

    pub(crate) fn emit(
        &self,
        subject: Subject,
        action: impl Into<String>,
        id: &str,
        attributes: BTreeMap<String, String>,
    ) {
        self.emit_from(Origin::Host, subject, action, id, attributes);
    }

    pub(crate) fn emit_from(
        &self,
        origin: Origin,
        subject: Subject,
        action: impl Into<String>,
        id: &str,
        attributes: BTreeMap<String, String>,
    ) {
        let mut history = self.history.lock();
        let event = Arc::new(Event {
            time: self.clock.now(),
            origin,
            subject,
            action: action.into(),
            id: id.into(),
            attributes,
        });
        history[origin as usize].push(&event);
        // Fails only if there are no subscribers.
        let _ = self.live.send(event);
    }

    /// Streams the events that match `filter`: the history if `since` or `until` is set, then live events until `until`.
    pub(crate) fn subscribe(&self, filter: EventFilter) -> Stream<Event> {
        let (history, receiver) = {
            // `emit` takes the same lock, so no event is missed or duplicated between the history and the
            // subscription.
            let mut history = self.history.lock();
            let mut replayed = Vec::new();
            if filter.since.or(filter.until).is_some() {
                for (origin, history) in Origin::ALL.into_iter().zip(history.iter_mut()) {
                    replayed.extend(
                        history
                            .events()
                            .map(|event| Event { origin, ..event })
                            .filter(|event| filter.matches(event)),
                    );
                }
                replayed.sort_by_key(|event| event.time);
            }
            (replayed.into(), self.live.subscribe())
        };
        let deadline = filter
            .until
            .map(|until| tokio::time::Instant::now() + until.since(self.clock.now()));
        let subscriber = Subscriber {
            history,
            receiver,
            filter,
            deadline,
            lagged: false,
        };
        Box::pin(stream::unfold(subscriber, Subscriber::next))
    }
}

struct Subscriber {
    history: VecDeque<Event>,
    receiver: broadcast::Receiver<Arc<Event>>,
    filter: EventFilter,
    deadline: Option<tokio::time::Instant>,
    lagged: bool,
}

impl Subscriber {
    async fn next(mut self) -> Option<(Result<Event>, Self)> {
        if let Some(event) = self.history.pop_front() {
            return Some((Ok(event), self));
        }
        if self.lagged {
            return None;
        }
        loop {
            let received = match self.deadline {
                Some(deadline) => tokio::time::timeout_at(deadline, self.receiver.recv())
                    .await
                    .ok()?,
                None => self.receiver.recv().await,
            };
            match received {
                Ok(event) if self.filter.matches(&event) => {
                    return Some((Ok((*event).clone()), self));
                }
                Ok(_) => {}
                Err(RecvError::Closed) => return None,
                Err(RecvError::Lagged(missed)) => {
                    self.lagged = true;
                    let error = Error::exhausted(format!(
                        "{missed} events were dropped: the client is reading too slowly"
                    ));
                    return Some((Err(error), self));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::StreamExt;
    use orc_base::clock::FakeClock;
    use orc_base::{Kind, Time};

    use super::*;

    fn events() -> (EventBus, Arc<FakeClock>) {
        let clock = Arc::new(FakeClock::at(Time::from_secs(100)));
        (EventBus::new(clock.clone()), clock)
    }

    fn emit(events: &EventBus, action: &str) {
        events.emit(Subject::Container, action, "id", BTreeMap::new());
    }

    #[tokio::test]
    async fn replays_history_only_with_since() {
        let (events, clock) = events();
        emit(&events, "create");
        clock.advance(Duration::from_secs(1));
        emit(&events, "start");
        let mut new = events.subscribe(EventFilter::default());
        let mut all = events.subscribe(EventFilter {
            since: Some(Time::from_secs(101)),
            ..EventFilter::default()
        });
        emit(&events, "die");
        assert_eq!(new.next().await.unwrap().unwrap().action, "die");
        assert_eq!(all.next().await.unwrap().unwrap().action, "start");
        assert_eq!(all.next().await.unwrap().unwrap().action, "die");
    }

    #[tokio::test]
    async fn ends_at_until_and_bounds_history() {
        let (events, _) = events();
        let action = |number: usize| format!("exec_start: \"é\n{}", "x".repeat(number % 97));
        for number in 0..3 * HISTORY_LEN {
            emit(&events, &action(number));
        }
        let history = events.subscribe(EventFilter {
            since: Some(Time::EPOCH),
            until: Some(Time::from_secs(100)),
            ..EventFilter::default()
        });
        let actions: Vec<_> = history.map(|event| event.unwrap().action).collect().await;
        assert_eq!(
            actions,
            Vec::from_iter((2 * HISTORY_LEN..3 * HISTORY_LEN).map(action))
        );
    }

    #[tokio::test]
    async fn slow_subscriber_gets_an_error() {
        let (events, _) = events();
        let mut slow = events.subscribe(EventFilter::default());
        for _ in 0..MAX_SUBSCRIBER_LAG * 2 {
            emit(&events, "start");
        }
        let error = slow.next().await.unwrap().unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted);
        assert!(slow.next().await.is_none());
    }
}
