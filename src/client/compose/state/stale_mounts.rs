//! Finds the mounts of a project file, or of a read-only directory, that has since been replaced, as by an editor or by
//! Git. A container keeps the old content for as long as it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_host::container::{Container, MountKind, State};
use orc_host::volume::project_files::{PathKind, PathState};

use crate::model::Project;
use crate::record::paths::relative_path;
use crate::state::names;

/// The containers that have such a mount, each with a sentence that names its files. `inspect` looks at a path of their
/// host.
pub async fn find<'c>(
    project: &Project,
    containers: &'c [Container],
    inspect: impl AsyncFn(&Path) -> Option<PathState>,
) -> Vec<(&'c Container, String)> {
    let files = project
        .secrets
        .values()
        .chain(project.configs.values())
        .filter_map(|source| source.file.as_ref());
    let own = BTreeSet::from_iter(files.chain(&project.relative_binds).map(PathBuf::as_path));
    let (mut states, mut stale) = (BTreeMap::new(), Vec::new());
    for container in containers.iter().filter(|_| !project.as_docker) {
        let State::Running { started_at, .. } = container.state else {
            continue;
        };
        let mut replaced = BTreeSet::new();
        for mount in &container.mounts {
            let path = Path::new(&mount.source);
            if mount.kind != MountKind::Bind || !own.contains(path) {
                continue;
            }
            if !states.contains_key(path) {
                states.insert(path, inspect(path).await.unwrap_or_default());
            }
            let state = &states[path];
            let since = match (state.kind, mount.read_only) {
                (PathKind::File | PathKind::Directory, true) => started_at,
                // The start may have created it.
                (PathKind::File, false) => started_at.plus(Duration::from_secs(1)),
                _ => continue,
            };
            if i128::from(state.identity.1) > i128::from(since.nanos()) {
                replaced.insert(relative_path(project, path));
            }
        }
        if !replaced.is_empty() {
            let (service, files) = (names::service(container), Vec::from_iter(replaced));
            let text = format!(
                "service {service} still sees the old {}, which an editor or Git has replaced: `orc up` recreates its container",
                files.join(", ")
            );
            stale.push((container, text));
        }
    }
    stale
}
