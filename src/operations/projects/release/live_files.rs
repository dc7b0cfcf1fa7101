//! Compares the files that a revision's services would mount with those that they had.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::job::notice::Report;
use orc_compose::plan::{Plan, Up};
use orc_compose::record::Revision;
use orc_compose::record::paths::{binds, mounted_files, relative_path};

use crate::context::ProjectContext;
use crate::files::{manifest, secrets};
use crate::release::replay::{has_content, is_on_server};

/// Gives `revision` the files as they are. Fails if one is gone, and if it `must_match` and read-only files differ.
pub(crate) async fn check(
    context: &ProjectContext<'_>,
    revision: &mut Revision,
    up: &Up,
    plan: &Plan,
    must_match: bool,
) -> Result<()> {
    let (project, number, scope) = (context.project, revision.number, up.scope(context.project)?);
    let mut current = manifest::describe(project, &context.local.digests, &plan.sent);
    let [mut missing, mut code, mut differing, mut unknown] = [const { BTreeSet::new() }; 4];
    // A mount of the whole directory has these too, and the revision replaces them.
    let definitions = BTreeSet::from_iter(
        revision
            .files
            .iter()
            .map(|file| relative_path(project, file))
            .chain(["./.env".to_owned()]),
    );
    for (name, recorded) in revision
        .services
        .iter_mut()
        .filter(|(name, _)| scope.contains(*name))
    {
        let (Some(service), is_unchanged) = (project.service(name), up.unchanged.contains(name))
        else {
            continue;
        };
        if recorded.adopted.is_some() && !is_unchanged {
            context.warn(&format!("service {name} of revision {number} was not deployed by `orc up`: its hooks and the files that were copied into it are not recorded"));
        }
        let keys = service
            .secrets
            .iter()
            .map(|reference| &reference.source)
            .filter(|key| secrets::recorded(project, true, key).is_none());
        let lacking = keys
            .filter_map(|key| project.secrets.get(key))
            .filter(|source| !has_content(project, source));
        let mut needed = Vec::from_iter(lacking.filter_map(|source| source.file.as_deref()));
        let mut files = current.remove(name).unwrap_or_default();
        for (target, path) in mounted_files(project, service) {
            let bind = binds(project, service)
                .find(|(_, mount)| mount.target == target)
                .map(|(_, mount)| mount);
            let is_code = bind.is_some_and(|mount| mount.read_only);
            let (Some(old), new) = (
                recorded.files.get_mut(&target),
                files.remove(&target).unwrap_or_default(),
            ) else {
                // Releases before 0.4.0 recorded no files.
                needed.extend((is_code && recorded.replicas.is_none()).then_some(path));
                continue;
            };
            let is_stored = service.configs.iter().any(|config| {
                config.config_target() == target
                    && recorded
                        .secrets
                        .contains_key(&format!("configs.{}", config.source))
            });
            if is_stored || old.sent.is_some() && (is_unchanged || old.sent == new.sent) {
                continue;
            }
            let relative = relative_path(project, path);
            if !project.paths.exists(path) && old.digest.as_deref() != Some("") {
                needed.push(path);
                unknown.insert(relative);
                continue;
            }
            if old.digest.is_none() || new.digest.is_none() {
                unknown.insert(relative);
            } else {
                let paths = manifest::differences(&relative, old, &new)
                    .into_iter()
                    .filter(|path| !definitions.contains(path));
                if is_code && must_match {
                    &mut code
                } else {
                    &mut differing
                }
                .extend(paths);
            }
            *old = new;
        }
        for path in needed.into_iter().filter(|_| !is_unchanged) {
            if !is_on_server(context, path).await {
                missing.insert(relative_path(project, path));
            }
        }
    }
    let list = |paths: BTreeSet<String>| Vec::from_iter(paths).join(", ");
    if !missing.is_empty() {
        return Err(Error::not_found(format!(
            "revision {number} needs {}, which the server does not have: deploy that version with `orc up`",
            list(missing)
        )));
    }
    if !code.is_empty() {
        let commit = revision
            .commit
            .as_ref()
            .map_or_else(String::new, |commit| format!(" from commit {commit:.12}"));
        return Err(Error::conflict(format!(
            "nothing was changed, because services mount files of {} that differ from revision {number}: {}; restore them{commit}, or use `--allow-empty-volumes` to run them as they are",
            project.working_dir.display(),
            list(code)
        )));
    }
    for (paths, verb) in [(differing, "differ"), (unknown, "may differ")] {
        if !paths.is_empty() {
            context.warn(&format!(
                "these files are not rolled back, and {verb} from revision {number}: {}",
                list(paths)
            ));
        }
    }
    Ok(())
}
