//! Digests the configuration and code that services mount from the project, to tell which files a release changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{fs, os};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::record::{FileRevision, SentFiles};
use orc_notation::digest::Digest;

use crate::files::{is_database, mounts};

/// Every `up` reads the files of a source, so a larger one is not compared.
const MAX_ENTRIES: usize = 1_000;
const MAX_BYTES: u64 = 8 << 20;
/// With more files than this, a difference is narrowed down only to an entry of the source itself.
const MAX_NAMED: usize = 100;

/// A service's mounts of project files and its configs, by their path in the container.
pub(crate) fn sources<'p>(
    project: &'p Project,
    service: &'p Service,
) -> impl Iterator<Item = (String, &'p Path)> {
    let binds = mounts::binds(project, service).map(|(path, mount)| (mount.target.clone(), path));
    let configs = service.configs.iter().filter_map(|reference| {
        Some((
            reference.config_target(),
            project.configs.get(&reference.source)?.file.as_deref()?,
        ))
    });
    binds.chain(configs)
}

/// Describes the [`sources`] of each service, without data and secrets.
pub(crate) fn describe(
    project: &Project,
    sent: &SentFiles,
) -> BTreeMap<String, BTreeMap<String, FileRevision>> {
    let data = mounts::writable_roots(project, [].into())
        .into_iter()
        .filter(|root| !root.is_file() || is_database(root));
    let secrets = project
        .secrets
        .values()
        .filter_map(|secret| secret.file.clone());
    let resolve = |path: &Path| os::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let excluded = Vec::from_iter(data.chain(secrets).map(|path| resolve(&path)));
    let (mut known, mut all) = (BTreeMap::new(), BTreeMap::new());
    for (name, service) in &project.services {
        let mut files = BTreeMap::new();
        for (target, path) in sources(project, service) {
            let (path, sent) = (
                resolve(path),
                sent.get(name).and_then(|sent| sent.get(&target)).cloned(),
            );
            if sent.is_none() && excluded.iter().any(|root| path.starts_with(root)) {
                continue;
            }
            let mut file = known
                .entry(path)
                .or_insert_with_key(|path| read(path, &excluded).unwrap_or_default())
                .clone();
            if sent.is_some() {
                (file.sent, file.entries) = (sent, BTreeMap::new());
            }
            files.insert(target, file);
        }
        all.insert(name.clone(), files);
    }
    all
}

fn read(root: &Path, excluded: &[PathBuf]) -> Option<FileRevision> {
    let (mut pending, mut files) = (
        Vec::from_iter(root.exists().then(|| root.to_owned())),
        BTreeMap::new(),
    );
    let (mut count, mut bytes) = (0, 0);
    while let Some(path) = pending.pop() {
        if excluded.contains(&path) || path.ends_with(".git") {
            continue;
        }
        let metadata = path.symlink_metadata().ok()?;
        if metadata.is_dir() {
            for entry in std::fs::read_dir(&path).ok()?.take(MAX_ENTRIES + 1) {
                pending.push(entry.ok()?.path());
                count += 1;
            }
        } else if metadata.is_file() || metadata.is_symlink() {
            bytes += metadata.len();
            files.insert(path, metadata.is_file());
        }
        if count > MAX_ENTRIES || bytes > MAX_BYTES {
            return None;
        }
    }
    let (mut total, mut entries) = (String::new(), BTreeMap::<String, String>::new());
    let depth = if files.len() > MAX_NAMED {
        1
    } else {
        usize::MAX
    };
    for (path, is_file) in files {
        let content = if is_file {
            fs::read_limited(&path, MAX_BYTES).ok()?
        } else {
            os::to_slash(path.read_link().ok()?).into_bytes()
        };
        let name = path.strip_prefix(root).ok()?;
        let line = format!("{} {}", Digest::of(&content), os::to_slash(name));
        let entry = entries
            .entry(os::to_slash(PathBuf::from_iter(name.iter().take(depth))))
            .or_default();
        for digest in [entry, &mut total] {
            *digest = Digest::of(format!("{digest} {line}").as_bytes())
                .short()
                .to_owned();
        }
    }
    if entries.len() > MAX_NAMED || entries.contains_key("") {
        entries.clear();
    }
    Some(FileRevision {
        digest: Some(total),
        entries,
        sent: None,
    })
}

/// The paths below `source` that differ, or `source` itself if its parts are not known.
pub(crate) fn differences(source: &str, old: &FileRevision, new: &FileRevision) -> Vec<String> {
    if old.digest == new.digest {
        return Vec::new();
    }
    if old.entries.is_empty() || new.entries.is_empty() {
        return vec![source.to_owned()];
    }
    let names = old.entries.keys().chain(new.entries.keys());
    names
        .filter(|name| old.entries.get(*name) != new.entries.get(*name))
        .map(|name| format!("{source}/{name}"))
        .collect()
}
