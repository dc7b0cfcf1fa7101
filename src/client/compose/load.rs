//! The loader: turns Compose files into a [`Project`].
//!
//! It discovers the files and variables, then parses, interpolates, merges, normalizes and validates. Errors
//! are collected and reported together.

pub(crate) mod assemble;
pub(crate) mod budget;
pub(crate) mod canonical;
pub mod consulted;
pub(crate) mod context;
pub(crate) mod decryption;
pub(crate) mod diagnostics;
pub(crate) mod discover;
pub(crate) mod dotenv;
pub(crate) mod effective;
pub(crate) mod environment;
pub mod environments;
pub(crate) mod extends;
pub(crate) mod extension_keys;
pub(crate) mod extensions;
pub mod files;
pub(crate) mod interpolate;
pub(crate) mod logins;
pub(crate) mod merge;
pub(crate) mod normalize;
pub(crate) mod reader;
pub mod remote;
pub(crate) mod remote_access;
pub(crate) mod remote_sources;
pub mod seccomp;
mod select;
pub mod sops;
pub(crate) mod support;
pub(crate) mod typed;
pub(crate) mod validate;
pub(crate) mod values;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Error, Result};

use crate::load::assemble::{FileSet, assemble};
pub use crate::load::discover::normalize_name;
use crate::load::discover::{DiscoveryOptions, ProjectLocation};
use crate::load::effective::effective;
use crate::load::environments::{Definitions, Selected};
use crate::load::files::{Files, LocalFiles};

pub use crate::load::interpolate::UNSET_VARIABLE;
use crate::load::normalize::normalize;
use crate::load::reader::Reader;
use crate::load::remote::RemoteFetcher;
use crate::load::select::{Selection, select};
use crate::lower;
use crate::model::{Finding, Project, RemoteInfo, Severity, Subject, default_platform};
use crate::state::config_hash;
use crate::worktree::Lookup;
use crate::worktree::rewrite::rewrite;
use crate::yaml::node::{FieldPath, Map, Node, Span};

/// Command-line options and process state that determine how a project is loaded.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// `-f`, in order; `-` is standard input. If empty, `COMPOSE_FILE` is used, or else the working directory
    /// and its parents are searched.
    pub files: Vec<PathBuf>,
    /// The member of a context group. Its [override](files::member_override) of the first file is loaded last.
    pub member: Option<String>,
    /// `--project-directory`; the directory of the first file when absent.
    pub project_directory: Option<PathBuf>,
    /// `-p`.
    pub project_name: Option<String>,
    /// `--env-name`: an entry of `x-orc-environments` in the files that are found without it.
    pub env_name: Option<String>,
    /// For commands that need no values: a file that cannot be decrypted fails only when it is used. See
    /// [`Project::undecrypted`].
    pub allow_encrypted: bool,
    /// An encrypted `.env` counts as empty, because the file was interpolated before.
    pub skip_encrypted_variables: bool,
    /// The [`RemoteInfo::sources`] that may use the user's SOPS keys. Without it, their encrypted files fail the load
    /// with `Denied`; `allow_encrypted` then yields the requests to confirm.
    pub sops_consent: Vec<String>,
    /// `--profile`; `COMPOSE_PROFILES` when empty.
    pub active_profiles: Vec<String>,
    /// `--env-file`. If empty, `COMPOSE_ENV_FILES` is used, or else `.env`.
    pub env_files: Vec<PathBuf>,
    /// The process's environment.
    pub environment: BTreeMap<String, String>,
    /// The process's working directory.
    pub working_dir: PathBuf,
    /// The content of standard input, for `-f -`.
    pub stdin: Option<String>,
    /// What messages call that content, if it comes from somewhere else.
    pub stdin_name: Option<String>,
    /// Services named on the command line. They are enabled regardless of their profiles, and missing
    /// `env_file`s are errors only for them and their dependencies. Empty means all services.
    pub services: Vec<String>,
    /// Do not interpolate variables.
    pub no_interpolate: bool,
    /// Do not fill in defaults.
    pub no_normalize: bool,
    /// Do not check references between services, networks and volumes.
    pub no_consistency: bool,
    /// Report an invalid name, address or policy only when a plan needs it, as Compose does.
    pub defer_checks: bool,
    /// Read the files as `docker stack` does: `version` is not obsolete, and operators in a command string are
    /// ordinary arguments.
    pub stack_syntax: bool,
    /// Do not resolve relative paths.
    pub no_path_resolution: bool,
    /// Do not merge `env_file` into `environment`.
    pub no_env_resolution: bool,
    /// Entries of `environment` without a value stay unset, because the file was resolved before.
    pub keep_unset: bool,
    /// The file is that of a revision or a backup, where nobody can correct an `x-orc-*` key that has no effect.
    pub was_deployed: bool,
    /// Fetches remote Compose files. If `None`, they are rejected.
    pub remotes: Option<Arc<dyn RemoteFetcher>>,
    /// Records the files that [`load`] uses.
    pub consulted: Option<Arc<consulted::Consulted>>,
    /// `--compatibility`: use `_` as the separator in container and image names, like docker-compose v1.
    pub compatibility: bool,
    /// Finds the copy that a linked Git worktree runs. If `None`, the project is loaded as it is written.
    pub worktree: Option<Lookup>,
}

