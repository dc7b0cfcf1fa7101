//! Notices that a path of the inventory is gone, or is no longer the directory that was deployed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use orc_compose::job::notice::Report;
use orc_compose::record::data::{DataMount, DataSource, Inventory};
use orc_docker_api::sources::is_in_checkout;
use orc_host::volume::project_files::{PathKind, PathState};

use crate::context::ProjectContext;
use crate::record;

/// `None` if the node does not answer.
pub(crate) async fn inspect(
    context: &ProjectContext<'_>,
    node: &str,
    path: &Path,
) -> Option<PathState> {
    if is_in_checkout(path) {
        return Some(PathState::default());
    }
    let files = context.world.membership.project_files(node).await.ok()?;
    files.inspect_path(path.to_owned(), false).await.ok()
}

fn local_path(mount: &DataMount) -> Option<&PathBuf> {
    match &mount.source {
        DataSource::Path(path) if mount.nodes.contains("") && !mount.service.is_empty() => {
            Some(path)
        }
        _ => None,
    }
}

/// Remembers the directories of the services that have just been deployed. Editors replace files, so those are left out.
pub(crate) async fn identify(
    context: &ProjectContext<'_>,
    data: &mut Inventory,
    services: &BTreeSet<String>,
) {
    data.directories.retain(|path, _| {
        data.mounts
            .iter()
            .any(|mount| matches!(&mount.source, DataSource::Path(known) if known == path))
    });
    let paths = BTreeSet::from_iter(
        data.mounts
            .iter()
            .filter(|mount| services.contains(&mount.service))
            .filter_map(local_path),
    );
    let states = join_all(paths.iter().map(|path| inspect(context, "", path))).await;
    for (path, state) in paths.into_iter().zip(states) {
        if let Some(state) =
            state.filter(|state| matches!(state.kind, PathKind::Empty | PathKind::Directory))
        {
            data.directories.insert(path.clone(), state.identity);
        }
    }
}

/// The warning for a mount whose path is now in `state`.
pub(super) fn loss(data: &Inventory, mount: &DataMount, state: &PathState) -> Option<String> {
    let target = &mount.target;
    if state.kind == PathKind::Missing {
        return Some(format!(
            "{mount} no longer exists, so {target} starts empty"
        ));
    }
    let deployed = data.directories.get(local_path(mount)?)?;
    (*deployed != state.identity).then(|| {
        format!("{mount} was replaced by another directory, so {target} may start with other data")
    })
}

/// For `start` and `restart`, which mount the paths of the `named` services, or of all, anew.
pub(crate) async fn warn_before_start(context: &ProjectContext<'_>, named: &[String]) {
    let data = record::read(context).await.unwrap_or_default().data;
    let is_started = |service: &String| {
        named.contains(service)
            || named.is_empty()
                && (context.project.files.is_empty()
                    || context.project.services.contains_key(service))
    };
    for mount in data
        .mounts
        .iter()
        .filter(|mount| is_started(&mount.service))
    {
        if let Some(path) = local_path(mount)
            && let Some(state) = inspect(context, "", path).await
            && let Some(text) = loss(&data, mount, &state)
        {
            context.warn(&format!(
                "service {}: {text}; if the project's directory has moved, run `orc up` in the new one",
                mount.service
            ));
        }
    }
}
