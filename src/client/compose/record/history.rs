//! Finds revisions, and limits how many are kept.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_host::storage::in_use::KEPT_REVISIONS;

use crate::record::{Location, Outcome, Record, Revision, Running};

/// The others have a limit of their own, so that failures never displace a good revision.
const MAX_GOOD: usize = 20;
const MAX_OTHERS: usize = 10;

impl Record {
    pub fn find(&self, number: u64) -> Result<&Revision> {
        let found = self
            .revisions
            .iter()
            .find(|revision| revision.number == number);
        found.ok_or_else(|| {
            let numbers = Vec::from_iter(
                self.revisions
                    .iter()
                    .map(|revision| revision.number.to_string()),
            );
            Error::not_found(if numbers.is_empty() {
                format!("revision {number} not found: no revisions are recorded")
            } else {
                format!(
                    "revision {number} not found: available revisions are {}",
                    numbers.join(", ")
                )
            })
        })
    }

    pub fn set_location(&mut self, location: Location) {
        if self.location.replace(location) == Some(location.other()) {
            let ended = self
                .revisions
                .iter()
                .rfind(|revision| revision.outcome != Outcome::Unfinished);
            self.moved_after = ended.map(|revision| revision.time);
        }
    }

    /// The name of the environment that protects the project, in its files or here.
    pub fn protecting(&self, project: &crate::model::Project) -> Option<String> {
        let mut both = project.selected.iter().chain(&self.environment);
        both.find(|found| found.protected)
            .map(|found| found.name.clone())
    }

    /// The good revisions, newest first.
    pub fn good(&self) -> impl Iterator<Item = &Revision> {
        self.revisions
            .iter()
            .rev()
            .filter(|revision| revision.outcome.is_good())
    }

    /// The newest revision of each good state, newest first.
    fn states(&self) -> impl Iterator<Item = &Revision> {
        let mut is_repeated = false;
        self.good()
            .filter(move |revision| !std::mem::replace(&mut is_repeated, revision.repeats))
    }

    /// The last good state before the latest revision, or before the one that this returned to, so that each rollback goes
    /// further back. After a failure that changed nothing, it is what runs.
    pub fn rollback_target(&self) -> Result<&Revision> {
        let target = self.revisions.last().and_then(|latest| {
            let has_run = latest
                .services
                .values()
                .all(|service| service.fingerprint.is_some() || service.replicas == Some(0));
            let before = match latest.rolled_back_to() {
                // It did not get that far, so it is tried again.
                Some(number) if !latest.outcome.is_good() && !has_run => number.saturating_add(1),
                _ => self.origin(latest),
            };
            self.good().find(|revision| revision.number < before)
        });
        target.ok_or_else(|| Error::not_found("no previous revision to roll back to"))
    }

    /// The number under which the state of `revision` was first deployed.
    fn origin(&self, revision: &Revision) -> u64 {
        let mut number = revision.number;
        for candidate in self.revisions.iter().rev() {
            if candidate.number == number {
                let repeated = self
                    .good()
                    .find(|good| candidate.repeats && good.number < number);
                number = candidate
                    .rolled_back_to()
                    .or(repeated.map(|good| good.number))
                    .unwrap_or(number);
            }
        }
        number
    }

    /// The revisions whose images and files are in use. One that is still on trial may not work.
    pub(super) fn retained(&self) -> impl Iterator<Item = &Revision> {
        let proven = self
            .good()
            .find(|revision| revision.on_trial_since().is_none());
        let rollbacks = self.rollback_target().ok().into_iter().chain(proven);
        self.states()
            .take(KEPT_REVISIONS)
            .chain(self.revisions.last())
            .chain(rollbacks)
    }

    /// The newest revision that has a service as it runs, preferably a good one.
    pub fn version_of(&self, service: &str, running: &Running) -> Option<&Revision> {
        let fingerprint = running.fingerprint(service)?;
        self.good()
            .chain(self.revisions.iter().rev())
            .find(|revision| {
                revision
                    .services
                    .get(service)
                    .is_some_and(|found| found.fingerprint.as_ref() == Some(fingerprint))
            })
    }

    /// The services that a rollback to `target` removes.
    pub fn added_since(&self, target: &Revision, running: &Running) -> BTreeSet<String> {
        // A revision of an earlier release lacks the services of other profiles and files, although they ran.
        let is_complete = target
            .services
            .values()
            .all(|service| service.replicas.is_some());
        let is_newer = |name: &String| {
            let first = self
                .revisions
                .iter()
                .find_map(|revision| Some((revision.number, revision.services.get(name)?)));
            first.is_some_and(|(number, service)| {
                number > target.number && service.adopted.is_none()
            })
        };
        let missing = running
            .services
            .keys()
            .filter(|name| !target.services.contains_key(*name));
        missing
            .filter(|name| is_complete || is_newer(name))
            .cloned()
            .collect()
    }

    /// Records that the last good state is wanted again, as `up` does after a failure. Returns its number.
    pub fn repeat_good(&mut self, time: orc_base::Time, commit: &str) -> Option<u64> {
        let good = self.good().next()?.clone();
        if self.revisions.last()?.number != good.number {
            self.push(Revision {
                time,
                by: "up".into(),
                commit: Some(commit.into()),
                repeats: true,
                is_watched: false,
                ..good
            });
        }
        Some(self.revisions.last()?.number)
    }

    pub(super) fn push(&mut self, mut revision: Revision) {
        revision.number = self
            .revisions
            .last()
            .map_or(1, |last| last.number.saturating_add(1));
        revision.author = self.tenant.clone().or(revision.author);
        self.revisions.push(revision);
    }

    /// Applies the limits on the number of revisions.
    pub fn trim(&mut self, running: &Running) {
        for (is_good, limit) in [(true, MAX_GOOD), (false, MAX_OTHERS)] {
            let is_counted = |revision: &Revision| revision.outcome.is_good() == is_good;
            while self
                .revisions
                .iter()
                .filter(|revision| is_counted(revision))
                .count()
                > limit
                && self.drop_oldest(running, is_counted)
            {}
        }
        self.expire_secrets();
    }

    /// Drops the oldest candidate that neither runs nor is the next target of a rollback, if there is one.
    pub fn drop_oldest(
        &mut self,
        running: &Running,
        is_candidate: impl Fn(&Revision) -> bool,
    ) -> bool {
        let versions = running
            .services
            .keys()
            .filter_map(|name| self.version_of(name, running));
        let needed = BTreeSet::from_iter(
            self.retained()
                .chain(versions)
                .map(|revision| revision.number),
        );
        let is_spare =
            |revision: &Revision| is_candidate(revision) && !needed.contains(&revision.number);
        let Some(index) = self.revisions.iter().position(is_spare) else {
            return false;
        };
        let dropped = self.revisions.remove(index);
        if dropped.outcome.is_good()
            && let Some(next) = self.revisions[index..]
                .iter_mut()
                .find(|revision| revision.outcome.is_good())
        {
            next.repeats &= dropped.repeats;
        }
        true
    }
}
