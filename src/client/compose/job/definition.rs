//! A loaded project on its way to the daemon, which rebuilds the model without files or variables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::{Result, os};
use orc_host::backup::Repository;
use orc_host::container::Content;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::document::{items_mut, members_mut};
use crate::load::effective::effective;
use crate::load::normalize::normalize;
use crate::load::typed;
use crate::model::environment::Environment;
use crate::model::paths::Encoded;
use crate::model::resources::FileSource;
use crate::model::service::Service;
use crate::model::{Finding, Project, default_platform};
use crate::output::render;
use crate::provider::invocation::ProgramStatus;
use crate::record::FileRevision;
use crate::state::config_hash;
use crate::yaml::node::{Entry, Map, Node, Span, Value};
use crate::yaml::source::Source;

/// The variables that planning reads, besides those that the file names.
const SETTINGS: [&str; 4] = [
    "COMPOSE_IGNORE_ORPHANS",
    "DOCKER_DEFAULT_PLATFORM",
    "HOME",
    "SSH_AUTH_SOCK",
];

/// Its paths are in the daemon's notation. It holds secrets, so it has no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Definition {
    pub name: String,
    /// The canonical Compose file. Null for a project that has only a name.
    file: Json,
    /// For messages: the names and texts of the user's files, and three numbers for each key and value: its file
    /// counted from 1, its line and its column.
    sources: Vec<(String, String)>,
    positions: String,
    working_dir: PathBuf,
    files: Vec<PathBuf>,
    relative_binds: BTreeSet<PathBuf>,
    services: BTreeMap<String, ServiceInputs>,
    secrets: BTreeMap<String, SourceInputs>,
    configs: BTreeMap<String, SourceInputs>,
    variables: BTreeMap<String, String>,
    findings: Vec<Finding>,
    selected: Option<Environment>,
    sibling_names: Vec<String>,
    has_environments: bool,
    has_default_platform: bool,
    is_cached: bool,
    as_docker: bool,
    pub commit: Option<String>,
    pub local: Local,
}

/// What the client has read or run for a project, beyond loading it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Local {
    /// The digests of mounted configuration and code, by path. Data and secrets are left out.
    pub digests: BTreeMap<PathBuf, FileRevision>,
    pub programs: BTreeMap<String, ProgramStatus>,
    /// That of `x-orc-backup`, with its password and credentials.
    pub repository: Option<Result<Repository>>,
}

/// What a service has from other files, or from the command.
#[derive(Clone, Serialize, Deserialize)]
struct ServiceInputs {
    is_enabled: bool,
    image: Option<String>,
    pull_policy: Option<String>,
    has_build: bool,
    has_provider: bool,
    /// Over the client's own paths, which differ on Windows.
    hash: String,
    inputs_digest: String,
    legacy_names: bool,
    label_files: Vec<String>,
    seccomp_profile: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct SourceInputs {
    content: Option<String>,
    decrypted: Option<Result<Encoded, String>>,
}

impl Definition {
    pub fn new(project: &Project, local: Local) -> Self {
        let enabled = project.services.values().map(|service| (service, true));
        let all = enabled.chain(project.disabled.values().map(|service| (service, false)));
        let services = all.map(|(service, is_enabled)| {
            let inputs = ServiceInputs {
                is_enabled,
                image: service.image.clone(),
                pull_policy: service.pull_policy.clone(),
                has_build: service.build.is_some(),
                has_provider: service.provider.is_some(),
                hash: service.hash.clone(),
                inputs_digest: service.inputs_digest.clone(),
                legacy_names: service.legacy_names,
                label_files: service.label_files.clone(),
                seccomp_profile: service.seccomp_profile.clone(),
            };
            (service.name.clone(), inputs)
        });
        let sources = |all: &BTreeMap<String, FileSource>| {
            BTreeMap::from_iter(all.iter().map(|(key, source)| {
                let decrypted = source
                    .decrypted
                    .clone()
                    .map(|result| result.map(|plain| Encoded::new(&plain.0)));
                (
                    key.clone(),
                    SourceInputs {
                        content: source.content.clone(),
                        decrypted,
                    },
                )
            }))
        };
        let mut this = Self {
            name: project.name.clone(),
            file: with_daemon_paths(render::json(&project.tree)),
            sources: Vec::new(),
            positions: String::new(),
            working_dir: os::daemon_path(&project.working_dir),
            files: project.files.iter().map(os::daemon_path).collect(),
            relative_binds: project.relative_binds.iter().map(os::daemon_path).collect(),
            services: services.collect(),
            secrets: sources(&project.secrets),
            configs: sources(&project.configs),
            variables: named_variables(project),
            findings: project.findings.clone(),
            selected: project.selected.clone(),
            sibling_names: project.sibling_names.clone(),
            has_environments: project.has_environments,
            has_default_platform: project.has_default_platform,
            is_cached: project.remote.is_cached,
            as_docker: project.as_docker,
            commit: project.commit.clone(),
            local,
        };
        this.add_positions(&project.tree);
        this
    }

    fn add_positions(&mut self, node: &Node) {
        self.add_position(&node.span);
        for item in node.list().into_iter().flatten() {
            self.add_positions(item);
        }
        for (_, entry) in node.map().into_iter().flat_map(Map::iter) {
            self.add_position(&entry.key);
            self.add_positions(&entry.node);
        }
    }

