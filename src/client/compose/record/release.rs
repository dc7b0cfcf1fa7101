//! Records a command that deploys a project, or a part of it.
//!
//! Its `intent` is the project that it was given, and `deployed` names the services that it brings up to date.
//! All others are recorded as they run.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;

use crate::record::document::Document;
use crate::record::{Outcome, Record, Revision, Running, RunningService, ServiceRevision};
use crate::state::observe::Observed;

impl Record {
    /// Adds the state that a command is about to deploy. `staying` lacks the services that it removes.
    pub fn begin(
        &mut self,
        intent: &Revision,
        deployed: &BTreeSet<String>,
        staying: &Running,
    ) -> Result<()> {
        let revision = self.combine(intent, deployed, staying)?;
        self.push(Revision {
            outcome: Outcome::Unfinished,
            ..revision
        });
        Ok(())
    }

    /// Sets [`Revision::incomplete`] in the revision of [`Self::begin`].
    pub fn mark_incomplete(&mut self, is_incomplete: bool) {
        if let Some(latest) = self.revisions.last_mut() {
            latest.incomplete |= is_incomplete;
        }
    }

    /// Ends the revision of [`Self::begin`] with `outcome`. Services that have a version which no revision knows got
    /// it from this one.
    pub fn fail(&mut self, outcome: Outcome, after: &Running, observed: &Observed) {
        // After an interruption, another tool may have been at work.
        self.link_latest(after, observed, |service, found| {
            outcome == Outcome::Failed || found.hash().is_none_or(|hash| hash == service.hash)
        });
        if let Some(attempt) = self.revisions.last_mut() {
            attempt.outcome = outcome;
        }
        self.resumes = false;
    }

    /// Notes that a service was rolled back to a revision. From another checkout, it gets another fingerprint.
    pub fn restored(&mut self, service: &str, number: u64, after: &Running, observed: &Observed) {
        let revision = self
            .revisions
            .iter_mut()
            .find(|revision| revision.number == number);
        if let Some((recorded, found)) = revision
            .and_then(|revision| revision.services.get_mut(service))
            .zip(after.services.get(service))
        {
            recorded.link(found, observed);
        }
    }

    /// Records what runs after a command, in place of the revision of [`Self::begin`] if there is one.
    pub fn succeed(
        &mut self,
        intent: &Revision,
        deployed: &BTreeSet<String>,
        (before, after): (&Running, &Running),
        observed: &Observed,
    ) -> Result<()> {
        self.revisions
            .pop_if(|latest| latest.outcome == Outcome::Unfinished);
        self.resumes = false;
        // A plan also recreates the other users of a changed network or volume.
        let replaced = after.services.keys().filter(|name| {
            intent.services.contains_key(*name)
                && before.fingerprint(name) != after.fingerprint(name)
        });
        let deployed = BTreeSet::from_iter(deployed.iter().chain(replaced).cloned());
        let mut revision = self.combine(intent, &deployed, after)?;
        for (name, service) in revision
            .services
            .iter_mut()
            .filter(|(name, _)| deployed.contains(*name))
        {
            if let Some(running) = after.services.get(name) {
                service.link(running, observed);
            }
        }

        // On a host, hooks run only when a container starts.
        let has_started_nothing = after.services.iter().all(|(name, new)| {
            new.hash().is_some()
                && before
                    .services
                    .get(name)
                    .is_some_and(|old| old.container.state == new.container.state || !new.is_up)
        });
        if !self.revisions.last().is_some_and(|latest| {
            latest.incomplete && has_started_nothing && revision.is_same_state(latest, before)
        }) {
            self.add(revision, before);
        }
        Ok(())
    }

