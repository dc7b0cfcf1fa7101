//! Fetches directories and SSH agents from the client of a build.
//!
//! A directory is transferred once the plan is known, so only the paths that steps read are requested.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_archive::linux::mirror::Mirror;
use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Result};
use orc_host::image::build::{ContextSource, DockerfileSource};
use orc_host::image::build_session::{BuildSession, Directory, FileFilter, TransferProgress};
use orc_linux::root::Root;

use crate::executor::shared::BuildState;
use crate::request::Request;
use crate::source::view::{Include, apply_ignore};
use orc_dockerfile::graph::{CopyFrom, Mount, Op, Plan, StepId};
use orc_dockerfile::syntax::ignore::Ignore;
use orc_dockerfile::syntax::paths;

/// Above this number of paths the whole directory is requested: they travel in HTTP headers.
const MAX_PATHS: usize = 1000;

/// Copies files of the client's directory `name`. If the client identifies the directory, the copy stays in the
/// build cache, and the next build transfers only the differences.
pub(crate) async fn fetch(
    shared: &BuildState,
    name: &str,
    filter: &FileFilter,
    progress: &TransferProgress<'_>,
) -> Result<Root> {
    let Some(key) = session(shared)?.directory_key(name).await else {
        let directory = Arc::new(shared.work_dir.create_subdir("transfer")?);
        return transfer(shared, name, filter, directory, progress).await;
    };
    let request = format!("{name:?} {filter:?}");
    if let Some(mirror) = shared.work_dir.held(&request) {
        return Root::open(&Mirror::files(&mirror.path()));
    }
    // The key of a BuildKit client has only the last component of the directory's path.
    let tag = shared.request.tags.first().filter(|_| !is_upload(name));
    let image = tag.map(|tag| tag.familiar_name());
    // Neither the paths nor the ignore rules are in the key: what a build stops reading must leave its mirror.
    let variant = format!("{:?} {image:?}", shared.request.spec.target);
    let key = [key.as_str(), dockerfile_name(shared), &variant];
    let mirror = Arc::new(shared.store().context_mirror(&shared.ingest, &key).await?);
    let root = transfer(shared, name, filter, mirror.clone(), progress).await?;
    shared.work_dir.hold(request, mirror);
    Ok(root)
}

/// Removes what `ignore` excludes from the mirrors of a context, including those that this build will not update.
/// The rules of a Dockerfile's own ignore file apply only to that Dockerfile's mirrors.
pub(crate) async fn remove_excluded(
    shared: &Arc<BuildState>,
    context: &ContextSource,
    ignore: &Ignore,
    is_dockerfile_specific: bool,
) -> Result<()> {
    let (ContextSource::Session(name), false) = (context, ignore.is_empty()) else {
        return Ok(());
    };
    let Some(key) = session(shared)?.directory_key(name).await else {
        return Ok(());
    };
    let (shared, ignore) = (shared.clone(), ignore.clone());
    blocking(move || {
        let mut key = vec![key.as_str()];
        key.extend(is_dockerfile_specific.then(|| dockerfile_name(&shared)));
        // A directory in which an exception could apply exists for a step that names it, so the client sends it.
        let is_excluded = |name: &[u8], is_directory| {
            let path = Path::new(OsStr::from_bytes(name));
            apply_ignore(&ignore, path, is_directory) == Include::No
                || (!is_directory && ignore.excludes(&path.to_string_lossy()))
        };
        shared.store().remove_from_mirrors(&key, is_excluded)
    })
    .await
    .context(|| "remove excluded files from the mirrors of the build context")
}

pub(crate) fn dockerfile_name(shared: &BuildState) -> &str {
    let (DockerfileSource::Path(name)
    | DockerfileSource::Session { path: name, .. }
    | DockerfileSource::Text { name, .. }) = &shared.request.spec.dockerfile;
    name
}

/// orc's own client names a directory by its absolute path, and a BuildKit client by its role.
fn is_upload(name: &str) -> bool {
    name.starts_with('/')
}

