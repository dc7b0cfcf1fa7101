//! What a project's services mount from its directory, and the volumes that stand in for that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::os;
use orc_host::volume::project_files::{BIND_VOLUME, FILE_VOLUME};

use crate::load::files;
use crate::model::Project;
use crate::model::resources::Volume;
use crate::model::service::{Service, ServiceVolume};

/// A service's mounts of project files.
pub fn binds<'p>(
    project: &'p Project,
    service: &'p Service,
) -> impl Iterator<Item = (&'p Path, &'p ServiceVolume)> {
    let binds = service.volumes.iter().filter(|mount| mount.kind == "bind");
    let sources = binds.filter_map(|mount| Some((Path::new(mount.source.as_ref()?), mount)));
    sources.filter(|(path, _)| project.relative_binds.contains(*path))
}

/// `base/rest`, without a trailing slash.
pub fn join(base: impl AsRef<Path>, rest: &Path) -> String {
    let path: PathBuf = base
        .as_ref()
        .components()
        .chain(rest.components())
        .collect();
    os::to_slash(path)
}

pub fn volume(project: &Project, path: &Path) -> String {
    format!(
        "{}{BIND_VOLUME}{}",
        project.name,
        escaped_path(project, path)
    )
}

pub fn escaped_path(project: &Project, path: &Path) -> String {
    let escape = |byte: u8| match byte {
        b'/' => "__".to_owned(),
        b'.' | b'-' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => char::from(byte).into(),
        _ => format!("_{byte:02X}"),
    };
    files::relative(&project.working_dir, path)
        .trim_start_matches("./")
        .bytes()
        .map(escape)
        .collect()
}

/// A path as it is written in the Compose file: `./data`, `../shared` or `.`.
pub fn relative_path(project: &Project, path: &Path) -> String {
    files::relative(&project.working_dir, path)
}

/// The checkout of a Git source's job or of a restore, which exists only while that runs. A source's has the
/// same path for every commit.
pub const CHECKOUT_DIR: &str = ".orc-checkout";

/// Whether a path is in a source's checkout. No container may mount one, so it counts as absent from the server.
pub fn is_in_checkout(path: &Path) -> bool {
    path.iter().any(|name| name == CHECKOUT_DIR)
}

pub fn is_project_volume(project: &Project, volume: &str) -> bool {
    let rest = volume.strip_prefix(&project.name).unwrap_or_default();
    rest.starts_with(BIND_VOLUME) || rest.starts_with(FILE_VOLUME)
}

/// Writable files with these extensions are data, which a local change never replaces.
const DATABASE_EXTENSIONS: [&str; 7] = ["db", "db3", "duckdb", "sqlite", "sqlite3", "rdb", "aof"];

pub fn is_database(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        DATABASE_EXTENSIONS
            .iter()
            .any(|known| extension.eq_ignore_ascii_case(known))
    })
}

/// The writable paths that each get a volume. An `existing` volume keeps its path when mounts above or below
/// it change.
pub fn writable_roots(project: &Project, mut existing: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let writable = |services: &BTreeMap<String, Service>| -> BTreeSet<PathBuf> {
        let all = services
            .values()
            .flat_map(|service| binds(project, service));
        all.filter(|(_, mount)| !mount.read_only)
            .map(|(path, _)| path.to_owned())
            .collect()
    };
    let (enabled, disabled) = (writable(&project.services), writable(&project.disabled));
    existing.retain(|root| enabled.union(&disabled).any(|path| overlaps(path, root)));
    // Parents sort first.
    for path in enabled {
        if !existing.iter().any(|root| path.starts_with(root)) {
            existing.insert(path);
        }
    }
    existing
}

/// A service's mounts of project files and its configs, by their path in the container.
pub fn mounted_files<'p>(
    project: &'p Project,
    service: &'p Service,
) -> impl Iterator<Item = (String, &'p Path)> {
    let binds = binds(project, service).map(|(path, mount)| (mount.target.clone(), path));
    let configs = service.configs.iter().filter_map(|reference| {
        Some((
            reference.config_target(),
            project.configs.get(&reference.source)?.file.as_deref()?,
        ))
    });
    binds.chain(configs)
}

/// The volumes that a service mounts writable.
pub fn written_volumes(project: &Project) -> impl Iterator<Item = &Volume> {
    let mounts = project
        .services
        .values()
        .flat_map(|service| &service.volumes);
    mounts
        .filter(|mount| mount.kind == "volume" && !mount.read_only)
        .filter_map(|mount| project.volumes.get(mount.source.as_ref()?))
}

pub fn overlaps(path: &Path, other: &Path) -> bool {
    path.starts_with(other) || other.starts_with(path)
}
