//! The work queue of the controllers: a delay queue that holds each key at most once.
//!
//! Its size is therefore bounded by the number of objects.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Time;
use orc_reconcile::reference::Ref;

/// A controller's index, and the object to reconcile.
pub(crate) type Key = (usize, Ref);

/// Ordered by time, then by controller and object.
#[derive(Debug, Default)]
pub(crate) struct WorkQueue {
    due: BTreeMap<Key, Time>,
    order: BTreeSet<(Time, Key)>,
    failures: BTreeMap<Key, u32>,
    /// Keys that are in backoff, and until when. Changes do not shorten it.
    backoff_until: BTreeMap<Key, Time>,
}

impl WorkQueue {
    /// Enqueues a key for `at`, unless it is already due earlier. A key in backoff is not due before that
    /// expires.
    pub(crate) fn push(&mut self, key: Key, at: Time) {
        let at = self
            .backoff_until
            .get(&key)
            .map_or(at, |until| at.max(*until));
        if let Some(before) = self.due.get(&key).copied() {
            if before <= at {
                return;
            }
            self.order.remove(&(before, key.clone()));
        }
        self.due.insert(key.clone(), at);
        self.order.insert((at, key));
    }

    /// Removes the first key that is due, and returns it with its due time.
    pub(crate) fn pop(&mut self, now: Time) -> Option<(Key, Time)> {
        let (at, key) = self.order.first().filter(|(at, _)| *at <= now)?.clone();
        self.order.remove(&(at, key.clone()));
        self.due.remove(&key);
        self.backoff_until.remove(&key);
        Some((key, at))
    }

    /// When the next key is due.
    pub(crate) fn next_due(&self) -> Option<Time> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Resets the key's failure count.
    pub(crate) fn record_success(&mut self, key: &Key) {
        self.failures.remove(key);
    }

    /// Records a failure, and returns the number of consecutive failures.
    pub(crate) fn record_failure(&mut self, key: &Key) -> u32 {
        let failures = self.failures.entry(key.clone()).or_default();
        *failures += 1;
        *failures
    }

    /// Enqueues a failed key for `until`. Changes cannot bring that forward.
    pub(crate) fn back_off(&mut self, key: Key, until: Time) {
        self.backoff_until.insert(key.clone(), until);
        if let Some(before) = self.due.remove(&key) {
            self.order.remove(&(before, key.clone()));
        }
        self.push(key, until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(controller: usize, name: &str) -> Key {
        (
            controller,
            Ref::new::<k8s_openapi::api::core::v1::Pod>("a", name),
        )
    }

    #[test]
    fn deduplicates_keys_and_pops_the_earliest() {
        let mut queue = WorkQueue::default();
        let at = Time::from_secs;
        queue.push(key(1, "x"), at(5));
        queue.push(key(1, "x"), at(9));
        queue.push(key(0, "y"), at(7));
        assert_eq!(queue.pop(at(4)), None);
        assert_eq!(queue.pop(at(9)), Some((key(1, "x"), at(5))));
        assert_eq!(queue.next_due(), Some(at(7)));
        queue.push(key(0, "y"), at(3));
        assert_eq!(queue.next_due(), Some(at(3)));
        assert_eq!(
            (
                queue.record_failure(&key(0, "y")),
                queue.record_failure(&key(0, "y"))
            ),
            (1, 2)
        );
        queue.back_off(key(0, "y"), at(20));
        queue.push(key(0, "y"), at(4));
        assert_eq!(queue.next_due(), Some(at(20)));
        assert_eq!(queue.pop(at(20)), Some((key(0, "y"), at(20))));
        queue.push(key(0, "y"), at(4));
        assert_eq!(queue.next_due(), Some(at(4)));
        queue.record_success(&key(0, "y"));
        assert_eq!(queue.record_failure(&key(0, "y")), 1);
    }
}
