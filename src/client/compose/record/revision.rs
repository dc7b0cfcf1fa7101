//! One state of a project: what ran after a command, or what a failed command tried to deploy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;
use std::path::{Path, PathBuf};

use orc_base::{Result, Time};
use orc_host::container::ContainerSpec;
use orc_host::swarm::ServiceSpec;
use serde::{Deserialize, Serialize};

use crate::model::Project;
use crate::output::render::{self, Format};
use crate::record::document::Document;
use crate::record::judge::Trial;
use crate::state::observe::Observed;

/// Optional members are omitted: a manager takes a revision that is stored differently for a new one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    /// Starts at 1.
    pub number: u64,
    pub time: Time,
    /// The command that created the revision: `up`, `rollback to 3`.
    pub by: String,
    /// The user who deployed it, or a part of it, with a kubeconfig. Such a revision is not trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The login name that the client reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The Git commit of the checkout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    #[serde(default, skip_serializing_if = "Outcome::is_default")]
    pub outcome: Outcome,
    /// It has succeeded, and the first verdict about its services is still to come.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_watched: bool,
    /// It returned to the previous good revision after a failure, or restored only its data, so the two are one state.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub repeats: bool,
    /// It may lack something that readiness does not show, such as a `post_start` hook, so it is never `recovered`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub incomplete: bool,
    /// The base of the project's paths in `text`. It need not exist.
    pub working_dir: PathBuf,
    /// The Compose files that the project was loaded from.
    pub files: Vec<PathBuf>,
    /// A canonical Compose file with each service as it ran.
    pub text: String,
    /// The bind sources of `text` that were written as relative paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relative_binds: Option<BTreeSet<PathBuf>>,
    pub services: BTreeMap<String, ServiceRevision>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    #[default]
    Succeeded,
    /// It failed or was interrupted, but all its services worked later.
    Recovered,
    /// The command is still running, or was interrupted and none has followed.
    Unfinished,
    Interrupted,
    Failed,
    /// The containers were not started.
    Created,
    /// A service that the command did not change was failing.
    Degraded,
}

impl Outcome {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a rollback returns to it by default.
    pub fn is_good(self) -> bool {
        matches!(self, Self::Succeeded | Self::Recovered)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Recovered => "recovered",
            Self::Unfinished => "unfinished",
            Self::Interrupted => "interrupted",
            Self::Failed => "failed",
            Self::Created => "created",
            Self::Degraded => "degraded",
        }
    }
}

/// What a revision knows about a service beyond its definition.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ServiceRevision {
    /// The image name in the Compose file, or the name that it is built under.
    pub image: String,
    /// `sha256:…`, or empty if the image was never there.
    pub image_id: String,
    /// Repo digests (`name@sha256:…`), one for each registry that has the image.
    pub digests: Vec<String>,
    /// The `config-hash` label of the service's containers.
    pub hash: String,
    /// `None` if this version has not been seen to exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Releases before 0.4.0 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u64>,
    /// It was not running, and the command did not start it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub stopped: bool,
    /// The project's files and configs that it mounts, by their path in the container.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, FileRevision>,
    /// The IDs of its stored [values](super::secrets::Value), by [name](super::secrets::names).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp_profile: Option<String>,
    /// Until this version has been seen to work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<Trial>,
    /// Set if another tool deployed it. The definition is then only an approximation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted: Option<Spec>,
}

/// A service as its target knows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Spec {
    Container(Box<ContainerSpec>),
    Service(Box<ServiceSpec>),
}

/// The content of a mounted file or directory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FileRevision {
    /// `None` if it is too large or unreadable. Empty if it has no files.
    pub digest: Option<String>,
    /// The digests of a directory's parts, by relative path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub entries: BTreeMap<String, String>,
    /// `None` for a live bind mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent: Option<SentFile>,
}

