//! Brings a record up to date with what has happened since the last command.

use std::collections::BTreeSet;

use orc_base::{Result, Time};
use orc_host::image::ImageConfig;

use crate::model::Project;
use crate::output::generate::generate;
use crate::record::document::Document;
use crate::record::judge::Evidence;
use crate::record::{Outcome, Record, Revision, Running, ServiceRevision};
use crate::state::config_hash;
use crate::state::observe::Observed;

impl Record {
    /// Afterwards, every service in `running` has a revision. `project` is the user's copy, which may have only a
    /// name. The caller holds the project's lock, so no revision is still in progress.
    pub fn reconcile(
        &mut self,
        project: &Project,
        evidence: Evidence<'_>,
        observed: &Observed,
    ) -> Result<()> {
        let Evidence { running, now, .. } = evidence;
        self.resumes = false;
        match self.revisions.last().map(|latest| latest.outcome) {
            Some(Outcome::Unfinished) => self.fail(Outcome::Interrupted, running, observed),
            // The daemon finishes a rolling update whose client has left.
            Some(Outcome::Interrupted | Outcome::Failed) => {
                self.link_latest(running, observed, |service, found| {
                    found.hash() == Some(&service.hash)
                });
            }
            _ => {}
        }
        let completed = running
            .services
            .iter()
            .filter(|(_, found)| found.is_ready && !found.is_up);
        self.completed
            .retain(|name| !running.services.contains_key(name));
        self.completed
            .extend(completed.map(|(name, _)| name.clone()));
        self.judge(evidence);
        self.link_legacy(running);
        self.adopt(project, running, observed, now)
    }

    /// Releases before 0.4.0 stored no fingerprints. On a host, the hash identifies a version. On a cluster, a service
    /// is taken to run its last revision unless its update has failed.
    fn link_legacy(&mut self, running: &Running) {
        for (name, found) in &running.services {
            if self.version_of(name, running).is_some() {
                continue;
            }
            let mut versions = self
                .revisions
                .iter_mut()
                .rev()
                .filter_map(|revision| revision.services.get_mut(name));
            let version = match found.hash() {
                Some(hash) => versions.find(|service| {
                    service.hash == hash && service.image_id == found.container.image_id
                }),
                None => versions
                    .next()
                    .filter(|_| !found.is_failing && found.is_uniform),
            };
            if let Some(service) = version.filter(|service| service.replicas.is_none()) {
                service.fingerprint.get_or_insert(found.fingerprint.clone());
            }
        }
    }

    /// Adds a revision if something other than a recorded command has deployed a service.
    fn adopt(
        &mut self,
        project: &Project,
        running: &Running,
        observed: &Observed,
        now: Time,
    ) -> Result<()> {
        let unknown = running
            .services
            .keys()
            .filter(|name| self.version_of(name, running).is_none());
        let unknown = BTreeSet::from_iter(unknown.cloned());
        let latest = self.revisions.last();
        let is_reverted = latest
            .filter(|latest| latest.outcome.is_good())
            .is_some_and(|latest| {
                latest.services.iter().any(|(name, service)| {
                    service
                        .fingerprint
                        .as_ref()
                        .zip(running.fingerprint(name))
                        .is_some_and(|(recorded, found)| recorded != found)
                })
            });
        if unknown.is_empty() && !is_reverted {
            return Ok(());
        }
        let mut revision = Revision::describe(project, observed, now, "adopted")?;
        let mut known = Document::of(&revision)?;
        if let Some(latest) = latest.filter(|_| project.services.is_empty()) {
            known = Document::of(latest)?;
            revision.files.clone_from(&latest.files);
            revision.author.clone_from(&latest.author);
        }
        let mut document = known.clone();
        document.retain_services(|_| false);
        for name in &unknown {
            let found = &running.services[name];
            let service = revision.services.entry(name.clone()).or_default();
            let own = project.services.get(name).zip(found.hash());
            if own.is_some_and(|(own, hash)| config_hash::matches(own, observed, hash)) {
                document.import(&known, name);
            } else {
                let file =
                    generate(None, &[(found.container.clone(), ImageConfig::default())]).file;
                let mut generated = Document::new(file, &project.working_dir)?;
                generated.complete(&known, name);
                document.import(&generated, name);
                *service = ServiceRevision {
                    image: found.container.spec.image.clone(),
                    adopted: Some(found.spec.clone()),
                    ..ServiceRevision::default()
                };
            }
            (service.replicas, service.stopped) = (Some(found.replicas), !found.is_up);
            service.link(found, observed);
            if found.is_failing {
                revision.outcome = Outcome::Degraded;
            }
        }
        document.store(&mut revision)?;
        self.push(self.combine(&revision, &unknown, running)?);
        Ok(())
    }
}
