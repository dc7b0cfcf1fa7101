//! The typed model of a loaded project.
//!
//! It is built once from the canonical tree (`canonical.rs`, `normalize.rs`), in which every key and value
//! has been validated. The model knows nothing about short syntax, files or host-dependent defaults.
//! `render.rs` prints the tree rather than the model, so keys that the model omits are preserved.

mod deserialize;
pub mod develop;
pub mod environment;
pub mod outdated;
pub mod paths;
pub mod protection;
pub mod provider;
pub mod resources;
pub mod schedule;
pub mod service;
pub mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Error, Result, spelling};
use serde::{Deserialize, Serialize};

use crate::model::environment::Environment;
use crate::model::paths::Paths;
use crate::model::provider::{Model, ProviderOutputs};
use crate::model::resources::{FileSource, Network, Volume};
use crate::model::service::{Condition, Service};
use crate::worktree::WorktreeCopy;
use crate::yaml::node::Node;

/// A loaded Compose project.
#[derive(Debug, Clone, Default)]
pub struct Project {
    /// The project name, which prefixes the names of its resources.
    pub name: String,
    /// Base directory for relative paths.
    pub working_dir: PathBuf,
    /// The Compose files. Empty for a project reconstructed from container labels.
    pub files: Vec<PathBuf>,
    /// The bind sources that were written as relative paths, and so are part of the project's files.
    pub relative_binds: BTreeSet<PathBuf>,
    /// The enabled services.
    pub services: BTreeMap<String, Service>,
    /// The services that no active profile enables.
    pub disabled: BTreeMap<String, Service>,
    /// All declared networks, used or not, by key.
    pub networks: BTreeMap<String, Network>,
    pub volumes: BTreeMap<String, Volume>,
    pub secrets: BTreeMap<String, FileSource>,
    pub configs: BTreeMap<String, FileSource>,
    pub models: BTreeMap<String, Model>,
    /// The variables and endpoints that providers and models have returned so far.
    pub provider_outputs: ProviderOutputs,
    /// Unsupported attributes and missing files. The planner warns or fails only when it acts on the affected
    /// service.
    pub findings: Vec<Finding>,
    pub remote: RemoteInfo,
    /// Other projects may come from the same files.
    pub has_environments: bool,
    /// The names that those may have.
    pub sibling_names: Vec<String>,
    /// The commit of a Git source's checkout, which has no `.git`.
    pub commit: Option<String>,
    /// The variables available to interpolation.
    pub environment: BTreeMap<String, String>,
    /// The command was called as `docker compose`, so plans leave out orc's own shortcuts and refusals.
    pub as_docker: bool,
    /// The environment of `--env-name`.
    pub selected: Option<Environment>,
    /// Set if this is the copy that a linked Git worktree runs. Only the client knows that.
    pub worktree: Option<WorktreeCopy>,
    /// Why its variables were not decrypted. It then has neither files nor services.
    pub undecrypted: Option<Error>,
    /// Remote files were not decrypted, because `LoadOptions::sops_consent` does not cover them.
    pub needs_sops_consent: bool,
    /// What the client has found at the project's paths. Empty after loading.
    pub paths: Paths,
    /// Whether `DOCKER_DEFAULT_PLATFORM` is the `platform` of its services.
    pub(crate) has_default_platform: bool,
    pub(crate) tree: Node,
    /// Whether the tree has been interpolated, so that any `$` in it is literal.
    pub(crate) interpolated: bool,
}

/// Describes the remote files of a project. Empty for a purely local project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteInfo {
    /// Each source with its version, such as `oci://registry/name:tag (sha256:…)`.
    pub sources: Vec<String>,
    /// The host access that remote files request, one sentence each. The user must confirm it before anything
    /// is created.
    pub access_requests: Vec<String>,
    /// The local programs that remote files name as `provider`. Even querying a provider's metadata executes
    /// it.
    pub programs: Vec<String>,
    /// The project directory is the cached copy of one version, and so no place for data.
    pub is_cached: bool,
}

/// A problem found at load time and reported when the affected object is created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub subject: Subject,
    /// The message, including its location in the file.
    pub text: String,
    pub severity: Severity,
    /// Whether it applies only to a standalone host, not to a cluster.
    pub standalone_only: bool,
}

/// The object that a [`Finding`] refers to, by its key in the Compose file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    Service(String),
    /// Affects the services attached to this network.
    Network(String),
    /// Affects the services that mount this volume.
    Volume(String),
    Project,
}