/// A loaded project and the warnings about its files.
#[derive(Debug, Clone)]
pub struct Loaded {
    pub project: Project,
    pub warnings: Vec<String>,
}

/// Loads and validates a project. The returned error lists every problem found, each with its location
/// (`compose.yaml:12:7: services.web: …`) and source line.
pub fn load(options: &LoadOptions) -> Result<Loaded> {
    match &options.consulted {
        Some(files) => load_from(options, &**files),
        None => load_from(options, &LocalFiles),
    }
}

/// Like [`load`], but reads through `files`.
pub fn load_from(options: &LoadOptions, files: &dyn Files) -> Result<Loaded> {
    let mut reader = new_reader(options, files);
    let project = load_project(options, &mut reader);
    if reader.decryption.lacks_consent && !options.allow_encrypted {
        return Err(decryption::no_consent());
    }
    let Reader {
        context, warnings, ..
    } = reader;
    let mut project = project.map_err(|error| context.diagnostics.into_error_with(error))?;
    lower::set_input_digests(&mut project);
    Ok(Loaded {
        project,
        warnings: warnings.into_iter().collect(),
    })
}

/// Runs all stages. Each stage collects its errors, and the next one runs only if there are none.
fn load_project(options: &LoadOptions, reader: &mut Reader<'_>) -> Result<Project> {
    let location = discover::find(&discovery_options(options), reader)?;
    let mut documents = parse_files(reader, &location.files)?;
    let mut has_environments = location.environment.is_some();
    let mut definitions = Definitions::default();
    for (file, documents) in location.files.iter().zip(&mut documents) {
        has_environments |= definitions.take(file, documents, !options.was_deployed)?;
    }
    let names = documents.iter().flatten();
    let names = names.filter_map(|document| document.get("name")?.scalar());
    let directory = location.directory.file_name().unwrap_or_default();
    let sibling_names = definitions
        .project_names()
        .chain(names)
        .chain([directory.to_string_lossy().to_lowercase()])
        .filter(|_| has_environments)
        .collect();
    // The name does not matter for asking.
    if !reader.decryption.lacks_consent {
        discover::check_name_is_known(
            options.project_name.as_deref(),
            &location,
            &documents,
            reader,
        )?;
    }
    let (name, mut worktree) = discover::project_name(
        options.project_name.as_deref(),
        &location,
        &documents,
        options.worktree.as_ref(),
        reader.files,
    )?;
    if reader.decryption.failure.is_some() {
        return Ok(without_services(name, location, reader));
    }
    let mut variables = location.variables.clone();
    variables.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());

    let file_set = FileSet {
        files: &location.files,
        base: &location.directory,
        variables: &variables,
    };
    let mut tree = assemble(reader, &file_set, documents)?;
    if reader.decryption.failure.is_some() {
        return Ok(without_services(name, location, reader));
    }
    if options.keep_unset && !options.no_interpolate {
        // A stored file has to open, even that of a release that failed for its login.
        logins::remove(&mut tree, &mut Default::default())?;
    } else if !options.no_interpolate {
        logins::remove(&mut tree, &mut reader.context.diagnostics)?;
    }
    if reader.context.diagnostics.count() > 0 {
        report_undefined_references(options, reader, tree, &name, &variables)?;
        reader.check_errors()?;
        return Err(Error::internal(
            "validation failed without reporting an error",
        ));
    }
    match options.no_normalize {
        false => normalize(&mut tree, &name, &variables),
        true => {
            if let Some(top) = tree.map_mut() {
                let existing = top.get("name").map(|existing| existing.span.clone());
                let span = existing.unwrap_or_default();
                top.set("name", Node::new(name.as_str(), &span));
            }
        }
    }
    let selection = select(
        services(&tree),
        &active_profiles(options, &variables),
        &options.services,
    )?;
    if !reader.remote_sources.is_empty() {
        check_remote_paths(options, reader, &tree, &location.directory)?;
    }
    if let Some(own) = &location.own_env_files {
        environment::replace_file(&mut tree, &location.directory.join(".env"), own);
    }
    let mut label_files = label_files(&tree);
    let mut findings = match options.no_env_resolution {
        true => Vec::new(),
        false => resolve_env_files(&mut tree, &selection, reader, &variables)?,
    };
    if let Some(copy) = worktree.as_mut().filter(|_| !options.no_interpolate) {
        let separator = if options.compatibility { '_' } else { '-' };
        rewrite(&mut tree, copy, &name, separator)?;
        if !options.no_normalize {
            normalize(&mut tree, &name, &variables);
        }
    }
    let written = tree;
    let platform = default_platform(&variables).filter(|_| !options.stack_syntax);
    let mut tree = effective(&written, platform);
    if !options.no_normalize {
        normalize(&mut tree, &name, &variables);
    }
    let diagnostics = &mut reader.context.diagnostics;
    if !(options.no_interpolate || options.no_normalize) {
        findings.extend(values::check(&tree, options.defer_checks, diagnostics)?);
        let (enabled, warnings) = (&selection.enabled, &mut reader.warnings);
        extensions::check(&tree, enabled, options.was_deployed, diagnostics, warnings)?;
    }
    validate::check_definitions(&tree, diagnostics)?;
    if !options.no_consistency {
        validate::check_consistency(&tree, &selection, options.no_interpolate, diagnostics)?;
        if !options.defer_checks {
            validate::check_container_names(&tree, &selection.selected, diagnostics)?;
        }
    }
    reader.check_errors()?;
    findings.extend(support::findings(&tree, reader.files));

    let mut exposed = reader.remote_sources.exposed_variables(&variables);
    exposed.retain(|name| !location.remote_variables.contains(name));
    let remote = RemoteInfo {
        sources: reader.remote_sources.descriptions(),
        is_cached: location.directory != location.name_directory,
        programs: remote_access::provider_programs(&tree),
        access_requests: remote_access::host_access_requests(
            &tree,
            &name,
            &selection,
            reader.files,
            &exposed,
        ),
    };
    let lenient = options.no_interpolate || options.no_normalize;
    let mut project = typed::project(&tree, &selection.disabled, lenient)?;
    let services = project.services.values_mut();
    for service in services.chain(project.disabled.values_mut()) {
        service.legacy_names = options.compatibility;
        if let Some(node) = written.at(&["services", &service.name]) {
            service.label_files = label_files.remove(&service.name).unwrap_or_default();
            config_hash::assign(service, node, platform);
        }
    }
    for (section, sources) in [
        ("secrets", &mut project.secrets),
        ("configs", &mut project.configs),
    ] {
        for (key, source) in sources {
            if let Some(variable) = source.environment.clone() {
                source.content = reader
                    .included_values
                    .remove(&(section, key.clone(), variable));
            }
        }
    }
    project.relative_binds = std::mem::take(&mut reader.relative_binds);
    project.has_default_platform = !options.stack_syntax;
    project.tree = written;
    project.name = name;
    project.working_dir = location.directory;
    project.files = location.files;
    project.selected = location.environment;
    project.worktree = worktree;
    project.has_environments = has_environments;
    project.sibling_names = sibling_names;
    project.findings = findings;
    project.remote = remote;
    project.environment = variables;
    project.interpolated = !options.no_interpolate;
    if !options.no_env_resolution {
        seccomp::read_profiles(&mut project, reader.files);
        reader.decrypt_sources(&mut project, &selection)?;
    }
    request_keys(&mut project, reader);
    Ok(project)
}

