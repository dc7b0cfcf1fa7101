//! Finds the files with orc's own keys, which builds and `watch` leave out.
//!
//! They are the `password_file` of backups, and the files of the secrets that routes name as a TLS key or a password
//! list. A context also holds the keys of the environments and override files that were not selected, so the other
//! Compose files are searched too. Those need not load: the search never fails, decrypts or fetches.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::fs;
use orc_host::image::build::{BuildSpec, ContextSource};

use crate::load::context::LoadContext;
use crate::load::dotenv::{self, Grammar};
use crate::load::extensions::ENVIRONMENTS;
use crate::load::files::{self, COMPOSE_FILES, Files, LocalFiles, PathKind, resolve_symlinks};
use crate::load::interpolate::Interpolation;
use crate::model::Project;
use crate::model::protection::BACKUP;
use crate::spec::PathResolver;
use crate::yaml;
use crate::yaml::node::{Map, Node};
use crate::yaml::source::Source;

/// The keys of a route whose `secret` is confidential. A CA's certificate is not.
const ROUTE_SECRETS: [&str; 2] = ["tls", "basic_auth"];
/// As in the loader.
const MAX_FILES: usize = 1_000;

type Variables = BTreeMap<String, String>;

/// Where to look for key files. Creating it reads nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KeyFiles {
    /// Those of the loaded project.
    known: Vec<PathBuf>,
    compose_files: Vec<PathBuf>,
    directory: PathBuf,
    variables: Variables,
}

impl std::fmt::Debug for KeyFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KeyFiles({})", self.directory.display())
    }
}

impl KeyFiles {
    pub fn of(project: &Project) -> Self {
        let paths = key_paths(&[(&project.tree, &project.working_dir)]);
        let resolve = |(path, _): &(String, _)| project.resolve_path(path.as_ref());
        Self {
            known: paths.iter().map(resolve).collect(),
            compose_files: project.files.clone(),
            directory: project.working_dir.clone(),
            variables: project.environment.clone(),
        }
    }

    /// For a command that loads no project.
    pub fn in_directory(directory: &Path, variables: Variables) -> Self {
        Self {
            directory: directory.to_owned(),
            variables,
            ..Self::default()
        }
    }

    /// The key files that the local contexts of a build may have, without symbolic links.
    pub fn find(&self, spec: &BuildSpec) -> Vec<PathBuf> {
        let contexts = std::iter::once(&spec.context).chain(spec.contexts.values());
        self.find_near(contexts.filter_map(|context| match context {
            ContextSource::Directory { path, .. } => Some(path.as_path()),
            _ => None,
        }))
    }

    /// The project's key files, and those of the Compose files that `directories` have or belong to.
    pub fn find_near<'a>(&'a self, directories: impl Iterator<Item = &'a Path>) -> Vec<PathBuf> {
        let mut search = Search::new(&self.variables);
        for file in self.compose_files.iter().filter(|file| file.is_absolute()) {
            search.add_file(file, &self.directory);
        }
        let mut places = BTreeSet::new();
        let directories = directories.chain([self.directory.as_path()]);
        for directory in directories.filter(|directory| directory.is_absolute()) {
            let is_project = |parent: &&Path| {
                let mut names = COMPOSE_FILES.iter();
                names.any(|name| LocalFiles.stat(&parent.join(name)) == PathKind::File)
            };
            places.insert(directory);
            places.extend(directory.ancestors().find(is_project));
        }
        for place in places {
            search.add_directory(place);
        }
        let all = self.known.iter().cloned().chain(search.keys());
        let real = all.map(|path| resolve_symlinks(&LocalFiles, &path));
        // An unset variable can leave the name of a directory.
        let real = real.filter(|path| LocalFiles.stat(path) != PathKind::Directory);
        BTreeSet::from_iter(real).into_iter().collect()
    }
}

/// The Compose files and env files that have been found.
struct Search<'a> {
    variables: &'a Variables,
    /// Each with the base of its paths.
    documents: Vec<(Node, PathBuf)>,
    seen: BTreeSet<(PathBuf, PathBuf)>,
    /// The project name and the env files of each way to load them.
    settings: BTreeSet<(Option<String>, Vec<PathBuf>)>,
}

impl<'a> Search<'a> {
    fn new(variables: &'a Variables) -> Self {
        Self {
            variables,
            documents: Vec::new(),
            seen: BTreeSet::new(),
            settings: BTreeSet::new(),
        }
    }