    fn add_position(&mut self, span: &Span) {
        let index = span.file.as_ref().map(|file| {
            let known = self
                .sources
                .iter()
                .position(|(name, _)| name == file.name());
            known.unwrap_or_else(|| {
                self.sources.push((file.name().into(), file.text().into()));
                self.sources.len() - 1
            })
        });
        let _ = write!(
            self.positions,
            "{} {} {} ",
            index.map_or(0, |index| index + 1),
            span.line,
            span.column
        );
    }

    /// Does no I/O.
    pub fn load(&self) -> Result<Project> {
        let sources = self.sources.iter();
        let sources = Vec::from_iter(sources.map(|(name, text)| Arc::new(Source::new(name, text))));
        let numbers = self
            .positions
            .split_terminator(' ')
            .map(|number| number.parse().unwrap_or(0));
        let numbers: Vec<u32> = numbers.collect();
        let mut spans = numbers
            .as_chunks()
            .0
            .iter()
            .map(|&[file, line, column]| Span {
                file: (file as usize)
                    .checked_sub(1)
                    .and_then(|index| sources.get(index))
                    .cloned(),
                line,
                column,
            });
        let written = node(&self.file, &mut spans);
        let platform = default_platform(&self.variables).filter(|_| self.has_default_platform);
        let mut tree = effective(&written, platform);
        normalize(&mut tree, &self.name, &self.variables);
        let disabled = self
            .services
            .iter()
            .filter(|(_, inputs)| !inputs.is_enabled);
        let mut project = typed::project(
            &tree,
            &disabled.map(|(name, _)| name.clone()).collect(),
            false,
        )?;
        for services in [&mut project.services, &mut project.disabled] {
            services.retain(|name, service| {
                let found = self.services.get(name).zip(written.at(&["services", name]));
                found
                    .map(|(inputs, node)| inputs.complete(service, node, platform))
                    .is_some()
            });
        }
        for (sources, all) in [
            (&mut project.secrets, &self.secrets),
            (&mut project.configs, &self.configs),
        ] {
            for (key, source) in sources {
                if let Some(inputs) = all.get(key).cloned() {
                    source.content = inputs.content;
                    source.decrypted = inputs.decrypted.map(|result| {
                        result?
                            .bytes()
                            .map(Content)
                            .map_err(|error| error.to_string())
                    });
                }
            }
        }
        project.remote.is_cached = self.is_cached;
        Ok(Project {
            name: self.name.clone(),
            working_dir: self.working_dir.clone(),
            files: self.files.clone(),
            relative_binds: self.relative_binds.clone(),
            findings: self.findings.clone(),
            has_environments: self.has_environments,
            sibling_names: self.sibling_names.clone(),
            commit: self.commit.clone(),
            environment: self.variables.clone(),
            as_docker: self.as_docker,
            selected: self.selected.clone(),
            has_default_platform: self.has_default_platform,
            tree: written,
            interpolated: true,
            ..project
        })
    }
}

impl ServiceInputs {
    fn complete(&self, service: &mut Service, written: &Node, platform: Option<&str>) {
        service.legacy_names = self.legacy_names;
        service.label_files.clone_from(&self.label_files);
        config_hash::assign(service, written, platform);
        service.hash.clone_from(&self.hash);
        service.inputs_digest.clone_from(&self.inputs_digest);
        service.seccomp_profile.clone_from(&self.seccomp_profile);
        service.image.clone_from(&self.image);
        service.pull_policy.clone_from(&self.pull_policy);
        service.build.take_if(|_| !self.has_build);
        service.provider.take_if(|_| !self.has_provider);
    }
}

/// The shell's other variables stay on the client.
fn named_variables(project: &Project) -> BTreeMap<String, String> {
    let sources = project.secrets.values().chain(project.configs.values());
    let mut names = BTreeSet::from_iter(sources.filter_map(|source| source.environment.as_deref()));
    for service in project.services.values().chain(project.disabled.values()) {
        names.extend(crate::record::secrets::hook_variables(service));
    }
    let found = names.into_iter().chain(SETTINGS);
    found
        .filter_map(|name| Some((name.to_owned(), project.environment.get(name)?.clone())))
        .collect()
}

fn with_daemon_paths(mut file: Json) -> Json {
    let convert = |value: Option<&mut Json>| {
        if let Some(Json::String(path)) = value {
            *path = os::to_slash(os::daemon_path(&*path));
        }
    };
    for (_, service) in members_mut(&mut file, "/services") {
        let binds = items_mut(service, "/volumes").filter(|mount| mount["type"] == "bind");
        binds.for_each(|mount| convert(mount.get_mut("source")));
    }
    for section in ["/secrets", "/configs"] {
        members_mut(&mut file, section).for_each(|(_, source)| convert(source.get_mut("file")));
    }
    file
}

/// The inverse of [`render::json`] and [`Definition::add_positions`].
fn node(json: &Json, spans: &mut impl Iterator<Item = Span>) -> Node {
    let span = spans.next().unwrap_or_default();
    let value = match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => number.as_i128().map_or_else(
            || Value::Float(number.as_f64().unwrap_or_default()),
            Value::Int,
        ),
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(items) => Value::List(items.iter().map(|item| node(item, spans)).collect()),
        Json::Object(members) => {
            let mut map = Map::default();
            for (name, member) in members {
                let key = spans.next().unwrap_or_default();
                map.put(
                    name,
                    Entry {
                        key,
                        node: node(member, spans),
                    },
                );
            }
            Value::Map(map)
        }
    };
    Node::new(value, &span)
}