    /// Adds a finished revision, unless the latest one is the same state.
    fn add(&mut self, mut revision: Revision, before: &Running) {
        let Some(latest) = self.revisions.last_mut() else {
            return self.push(revision);
        };
        let is_continued = latest.outcome.is_good()
            || [Outcome::Created, revision.outcome].contains(&latest.outcome);
        if is_continued && !self.keeps_latest && revision.is_same_state(latest, before) {
            // Whoever changes a revision with a kubeconfig becomes its author.
            let is_trusted = latest.author.is_none() && revision.author.is_none();
            let is_linked =
                |(a, b): (&ServiceRevision, &ServiceRevision)| a.fingerprint == b.fingerprint;
            if latest.outcome.is_good() {
                // To start it again is no new trial.
                for (name, service) in &mut revision.services {
                    service.trial = latest.services.get(name).and_then(|known| known.trial);
                }
            } else {
                (latest.outcome, latest.is_watched) = (revision.outcome, revision.is_watched);
            }
            if is_trusted
                || !revision
                    .services
                    .values()
                    .zip(latest.services.values())
                    .all(is_linked)
            {
                *latest = Revision {
                    number: latest.number,
                    time: latest.time,
                    by: latest.by.clone(),
                    user: latest.user.take(),
                    commit: latest.commit.take(),
                    outcome: latest.outcome,
                    repeats: latest.repeats,
                    is_watched: latest.is_watched,
                    ..revision
                };
            }
            return;
        }
        revision.repeats = (!latest.outcome.is_good() || revision.by == "restore")
            && self
                .good()
                .next()
                .is_some_and(|good| revision.changes(Some(good)).is_empty());
        self.push(revision);
    }

    /// The release that the data belongs to: the last good one, with the services that run differently. A version that
    /// failed counts only if it is new or mounts other data. The record must be [reconciled](Self::reconcile).
    pub fn current(&self, running: &Running) -> Result<Option<Revision>> {
        let exact = self.revisions.iter().filter(|revision| {
            revision
                .services
                .values()
                .all(|service| service.adopted.is_none())
        });
        let Some(base) = exact.max_by_key(|revision| revision.outcome.is_good()) else {
            return Ok(None);
        };
        let (mut differing, mut changes) = (Running::default(), BTreeMap::new());
        for (name, service) in &running.services {
            let Some(version) = self
                .version_of(name, running)
                .filter(|version| version.services[name].adopted.is_none())
            else {
                continue;
            };
            let changed = match changes.entry(version.number) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(base.changed_keys(version)?),
            };
            let data = |revision: &Revision| -> Result<Vec<serde_json::Value>> {
                let document = Document::of(revision)?.in_directory(&base.working_dir);
                let mounts = document.get("services", name)["volumes"]
                    .as_array()
                    .into_iter()
                    .flatten();
                Ok(mounts
                    .filter(|mount| mount["type"] == "volume" || mount["read_only"] != true)
                    .cloned()
                    .collect())
            };
            let mut keys = changed.get(name).into_iter().flatten();
            if !base.services.contains_key(name)
                || keys.any(|key| {
                    version.outcome.is_good() || key.starts_with("volumes") && key != "volumes"
                })
                || changed.contains_key(name) && data(base)? != data(version)?
            {
                differing.services.insert(name.clone(), service.clone());
            }
        }
        // A service that a later release has removed may have left its data to another.
        let later = [
            self.good().next(),
            self.revisions
                .last()
                .filter(|_| !differing.services.is_empty()),
        ];
        let same = base.services.keys().filter(|name| {
            !differing.services.contains_key(*name)
                && (running.services.contains_key(*name)
                    || later
                        .iter()
                        .flatten()
                        .all(|revision| revision.services.contains_key(*name)))
        });
        self.combine(base, &same.cloned().collect(), &differing)
            .map(Some)
    }

    /// The `deployed` services of `intent`, and the other services of `running` from their own revisions.
    pub(super) fn combine(
        &self,
        intent: &Revision,
        deployed: &BTreeSet<String>,
        running: &Running,
    ) -> Result<Revision> {
        let mut combined = intent.clone();
        combined.services.retain(|name, _| deployed.contains(name));
        let others = Vec::from_iter(
            running
                .services
                .iter()
                .filter(|(name, _)| !deployed.contains(*name)),
        );
        // On a host, nothing shows that a service exists which is scaled to zero.
        let latest = self
            .revisions
            .iter()
            .rfind(|revision| revision.outcome != Outcome::Unfinished)
            .filter(|latest| latest.working_dir == intent.working_dir);
        let mut dormant = latest
            .map(|latest| latest.services.clone())
            .unwrap_or_default();
        dormant.retain(|name, service| {
            service.replicas == Some(0)
                && intent.services.contains_key(name)
                && !deployed.contains(name)
                && !running.services.contains_key(name)
        });
        if others.is_empty() && combined.services.len() == intent.services.len() {
            return Ok(combined);
        }
        let (mut document, mut sources) = (Document::of(intent)?, BTreeMap::new());
        document.retain_services(|name| deployed.contains(name));
        if let Some(latest) = latest.filter(|_| !dormant.is_empty()) {
            let source = Document::of(latest)?;
            dormant
                .keys()
                .for_each(|name| document.import(&source, name));
            combined.author = combined.author.or(latest.author.clone());
            combined.services.append(&mut dormant);
        }
        for (name, service) in others {
            let Some(version) = self.version_of(name, running) else {
                continue;
            };
            let source = match sources.entry(version.number) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(Document::of(version)?.in_directory(&intent.working_dir))
                }
            };
            document.import(source, name);
            combined.author = combined.author.or(version.author.clone());
            if !version.outcome.is_good() && service.is_failing_or_unready() {
                combined.outcome = Outcome::Degraded;
            }
            let recorded = ServiceRevision {
                replicas: Some(service.replicas),
                stopped: !service.is_up,
                ..version.services[name].clone()
            };
            combined.services.insert(name.clone(), recorded);
        }
        document.store(&mut combined)?;
        Ok(combined)
    }

    /// Links the services of the latest revision to the versions that run: to a known version if it has the same
    /// definition, and to an unknown one if `is_own` accepts it.
    pub(super) fn link_latest(
        &mut self,
        running: &Running,
        observed: &Observed,
        is_own: impl Fn(&ServiceRevision, &RunningService) -> bool,
    ) {
        let Some(mut latest) = self.revisions.pop() else {
            return;
        };
        let mut changes = BTreeMap::new();
        for (name, found) in &running.services {
            let Some(service) = latest
                .services
                .get(name)
                .filter(|service| service.fingerprint.is_none())
            else {
                continue;
            };
            let is_linked = self.version_of(name, running).map_or_else(
                || is_own(service, found),
                |known| {
                    let changes = changes
                        .entry(known.number)
                        .or_insert_with(|| latest.changes(Some(known)));
                    changes
                        .iter()
                        .all(|(other, reasons)| other != name || *reasons == ["replicas"])
                },
            );
            if is_linked && let Some(service) = latest.services.get_mut(name) {
                service.link(found, observed);
            }
        }
        self.revisions.push(latest);
    }
}

