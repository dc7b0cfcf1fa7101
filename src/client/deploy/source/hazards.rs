//! Compares a commit with the files of the checkout that a source takes over from. The daemon can read neither.

use std::path::Path;

use orc_compose::model::Project;
use orc_compose::record::data::{DataSource, Inventory};
use orc_compose::record::paths::is_database;

/// The writable files of a user's checkout that the commit's would replace. Those on another node may differ.
pub(super) fn replaced_files<'a>(
    project: &'a Project,
    data: &'a Inventory,
) -> impl Iterator<Item = String> {
    data.mounts.iter().filter_map(|mount| {
        let (DataSource::Path(old), new) = (&mount.source, mount.path_in(project)?) else {
            return None;
        };
        let is_replaced = !mount.service.is_empty()
            && project.relative_binds.contains(&new)
            && new.is_file()
            && !is_database(&new);
        let size = |path: &Path| path.metadata().ok().map(|file| file.len());
        let differs = || {
            !mount.nodes.contains("")
                || old.is_file()
                    && (size(old) != size(&new)
                        || std::fs::read(old).ok() != std::fs::read(&new).ok())
        };
        (is_replaced && differs()).then(|| {
            format!("the commit's file would replace {mount}: commit that version, or add it with `--with-file`")
        })
    })
}
