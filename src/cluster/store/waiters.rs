//! Tracks the watches that have caught up. A change wakes only the watches that it affects, however many
//! others there are.

use std::collections::BTreeMap;
use std::ops::Bound;

use tokio::sync::oneshot;

use crate::model::{Event, Index, IndexHint, Revision};

/// Waiters by topic. Each receives the revision up to which no change affects it.
type Topics = BTreeMap<Vec<u8>, Vec<oneshot::Sender<Revision>>>;

/// Topics per index. A topic is an indexed value, or a key prefix if the index is `None`.
#[derive(Debug, Default)]
pub(crate) struct Waiters(BTreeMap<Option<Index>, Topics>);

impl Waiters {
    pub(crate) fn add(
        &mut self,
        prefix: &str,
        hint: Option<&IndexHint>,
    ) -> oneshot::Receiver<Revision> {
        let (sender, receiver) = oneshot::channel();
        let (topics, topic) = self.topic(prefix, hint);
        topics.entry(topic).or_default().push(sender);
        receiver
    }

    /// Removes the waiters of one topic whose receivers were dropped.
    pub(crate) fn prune(&mut self, prefix: &str, hint: Option<&IndexHint>) {
        let (topics, topic) = self.topic(prefix, hint);
        if let Some(waiters) = topics.get_mut(&topic) {
            waiters.retain(|waiter| !waiter.is_closed());
            if waiters.is_empty() {
                topics.remove(&topic);
            }
        }
    }

    pub(crate) fn wake(&mut self, event: &Event) {
        let mut woken = Vec::new();
        for (index, topics) in &mut self.0 {
            let affected = match index {
                Some(index) => index
                    .values_before_and_after(event)
                    .into_iter()
                    .flatten()
                    .map(str::as_bytes)
                    .collect(),
                None => prefixes(topics, event.key().as_str().as_bytes()),
            };
            woken.extend(
                affected
                    .into_iter()
                    .filter_map(|topic| topics.remove(topic))
                    .flatten(),
            );
        }
        for waiter in woken {
            let _ = waiter.send(Revision(event.revision().0 - 1));
        }
    }

    /// Wakes every waiter. Used when the changes after `known` are not in the history.
    pub(crate) fn wake_all(&mut self, known: Revision) {
        let topics = std::mem::take(&mut self.0).into_values();
        for waiter in topics.flat_map(Topics::into_values).flatten() {
            let _ = waiter.send(known);
        }
    }

    fn topic(&mut self, prefix: &str, hint: Option<&IndexHint>) -> (&mut Topics, Vec<u8>) {
        let topics = self
            .0
            .entry(hint.map(|hint| hint.index.clone()))
            .or_default();
        (topics, hint.map_or(prefix, |hint| &hint.value).into())
    }
}

/// The topics that are prefixes of `key`, longest first.
fn prefixes<'k>(topics: &Topics, key: &'k [u8]) -> Vec<&'k [u8]> {
    let (mut found, mut end) = (Vec::new(), Bound::Included(key));
    while let Some((topic, _)) = topics.range::<[u8], _>((Bound::Unbounded, end)).next_back() {
        let common = &key[..topic.iter().zip(key).take_while(|(a, b)| a == b).count()];
        end = if common == topic {
            found.push(common);
            Bound::Excluded(common)
        } else {
            Bound::Included(common)
        };
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_all_prefixes_in_every_topic_set() {
        let names = ["", "a", "aa", "ab", "aba", "abb", "abc", "b"];
        for subset in 0..1 << names.len() {
            let chosen = names
                .iter()
                .enumerate()
                .filter(|(at, _)| subset >> at & 1 == 1);
            let topics: Topics = chosen
                .map(|(_, name)| (name.as_bytes().to_vec(), Vec::new()))
                .collect();
            for key in ["a", "abb", "abba", "ac", "c"].map(str::as_bytes) {
                let expected: Vec<_> = topics
                    .keys()
                    .rev()
                    .filter(|topic| key.starts_with(topic))
                    .collect();
                assert_eq!(prefixes(&topics, key), expected);
            }
        }
    }

    #[test]
    fn a_dropped_watch_leaves_no_topic() {
        let mut waiters = Waiters::default();
        let [first, second] = [waiters.add("a", None), waiters.add("a", None)];
        for (receiver, topics) in [(first, 1), (second, 0)] {
            drop(receiver);
            waiters.prune("a", None);
            assert_eq!(waiters.0[&None].len(), topics);
        }
    }
}
