//! Reads what a job has to know about the client's files. The daemon gets the content of the project's own paths only.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_archive::project::{Source, kind};
use orc_base::{Context, Error, Result, fs, os};
use orc_compose::job::request::{Change, Query, RestoreStep};
use orc_compose::load::seccomp;
use orc_compose::model::Project;
use orc_compose::model::paths::{Answers, Encoded, Paths, Question, Stat, Tree};
use orc_compose::record::paths::{is_database, is_in_checkout, writable_roots};
use orc_compose::record::{FileRevision, backup, secrets};
use orc_host::container::MAX_GIVEN_FILE;
use orc_host::volume::project_files::PathKind;

use crate::submit::digests;
use crate::submit::tracked;

/// Every `up` reads a writable directory that is not data yet. A Git source has the same limits.
const MAX_REPLACEABLE_ENTRIES: usize = 100_000;
const MAX_REPLACEABLE_BYTES: u64 = 1 << 30;

/// How much a change needs from the start. A job can always ask for more about paths.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Depth {
    /// It runs no program.
    Look,
    Project,
    Files,
    /// Also the secrets, configs and backup password.
    Release,
    /// The release of a backup. Its directory is no checkout, so nothing there updates a writable directory.
    Restored,
}

impl Depth {
    pub(super) fn of(change: &Change) -> Self {
        match change {
            Change::Restore(RestoreStep::Start {
                release: Some(_), ..
            }) => Self::Restored,
            Change::Apply(..)
            | Change::DeployStack(_)
            | Change::FromDocker(_)
            | Change::Restore(RestoreStep::Start { .. }) => Self::Release,
            Change::Stop(_)
            | Change::Kill(_)
            | Change::Remove { .. }
            | Change::Down(_)
            | Change::Discard(_)
            | Change::RemoveStack { .. } => Self::Project,
            Change::Journal(_)
            | Change::Lock { .. }
            | Change::Reject
            | Change::Cancel
            | Change::ClearHistory
            | Change::RunHooks { .. }
            | Change::Query(
                Query::Survey
                | Query::Data
                | Query::Confirm(_)
                | Query::ConfirmReplacement(_)
                | Query::ConfirmRelease(_),
            ) => Self::Look,
            _ => Self::Files,
        }
    }
}

/// The paths that a daemon may ask for.
#[derive(Default)]
pub(super) struct Checkout {
    pub(super) is_remote: bool,
    directories: BTreeSet<PathBuf>,
    own: BTreeSet<PathBuf>,
    /// Those that services write to, if the daemon gets copies of them.
    data: BTreeSet<PathBuf>,
}

impl Checkout {
    /// Allows the paths of `project`, and returns the questions that its jobs always have.
    pub(super) fn add(&mut self, project: &Project, depth: Depth) -> Vec<Question> {
        let (directory, mut paths) = (&project.working_dir, project.relative_binds.clone());
        let mut read = BTreeSet::new();
        for service in project.services.values().chain(project.disabled.values()) {
            let binds = service.volumes.iter().filter(|mount| mount.kind == "bind");
            let sources = binds.filter_map(|mount| mount.source.as_ref().map(PathBuf::from));
            paths.extend(sources.filter(|path| path.starts_with(directory)));
            paths.extend(
                seccomp::profile_path(service).map(|path| project.resolve_path(path.as_ref())),
            );
            read.extend(
                secrets::of_routes(service)
                    .keys()
                    .filter_map(|name| secrets::file(project, name))
                    .map(Path::to_owned),
            );
            for (references, sources) in [
                (&service.secrets, &project.secrets),
                (&service.configs, &project.configs),
            ] {
                read.extend(
                    references
                        .iter()
                        .filter_map(|reference| sources.get(&reference.source)?.file.clone()),
                );
            }
        }
        paths.extend(
            project
                .secrets
                .values()
                .chain(project.configs.values())
                .filter_map(|source| source.file.clone()),
        );
        if let Ok(Some(settings)) = backup::settings(project) {
            paths.insert(settings.password_file.clone());
            read.insert(settings.password_file);
        }
        let stats = paths
            .iter()
            .chain([directory])
            .map(|path| Question::Stat(os::daemon_path(path)));
        let read = read
            .iter()
            .filter(|path| depth >= Depth::Release && path.is_file());
        let questions = stats
            .chain(read.map(|path| Question::Content(os::daemon_path(path))))
            .collect();
        self.directories.insert(directory.clone());
        self.own.append(&mut paths);
        let is_sent = self.is_remote || project.remote.is_cached || is_in_checkout(directory);
        if is_sent && (Depth::Files..Depth::Restored).contains(&depth) {
            self.data.append(&mut writable_roots(project, [].into()));
        }
        questions
    }

    /// The inverse of [`os::daemon_path`].
    pub(super) fn native(&self, path: &Path) -> PathBuf {
        let mut known = self
            .own
            .iter()
            .chain(&self.directories)
            .flat_map(|known| known.ancestors());
        let found =
            known.find_map(|known| Some((known, path.strip_prefix(os::daemon_path(known)).ok()?)));
        found.map_or(path.to_owned(), |(known, rest)| {
            known.components().chain(rest.components()).collect()
        })
    }