fn request_keys(project: &mut Project, reader: &Reader<'_>) {
    project.needs_sops_consent = reader.decryption.lacks_consent;
    if reader.decryption.has_remote_files {
        project
            .remote
            .access_requests
            .insert(0, decryption::KEY_REQUEST.to_owned());
    }
}

/// What is certain about a project whose variables were not decrypted.
fn without_services(name: String, location: ProjectLocation, reader: &mut Reader<'_>) -> Project {
    reader.warnings.clear();
    let mut project = Project {
        name,
        working_dir: location.directory,
        selected: location.environment,
        undecrypted: reader.decryption.failure.clone(),
        ..Project::default()
    };
    project.remote.sources = reader.remote_sources.descriptions();
    request_keys(&mut project, reader);
    project
}

/// Resolves an entry of `x-orc-environments`. Decrypts nothing.
pub fn environment(options: &LoadOptions, name: &str) -> Result<Selected> {
    discover::environment(
        &discovery_options(options),
        name,
        &mut new_reader(options, &LocalFiles),
    )
}

/// Whether there is a Compose file that defines this environment.
pub fn has_environment(options: &LoadOptions, name: &str) -> bool {
    discover::definitions(
        &discovery_options(options),
        &mut new_reader(options, &LocalFiles),
    )
    .is_ok_and(|(definitions, ..)| definitions.contains(name))
}

