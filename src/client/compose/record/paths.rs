//! A project's relative bind mounts, and the volumes that stand in for them.

use std::path::{Path, PathBuf};

use orc_base::os;
use orc_host::volume::project_files::BIND_VOLUME;

use crate::load::files;
use crate::model::Project;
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