/// The effect of a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Severity {
    /// A warning is printed.
    Warning,
    /// The service is rejected because it uses an unsupported feature.
    Unsupported,
    /// The service is rejected because a referenced file is missing.
    Missing,
    /// A bind-mounted file is missing. The containers can be created, but not started.
    MissingAtStart,
}

impl Project {
    /// Looks up a service, enabled or disabled.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.get(name).or_else(|| self.disabled.get(name))
    }

    /// Resolves a path of an extension key, as the loader does for the standard keys.
    pub fn resolve_path(&self, path: &Path) -> PathBuf {
        let resolver = crate::spec::PathResolver {
            base: Some(&self.working_dir),
            home: self.environment.get("HOME").map(String::as_str),
            relative_binds: Vec::new().into(),
        };
        resolver.resolve(&path.to_string_lossy()).into()
    }

    /// Fails for the copy of a worktree, whose images have other names. `command` would publish those of the original.
    pub fn check_publishable(&self, command: &str) -> Result<()> {
        Error::all(self.worktree.as_ref().map(|copy| {
            Error::unsupported(format!(
                "`{command}` is not available in a worktree that runs a copy of project {}: run it in the main checkout",
                copy.original
            ))
        }))
    }

    /// Whether any service has a provider or a model.
    pub fn has_providers(&self) -> bool {
        let mut all = self.services.values().chain(self.disabled.values());
        all.any(|service| service.provider.is_some() || !service.models.is_empty())
    }

    /// The platform of services that do not set one.
    pub(crate) fn default_platform(&self) -> Option<&str> {
        default_platform(&self.environment)
    }

    /// Whether a service is expected to exit: it is a job, or another service waits for it to complete and it
    /// does not always restart.
    pub fn runs_to_completion(&self, service: &Service) -> bool {
        let is_waited_for = self
            .services
            .values()
            .chain(self.disabled.values())
            .any(|other| {
                let dependency = other.depends_on.get(&service.name);
                dependency.is_some_and(|dependency| {
                    dependency.condition == Condition::ServiceCompletedSuccessfully
                })
            });
        let always_restarts = matches!(
            service.restart.as_deref(),
            Some("always" | "unless-stopped")
        );
        service.is_job() || (is_waited_for && !always_restarts)
    }

    /// Whether an exit with code 0 is a failure too. `was_up` tells whether its previous version was running.
    pub fn must_keep_running(&self, service: &Service, was_up: bool) -> bool {
        let serves = !service.ports.is_empty()
            || service.route.is_some()
            || service
                .healthcheck
                .as_ref()
                .is_some_and(|check| !check.disable);
        (serves || was_up)
            && !self.runs_to_completion(service)
            && service.restart.as_deref() != Some("no")
            && !service.can_idle()
    }

    /// Validates `names` and returns them without their dependencies. Returns all enabled services if `names`
    /// is empty.
    pub fn select(&self, names: &[String]) -> Result<BTreeSet<String>> {
        if names.is_empty() {
            return Ok(self.services.keys().cloned().collect());
        }
        names
            .iter()
            .map(|name| match self.service(name) {
                Some(_) => Ok(name.clone()),
                None => Err(self.no_such_service(name)),
            })
            .collect()
    }

    /// Returns `names` and their transitive dependencies.
    pub fn with_dependencies(&self, names: &BTreeSet<String>) -> BTreeSet<String> {
        let mut selected = names.clone();
        let mut queue: Vec<String> = names.iter().cloned().collect();
        while let Some(name) = queue.pop() {
            let Some(service) = self.service(&name) else {
                continue;
            };
            for (other, dependency) in &service.depends_on {
                let is_included = self.services.contains_key(other)
                    || (dependency.required && self.disabled.contains_key(other));
                if is_included && selected.insert(other.clone()) {
                    queue.push(other.clone());
                }
            }
        }
        selected
    }

    /// Returns the error for an unknown service name, with a spelling suggestion.
    pub fn no_such_service(&self, name: &str) -> Error {
        let known = self.services.keys().chain(self.disabled.keys());
        let hint = match spelling::nearest(name, known.map(String::as_str)) {
            Some(suggestion) => format!(": did you mean `{suggestion}`?"),
            None => String::new(),
        };
        Error::not_found(format!("no such service: {name}{hint}"))
    }
}

/// The value of `DOCKER_DEFAULT_PLATFORM`, unless it is empty.
pub(crate) fn default_platform(variables: &BTreeMap<String, String>) -> Option<&str> {
    let platform = variables.get("DOCKER_DEFAULT_PLATFORM")?;
    (!platform.is_empty()).then_some(platform.as_str())
}
