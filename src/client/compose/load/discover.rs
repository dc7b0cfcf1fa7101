//! Discovers a project's Compose files, variables and name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Kind, Result};

use crate::load::environments::{Definitions, Selected};
use crate::load::files::{self, COMPOSE_FILES, Files, PathKind};
use crate::load::interpolate::Interpolation;
use crate::load::reader::{Reader, not_found_as_invalid};
use crate::load::remote::Address;
use crate::model::environment::Environment;
use crate::worktree::{Lookup, WorktreeCopy};
use crate::yaml::node::{FieldPath, Node, Span};

const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The subset of the load options that discovery uses.
pub(crate) struct DiscoveryOptions<'a> {
    pub(crate) files: &'a [PathBuf],
    pub(crate) env_name: Option<&'a str>,
    pub(crate) project_name: Option<&'a str>,
    pub(crate) member: Option<&'a str>,
    pub(crate) project_directory: Option<&'a Path>,
    pub(crate) env_files: &'a [PathBuf],
    /// The `env_files` of the environment are not read.
    pub(crate) skips_own_env_files: bool,
    pub(crate) environment: &'a BTreeMap<String, String>,
    pub(crate) working_dir: &'a Path,
}

/// The result of discovery.
#[derive(Debug)]
pub(crate) struct ProjectLocation {
    /// Absolute, or `-`.
    pub(crate) files: Vec<PathBuf>,
    /// The project directory, absolute.
    pub(crate) directory: PathBuf,
    /// The directory from which the default project name is derived. It is never the local copy of a remote
    /// project, whose path is arbitrary.
    pub(crate) name_directory: PathBuf,
    /// The process environment merged on top of the `.env` files.
    pub(crate) variables: BTreeMap<String, String>,
    /// The names of those that come from a remote source, and so expose nothing to it.
    pub(crate) remote_variables: Vec<String>,
    pub(crate) environment: Option<Environment>,
    /// The environment's `env_files`, which take the place of `.env`.
    pub(crate) own_env_files: Option<Vec<(PathBuf, Span)>>,
    /// No env file can change the project's name.
    has_fixed_name: bool,
}

/// Finds the Compose files and reads the variables. Fails if there is no file.
pub(crate) fn find(
    options: &DiscoveryOptions<'_>,
    reader: &mut Reader<'_>,
) -> Result<ProjectLocation> {
    let mut location = find_optional(options, reader)?;
    if location.files.is_empty() {
        return Err(Error::not_found(
            "no configuration file provided: not found: create a compose.yaml or specify a file with `-f`",
        ));
    }
    if let Some(missing) = location
        .files
        .iter()
        .find(|file| file.as_os_str() != "-" && reader.files.stat(file) == PathKind::Missing)
    {
        return Err(Error::not_found(format!(
            "open {}: no such file or directory",
            missing.display()
        )));
    }
    location
        .variables
        .entry("PWD".to_owned())
        .or_insert_with(|| options.working_dir.display().to_string());
    Ok(location)
}

/// The environments of the files that are found without `--env-name`, and the files among them that define none.
pub(crate) fn definitions(
    options: &DiscoveryOptions<'_>,
    reader: &mut Reader<'_>,
) -> Result<(Definitions, ProjectLocation, Vec<PathBuf>)> {
    if options.files.iter().any(|file| file.as_os_str() == "-") {
        return Err(Error::invalid(
            "environments cannot be read from standard input: use a file",
        ));
    }
    let plain = DiscoveryOptions {
        env_name: None,
        member: None,
        ..*options
    };
    // The user of one environment need not have the key of `.env`.
    reader.decryption.skips_variables = true;
    let base = find(&plain, reader).map_err(not_found_as_invalid)?;
    reader.decryption.skips_variables = false;
    let (mut definitions, mut others) = (Definitions::default(), Vec::new());
    for file in &base.files {
        if !definitions.take(file, &mut reader.parse_file(file, true)?, false)? {
            others.push(file.clone());
        }
    }
    Ok((definitions, base, others))
}

/// Resolves an environment. Other files of `-f` are loaded after its own.
pub(crate) fn environment(
    options: &DiscoveryOptions<'_>,
    name: &str,
    reader: &mut Reader<'_>,
) -> Result<Selected> {
    let (definitions, base, mut others) = definitions(options, reader)?;
    let mut selected = definitions.select(name, &base.variables, reader)?;
    selected
        .project_name
        .as_deref()
        .map(check_name)
        .transpose()?;
    let variable = options.environment.get("COMPOSE_PROJECT_NAME");
    match options.project_name {
        None => {
            selected.check_project_name("COMPOSE_PROJECT_NAME", variable.map(String::as_str))?;
        }
        given => selected.check_project_name("the command", given)?,
    }
    if selected.files.is_empty() {
        selected.files = base.files;
    } else if !options.files.is_empty() {
        others.retain(|file| !selected.files.contains(file));
        selected.files.append(&mut others);
    }
    Ok(selected)
}