/// Adds errors for undefined references when the files already have other errors, so that all are reported at
/// once. Skips references that may be undefined only because of those errors.
fn report_undefined_references(
    options: &LoadOptions,
    reader: &mut Reader<'_>,
    mut tree: Node,
    name: &str,
    variables: &BTreeMap<String, String>,
) -> Result<()> {
    if options.no_consistency || reader.context.is_incomplete {
        return Ok(());
    }
    let known = validate::well_formed_sections(&tree);
    normalize(&mut tree, name, variables);
    let profiles = active_profiles(options, variables);
    let Ok(selection) = select(services(&tree), &profiles, &options.services) else {
        return Ok(());
    };
    let lenient = options.no_interpolate;
    let diagnostics = &mut reader.context.diagnostics;
    validate::check_references(&tree, &selection, lenient, &known, diagnostics)
}

/// Rejects remote Compose files that reference paths outside their own source, before any such path is read.
fn check_remote_paths(
    options: &LoadOptions,
    reader: &mut Reader<'_>,
    tree: &Node,
    directory: &Path,
) -> Result<()> {
    let base = match options.no_path_resolution {
        false => directory,
        // No referenced file is read in this mode.
        true if options.no_env_resolution => return Ok(()),
        true => &options.working_dir,
    };
    remote_access::check_paths(tree, base, reader.files, &mut reader.context.diagnostics)?;
    reader.check_errors()
}

