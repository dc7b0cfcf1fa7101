//! The values that a revision needs and that its text lacks: secrets, configs, and the variables of hooks. Does no I/O.
//!
//! They are stored beside the record. That has only random IDs, so reading it gives no way to test a guess.

use crate::provider::variables;
use crate::record::Running;
use crate::state::labels;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::Result;
use orc_host::container::{Content, MAX_GIVEN_FILE};
use orc_host::ingress::settings::{RouteSettings, SecretUse};
use orc_host::volume::project_files::PathKind;
use serde::{Deserialize, Serialize};

use crate::model::Project;
use crate::model::paths::{Encoded, Stat};
use crate::model::resources::FileSource;
use crate::model::service::{FileReference, Service};
use crate::record::Record;

/// Only this many good revisions keep their values.
const KEPT_REVISIONS: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// As it was in the file or variable.
    pub content: Encoded,
    /// Set if `content` is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plaintext: Option<Encoded>,
    pub mode: u32,
    pub owner: (u32, u32),
}

/// The values that a service uses, as `secrets.KEY`, `configs.KEY` and `variables.NAME`.
pub fn names(service: &Service) -> BTreeSet<String> {
    let secrets = service
        .secrets
        .iter()
        .map(|reference| format!("secrets.{}", reference.source));
    let configs = service
        .configs
        .iter()
        .map(|reference| format!("configs.{}", reference.source));
    let variables = hook_variables(service).map(|name| format!("variables.{name}"));
    secrets
        .chain(configs)
        .chain(variables)
        .chain(of_routes(service).into_keys())
        .collect()
}

/// Those that a service's hooks take from the user's shell.
pub(crate) fn hook_variables(service: &Service) -> impl Iterator<Item = &str> {
    let hooks = service
        .post_start
        .iter()
        .chain(&service.pre_stop)
        .map(|hook| &hook.environment);
    let all = hooks
        .chain(service.pre_start.iter().map(|hook| &hook.environment))
        .flatten();
    all.filter(|(_, value)| value.is_none())
        .map(|(name, _)| name.as_str())
}

/// The secrets of a service's routes, each with whether it decides who has access.
pub fn of_routes(service: &Service) -> BTreeMap<String, bool> {
    let routes = service
        .route
        .as_ref()
        .and_then(|value| RouteSettings::parse_all(value).ok());
    let all = routes.iter().flatten().flat_map(RouteSettings::secrets);
    all.map(|(key, name, purpose)| {
        (
            format!("secrets.{name}"),
            purpose == SecretUse::Passwords || key == "client_certificate",
        )
    })
    .collect()
}

fn source<'p>(project: &'p Project, name: &str) -> Option<&'p FileSource> {
    match name.split_once('.')? {
        ("secrets", key) => project.secrets.get(key),
        ("configs", key) => project.configs.get(key),
        _ => None,
    }
}

fn section<'p>(project: &'p mut Project, name: &str) -> &'p mut BTreeMap<String, FileSource> {
    if name.starts_with("secrets.") {
        &mut project.secrets
    } else {
        &mut project.configs
    }
}

fn references<'s>(
    service: &'s mut Service,
    name: &'s str,
) -> impl Iterator<Item = &'s mut FileReference> {
    let all = if name.starts_with("secrets.") {
        &mut service.secrets
    } else {
        &mut service.configs
    };
    all.iter_mut()
        .filter(move |reference| reference.source == key(name))
}

fn key(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, key)| key)
}

/// Whether the project has it from a file or a variable.
pub fn is_input(project: &Project, name: &str) -> bool {
    source(project, name).is_some_and(|source| {
        !source.external && (source.file.is_some() || source.environment.is_some())
    })
}

/// The file that the project names for it.
pub fn file<'p>(project: &'p Project, name: &str) -> Option<&'p Path> {
    source(project, name)?.file.as_deref()
}

/// Sets the owner and mode of a reference that has none of its own.
pub fn default_attributes(reference: &mut FileReference, (uid, gid, mode): (u32, u32, u32)) {
    if reference.uid.is_none() && reference.gid.is_none() && reference.mode.is_none() {
        (reference.uid, reference.gid, reference.mode) = (
            Some(uid.to_string()),
            Some(gid.to_string()),
            Some(format!("{mode:o}")),
        );
    }
}

impl Value {
    /// `None` for what is external, part of the Compose file, unreadable, or no small file.
    pub fn read(project: &Project, name: &str) -> Option<Self> {
        let of_variable = |variable: &str| {
            let content = Encoded::new(project.environment.get(variable)?.as_bytes());
            Some(Self {
                content,
                plaintext: None,
                mode: 0o444,
                owner: (0, 0),
            })
        };
        if let Some(variable) = name.strip_prefix("variables.") {
            return of_variable(variable);
        }
        let source = source(project, name).filter(|source| !source.external)?;
        let Some(path) = &source.file else {
            return of_variable(source.environment.as_ref()?);
        };
        let stat = project.paths.small_file(path, MAX_GIVEN_FILE)?;
        let content = project.paths.read(path).ok()?;
        let plaintext = source.plaintext().ok()?.filter(|plain| *plain != content);
        Some(Self {
            content: Encoded::new(&content),
            plaintext: plaintext.map(|plain| Encoded::new(&plain)),
            mode: stat.mode & 0o777,
            owner: stat.owner,
        })
    }