/// Like [`find`], but succeeds if there is no Compose file.
pub(crate) fn find_optional(
    options: &DiscoveryOptions<'_>,
    reader: &mut Reader<'_>,
) -> Result<ProjectLocation> {
    let given_directory = options
        .project_directory
        .map(|path| files::join(options.working_dir, &path.to_string_lossy()));
    reader
        .remote_sources
        .project_directory
        .clone_from(&given_directory);
    let mut variables = options.environment.clone();
    let selected = options
        .env_name
        .map(|name| environment(options, name, reader))
        .transpose()?;
    let mut files = match &selected {
        Some(selected) => {
            let name = selected.project_name.clone();
            variables.extend(name.map(|name| ("COMPOSE_PROJECT_NAME".to_owned(), name)));
            selected.files.clone()
        }
        None => locate_files(options, reader, options.files.iter().map(PathBuf::as_path))?,
    };

    let first_directory = given_directory
        .clone()
        .or_else(|| local_directory_of(&files, reader))
        .unwrap_or_else(|| options.working_dir.to_path_buf());
    let own_env_files = selected.as_ref().and_then(|own| own.env_files.clone());
    let env_files = match own_env_files.clone() {
        Some(_) if options.skips_own_env_files => Some(without_spans(options.env_files)),
        Some(own) => Some([own, without_spans(options.env_files)].concat()),
        None => env_files(options).as_deref().map(without_spans),
    };
    let has_fixed_name = variables
        .get("COMPOSE_PROJECT_NAME")
        .is_some_and(|name| !name.is_empty());
    let mut remote_variables = Vec::new();
    match &env_files {
        Some(env_files) => {
            remote_variables = read_env_files(reader, options, env_files, &mut variables)?;
        }
        None => read_default_env_file(reader, &first_directory, &mut variables)?,
    }
    if files.is_empty() {
        files = match variables.get("COMPOSE_FILE") {
            Some(list) if !list.is_empty() => {
                let listed = split_list(list, &variables).map(Path::new);
                locate_files(options, reader, listed)?
            }
            _ => search_upwards(reader.files, &first_directory),
        };
    }
    let member_file = files
        .first()
        .zip(options.member)
        .map(|(first, member)| files::member_override(first, member));
    files.extend(member_file.filter(|file| reader.files.stat(file) == PathKind::File));
    let local_directory = given_directory
        .clone()
        .or_else(|| local_directory_of(&files, reader));
    let name_directory = local_directory.unwrap_or_else(|| options.working_dir.to_path_buf());
    // As in docker compose, the `.env` of a remote project is not read.
    if env_files.is_none() && name_directory != first_directory {
        read_default_env_file(reader, &name_directory, &mut variables)?;
    }
    let directory = given_directory
        .or_else(|| directory_of(&files))
        .unwrap_or_else(|| options.working_dir.to_path_buf());
    Ok(ProjectLocation {
        files,
        directory,
        name_directory,
        variables,
        has_fixed_name,
        remote_variables,
        own_env_files,
        environment: selected.map(|selected| selected.environment),
    })
}

/// Returns the `COMPOSE_*` variables that are set only in `.env` files. As in docker compose, these are read
/// before the project's files are searched for.
pub(crate) fn settings(
    options: &DiscoveryOptions<'_>,
    reader: &mut Reader<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut files = Vec::new();
    for file in options.files {
        if Address::parse(&file.to_string_lossy())?.is_some() {
            return Ok(BTreeMap::new());
        }
        files.push(files::join(options.working_dir, &file.to_string_lossy()));
    }
    let explicit = options.project_directory;
    let directory = explicit.map(|path| files::join(options.working_dir, &path.to_string_lossy()));
    let is_stdin = options
        .files
        .first()
        .is_some_and(|file| file.as_os_str() == "-");
    let first = files.first().filter(|_| !is_stdin);
    let directory = directory
        .or_else(|| Some(first?.parent()?.to_path_buf()))
        .unwrap_or_else(|| options.working_dir.to_path_buf());
    let mut variables = options.environment.clone();
    match env_files(options) {
        _ if options.env_name.is_some() => variables = find_optional(options, reader)?.variables,
        Some(env_files) => drop(read_env_files(
            reader,
            options,
            &without_spans(&env_files),
            &mut variables,
        )?),
        None => read_default_env_file(reader, &directory, &mut variables)?,
    }
    variables
        .retain(|name, _| name.starts_with("COMPOSE_") && !options.environment.contains_key(name));
    Ok(variables)
}

