//! Finds a project's relative bind mounts, and replaces them with image and volume mounts. Performs no I/O.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_compose::model::Project;
use orc_compose::model::service::{ImageOptions, Service, ServiceVolume, VolumeOptions};
use orc_compose::record::data::overlaps;

pub(crate) use orc_compose::record::paths::{binds, join, writable_roots};
use orc_compose::state::labels;
use orc_host::volume::project_files::CONTENT_DIR;
use orc_notation::digest::Digest;

/// The source that is mounted in place of a path.
#[derive(Debug, Clone)]
pub(super) enum MountSource {
    /// The path itself, on the server.
    Path,
    /// The path of another checkout, on the server.
    OtherPath(PathBuf),
    Image(String),
    Volume {
        name: String,
        labels: BTreeMap<String, String>,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Replacement {
    pub(super) backing: MountSource,
    /// For a file, its name in the image or volume.
    pub(super) file: PathBuf,
    /// Changes when the services must be recreated although `backing` is unchanged.
    pub(super) version: String,
    /// For a writable directory, the volume and the fingerprint of the version that was last sent.
    pub(super) copy: Option<(String, String)>,
}

/// Replacements by path.
#[derive(Debug, Clone, Default)]
pub(super) struct Replacements {
    /// These also apply to paths below them, and are mounted inside any mount of a path above them.
    pub(super) shared: BTreeMap<PathBuf, Replacement>,
    pub(super) read_only: BTreeMap<PathBuf, Replacement>,
}

/// The enabled services that mount `root`, or a path above or below it.
pub(super) fn services_mounting<'p>(project: &'p Project, root: &Path) -> Vec<&'p Service> {
    let mounts_root =
        |service: &&Service| binds(project, service).any(|(path, _)| overlaps(path, root));
    project.services.values().filter(mounts_root).collect()
}

/// The paths that enabled services only read, but that a service of an inactive profile writes.
pub(super) fn written_by_disabled(project: &Project) -> impl Iterator<Item = &Path> {
    let written = project
        .disabled
        .values()
        .flat_map(|service| binds(project, service))
        .filter(|(_, mount)| !mount.read_only);
    written.map(|(path, _)| path).filter(|path| {
        project
            .services
            .values()
            .flat_map(|service| binds(project, service))
            .any(|(read, _)| path.starts_with(read))
    })
}

impl Replacements {
    /// The innermost replacement that contains `path`, and the rest of the path.
    pub(super) fn find<'a>(&'a self, path: &'a Path) -> Option<(&'a Replacement, &'a Path)> {
        let direct = self.read_only.get_key_value(path);
        let mut all = direct.into_iter().chain(self.shared.iter().rev());
        all.find_map(|(root, replacement)| Some((replacement, path.strip_prefix(root).ok()?)))
    }

    pub(super) fn apply(&self, project: &Project, service: &Service) -> Service {
        let mut new = service.clone();
        let mut versions = Vec::new();
        for (path, bind) in binds(project, service) {
            let direct = self
                .find(path)
                .map(|(replacement, rest)| (replacement, rest, path, bind.target.clone()));
            let is_plain = direct
                .as_ref()
                .is_none_or(|(replacement, ..)| matches!(replacement.backing, MountSource::Path));
            let nested = self.shared.iter().filter_map(|(root, replacement)| {
                let target = join(&bind.target, root.strip_prefix(path).ok()?);
                let hides = |other: &ServiceVolume| {
                    Path::new(&target).starts_with(&other.target)
                        && other.target.len() > bind.target.len()
                };
                let is_visible = root != path && !service.volumes.iter().any(hides);
                is_visible.then_some((replacement, Path::new(""), root.as_path(), target))
            });
            for (replacement, rest, source, target) in direct.into_iter().chain(nested) {
                if is_plain && matches!(replacement.backing, MountSource::Path) {
                    continue;
                }
                let mount = ServiceVolume {
                    target,
                    read_only: bind.read_only,
                    ..replacement.mount(project, source, rest)
                };
                versions.extend([
                    mount.source.clone().unwrap_or_default(),
                    replacement.version.clone(),
                ]);
                // A part of the directory may get a mount of its own.
                if service.is_concurrent(&bind.target) {
                    let listed = new.concurrent.get_or_insert_default();
                    listed.push(mount.target.clone());
                }
                new.volumes.retain(|other| other.target != mount.target);
                new.volumes.push(mount);
            }
        }
        if !versions.is_empty() {
            add_version(&mut new, versions.join(" ").as_bytes());
        }
        new
    }
}

impl Replacement {
    fn mount(&self, project: &Project, source: &Path, rest: &Path) -> ServiceVolume {
        let mut mount = ServiceVolume::default();
        let (kind, source) = match &self.backing {
            MountSource::Path => ("bind", source.display().to_string()),
            MountSource::OtherPath(path) => ("bind", join(path, rest)),
            MountSource::Image(name) => {
                let subpath = Some(join(CONTENT_DIR, &self.file));
                mount.image = Some(ImageOptions { subpath });
                ("image", name.clone())
            }
            MountSource::Volume { name, labels } => {
                mount.volume = Some(VolumeOptions {
                    labels: labels.clone(),
                    nocopy: true,
                    subpath: Some(join(&self.file, rest)).filter(|path| !path.is_empty()),
                });
                // An undeclared volume gets the project's prefix but not its label, so `down -v` keeps it.
                ("volume", name[project.name.len() + 1..].to_owned())
            }
        };
        (mount.kind, mount.source) = (kind.to_owned(), Some(source));
        mount
    }
}

/// Mixes `content` into a label, so that the service's containers are recreated when it changes.
pub(super) fn add_version(service: &mut Service, content: &[u8]) {
    let label = service.labels.entry(labels::FILES.to_owned()).or_default();
    *label = Digest::of(&[label.as_bytes(), content].concat())
        .short()
        .to_owned();
}
