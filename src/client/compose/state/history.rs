//! Revision history of a project. Each revision holds the canonical Compose file and the images that its
//! services ran.
//!
//! A revision is recorded when `up` succeeds and the result differs from the latest revision. The history
//! survives `down`, so that a rollback is still possible, and is limited by [`MAX_REVISIONS`] and
//! [`MAX_BYTES`]. The daemon stores it, because a canonical file contains the values of variables. External
//! inputs (the files and variables behind secrets and configs, `build` contexts) are not stored: a rollback
//! uses their current content.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

use crate::load::files::{Files, LocalFiles};
use crate::load::{LoadOptions, load_from};
use crate::model::Project;
use crate::model::service::Service;
use crate::output::render::{Format, render};
use crate::state::observe::{Observed, label};
use crate::state::{config_hash, labels};

pub const MAX_REVISIONS: usize = 20;
/// Size limit of a project's history. The oldest revisions are dropped first.
pub const MAX_BYTES: usize = 16 << 20;

/// The revisions of one project, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct History {
    pub revisions: Vec<Revision>,
}

/// The deployed state of a project at one point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Starts at 1.
    pub number: u64,
    pub time: Time,
    /// The command that created the revision: `up`, `rollback to 3`.
    pub by: String,
    /// The user who deployed it with a kubeconfig. The manager sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    pub working_dir: PathBuf,
    /// The Compose files that the project was loaded from.
    pub files: Vec<PathBuf>,
    /// The canonical Compose file. Loading it yields the same project.
    pub text: String,
    /// The bind sources of `text` that were written as relative paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relative_binds: Option<BTreeSet<PathBuf>>,
    /// By service name.
    pub services: BTreeMap<String, ServiceRevision>,
}

/// The image and configuration that one service ran in a revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceRevision {
    /// The image name in the Compose file, or the name that it is built under.
    pub image: String,
    /// `sha256:…`.
    pub image_id: String,
    /// Repo digests (`name@sha256:…`), one for each registry that has the image.
    pub digests: Vec<String>,
    /// The `config-hash` label of the service's containers.
    pub hash: String,
}

impl Revision {
    /// Captures the running state as a revision that has no number yet. Image IDs come from the containers,
    /// because a tag may have moved since they were created.
    pub fn capture(project: &Project, observed: &Observed, time: Time, by: &str) -> Result<Self> {
        let recorded = |service: &Service| {
            let image = service.image_name(&project.name);
            let container = observed
                .service_containers(&service.name)
                .into_iter()
                .next()?;
            let image_id = &container.image_id;
            // A failed update looks its revision up by the label, which may be an equivalent hash.
            let hash = label(container, labels::CONFIG_HASH)
                .filter(|hash| config_hash::matches(service, observed, hash))
                .unwrap_or(&service.hash);
            let found = observed.image(image_id);
            Some(ServiceRevision {
                image,
                image_id: image_id.clone(),
                digests: found.map(|found| found.digests.clone()).unwrap_or_default(),
                hash: hash.to_owned(),
            })
        };
        let services = project.services.iter();
        Ok(Self {
            number: 0,
            time,
            by: by.to_owned(),
            author: None,
            working_dir: project.working_dir.clone(),
            files: project.files.clone(),
            relative_binds: Some(project.relative_binds.clone()),
            text: render(project, Format::Yaml, &[], true)?,
            services: services
                .filter_map(|(name, service)| Some((name.clone(), recorded(service)?)))
                .collect(),
        })
    }

    /// Loads the project of this revision, pinned to the images that it ran. Fails with `NotFound` if an
    /// image no longer exists and has no known registry source.
    pub fn project(
        &self,
        name: &str,
        environment: &BTreeMap<String, String>,
        observed: &Observed,
    ) -> Result<Project> {
        if let Some(author) = &self.author {
            return Err(Error::denied(format!(
                "revision {} was deployed by {author} with a kubeconfig, so it can run only on the cluster",
                self.number
            )));
        }
        self.load(name, environment, observed, &LocalFiles)
    }

    /// Loads the project as it was written, without pinning its images. Only for a revision without an author.
    pub fn definition(
        &self,
        name: &str,
        environment: &BTreeMap<String, String>,
    ) -> Result<Project> {
        self.load_text(name, environment, &LocalFiles)
    }

    fn load_text(
        &self,
        name: &str,
        environment: &BTreeMap<String, String>,
        files: &dyn Files,
    ) -> Result<Project> {
        let options = LoadOptions {
            files: vec!["-".into()],
            stdin: Some(self.text.clone()),
            project_directory: Some(self.working_dir.clone()),
            project_name: Some(name.to_owned()),
            active_profiles: vec!["*".into()],
            environment: environment.clone(),
            working_dir: self.working_dir.clone(),
            defer_checks: true,
            ..LoadOptions::default()
        };
        let mut project = load_from(&options, files)
            .map_err(|error| error.within(format!("load revision {}", self.number)))?
            .project;
        project.files.clone_from(&self.files);
        // Releases before 0.3.0 did not record relative binds.
        project.relative_binds = self.relative_binds.clone().unwrap_or_else(|| {
            let mounts = project
                .services
                .values()
                .flat_map(|service| &service.volumes);
            let sources = mounts.filter_map(|mount| mount.source.as_ref().map(PathBuf::from));
            sources
                .filter(|path| path.starts_with(&self.working_dir))
                .collect()
        });
        Ok(project)
    }