/// Parses all files. An unreadable file does not hide the errors in the others.
fn parse_files(reader: &mut Reader<'_>, files: &[PathBuf]) -> Result<Vec<Vec<Node>>> {
    let mut documents = Vec::with_capacity(files.len());
    let mut first_error = None;
    for (index, file) in files.iter().enumerate() {
        let may_be_empty =
            index + 1 < files.len() || documents.iter().any(|found: &Vec<Node>| !found.is_empty());
        match reader.parse_file(file, may_be_empty) {
            Ok(found) => documents.push(found),
            Err(error) if first_error.is_some() => {
                reader.context.diagnostics.add(&Span::default(), error)?;
            }
            Err(error) => first_error = Some(error),
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => Ok(documents),
    }
}

/// Returns the `COMPOSE_*` variables that are set in the project's `.env` but not in the environment. Empty
/// for a remote project. Errors are ignored here; [`load`] reports them.
pub fn settings(options: &LoadOptions) -> BTreeMap<String, String> {
    settings_from(options, &LocalFiles)
}

/// Like [`settings`], but reads through `files`.
pub fn settings_from(options: &LoadOptions, files: &dyn Files) -> BTreeMap<String, String> {
    let mut reader = new_reader(options, files);
    discover::settings(&discovery_options(options), &mut reader).unwrap_or_default()
}

/// Resolves the project name without requiring a Compose file, for commands such as `down -p` and `ls`.
pub fn project_name(options: &LoadOptions) -> Result<String> {
    project_name_from(options, &LocalFiles)
}

/// Like [`project_name`], but reads through `files`.
pub fn project_name_from(options: &LoadOptions, files: &dyn Files) -> Result<String> {
    let mut reader = new_reader(options, files);
    reader.decryption.is_optional = true;
    let location = discover::find_optional(&discovery_options(options), &mut reader)?;
    let explicit = options.project_name.as_deref();
    let mut documents = Vec::new();
    if explicit.is_none() && !location.variables.contains_key("COMPOSE_PROJECT_NAME") {
        documents = parse_files(&mut reader, &location.files)?;
    }
    discover::check_name_is_known(explicit, &location, &documents, &reader)?;
    let worktree = options.worktree.as_ref();
    Ok(discover::project_name(explicit, &location, &documents, worktree, files)?.0)
}

/// A project without services, for files that do not load, and whether its name is certain. A typo can hide a `name`,
/// and one in `.env` a `COMPOSE_PROJECT_NAME`.
pub fn outline(options: &LoadOptions) -> Result<(Project, bool)> {
    let mut reader = new_reader(options, &LocalFiles);
    let mut without_env_file = options.clone();
    without_env_file
        .environment
        .insert(discover::DISABLE_ENV_FILE.into(), "true".into());
    let found = discover::find(&discovery_options(options), &mut reader);
    let has_variables = found.is_ok();
    let without_variables = DiscoveryOptions {
        skips_own_env_files: true,
        ..discovery_options(&without_env_file)
    };
    let location = found.or_else(|_| discover::find(&without_variables, &mut reader))?;
    let documents = parse_files(&mut reader, &location.files);
    let is_parsed = documents.is_ok();
    let documents = documents.unwrap_or_else(|_| {
        let names = location
            .files
            .iter()
            .map(|file| reader.parse_name_line(file));
        names.map(Option::unwrap_or_default).collect()
    });
    let explicit = options.project_name.as_deref();
    let is_certain = explicit.is_some()
        || location
            .variables
            .get("COMPOSE_PROJECT_NAME")
            .is_some_and(|name| !name.is_empty())
        || has_variables
            && is_parsed
            && documents
                .iter()
                .flatten()
                .last()
                .and_then(|last| last.get("name")?.text())
                .is_some_and(|name| !name.contains('$'));
    let worktree = options.worktree.as_ref();
    let project = Project {
        name: discover::project_name(explicit, &location, &documents, worktree, &LocalFiles)?.0,
        working_dir: location.directory,
        files: location.files,
        environment: location.variables,
        selected: location.environment,
        ..Project::default()
    };
    Ok((project, is_certain))
}

fn new_reader<'a>(options: &'a LoadOptions, files: &'a dyn Files) -> Reader<'a> {
    let mut reader = Reader::new(files, &options.working_dir);
    reader.stdin = options.stdin.as_deref();
    reader.stdin_name = options.stdin_name.as_deref();
    reader.remotes = options.remotes.as_deref();
    reader.home = options.environment.get("HOME").map(String::as_str);
    reader.interpolate = !options.no_interpolate;
    reader.decryption.is_optional = options.allow_encrypted;
    reader.decryption.consent = &options.sops_consent;
    reader.decryption.skips_variables = options.skip_encrypted_variables;
    reader.context.was_deployed = options.was_deployed;
    reader.keep_unset = options.keep_unset;
    reader.stack_syntax = options.stack_syntax;
    reader.resolve_paths = !options.no_path_resolution;
    reader
}

fn discovery_options(options: &LoadOptions) -> DiscoveryOptions<'_> {
    DiscoveryOptions {
        files: &options.files,
        env_name: options.env_name.as_deref(),
        project_name: options.project_name.as_deref(),
        member: options.member.as_deref(),
        project_directory: options.project_directory.as_deref(),
        env_files: &options.env_files,
        skips_own_env_files: false,
        environment: &options.environment,
        working_dir: &options.working_dir,
    }
}