fn directory_of(files: &[PathBuf]) -> Option<PathBuf> {
    let first = files.first().filter(|file| file.as_os_str() != "-")?;
    first.parent().map(Path::to_path_buf)
}

/// Returns the directory of the first file, unless that file is remote.
fn local_directory_of(files: &[PathBuf], reader: &Reader<'_>) -> Option<PathBuf> {
    let first = files.first()?;
    match reader.remote_sources.origin(first) {
        None => directory_of(files),
        Some(_) => None,
    }
}

/// Resolves the given files to absolute paths, fetching remote ones.
fn locate_files<'a>(
    options: &DiscoveryOptions<'_>,
    reader: &mut Reader<'_>,
    named: impl Iterator<Item = &'a Path>,
) -> Result<Vec<PathBuf>> {
    let no_span = Span::default();
    let locate = |file: &Path| match file.as_os_str() == "-" {
        true => Ok(file.to_path_buf()),
        false => reader.locate(options.working_dir, &file.to_string_lossy(), &no_span),
    };
    named.map(locate).collect()
}

/// Splits `COMPOSE_FILE`. A remote address is never split, even if it contains the separator.
fn split_list<'a>(
    list: &'a str,
    variables: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = &'a str> {
    let separator = variables
        .get("COMPOSE_PATH_SEPARATOR")
        .map_or("", String::as_str);
    let separator = match Address::parse(list) {
        Ok(Some(_)) => "\0",
        _ if separator.is_empty() => orc_base::os::LIST_SEPARATOR,
        _ => separator,
    };
    list.split(separator).filter(|part| !part.is_empty())
}

/// Returns the Compose file and its override from the nearest ancestor directory that has one.
fn search_upwards(files: &dyn Files, from: &Path) -> Vec<PathBuf> {
    let first_existing = |directory: &Path, names: &[&str]| {
        names
            .iter()
            .map(|name| directory.join(name))
            .find(|path| files.stat(path) == PathKind::File)
    };
    from.ancestors()
        .find_map(|directory| {
            let main = first_existing(directory, &COMPOSE_FILES)?;
            Some(
                [main]
                    .into_iter()
                    .chain(first_existing(directory, &OVERRIDE_FILES))
                    .collect(),
            )
        })
        .unwrap_or_default()
}

/// Returns the explicitly configured env files, or `None` to use the default `.env`.
fn env_files(options: &DiscoveryOptions<'_>) -> Option<Vec<PathBuf>> {
    if !options.env_files.is_empty() {
        return Some(options.env_files.to_vec());
    }
    if let Some(list) = options
        .environment
        .get("COMPOSE_ENV_FILES")
        .filter(|list| !list.is_empty())
    {
        return Some(list.split(',').map(PathBuf::from).collect());
    }
    let disabled = options
        .environment
        .get(DISABLE_ENV_FILE)
        .is_some_and(|value| matches!(value.to_ascii_lowercase().as_str(), "1" | "t" | "true"));
    disabled.then(Vec::new)
}

pub(super) const DISABLE_ENV_FILE: &str = "COMPOSE_DISABLE_ENV_FILE";

fn without_spans(files: &[PathBuf]) -> Vec<(PathBuf, Span)> {
    files
        .iter()
        .map(|file| (file.clone(), Span::default()))
        .collect()
}

/// Returns the names of the variables that only remote files set. Those files see no local variable.
fn read_env_files(
    reader: &mut Reader<'_>,
    options: &DiscoveryOptions<'_>,
    env_files: &[(PathBuf, Span)],
    variables: &mut BTreeMap<String, String>,
) -> Result<Vec<String>> {
    let (mut from_files, mut remote) = (BTreeMap::new(), BTreeMap::new());
    for (file, span) in env_files {
        let path = files::join(options.working_dir, &file.to_string_lossy());
        let is_remote = reader.remote_sources.origin(&path).is_some();
        let mut visible: BTreeMap<String, String> = from_files.clone();
        visible.extend(variables.clone());
        let found = reader
            .read_env_file(&path, span, if is_remote { &remote } else { &visible })
            .map_err(|error| match error.kind() {
                Kind::NotFound => {
                    error.within(format!("couldn't find env file: {}", path.display()))
                }
                _ => error,
            })?;
        if is_remote {
            remote.extend(found.clone());
        }
        from_files.extend(found);
    }
    for (name, value) in from_files {
        variables.entry(name).or_insert(value);
    }
    remote.retain(|name, value| variables.get(name) == Some(value));
    Ok(remote.into_keys().collect())
}