    pub(super) fn load(
        &self,
        name: &str,
        environment: &BTreeMap<String, String>,
        observed: &Observed,
        files: &dyn Files,
    ) -> Result<Project> {
        let mut project = self.load_text(name, environment, files)?;
        for (name, service) in &mut project.services {
            // A rollback reuses the recorded images, so nothing is built.
            service.build = None;
            service.pull_policy = None;
            let Some(recorded) = self.services.get(name) else {
                continue;
            };
            service.hash.clone_from(&recorded.hash);
            service.image = Some(self.resolve_image(name, recorded, observed)?);
        }
        Ok(project)
    }

    /// Returns a reference to the image that a service ran: a local one if possible, otherwise a repo digest
    /// to pull.
    fn resolve_image(
        &self,
        service: &str,
        recorded: &ServiceRevision,
        observed: &Observed,
    ) -> Result<String> {
        let has_same_id = |name: &str| {
            let found = observed.image(name);
            found.is_some_and(|found| found.id == recorded.image_id)
        };
        let names = [&recorded.image].into_iter().chain(&recorded.digests);
        let local = names
            .chain([&recorded.image_id])
            .find(|name| has_same_id(name));
        let remote = || recorded.digests.first();
        local.or_else(remote).cloned().ok_or_else(|| {
            Error::not_found(format!(
                "image {} used by {service} in revision {} no longer exists and has no known registry source: build or load it first",
                recorded.image_id, self.number
            ))
        })
    }

    fn has_same_content(&self, other: &Self) -> bool {
        self.services == other.services && self.text == other.text
    }

    /// The changes per service since `earlier`, such as `web (configuration, image), db (new)`. Empty if all
    /// differences are outside of services.
    pub fn changes(&self, earlier: Option<&Self>) -> Vec<(String, Vec<&'static str>)> {
        let Some(earlier) = earlier else {
            let all = self.services.keys();
            return all.map(|name| (name.clone(), vec!["new"])).collect();
        };
        let mut changes = Vec::new();
        for (name, recorded) in &self.services {
            let reasons = match earlier.services.get(name) {
                None => vec!["new"],
                Some(before) => {
                    let configuration = (before.hash != recorded.hash).then_some("configuration");
                    let image = (before.image_id != recorded.image_id).then_some("image");
                    configuration.into_iter().chain(image).collect()
                }
            };
            if !reasons.is_empty() {
                changes.push((name.clone(), reasons));
            }
        }
        let removed = earlier.services.keys();
        let removed = removed.filter(|name| !self.services.contains_key(*name));
        changes.extend(removed.map(|name| (name.clone(), vec!["gone"])));
        changes
    }
}

impl History {
    /// Appends a revision and returns its number, or `None` if it equals the latest revision.
    pub fn add(&mut self, mut revision: Revision) -> Option<u64> {
        let last = self.revisions.last();
        if last.is_some_and(|last| last.has_same_content(&revision)) {
            return None;
        }
        let number = last.map_or(1, |last| last.number + 1);
        revision.number = number;
        self.revisions.push(revision);
        let bytes = |revisions: &[Revision]| -> usize {
            revisions.iter().map(|revision| revision.text.len()).sum()
        };
        // The latest revision is kept whatever its size; Compose files have their own size limit.
        while self.revisions.len() > 1
            && (self.revisions.len() > MAX_REVISIONS || bytes(&self.revisions) > MAX_BYTES)
        {
            self.revisions.remove(0);
        }
        Some(number)
    }

    /// Returns the revision with `number`, or the second newest if `number` is `None`.
    pub fn find(&self, number: Option<u64>) -> Result<&Revision> {
        let Some(number) = number else {
            let before = self.revisions.len().checked_sub(2);
            return before
                .and_then(|index| self.revisions.get(index))
                .ok_or_else(|| Error::not_found("no previous revision to roll back to"));
        };
        let found = self
            .revisions
            .iter()
            .find(|revision| revision.number == number);
        found.ok_or_else(|| {
            let numbers = self
                .revisions
                .iter()
                .map(|revision| revision.number.to_string());
            let numbers: Vec<_> = numbers.collect();
            Error::not_found(match numbers.is_empty() {
                true => format!("revision {number} not found: no revisions are recorded"),
                false => format!(
                    "revision {number} not found: available revisions are {}",
                    numbers.join(", ")
                ),
            })
        })
    }

    /// The newest revision in which `service` had this config hash.
    pub fn with_service(&self, service: &str, hash: &str) -> Option<&Revision> {
        let revisions = self.revisions.iter().rev();
        let has_hash = |recorded: &ServiceRevision| recorded.hash == hash;
        revisions
            .into_iter()
            .find(|revision| revision.services.get(service).is_some_and(has_hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_records_relative_binds() {
        let stored = include_str!("../../../../tests/fixtures/optional-members/revision.json");
        let mut revision: Revision = serde_json::from_str(stored).unwrap();
        for expected in ["/srv/shared", "/srv/shop/absolute"] {
            let project = revision.project("shop", &BTreeMap::new(), &Observed::default());
            assert_eq!(
                project.unwrap().relative_binds,
                [PathBuf::from(expected)].into()
            );
            revision.relative_binds = None;
        }
    }
}