    fn own_path(&self, path: &Path) -> Result<PathBuf> {
        let native = self.native(path);
        let has_volume = |own: &PathBuf| {
            own.starts_with(&native)
                && self
                    .directories
                    .iter()
                    .any(|directory| native.starts_with(directory))
        };
        if self.own.iter().any(|own| *own == native || has_volume(own)) {
            return Ok(native);
        }
        Err(Error::denied(format!(
            "the daemon asks for {}, which the project does not name",
            path.display()
        )))
    }

    pub(super) fn source(&self, tree: &Tree) -> Result<Source> {
        let Tree {
            path,
            hidden,
            as_root,
            is_layer,
        } = tree.clone();
        let path = self.own_path(&path)?;
        let mut code = BTreeSet::new();
        if !is_layer && self.data.contains(&path) {
            code = tracked::code(&path).unwrap_or_default();
            code.retain(|file| !hidden.iter().any(|hidden| file.starts_with(hidden)));
        }
        Ok(Source {
            path: os::canonicalize(&path).unwrap_or(path),
            hidden,
            as_root,
            is_layer,
            code,
        })
    }

    /// Blocks.
    pub(super) fn answer(&self, question: Question, answers: &mut Answers) {
        match question {
            Question::Stat(path) => drop(
                answers
                    .stats
                    .insert(path.clone(), self.stat(&self.native(&path))),
            ),
            Question::Content(path) => {
                let content = self
                    .own_path(&path)
                    .and_then(|own| fs::read_limited(&own, MAX_GIVEN_FILE as u64));
                answers
                    .contents
                    .insert(path, content.map(|bytes| Encoded::new(&bytes)));
            }
            Question::Fingerprint(tree) => {
                let fingerprint = self.source(&tree).and_then(|source| fingerprint(&source));
                answers.fingerprints.push((tree, fingerprint));
            }
        }
    }

    fn stat(&self, path: &Path) -> Stat {
        let mut stat = Stat {
            kind: kind(path),
            is_on_windows: cfg!(windows),
            ..Stat::default()
        };
        if let Ok(metadata) = path.metadata() {
            (stat.bytes, stat.mode, stat.owner) =
                (metadata.len(), os::mode(&metadata), os::owner(&metadata));
            stat.real_path = os::canonicalize(path).ok().map(os::daemon_path);
            // Hosts made from one disk image have the same device and inode numbers.
            stat.id = os::file_id(&metadata).filter(|_| !self.is_remote);
            // Git keeps an empty directory only through a file such as `.gitkeep`.
            stat.has_visible_files = path.read_dir().map_or(true, |entries| {
                entries
                    .flatten()
                    .any(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
            });
            let mut code = Vec::new();
            if self.data.contains(path)
                && stat.has_visible_files
                && matches!(stat.kind, Ok(PathKind::Directory))
            {
                match tracked::code(path) {
                    Ok(names) => code.extend(names.iter().map(|name| path.join(name))),
                    Err(error) => stat.git_error = Some(error.to_string()),
                }
                stat.has_code = !code.is_empty();
                stat.is_replaceable = stat.has_code || may_be_code(path).unwrap_or(false);
            }
            stat.digest = self
                .data
                .contains(path)
                .then(|| digests::read(path, &code)?.digest)
                .flatten();
        }
        stat
    }
}

/// A very large directory in which Git tracks nothing is data.
fn may_be_code(directory: &Path) -> std::io::Result<bool> {
    let (mut pending, mut entries, mut bytes) = (vec![directory.to_owned()], 0, 0);
    while let Some(directory) = pending.pop() {
        for entry in directory.read_dir()? {
            let entry = entry?;
            let (path, metadata) = (entry.path(), entry.metadata()?);
            (entries, bytes) = (entries + 1, bytes + metadata.len());
            if entries > MAX_REPLACEABLE_ENTRIES || bytes > MAX_REPLACEABLE_BYTES {
                return Ok(false);
            }
            pending.extend(metadata.is_dir().then_some(path));
        }
    }
    Ok(true)
}

pub(super) fn fingerprint(source: &Source) -> Result<String> {
    source
        .fingerprint()
        .context(|| format!("read {}", source.path.display()))
}

/// For the daemon: what its own machine has at the paths of a revision, which containers mount live.
pub fn mounted(project: &Project) -> (Answers, BTreeMap<PathBuf, FileRevision>) {
    let (mut checkout, mut answers) = (Checkout::default(), Answers::default());
    let files = writable_roots(project, [].into())
        .into_iter()
        .filter(|path| path.is_file() && !is_database(path));
    let trees = files.flat_map(|path| {
        [false, true].map(|as_root| Tree {
            path: path.clone(),
            as_root,
            ..Tree::default()
        })
    });
    for question in checkout
        .add(project, Depth::Release)
        .into_iter()
        .chain(trees.map(Question::Fingerprint))
    {
        checkout.answer(question, &mut answers);
    }
    (answers, digests::of(project))
}

/// Calls a function that reads through [`Project::paths`], on the client.
pub fn with_files<T>(project: &Project, read: impl Fn(&Project) -> Result<T>) -> Result<T> {
    let (mut project, mut checkout, mut answers) =
        (project.clone(), Checkout::default(), Answers::default());
    checkout.add(&project, Depth::Project);
    // Each pass answers at least one of the project's finitely many questions.
    loop {
        project.paths = Paths::new(answers.clone());
        let (result, missing) = (read(&project), project.paths.missing());
        if missing.is_empty() {
            return result;
        }
        missing
            .into_iter()
            .for_each(|question| checkout.answer(question, &mut answers));
    }
}