impl Revision {
    /// A service in `existing` that has another fingerprint got an input that is not recorded, such as a secret.
    pub(super) fn is_same_state(&self, other: &Self, existing: &Running) -> bool {
        let is_unchanged = |(name, service): (&String, &ServiceRevision)| {
            let old = other
                .services
                .get(name)
                .and_then(|old| old.fingerprint.as_ref());
            !existing.services.contains_key(name)
                || old
                    .zip(service.fingerprint.as_ref())
                    .is_none_or(|(old, new)| old == new)
        };
        self.services.iter().all(is_unchanged) && self.changes(Some(other)).is_empty()
    }

    /// The services that run exactly as in this revision.
    pub fn unchanged_services(&self, running: &Running) -> BTreeSet<String> {
        let unchanged = running.services.iter().filter(|(name, found)| {
            found.is_uniform
                && self
                    .services
                    .get(*name)
                    .is_some_and(|service| service.fingerprint.as_ref() == Some(&found.fingerprint))
        });
        unchanged.map(|(name, _)| name.clone()).collect()
    }
}

impl ServiceRevision {
    /// The image ID comes from the container, because a tag may have moved since that was created.
    pub(super) fn link(&mut self, running: &RunningService, observed: &Observed) {
        self.fingerprint = Some(running.fingerprint.clone());
        if let Some(hash) = running.hash() {
            hash.clone_into(&mut self.hash);
        }
        if !running.container.image_id.is_empty() {
            self.set_image(&running.container.image_id, observed);
        }
    }
}