/// The server's copy of a project file. For a single file, `file` is its name in the image or volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SentFile {
    Image {
        name: String,
        file: PathBuf,
        /// The keys of the secrets that were left out, by relative path.
        secrets: BTreeMap<PathBuf, String>,
    },
    Volume {
        name: String,
        file: PathBuf,
        version: String,
        /// The image from which each node fills its own volume.
        seed: Option<String>,
        /// It is a version of a writable directory, which services mount from another volume. It exists only once that has
        /// been updated.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_directory: bool,
    },
    /// A small config.
    Config {
        text: String,
        uid: u32,
        gid: u32,
        mode: u32,
    },
}

/// By service, and by path in the container.
pub type SentFiles = BTreeMap<String, BTreeMap<String, SentFile>>;

impl ServiceRevision {
    pub(super) fn set_image(&mut self, id: &str, observed: &Observed) {
        if self.image_id != id {
            (self.image_id, self.digests) = (id.to_owned(), Vec::new());
        }
        if let Some(image) = observed.image(id) {
            self.digests.clone_from(&image.digests);
        }
    }

    /// The names for which both have a value, and not the same.
    pub fn changed_secrets<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        let all = self.secrets.iter();
        all.filter_map(|(name, id)| (other.secrets.get(name)? != id).then_some(name))
    }

    /// The differences that a definition does not show.
    pub(super) fn changes(&self, earlier: &Self) -> impl Iterator<Item = &'static str> {
        fn differ<T: PartialEq>(a: &Option<T>, b: &Option<T>) -> bool {
            a.is_some() && b.is_some() && a != b
        }
        let has_other_files = self.files.iter().any(|(target, file)| {
            earlier
                .files
                .get(target)
                .is_some_and(|old| file.digest != old.digest || differ(&file.sent, &old.sent))
        });
        [
            (
                "image",
                self.image_id != earlier.image_id
                    && !self.image_id.is_empty()
                    && !earlier.image_id.is_empty(),
            ),
            (
                "files",
                has_other_files
                    || self
                        .changed_secrets(earlier)
                        .any(|name| name.starts_with("configs."))
                    || differ(&self.seccomp_profile, &earlier.seccomp_profile),
            ),
            (
                "secrets",
                self.changed_secrets(earlier)
                    .any(|name| !name.starts_with("configs.")),
            ),
            ("replicas", differ(&self.replicas, &earlier.replicas)),
        ]
        .into_iter()
        .filter_map(|(name, has_changed)| has_changed.then_some(name))
    }
}

impl Revision {
    /// The enabled services of `project`, as a revision without a number.
    pub fn describe(project: &Project, observed: &Observed, time: Time, by: &str) -> Result<Self> {
        let names = project.with_dependencies(&project.select(&[])?);
        let services = names
            .iter()
            .filter_map(|name| project.service(name))
            .map(|service| {
                let mut recorded = ServiceRevision {
                    image: service.image_name(&project.name),
                    hash: service.hash.clone(),
                    replicas: Some(service.replicas()),
                    seccomp_profile: service.seccomp_profile.clone(),
                    ..ServiceRevision::default()
                };
                if let Some(image) = observed.image_of(project, service) {
                    recorded.set_image(&image.id, observed);
                }
                (service.name.clone(), recorded)
            });
        Ok(Self {
            number: 0,
            time,
            by: by.to_owned(),
            author: None,
            user: None,
            commit: None,
            outcome: Outcome::Succeeded,
            repeats: false,
            incomplete: false,
            is_watched: false,
            working_dir: project.working_dir.clone(),
            files: project.files.clone(),
            relative_binds: Some(project.relative_binds.clone()),
            text: render::render(project, Format::Yaml, &[], true)?,
            services: services.collect(),
        })
    }

    /// The number of the revision that a rollback returned to.
    pub fn rolled_back_to(&self) -> Option<u64> {
        self.by.strip_prefix("rollback to ")?.parse().ok()
    }