    /// Any YAML file can be given to `-f`, and any env file to `--env-file`.
    fn add_directory(&mut self, directory: &Path) {
        for path in fs::list(directory).unwrap_or_default() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let extension = name.rsplit('.').next().unwrap_or_default();
            if matches!(extension, "yaml" | "yml") {
                self.add_file(&path, directory);
            } else if extension == "env" || name.starts_with(".env.") {
                self.settings.insert((None, vec![path]));
            }
        }
    }

    fn add_file(&mut self, path: &Path, base: &Path) {
        if self.seen.len() == MAX_FILES || !self.seen.insert((path.to_owned(), base.to_owned())) {
            return;
        }
        // Most YAML files are something else, and a lock file is large.
        let words = ["x-orc-", "secrets", "include"];
        let text = read(path).filter(|text| words.iter().any(|word| text.contains(word)));
        let source = Arc::new(Source::new("", text.unwrap_or_default()));
        let directory = path.parent().unwrap_or(base);
        for document in yaml::parse(&source, &mut LoadContext::default()).unwrap_or_default() {
            for environment in members(document.get(ENVIRONMENTS)) {
                self.add_file_set(environment.get("files"), directory);
                let name = environment.get("project_name").and_then(Node::scalar);
                let mut env_files = self.paths(environment.get("env_files"), directory);
                env_files.extend(env_files.is_empty().then(|| base.join(".env")));
                self.settings.insert((name, env_files));
            }
            for item in items(document.get("include")) {
                self.add_file_set(item.get("path").or(Some(item)), base);
            }
            self.documents.push((document, base.to_owned()));
        }
    }

    /// Adds files that are loaded together, and so resolve their paths against the first.
    fn add_file_set(&mut self, names: Option<&Node>, directory: &Path) {
        let paths = self.paths(names, directory);
        let base = paths.first().and_then(|first| first.parent());
        for path in &paths {
            self.add_file(path, base.unwrap_or(directory));
        }
    }

    fn paths(&self, names: Option<&Node>, base: &Path) -> Vec<PathBuf> {
        let names = items(names).iter().filter_map(Node::scalar);
        names
            .filter_map(|name| resolve(&name, base, self.variables))
            .collect()
    }

    /// What each key's path can be, with any of the settings.
    fn keys(&self) -> Vec<PathBuf> {
        let documents = Vec::from_iter(self.documents.iter().map(|(node, base)| (node, base)));
        let paths = key_paths(&documents);
        let mut sets = vec![self.variables.clone()];
        if paths.iter().any(|(path, _)| path.contains('$')) {
            sets.push(Variables::new());
            let settings = self.settings.iter();
            sets.extend(settings.map(|(name, files)| self.variables_with(name.as_ref(), files)));
        }
        let mut keys = Vec::new();
        for variables in &sets {
            let resolve = |(path, base): &(String, &PathBuf)| resolve(path, base, variables);
            keys.extend(paths.iter().filter_map(resolve));
        }
        keys
    }

    fn variables_with(&self, project_name: Option<&String>, env_files: &[PathBuf]) -> Variables {
        let mut variables = self.variables.clone();
        for text in env_files.iter().filter_map(|path| read(path)) {
            let (source, mut budget) = (Source::new("", text), Default::default());
            let found = dotenv::parse(&source, Grammar::Compose, &variables, &mut budget);
            variables.extend(found.unwrap_or_default());
        }
        variables.extend(project_name.map(|name| ("COMPOSE_PROJECT_NAME".into(), name.clone())));
        variables
    }
}

/// The paths of the keys as they are written, with their bases. One document may name the secret of another.
fn key_paths<'a>(documents: &[(&Node, &'a PathBuf)]) -> Vec<(String, &'a PathBuf)> {
    let services = documents
        .iter()
        .flat_map(|(document, _)| members(document.get("services")));
    let routes = services.flat_map(|service| items(service.get("x-orc-route")));
    let secrets: BTreeSet<String> = routes
        .flat_map(|route| ROUTE_SECRETS.map(|key| route.at(&[key, "secret"])))
        .filter_map(|name| name?.scalar())
        .collect();
    let mut paths = Vec::new();
    for (document, base) in documents {
        let files = secrets
            .iter()
            .map(|name| document.at(&["secrets", name, "file"]));
        let all = files.chain([document.at(&[BACKUP, "password_file"])]);
        paths.extend(all.filter_map(|node| Some((node?.scalar()?, *base))));
    }
    paths
}

fn resolve(path: &str, base: &Path, variables: &Variables) -> Option<PathBuf> {
    let resolver = PathResolver {
        base: Some(base),
        home: variables.get("HOME").map(String::as_str),
        relative_binds: Default::default(),
    };
    let path = Interpolation::new(variables).interpolate(path).ok()?;
    Some(resolver.resolve(&path).into())
}

fn read(path: &Path) -> Option<String> {
    files::decode(path, &LocalFiles.read_regular(path)?).ok()
}

fn members(node: Option<&Node>) -> impl Iterator<Item = &Node> {
    let entries = node.and_then(Node::map).into_iter().flat_map(Map::iter);
    entries.map(|(_, entry)| &entry.node)
}

/// The items of a list, or a single value.
fn items(node: Option<&Node>) -> &[Node] {
    node.map_or(&[], |node| {
        node.list().unwrap_or(std::slice::from_ref(node))
    })
}