/// Whether the build's client speaks BuildKit's protocol.
pub(crate) fn is_buildkit(request: &Request) -> bool {
    let mut contexts = request
        .spec
        .contexts
        .values()
        .chain([&request.spec.context]);
    request.session.is_some()
        && !contexts
            .any(|context| matches!(context, ContextSource::Session(name) if is_upload(name)))
}

fn session(shared: &BuildState) -> Result<&dyn BuildSession> {
    shared
        .request
        .session
        .as_deref()
        .ok_or_else(|| Error::invalid("the build has no session"))
}

async fn transfer(
    shared: &BuildState,
    name: &str,
    filter: &FileFilter,
    directory: Directory,
    progress: &TransferProgress<'_>,
) -> Result<Root> {
    let files = Mirror::files((*directory).as_ref());
    let copied = session(shared)?.copy_directory(name, filter, directory, progress);
    copied
        .await
        .context(|| format!("transfer `{name}` from the client"))?;
    Root::open(&files)
}

/// Copies individual files, which need not exist, into a temporary directory.
pub(crate) async fn fetch_files(shared: &BuildState, name: &str, files: &[&str]) -> Result<Root> {
    let filter = FileFilter {
        paths: normalize_patterns(files.iter().map(|file| escape(file))),
        excludes: Vec::new(),
    };
    let directory = Arc::new(shared.work_dir.create_subdir("transfer")?);
    transfer(shared, name, &filter, directory, &|_| ()).await
}

/// The socket of the SSH agent `id`, from the request or from the session.
pub(crate) async fn ssh_agent(shared: &BuildState, id: &str) -> Result<Option<PathBuf>> {
    let request = &shared.request;
    if let Some(agent) = request.spec.ssh.iter().find(|agent| agent.id == id) {
        return Ok(Some(agent.socket.clone()));
    }
    match &request.session {
        Some(session) => {
            session
                .ssh_agent(id, &shared.work_dir.create_subdir("ssh")?)
                .await
        }
        None => Ok(None),
    }
}

/// The [`FileFilter::paths`] that cover what the plan reads from the result of the step `source`.
pub(crate) fn paths_read(plan: &Plan, source: StepId) -> Vec<String> {
    if plan.result == Some(source)
        || plan
            .steps
            .iter()
            .any(|step| step.op.parent() == Some(source))
    {
        return Vec::new();
    }
    let mut read = Vec::new();
    for step in &plan.steps {
        match &step.op {
            Op::Copy(copy) => {
                for from in &copy.from {
                    if let CopyFrom::Tree { step, paths } = from
                        && *step == source
                    {
                        read.extend(paths.iter().cloned());
                    }
                }
            }
            Op::Run(run) => read.extend(run.mounts.iter().filter_map(|mount| match mount {
                Mount::Bind {
                    from, source: path, ..
                }
                | Mount::Cache {
                    from, source: path, ..
                } if *from == Some(source) => Some(escape(path)),
                _ => None,
            })),
            Op::Source(_) | Op::MakeDirectory { .. } => {}
        }
    }
    normalize_patterns(read.into_iter())
}

/// A pattern that matches only `path`.
fn escape(path: &str) -> String {
    let mut pattern = String::new();
    for c in path.chars() {
        if "*?[]\\".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

/// Cleans and deduplicates patterns. Returns an empty list, which selects everything, if a pattern is the
/// root or cannot be expressed: clients parse them like lines of an ignore file.
fn normalize_patterns(patterns: impl Iterator<Item = String>) -> Vec<String> {
    let patterns: BTreeSet<String> = patterns
        .map(|pattern| paths::absolute("/", &pattern)[1..].to_owned())
        .collect();
    let expressible = |pattern: &String| {
        !pattern.is_empty() && !pattern.starts_with('!') && pattern.trim() == pattern.as_str()
    };
    if patterns.len() <= MAX_PATHS && patterns.iter().all(expressible) {
        patterns.into_iter().collect()
    } else {
        Vec::new()
    }
}
