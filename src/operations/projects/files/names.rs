//! The names of the images and volumes that hold project files.
//!
//! A volume is named after the relative path, so every checkout of the project finds the same data.

use std::path::{Path, PathBuf};

use orc_compose::load::files;
use orc_compose::model::Project;
use orc_compose::record::paths::escaped_path;

pub(crate) use orc_compose::record::paths::{is_project_volume, relative_path, volume};
use orc_compose::stack::position;
use orc_host::volume::project_files::{BIND_VOLUME, FILE_VOLUME};

/// The path for a warning, after the file and line of its first mount.
pub(super) fn with_location(project: &Project, path: &Path) -> String {
    let relative = relative_path(project, path);
    let mount = project.services.values().find_map(|service| {
        let index = service
            .volumes
            .iter()
            .position(|mount| mount.source.as_deref().map(Path::new) == Some(path))?;
        Some(format!("services.{}.volumes.{index}: ", service.name))
    });
    position::locate(project, &format!("{}{relative}", mount.unwrap_or_default()))
}

/// The part of a project's image names that precedes the fingerprint.
pub(super) fn image_prefix(project: &Project) -> String {
    orc_host::image_owner::files_prefix(&project.name)
}

pub(super) fn versioned_volume(project: &Project, path: &Path, fingerprint: &str) -> String {
    format!(
        "{}{FILE_VOLUME}{}.{fingerprint}",
        project.name,
        escaped_path(project, path)
    )
}

/// Whether `volume` is a [`versioned_volume`] of `path` that all replicas share.
pub(super) fn is_version_of(project: &Project, path: &Path, volume: &str) -> bool {
    volume
        .strip_prefix(&versioned_volume(project, path, ""))
        .is_some_and(|fingerprint| !fingerprint.contains('.'))
}

/// The inverse of [`volume`].
pub(super) fn volume_path(project: &Project, volume: &str) -> Option<PathBuf> {
    Some(files::join(
        &project.working_dir,
        &volume_relative_path(project, volume)?,
    ))
}

/// The [`relative_path`] that a volume is named after.
pub(crate) fn volume_relative_path(project: &Project, volume: &str) -> Option<String> {
    let text = volume
        .strip_prefix(&project.name)?
        .strip_prefix(BIND_VOLUME)?
        .replace("__", "/");
    let mut parts = text.split('_');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    let path = String::from_utf8(bytes).ok()?;
    Some(if matches!(path.split('/').next(), Some("." | "..")) {
        path
    } else {
        format!("./{path}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These names are persistent: if they changed, existing projects would not find their data.
    #[test]
    fn a_volume_is_named_after_the_relative_path() {
        let mut project = Project::default();
        (project.name, project.working_dir) = ("shop".into(), "/home/ann/shop".into());
        for (path, name) in [
            ("/home/ann/shop/data", "shop_.bind.data"),
            ("/home/ann/shop", "shop_.bind.."),
            ("/home/shared/db", "shop_.bind...__..__shared__db"),
            ("/home/ann/shop/a_/_b ü", "shop_.bind.a_5F___5Fb_20_C3_BC"),
        ] {
            assert_eq!(volume(&project, Path::new(path)), name);
            assert_eq!(volume_path(&project, name), Some(path.into()));
        }
        assert_eq!(volume_path(&project, "shop_data"), None);
    }
}
