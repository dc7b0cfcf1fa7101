//! Turns observed problems into firing and resolved events, and records which have been reported. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use orc_base::Time;
use orc_docker_api::health::Problem;
use serde::{Deserialize, Serialize};

use crate::deadline::hides;
use crate::event::{Event, MAX_OUTBOX, State, Subject};
use crate::problem;
use crate::releases::Releases;

/// Keeps a journal small enough for a ConfigMap. Further problems are deferred until there is room.
const MAX_REPORTED: usize = 400;

/// The stored state of a host's or a cluster's alerts to one receiver.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Journal {
    pub(crate) reported: BTreeMap<String, Problem>,
    /// Undelivered events, oldest first.
    pub(crate) outbox: VecDeque<Event>,
    /// Apart from `outbox`, which earlier releases must be able to read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) releases: Option<Releases>,
}

/// When each problem was first seen, and since when it has been absent.
#[derive(Default)]
pub(crate) struct Observations(BTreeMap<String, (Instant, Option<Instant>)>);

impl Journal {
    /// The oldest undelivered event.
    pub(crate) fn next(&self) -> Option<&Event> {
        let release = self
            .releases
            .as_ref()
            .and_then(|releases| releases.outbox.front());
        release
            .into_iter()
            .chain(self.outbox.front())
            .min_by_key(|event| event.time)
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.outbox.retain(|event| event.id != id);
        if let Some(releases) = &mut self.releases {
            releases.outbox.retain(|event| event.id != id);
        }
    }

    /// A problem fires when it is seen again after `delay`, and resolves when it has been absent for that
    /// long. A crash loop is therefore one problem, even though its container runs intermittently.
    pub(crate) fn update(
        &mut self,
        observations: &mut Observations,
        problems: Vec<Problem>,
        delay: Duration,
        now: Instant,
        time: Time,
    ) {
        let is_hidden = |reported| problems.iter().any(|source| hides(source, reported));
        let hidden = self
            .reported
            .iter()
            .filter(|(_, problem)| is_hidden(*problem));
        let hidden = Vec::from_iter(hidden.map(|(key, _)| key.clone()));
        let problems = problem::grouped(problems)
            .into_iter()
            .map(|problem| Problem {
                other_instances: Vec::new(),
                ..problem
            });
        let mut current =
            BTreeMap::from_iter(problems.map(|problem| (problem::key(&problem), problem)));
        for key in current.keys().chain(self.reported.keys()) {
            observations.0.entry(key.clone()).or_insert((now, None));
        }
        let event = |state, problem| Event::new(state, time, Subject::Problem(problem));
        observations.0.retain(|key, (first_seen, absent_since)| {
            let has_room = self.outbox.len() < MAX_OUTBOX;
            if let Some(problem) = current.remove(key) {
                *absent_since = None;
                if has_room
                    && now - *first_seen >= delay
                    && self.reported.len() < MAX_REPORTED
                    && self
                        .reported
                        .get(key)
                        .is_none_or(|old| problem::is_news(&problem, old))
                {
                    self.reported.insert(key.clone(), problem.clone());
                    self.outbox.push_back(event(State::Firing, problem));
                }
                return true;
            }
            // The absence of a problem proves nothing while its source cannot be read.
            if hidden.contains(key) {
                *absent_since = None;
                return true;
            }
            let is_resolved = now - *absent_since.get_or_insert(now) >= delay;
            if is_resolved
                && has_room
                && let Some(problem) = self.reported.remove(key)
            {
                self.outbox.push_back(event(State::Resolved, problem));
            }
            !is_resolved
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One observation per second, `x` where the service fails and `?` where that is unknown,
    /// with a delay of 3 s.
    fn events(journal: &mut Journal, timeline: &str) -> Vec<State> {
        let (mut observations, start) = (Observations::default(), Instant::now());
        for (second, mark) in (0..).zip(timeline.chars()) {
            let problems = match mark {
                'x' => vec![problem::new("service", "shop", "web", "Error", "")],
                '?' => vec![problem::new(
                    "service",
                    "",
                    "status",
                    problem::UNCHECKED,
                    "",
                )],
                _ => Vec::new(),
            };
            journal.update(
                &mut observations,
                problems,
                Duration::from_secs(3),
                start + Duration::from_secs(second),
                Time::EPOCH,
            );
        }
        journal.outbox.drain(..).map(|event| event.state).collect()
    }

    #[test]
    fn short_failures_are_ignored_and_a_crash_loop_fires_once() {
        let journal = &mut Journal::default();
        assert!(events(journal, "xx....xx....").is_empty());
        assert_eq!(events(journal, "x.x..x.xx..x"), [State::Firing]);
        assert!(events(journal, "..xxxxx").is_empty());
        assert_eq!(events(journal, "........"), [State::Resolved]);
        assert_eq!(events(journal, &"xxxx....".repeat(200)).len(), MAX_OUTBOX);
    }

    #[test]
    fn each_failed_commit_fires() {
        let (mut journal, mut seen) = (Journal::default(), Observations::default());
        for reason in ["commit a", "commit a", "commit b"] {
            let problems = vec![problem::new("source", "", "shop", "Failed", reason)];
            journal.update(
                &mut seen,
                problems,
                Duration::ZERO,
                Instant::now(),
                Time::EPOCH,
            );
        }
        let states = journal.outbox.iter().map(|event| event.state);
        assert_eq!(Vec::from_iter(states), [State::Firing; 2]);
    }

    #[test]
    fn an_unreadable_source_fires_and_resolves_nothing() {
        let journal = &mut Journal::default();
        assert_eq!(events(journal, "xxxx????????"), [State::Firing; 2]);
        assert_eq!(events(journal, "...."), [State::Resolved; 2]);
    }

    #[test]
    fn keeps_stored_release_events() {
        let stored = include_str!("../../../tests/fixtures/optional-members/alert-releases.json");
        let mut journal: Journal = serde_json::from_str(stored).unwrap();
        assert_eq!(
            serde_json::json!(journal),
            stored.parse::<serde_json::Value>().unwrap()
        );
        let event = journal.next().unwrap().clone();
        assert_eq!(
            event.summary("n1"),
            "Rolled back on n1: project shop: revision 3 (rollback to 1), commit 0123456789ab"
        );
        journal.remove(&event.id);
        assert_eq!(journal.next(), None);
    }

    #[test]
    fn continues_a_stored_journal() {
        crate::fixtures::assert_round_trip::<Journal>("records/alerts.json");
        let stored = include_str!("../../../tests/fixtures/alerts-1/alerts.json");
        let journal = &mut serde_json::from_str(stored).unwrap();
        assert_eq!(
            events(journal, "xxxxx...."),
            [State::Firing, State::Resolved]
        );
    }
}
