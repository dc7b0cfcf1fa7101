//! Digests the configuration and code that services mount, so that the daemon can tell which files a release changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{fs, os};
use orc_compose::model::Project;
use orc_compose::record::FileRevision;
use orc_compose::record::paths::{is_database, mounted_files, writable_roots};
use orc_notation::digest::Digest;

/// Every `up` reads the files of a source, so a larger one is not compared.
const MAX_ENTRIES: usize = 1_000;

const MAX_BYTES: u64 = 8 << 20;

/// With more files than this, a difference is narrowed down only to an entry of the source itself.
const MAX_NAMED: usize = 100;

/// See [`orc_compose::job::definition::Local::digests`].
pub(crate) fn of(project: &Project) -> BTreeMap<PathBuf, FileRevision> {
    let data = writable_roots(project, [].into())
        .into_iter()
        .filter(|root| !root.is_file() || is_database(root));
    let secrets = project
        .secrets
        .values()
        .filter_map(|secret| secret.file.clone());
    let resolve = |path: &Path| os::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let excluded = Vec::from_iter(data.chain(secrets).map(|path| resolve(&path)));
    let mut all = BTreeMap::new();
    for (_, path) in project
        .services
        .values()
        .flat_map(|service| mounted_files(project, service))
    {
        let real = resolve(path);
        if !excluded.iter().any(|root| real.starts_with(root)) {
            all.entry(os::daemon_path(path))
                .or_insert_with(|| read(&real, &excluded).unwrap_or_default());
        }
    }
    all
}

pub(super) fn read(root: &Path, excluded: &[PathBuf]) -> Option<FileRevision> {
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