fn read_default_env_file(
    reader: &mut Reader<'_>,
    directory: &Path,
    variables: &mut BTreeMap<String, String>,
) -> Result<()> {
    let file = directory.join(".env");
    if reader.files.stat(&file) != PathKind::File {
        return Ok(());
    }
    for (name, value) in reader.read_env_file(&file, &Span::default(), variables)? {
        variables.entry(name).or_insert(value);
    }
    Ok(())
}

/// Fails if variables that were not decrypted could select another project.
pub(crate) fn check_name_is_known(
    explicit: Option<&str>,
    location: &ProjectLocation,
    documents: &[Vec<Node>],
    reader: &Reader<'_>,
) -> Result<()> {
    let state = &reader.decryption;
    let mut names = documents
        .iter()
        .flatten()
        .filter_map(|document| document.get("name")?.text());
    let is_given = explicit.is_some() || location.has_fixed_name;
    let is_hidden = state.may_hide("COMPOSE_PROJECT_NAME")
        || !location.variables.contains_key("COMPOSE_PROJECT_NAME")
            && (state.may_hide("COMPOSE_FILE") || names.any(|name| name.contains('$')));
    let failure = state.failure.clone().filter(|_| is_hidden && !is_given);
    Error::all(failure.map(|error| error.within("cannot tell the project's name without `-p`")))
}

/// Resolves the project name, which is that of the copy in a worktree that runs one.
pub(crate) fn project_name(
    explicit: Option<&str>,
    location: &ProjectLocation,
    documents: &[Vec<Node>],
    worktree: Option<&Lookup>,
    files: &dyn Files,
) -> Result<(String, Option<WorktreeCopy>)> {
    let name_in = |directory: &Path| written_name(explicit, location, documents, directory);
    let directory = &location.name_directory;
    match worktree {
        Some(lookup) => WorktreeCopy::find(lookup, files, directory, explicit.is_some(), name_in),
        None => Ok((name_in(directory)?, None)),
    }
}

/// In order of precedence: `-p`, `COMPOSE_PROJECT_NAME`, the last `name:` in the files, and the name of `directory` without
/// invalid characters.
fn written_name(
    explicit: Option<&str>,
    location: &ProjectLocation,
    documents: &[Vec<Node>],
    directory: &Path,
) -> Result<String> {
    let from_variable = location.variables.get("COMPOSE_PROJECT_NAME");
    let given = explicit
        .or(from_variable.map(String::as_str))
        .filter(|name| !name.is_empty());
    if let Some(name) = given {
        return check_name(name);
    }
    for document in documents.iter().flatten().rev() {
        let Some(node) = document.get("name") else {
            continue;
        };
        let field_path = FieldPath::ROOT.key("name");
        let Some(text) = node.text() else {
            return Err(field_path.error(&node.span, "must be a string"));
        };
        let name = Interpolation::new(&location.variables)
            .interpolate(text)
            .and_then(|name| check_name(&normalize_name(&name)))
            .map_err(|error| field_path.error(&node.span, error))?;
        if !name.is_empty() {
            return Ok(name);
        }
    }
    let base = directory.file_name().unwrap_or_default();
    let name = normalize_name(&base.to_string_lossy());
    match name.is_empty() {
        true => Err(Error::invalid(format!(
            "project name must not be empty: cannot derive one from {}, use `-p`",
            directory.display()
        ))),
        false => Ok(name),
    }
}

/// The project name that a directory of this name stands for.
pub fn normalize_name(name: &str) -> String {
    let name: String = name
        .to_lowercase()
        .chars()
        .filter(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '-'))
        .collect();
    name.trim_start_matches(['_', '-']).to_owned()
}

fn check_name(name: &str) -> Result<String> {
    if name == normalize_name(name) && name.len() <= 200 {
        return Ok(name.to_owned());
    }
    let shown: String = name
        .chars()
        .take(80)
        .flat_map(char::escape_default)
        .collect();
    Err(Error::invalid(format!(
        "invalid project name \"{shown}\": must consist only of lowercase alphanumeric characters, hyphens, and underscores as well as start with a letter or number"
    )))
}