    /// What a container gets.
    pub fn bytes(&self) -> Result<Vec<u8>> {
        self.plaintext.as_ref().unwrap_or(&self.content).bytes()
    }

    /// Gives `project` this value, as if its client had read it. With `in_memory`, no container mounts its file.
    pub fn supply(&self, project: &mut Project, name: &str, in_memory: bool) -> Result<()> {
        let (bytes, content) = (self.bytes()?, self.content.bytes()?);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some(source) = source(project, name).cloned() else {
            project.environment.extend(
                name.strip_prefix("variables.")
                    .map(|variable| (variable.to_owned(), text)),
            );
            return Ok(());
        };
        // The revision itself has a small config that was sent.
        if source.file_content.is_some() {
            return Ok(());
        }
        let Some(path) = &source.file else {
            project
                .environment
                .extend(source.environment.map(|variable| (variable, text)));
            return Ok(());
        };
        let stat = Stat {
            kind: Ok(PathKind::File),
            real_path: Some(project.paths.real_path(path)),
            bytes: content.len() as u64,
            mode: self.mode,
            owner: self.owner,
            has_visible_files: true,
            ..Stat::default()
        };
        project.paths.insert_file(path, stat, self.content.clone());
        let decrypted = (in_memory || self.plaintext.is_some()).then_some(Ok(Content(bytes)));
        section(project, name).insert(
            key(name).to_owned(),
            FileSource {
                decrypted,
                ..source
            },
        );
        if in_memory && self.plaintext.is_none() {
            let all = project
                .services
                .values_mut()
                .flat_map(|service| references(service, name));
            all.for_each(|reference| {
                default_attributes(reference, (self.owner.0, self.owner.1, self.mode));
            });
        }
        Ok(())
    }

    /// Like [`Self::supply`], for one service, when another has a different value under the same name.
    pub fn supply_to(&self, project: &mut Project, service: &str, name: &str) -> Result<()> {
        let (Some(source), own) = (
            source(project, name).cloned(),
            format!("{}-{service}", key(name)),
        ) else {
            return Ok(());
        };
        for reference in project
            .services
            .get_mut(service)
            .into_iter()
            .flat_map(|service| references(service, name))
        {
            if source.file.is_some() && self.plaintext.is_none() {
                default_attributes(reference, (self.owner.0, self.owner.1, self.mode));
            }
            reference
                .target
                .get_or_insert_with(|| reference.source.clone());
            reference.source.clone_from(&own);
        }
        let decrypted = Some(Ok(Content(self.bytes()?)));
        section(project, name).insert(
            own,
            FileSource {
                decrypted,
                name: None,
                ..source
            },
        );
        Ok(())
    }
}

impl Record {
    /// The IDs of the values of `name`, newest first.
    pub fn secret_versions(&self, name: &str) -> Vec<&String> {
        let mut seen = BTreeSet::new();
        let services = self
            .revisions
            .iter()
            .rev()
            .flat_map(|revision| revision.services.values());
        services
            .filter_map(|service| service.secrets.get(name))
            .filter(|id| seen.insert(*id))
            .collect()
    }

    /// The IDs of the values that are kept.
    pub fn needed_secrets(&self) -> BTreeSet<String> {
        let revisions = self.good().take(KEPT_REVISIONS).chain(self.retained());
        let services = revisions.flat_map(|revision| revision.services.values());
        services
            .flat_map(|service| service.secrets.values().cloned())
            .collect()
    }

    pub(super) fn expire_secrets(&mut self) {
        let needed = self.needed_secrets();
        self.retain_secrets(|id| needed.contains(id));
    }

    /// The next write of the record deletes the others.
    pub fn retain_secrets(&mut self, keep: impl Fn(&String) -> bool) {
        for service in self
            .revisions
            .iter_mut()
            .flat_map(|revision| revision.services.values_mut())
        {
            service.secrets.retain(|_, id| keep(id));
        }
    }
}

/// The files of secrets and configs that containers read from their host, by name. Their values change without a release.
pub fn live_files<'p>(project: &'p Project, running: &Running) -> BTreeMap<String, &'p Path> {
    let mut all = BTreeMap::new();
    for (service, found) in running
        .services
        .iter()
        .filter_map(|(name, found)| Some((project.service(name)?, &found.container)))
    {
        // One with an owner or a mode is copied at each start. The digest then has its path, and not its content.
        let is_copied =
            found.labels.get(labels::INPUTS) == Some(&variables::inputs_digest(project, service));
        let is_read = |path: &&Path| {
            is_copied
                || found
                    .mounts
                    .iter()
                    .any(|mount| Path::new(&mount.source) == *path)
        };
        all.extend(
            names(service)
                .into_iter()
                .filter_map(|name| Some((name.clone(), file(project, &name).filter(is_read)?))),
        );
    }
    all
}
