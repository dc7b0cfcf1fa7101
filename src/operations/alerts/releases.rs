//! Derives release events from project records, so that the release of any client counts. No I/O.

use std::collections::{BTreeMap, VecDeque};

use orc_base::Time;
use orc_compose::record::judge::VERDICT_TIME;
use orc_compose::record::{Location, Outcome, Record};
use serde::{Deserialize, Serialize};

use crate::event::{Event, MAX_OUTBOX, Release, State, Subject};

/// A client chooses the texts of a revision.
const MAX_FIELD_CHARS: usize = 100;

/// A revision whose command has ended.
#[derive(Clone)]
pub(crate) struct Ended {
    position: Position,
    /// Until then, it waits for its first verdict.
    due: Option<Time>,
    /// `None` if the other of host and cluster reports it.
    release: Option<Release>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Position {
    number: u64,
    time: Time,
    state: State,
}

/// The stored state of one receiver's release events.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Releases {
    /// The last revision of each project.
    seen: BTreeMap<String, Position>,
    pub(crate) outbox: VecDeque<Event>,
}

/// Oldest first.
pub(crate) fn ended(project: &str, record: &Record, location: Location) -> Vec<Ended> {
    let field = |text: Option<&String>| -> String {
        text.into_iter()
            .flat_map(|text| text.chars())
            .filter(|c| !c.is_control())
            .take(MAX_FIELD_CHARS)
            .collect()
    };
    let ended = record.revisions.iter().filter_map(|revision| {
        let state = match revision.outcome {
            _ if revision.by == "adopted" => return None,
            Outcome::Unfinished | Outcome::Created => return None,
            Outcome::Failed | Outcome::Interrupted | Outcome::Degraded => State::Failed,
            _ if revision.by.starts_with("rollback") => State::RolledBack,
            Outcome::Succeeded | Outcome::Recovered => State::Succeeded,
        };
        let is_own =
            record.location != Some(location.other()) && Some(revision.time) > record.moved_after;
        Some(Ended {
            position: Position {
                number: revision.number,
                time: revision.time,
                state,
            },
            due: revision
                .on_trial_since()
                .filter(|_| revision.is_watched)
                .map(|since| since.plus(VERDICT_TIME)),
            release: is_own.then(|| Release {
                project: project.to_owned(),
                revision: revision.number,
                commit: field(revision.commit.as_ref()),
                by: field(Some(&revision.by)),
                user: field(revision.author.as_ref().or(revision.user.as_ref())),
                outcome: revision.outcome.as_str().to_owned(),
                cluster: location == Location::Cluster,
            }),
        })
    });
    ended.collect()
}

impl Releases {
    /// A new receiver gets no events for the revisions before `time`.
    pub(crate) fn since(projects: &BTreeMap<String, Vec<Ended>>, time: Time) -> Self {
        let seen = projects.iter().filter_map(|(name, all)| {
            Some((
                name.clone(),
                all.iter()
                    .rfind(|ended| ended.position.time < time)?
                    .position,
            ))
        });
        Self {
            seen: seen.collect(),
            outbox: VecDeque::new(),
        }
    }

    pub(crate) fn update(&mut self, projects: BTreeMap<String, Vec<Ended>>, now: Time) {
        self.seen.retain(|name, _| projects.contains_key(name));
        for (name, all) in projects {
            let start = self
                .seen
                .get(&name)
                .map_or(0, |seen| first_after(seen, &all));
            let room = MAX_OUTBOX.saturating_sub(self.outbox.len());
            let latest = all.last().map(|ended| ended.position.number);
            let is_due = |ended: &Ended| {
                Some(ended.position.number) != latest || ended.due.is_none_or(|due| due <= now)
            };
            for Ended {
                position, release, ..
            } in all.into_iter().skip(start).take(room).take_while(is_due)
            {
                self.seen.insert(name.clone(), position);
                self.outbox.extend(
                    release
                        .map(|release| Event::new(position.state, now, Subject::Release(release))),
                );
            }
        }
    }
}

/// The clocks of clients need not agree, so time decides only if the revision is gone, as after `history --clear`.
fn first_after(seen: &Position, all: &[Ended]) -> usize {
    let same = all
        .iter()
        .position(|ended| (ended.position.number, ended.position.time) == (seen.number, seen.time));
    match same {
        Some(index) if all[index].position.state == seen.state => index + 1,
        Some(index) => index,
        None => all
            .iter()
            .take_while(|ended| ended.position.time <= seen.time)
            .count(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Revision 1 ran on the host, and revision 2 on the cluster.
    fn moved() -> Record {
        let stored = include_str!("../../../tests/fixtures/optional-members/moved-record.json");
        Record::from_json(stored.parse().unwrap()).unwrap()
    }

    fn events(releases: &mut Releases, record: &Record, location: Location) -> Vec<State> {
        releases.update(
            [("shop".into(), ended("shop", record, location))].into(),
            Time::EPOCH,
        );
        releases.outbox.drain(..).map(|event| event.state).collect()
    }

    #[test]
    fn neither_a_handover_nor_a_new_receiver_replays_the_history() {
        assert_eq!(
            events(&mut Releases::default(), &moved(), Location::Host),
            []
        );
        assert_eq!(
            events(&mut Releases::default(), &moved(), Location::Cluster),
            [State::Succeeded]
        );
        let projects = [("shop".into(), ended("shop", &moved(), Location::Cluster))].into();
        let mut late = Releases::since(&projects, Time::from_nanos(i64::MAX));
        assert_eq!(events(&mut late, &moved(), Location::Cluster), []);
    }

    #[test]
    fn each_outcome_is_reported_once() {
        let (mut releases, mut record) = (Releases::default(), Record::default());
        for (number, seconds, by, outcome, expected) in [
            (1, 10, "up", Outcome::Unfinished, None),
            (1, 10, "up", Outcome::Failed, Some(State::Failed)),
            (1, 10, "up", Outcome::Recovered, Some(State::Succeeded)),
            (2, 20, "adopted", Outcome::Succeeded, None),
            // This client's clock is behind.
            (
                3,
                5,
                "rollback to 1",
                Outcome::Succeeded,
                Some(State::RolledBack),
            ),
            (4, 40, "rollback to 2", Outcome::Failed, Some(State::Failed)),
            // The history was cleared.
            (1, 50, "up", Outcome::Succeeded, Some(State::Succeeded)),
        ] {
            record.revisions.retain(|revision| revision.number < number);
            record.revisions.push(orc_compose::record::Revision {
                number,
                time: Time::from_secs(seconds),
                by: by.into(),
                outcome,
                ..moved().revisions.remove(0)
            });
            assert_eq!(
                events(&mut releases, &record, Location::Host),
                expected.as_slice(),
                "{number} {by}"
            );
            assert_eq!(events(&mut releases, &record, Location::Host), []);
        }
    }
}