    /// The same revision for a checkout in `directory`.
    pub fn in_directory(&self, directory: &Path) -> Result<Self> {
        let mut moved = self.clone();
        if self.working_dir != directory {
            Document::of(self)?
                .in_directory(directory)
                .store(&mut moved)?;
            for file in &mut moved.files {
                if let Ok(rest) = file.strip_prefix(&self.working_dir) {
                    *file = directory.join(rest);
                }
            }
        }
        Ok(moved)
    }

    /// Which bind `sources` were relative paths. Releases before 0.3.0 did not record that.
    pub(super) fn relative_among(
        &self,
        sources: impl Iterator<Item = PathBuf>,
    ) -> BTreeSet<PathBuf> {
        let inside = || {
            sources
                .filter(|path| path.starts_with(&self.working_dir))
                .collect()
        };
        self.relative_binds.clone().unwrap_or_else(inside)
    }

    /// Whether it is good, and `text` defines all its services exactly.
    pub fn is_deployable_file(&self) -> bool {
        self.outcome.is_good()
            && self
                .services
                .values()
                .all(|service| service.adopted.is_none())
    }

    pub(super) fn sent_files(&self) -> impl Iterator<Item = &SentFile> {
        let files = self
            .services
            .values()
            .flat_map(|service| service.files.values());
        files.filter_map(|file| file.sent.as_ref())
    }

    /// The IDs of its services' images, and the names of the images that hold its files.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let files = self.sent_files().filter_map(|sent| match sent {
            SentFile::Image { name, .. } => Some(name.as_str()),
            SentFile::Volume { seed, .. } => seed.as_deref(),
            SentFile::Config { .. } => None,
        });
        let ids = self
            .services
            .values()
            .map(|service| service.image_id.as_str());
        ids.filter(|id| !id.is_empty()).chain(files)
    }

    /// The keys in which the definitions of services differ from `earlier`, such as `environment.DEBUG`.
    pub fn changed_keys(&self, earlier: &Self) -> Result<BTreeMap<String, Vec<String>>> {
        if self.text == earlier.text {
            return Ok(BTreeMap::new());
        }
        Ok(Document::of(self)?
            .changed_keys(&Document::of(earlier)?.in_directory(&self.working_dir)))
    }

    /// The parsed `text`.
    pub fn file(&self) -> Result<serde_json::Value> {
        Ok(Document::of(self)?.into_json())
    }

    /// Whether a service has this `container_name`.
    pub fn names_container(&self, service: &str, name: &str) -> bool {
        Document::of(self).is_ok_and(|file| file.get("services", service)["container_name"] == name)
    }

    /// What changed in each service since `earlier`: `new`, `gone`, or some of `configuration`, `image`, `files`,
    /// `secrets` and `replicas`. Another checkout is no change.
    pub fn changes(&self, earlier: Option<&Self>) -> Vec<(String, Vec<&'static str>)> {
        let keys = earlier.and_then(|earlier| self.changed_keys(earlier).ok());
        let mut changes = Vec::new();
        for (name, service) in &self.services {
            let Some(before) = earlier.and_then(|earlier| earlier.services.get(name)) else {
                changes.push((name.clone(), vec!["new"]));
                continue;
            };
            let is_reconfigured = if service.adopted.is_some() || before.adopted.is_some() {
                service.fingerprint != before.fingerprint
            } else {
                keys.as_ref().is_none_or(|keys| keys.contains_key(name))
            };
            let reasons = is_reconfigured.then_some("configuration").into_iter();
            changes.push((
                name.clone(),
                reasons.chain(service.changes(before)).collect(),
            ));
        }
        changes.retain(|(_, reasons)| !reasons.is_empty());
        let removed = earlier.iter().flat_map(|earlier| earlier.services.keys());
        let removed = removed.filter(|name| !self.services.contains_key(*name));
        changes.extend(removed.map(|name| (name.clone(), vec!["gone"])));
        changes
    }
}
