//! Finds the data that a commit would leave behind, beyond what stops `up`, whose user sees the result at once.

use std::path::Path;

use orc_compose::model::Project;
use orc_compose::model::service::ServiceVolume;
use orc_compose::record::data::{DataMount, DataSource, Inventory, overlaps};
use orc_compose::record::paths::is_database;

pub(super) fn find(project: &Project, data: &Inventory) -> Vec<String> {
    replaced_files(project, data)
        .chain(renamed_services(project, data))
        .collect()
}

/// The writable files of a user's checkout that the commit's would replace. Those on another node may differ.
fn replaced_files<'a>(project: &'a Project, data: &'a Inventory) -> impl Iterator<Item = String> {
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

/// A commit that removes a service's data and adds a service on new data has probably renamed both.
fn renamed_services<'a>(project: &'a Project, data: &'a Inventory) -> impl Iterator<Item = String> {
    let shows = |new: &ServiceVolume, old: &DataMount| {
        let source = new.source.as_deref().unwrap_or_default();
        let is_path = |path: &Path| new.kind == "bind" && overlaps(path, source.as_ref());
        old.path_in(project).is_some_and(|path| is_path(&path))
            || match &old.source {
                DataSource::Path(path) => is_path(path),
                DataSource::Volume(name) | DataSource::SharedVolume(name) => project
                    .volumes
                    .get(source)
                    .is_some_and(|volume| volume.name == *name),
            }
    };
    let mut services = project.services.values();
    let added = services.find(|service| {
        !data.existing.contains(&service.name)
            && service.volumes.iter().any(|new| {
                !new.read_only
                    && new.kind != "tmpfs"
                    && !data.mounts.iter().any(|old| shows(new, old))
            })
    });
    data.mounts.iter().filter_map(move |old| {
        let mut mounts = project.services.values().flat_map(|service| &service.volumes);
        let is_left = data.existing.contains(&old.service)
            && project.service(&old.service).is_none()
            && !mounts.any(|new| shows(new, old));
        let added = &added.filter(|_| is_left)?.name;
        Some(format!(
            "the data of service {} is left behind in {old}, and the new service {added} starts empty",
            old.service
        ))
    })
}
