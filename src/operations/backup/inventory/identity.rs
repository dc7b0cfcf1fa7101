//! Tells an item of data from one that was later created under the same name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_compose::record::paths::is_database;
use orc_host::backup::{Deployment, Item, ItemKind, Manifest, Scope};
use orc_host::volume::project_files::{DIRECTORY_LABEL, FILE_VOLUME, PathKind};
use orc_host::volume::snapshot::Source;
use orc_records::Daemon;

/// For storage that exists without the volume that names it.
const EXTERNAL: &str = "external";

/// Whether services write to it.
pub(super) fn is_data(scope: &Scope, item: &Item) -> bool {
    match (&item.kind, scope) {
        (ItemKind::ProjectPath { relative, .. }, Scope::Project(project)) => project
            .paths
            .get(relative)
            .is_some_and(|path| path.writable),
        (kind, _) => matches!(kind, ItemKind::Volume { .. } | ItemKind::HostPath { .. }),
    }
}

/// See [`orc_host::backup::Backup::identities`]. Each is `RESTORE/CREATION`, because a restore creates items anew on
/// purpose. The snapshot reports what cannot be read.
pub(crate) async fn of_items(
    daemon: &Daemon,
    manifest: &Manifest,
    deployment: &Deployment,
) -> BTreeMap<String, String> {
    let (restore, mut all) = (
        deployment
            .restored
            .as_ref()
            .map_or(0, |restored| restored.time.secs()),
        BTreeMap::new(),
    );
    for item in manifest
        .items
        .iter()
        .filter(|item| is_data(&manifest.scope, item))
    {
        if let Ok(Some(identity)) = of_item(daemon, item).await {
            all.insert(item.path.clone(), format!("{restore:x}/{identity}"));
        }
    }
    all
}

/// `None` for a single file other than a database, which editors and releases replace.
async fn of_item(daemon: &Daemon, item: &Item) -> Result<Option<String>> {
    let node = daemon.membership.node_daemon(&item.node).await?;
    let path = match (item.source(), &item.kind) {
        (
            _,
            ItemKind::Volume {
                mounted_at: Some(_),
                ..
            },
        ) => return Ok(Some(EXTERNAL.into())),
        (Some(Source::Path(path)), _) => path,
        (Some(Source::Volume { name, subpath }), _) if !name.contains(FILE_VOLUME) => {
            let volume = node.inspect_volume(&name).await?;
            if volume.owns_data() {
                return Ok(Some(format!("{:x}", volume.created.nanos())));
            } else if !matches!(item.kind, ItemKind::ProjectPath { .. }) {
                return Ok(Some(EXTERNAL.into()));
            }
            let directory = volume
                .labels
                .get(DIRECTORY_LABEL)
                .unwrap_or(&volume.mountpoint);
            PathBuf::from_iter(Path::new(directory).iter().chain(Path::new(&subpath)))
        }
        _ => return Ok(None),
    };
    let state = node.inspect_path(path.clone(), false).await?;
    let (inode, birth) = state.identity;
    Ok(
        (state.kind != PathKind::File || is_database(&path))
            .then(|| format!("{inode:x}.{birth:x}")),
    )
}
