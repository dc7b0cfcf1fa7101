//! Tells which of the configuration and code that services mount from the project a release has changed.

use std::collections::BTreeMap;

use orc_compose::record::paths::mounted_files;
use orc_compose::record::{FileRevision, SentFiles};

use crate::context::ProjectContext;

/// The [`mounted_files`] of each service with their digests, without data and secrets.
pub(crate) fn describe(
    context: &ProjectContext<'_>,
    sent: &SentFiles,
) -> BTreeMap<String, BTreeMap<String, FileRevision>> {
    let project = context.project;
    BTreeMap::from_iter(project.services.iter().map(|(name, service)| {
        let files = mounted_files(project, service).filter_map(|(target, path)| {
            let known = context.local.digests.get(path).cloned();
            let file = match sent.get(name).and_then(|sent| sent.get(&target)).cloned() {
                Some(sent) => FileRevision {
                    digest: known.map_or(Some(String::new()), |known| known.digest),
                    entries: BTreeMap::new(),
                    sent: Some(sent),
                },
                None => known?,
            };
            Some((target, file))
        });
        (name.clone(), files.collect())
    }))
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