fn active_profiles(options: &LoadOptions, variables: &BTreeMap<String, String>) -> Vec<String> {
    if !options.active_profiles.is_empty() {
        return options.active_profiles.clone();
    }
    let list = variables.get("COMPOSE_PROFILES").map_or("", String::as_str);
    // As in Compose, an empty list activates the empty profile, which `${PROFILE:-}` gives.
    list.split(',').map(str::trim).map(str::to_owned).collect()
}

fn services(tree: &Node) -> &Map {
    static NONE: std::sync::LazyLock<Map> = std::sync::LazyLock::new(Map::default);
    tree.get("services").and_then(Node::map).unwrap_or(&NONE)
}

/// The paths of each service's `label_file`, which [`resolve_env_files`] removes from the tree.
fn label_files(tree: &Node) -> BTreeMap<String, Vec<String>> {
    let paths = |service: &Node| {
        let items = service.get("label_file").and_then(Node::list);
        items
            .unwrap_or_default()
            .iter()
            .filter_map(Node::scalar)
            .collect()
    };
    let services = services(tree).iter();
    services
        .map(|(name, entry)| (name.clone(), paths(&entry.node)))
        .collect()
}

/// Reads the `env_file`s. A missing file is an error for a selected service. For other services it becomes a
/// finding, reported only if the service is created.
fn resolve_env_files(
    tree: &mut Node,
    selection: &Selection,
    reader: &mut Reader<'_>,
    variables: &BTreeMap<String, String>,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let services = tree
        .map_mut()
        .and_then(|map| map.get_mut("services")?.map_mut());
    let Some(services) = services else {
        return Ok(findings);
    };
    let section = FieldPath::ROOT.key("services");
    for (name, entry) in services.iter_mut() {
        let span = entry.node.span.clone();
        let field_path = section.key(name);
        let failures = reader.decryption.failed_files;
        let result = environment::resolve(&mut entry.node, &field_path, variables, reader);
        let is_excused = reader.decryption.is_optional && reader.decryption.failed_files > failures;
        match result {
            Err(error) if selection.selected.contains(name) && !is_excused => {
                reader.context.diagnostics.add(&span, error)?;
            }
            Err(error) => findings.push(Finding {
                subject: Subject::Service(name.clone()),
                text: error.to_string(),
                severity: Severity::Missing,
                standalone_only: false,
            }),
            Ok(()) => {}
        }
    }
    Ok(findings)
}
