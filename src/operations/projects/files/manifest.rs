//! Tells which of the configuration and code that services mount from the project a release has changed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::record::paths::mounted_files;
use orc_compose::record::{FileRevision, Revision, SentFiles};
use orc_docker_api::sources::is_in_checkout;

use crate::context::ProjectContext;
use crate::files::server::shares_directory;

/// The [`mounted_files`] of each service with their digests, without data and small secrets.
pub(crate) fn describe(
    project: &Project,
    digests: &BTreeMap<PathBuf, FileRevision>,
    sent: &SentFiles,
) -> BTreeMap<String, BTreeMap<String, FileRevision>> {
    BTreeMap::from_iter(project.services.iter().map(|(name, service)| {
        let files = mounted_files(project, service).filter_map(|(target, path)| {
            let known = digests.get(path).cloned();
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
        // Those that are left are large secrets.
        let copies = sent.get(name).into_iter().flatten().map(|(target, sent)| {
            (
                target.clone(),
                FileRevision {
                    digest: Some(String::new()),
                    entries: BTreeMap::new(),
                    sent: Some(sent.clone()),
                },
            )
        });
        (name.clone(), copies.chain(files).collect())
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

/// A service of a remote client mounts the server's own copy of a path if that has one, and a rollback compares that.
pub(crate) async fn use_servers_copies(
    context: &ProjectContext<'_>,
    intent: &mut Revision,
) -> Result<()> {
    let (world, project) = (context.world, context.project);
    let is_live = |file: &FileRevision| file.sent.is_none();
    if world.is_scoped()
        || is_in_checkout(&project.working_dir)
        || !intent
            .services
            .values()
            .any(|service| service.files.values().any(is_live))
        || shares_directory(world, project).await?
    {
        return Ok(());
    }
    for (name, files) in describe(
        project,
        &world.platform.mounted(project).1,
        &SentFiles::new(),
    ) {
        for (target, file) in files
            .into_iter()
            .filter(|(_, file)| file.digest.as_deref() != Some(""))
        {
            let recorded = intent
                .services
                .get_mut(&name)
                .and_then(|service| service.files.get_mut(&target));
            if let Some(recorded) = recorded.filter(|recorded| is_live(recorded)) {
                *recorded = file;
            }
        }
    }
    Ok(())
}
