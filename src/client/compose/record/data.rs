//! The inventory of what a project's services write, and the rule that no service starts on other data unannounced.

pub use crate::record::paths::overlaps;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use orc_base::os;
use orc_host::volume::project_files::FILE_VOLUME;
use serde::{Deserialize, Serialize};

use crate::load::files;
use crate::model::Project;
use crate::model::service::{Service, ServiceVolume};
use crate::record::paths;
use crate::state::replicas::Replicas;

/// Of the copies of one project path that other checkouts have left behind.
const MAX_COPIES: usize = 5;

/// In memory, the daemon's own node has the empty name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// The writable mounts of each service, as it runs or last ran. The most recently used come first.
    pub mounts: Vec<DataMount>,
    /// The anonymous volumes that each service has or last had. `down` moves them to `mounts`.
    pub anonymous: Replicas,
    /// The node on which the project last ran without a cluster.
    pub origin: Option<String>,
    /// The [`Self::mounted_paths`] when the latest revision was last good.
    pub good_mounts: Vec<DataMount>,
    /// The inode number and birth time that each directory of this node had when it was last deployed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub directories: BTreeMap<PathBuf, (u64, u64)>,
    /// The services that exist now.
    #[serde(skip)]
    pub existing: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataMount {
    /// Empty if the service now mounts something else.
    pub service: String,
    /// The path in the container.
    pub target: String,
    #[serde(flatten)]
    pub source: DataSource,
    /// The mounted part of `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// The path that `source` stands for, relative to the project directory.
    pub project_path: Option<String>,
    /// Empty for a volume that no longer exists.
    pub nodes: BTreeSet<String>,
    /// The only node of a path before its service was spread over several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// Its nodes are not in this daemon's cluster.
    #[serde(skip)]
    pub is_stranded: bool,
    /// It was derived from [`Inventory::anonymous`].
    #[serde(skip)]
    pub is_anonymous: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataSource {
    Volume(String),
    /// Of a plugin, a storage class or a network file system.
    SharedVolume(String),
    Path(PathBuf),
}

impl fmt::Display for DataSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) | Self::SharedVolume(name) => write!(f, "volume {name}"),
            Self::Path(path) => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Display for DataMount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.source)?;
        match self.nodes.first() {
            Some(node) if !node.is_empty() => write!(f, " on node {node}"),
            _ => Ok(()),
        }
    }
}

/// Whether the file declares that the service may use this path on any node.
pub fn is_shared(service: &Service, path: &Path) -> bool {
    service
        .shared_paths
        .iter()
        .flatten()
        .any(|shared| path.starts_with(shared))
}

/// What a Compose file does with a mount that a service had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// It names the same source.
    Kept,
    /// It mounts the same source at this other path in the container.
    Moved(String),
    /// It plainly asks for something else.
    Replaced,
    /// It mounts this path of the checkout instead, which may be an outdated copy.
    ReplacedByCopy(String),
}

impl Inventory {
    /// Replaces the mounts of the services that exist.
    pub fn update(&mut self, existing: BTreeSet<String>, mut current: Vec<DataMount>) {
        self.existing = existing;
        for mount in &mut current {
            // A container that kept its directory has the label of another checkout.
            if let Some(known) = self
                .mounts
                .iter()
                .find(|known| known.source == mount.source)
            {
                mount.project_path = known.project_path.clone().or(mount.project_path.take());
            } else if let DataSource::Path(path) = &mount.source
                && mount
                    .project_path
                    .as_ref()
                    .is_some_and(|own| own.starts_with("../"))
                && let Some(derived) = self.mounts.iter().find_map(|known| known.name_for(path))
            {
                mount.project_path = Some(derived);
            }
        }
        for mut known in std::mem::take(&mut self.mounts) {
            if self.existing.contains(&known.service) {
                // Its tasks are stopped, or wait for their node.
                for mount in current
                    .iter_mut()
                    .filter(|mount| mount.source == known.source && mount.nodes.is_empty())
                {
                    mount.nodes.clone_from(&known.nodes);
                }
                let only = known.nodes.first().filter(|_| known.nodes.len() == 1);
                for mount in current.iter_mut().filter(|mount| {
                    mount.source == known.source
                        && mount.service == known.service
                        && mount.nodes.len() > 1
                }) {
                    mount.home = only.or(known.home.as_ref()).cloned();
                }
                known.service.clear();
            }
            self.mounts.push(known);
        }
        // The newest come first.
        self.mounts.splice(..0, current);
        let (mut places, mut copies) = (BTreeSet::new(), BTreeMap::<String, usize>::new());
        self.mounts.retain(|mount| {
            // A volume can move, but a path on another node is other data.
            let nodes = mount
                .nodes
                .iter()
                .filter(|_| matches!(mount.source, DataSource::Path(_)));
            let (known, place) = (places.len(), mount.place());
            places.extend(
                nodes
                    .cloned()
                    .map(Some)
                    .chain([None])
                    .map(|node| (place.clone(), node)),
            );
            !mount.service.is_empty()
                || places.len() > known
                    && mount.project_path.clone().is_none_or(|path| {
                        *copies
                            .entry(path)
                            .and_modify(|count| *count += 1)
                            .or_insert(1)
                            <= MAX_COPIES
                    })
        });
    }

    /// The mounts of project paths on this node.
    pub fn mounted_paths(&self) -> impl Iterator<Item = &DataMount> {
        self.mounts
            .iter()
            .filter(|mount| mount.local_path().is_some())
    }

    /// Where the last good revision had the project path of `mount`, if only failed releases have used that checkout.
    pub fn good_path(&self, mount: &DataMount) -> Option<&PathBuf> {
        let (relative, current) = mount.local_path()?;
        let same = self
            .good_mounts
            .iter()
            .filter(|good| good.project_path.as_ref() == Some(relative));
        let (_, good) = same
            .min_by_key(|good| good.service != mount.service)?
            .local_path()?;
        (good != current).then_some(good)
    }

    /// The most recent use of an absolute path, preferably by `service`.
    pub fn last_use(&self, project: &Project, service: &str, path: &Path) -> Option<&DataMount> {
        // A new service may be one that the file has lost, under another name.
        let is_own = |mount: &DataMount| {
            mount.service == service
                || !self.existing.contains(service)
                    && !mount.service.is_empty()
                    && project.service(&mount.service).is_none()
        };
        let mut uses = self.mounts.iter().filter(|mount| {
            !mount.nodes.is_empty() && matches!(&mount.source, DataSource::Path(source) if path.starts_with(source) || is_own(mount) && source.starts_with(path))
        });
        uses.clone()
            .find(|mount| mount.service == service && self.existing.contains(service))
            .or(uses.next())
    }

    pub fn rename_node(&mut self, old: &str, new: &str) {
        for mount in self.mounts.iter_mut().chain(&mut self.good_mounts) {
            if mount.home.as_deref() == Some(old) {
                mount.home = Some(new.to_owned());
            }
            if mount.nodes.remove(old) {
                mount.nodes.insert(new.to_owned());
            }
        }
        if self.origin.as_deref() == Some(old) {
            self.origin = Some(new.to_owned());
        }
    }

    /// Where this node has the data of a path of the project, which may be in another checkout.
    pub fn path_of(&self, project: &Project, path: &Path) -> Option<PathBuf> {
        self.mounts
            .iter()
            .filter(|mount| mount.nodes.contains(""))
            .find_map(|mount| {
                let (DataSource::Path(source), known) = (&mount.source, mount.path_in(project)?)
                else {
                    return None;
                };
                // The same relative path, or the same mount of a record that was rebuilt.
                let is_same_mount = project.service(&mount.service).is_some_and(|service| {
                    service.volumes.iter().any(|new| {
                        new.target == mount.target && project_bind(project, new) == Some(path)
                    })
                });
                let name = path
                    .strip_prefix(&project.working_dir)
                    .ok()
                    .filter(|name| *name != Path::new(""));
                if known == path
                    || is_same_mount
                        && !known.starts_with(&project.working_dir)
                        && name.is_some_and(|name| source.ends_with(name))
                {
                    return Some(source.clone());
                }
                // What is above the checkout would stand in for all of its paths.
                let is_above =
                    known != project.working_dir && project.working_dir.starts_with(&known);
                (!is_above && overlaps(&known, path))
                    .then(|| files::join(source, &files::relative(&known, path)))
            })
    }

    /// The mounts that a service had. One that is new may be a service that the file has lost, under another name.
    pub fn changes<'i>(
        &'i self,
        project: &Project,
        service: &Service,
    ) -> Vec<(&'i DataMount, Change)> {
        let is_new = self
            .mounts
            .iter()
            .all(|mount| mount.service != service.name);
        let mut inherited = BTreeSet::new();
        let had = self.mounts.iter().filter(|mount| {
            mount.service == service.name
                || is_new
                    && !mount.service.is_empty()
                    && project.service(&mount.service).is_none()
                    && (service.volumes.iter().any(|new| {
                        overlaps(new.target.as_ref(), mount.target.as_ref())
                            && (new.target == mount.target || !new.read_only)
                    }) || mount.is_anonymous && !self.existing.contains(&service.name))
                    && inherited.insert(&mount.target)
        });
        // A local edit replaces such a file.
        let had = had.filter(|mount| !matches!(&mount.source, DataSource::Volume(name) if name.contains(FILE_VOLUME)));
        had.map(|mount| (mount, mount.change(self, project, service)))
            .collect()
    }
}

impl DataMount {
    /// The project path and its source, if a service mounts one on this node.
    pub fn local_path(&self) -> Option<(&String, &PathBuf)> {
        match &self.source {
            DataSource::Path(path) if !self.service.is_empty() && self.nodes.contains("") => {
                Some((self.project_path.as_ref()?, path))
            }
            _ => None,
        }
    }

    /// The project path of a directory that is above or below this mount's.
    fn name_for(&self, path: &Path) -> Option<String> {
        let (relative, source) = self.local_path().filter(|(own, _)| !own.ends_with(".."))?;
        if let Ok(rest) = path.strip_prefix(source) {
            return Some(paths::join(relative, rest));
        }
        let rest = format!("/{}", os::to_slash(source.strip_prefix(path).ok()?));
        relative.strip_suffix(&rest).map(str::to_owned)
    }

    /// The volume, or the exact path that is mounted.
    pub fn place(&self) -> DataSource {
        match (&self.source, &self.subpath) {
            (DataSource::Path(path), Some(subpath)) => DataSource::Path(path.join(subpath)),
            (source, _) => source.clone(),
        }
    }

    /// Its project path in the checkout of `project`.
    pub fn path_in(&self, project: &Project) -> Option<PathBuf> {
        Some(files::join(
            &project.working_dir,
            self.project_path.as_ref()?,
        ))
    }

    /// Whether `new`, which names the same volume or an overlapping path, shows the same files.
    fn is_same_part(&self, all: &Inventory, project: &Project, new: &ServiceVolume) -> bool {
        let Some((path, own)) = project_bind(project, new).zip(self.path_in(project)) else {
            let subpath = new
                .volume
                .as_ref()
                .and_then(|options| options.subpath.clone());
            return new.kind == "bind"
                || subpath.unwrap_or_default() == self.subpath.clone().unwrap_or_default();
        };
        let subpath = Path::new(self.subpath.as_deref().unwrap_or_default());
        // The volume of a single file has it under its name.
        let is_same_path = path == own.join(subpath) || path == own && own.ends_with(subpath);
        match &self.source {
            DataSource::Path(source) if source.join(subpath) == path => true,
            // The other users of the path may have moved on to another checkout.
            DataSource::Path(source) => {
                is_same_path
                    && all
                        .path_of(project, &own)
                        .is_none_or(|current| current == *source)
            }
            _ => is_same_path,
        }
    }

    fn change(&self, all: &Inventory, project: &Project, service: &Service) -> Change {
        let new = service.volumes.iter().find(|new| new.target == self.target);
        if self.is_anonymous {
            let is_anonymous = |new: &ServiceVolume| {
                new.kind == "volume" && new.source.as_deref().is_none_or(str::is_empty)
            };
            let is_tmpfs = service
                .tmpfs
                .iter()
                .any(|text| text.split(':').next() == Some(&self.target));
            return if self.service == service.name && !is_tmpfs && new.is_none_or(is_anonymous) {
                Change::Kept
            } else {
                Change::Replaced
            };
        }
        let own_path = self.path_in(project);
        let covers = |new: &ServiceVolume| {
            project_bind(project, new)
                .zip(own_path.as_ref())
                .is_some_and(|(new, own)| overlaps(new, own))
        };
        let services = project.services.values().chain(project.disabled.values());
        let is_written = services
            .flat_map(|other| &other.volumes)
            .any(|new| !new.read_only && covers(new));
        let is_same = |new: &ServiceVolume| {
            let source = new.source.as_deref().unwrap_or_default();
            is_written && covers(new)
                || match &self.source {
                    DataSource::Path(path) => {
                        new.kind == "bind" && os::daemon_path(source) == *path
                    }
                    DataSource::Volume(name) | DataSource::SharedVolume(name) => {
                        new.kind == "volume"
                            && crate::lower::mounts::volume_name(project, source) == *name
                    }
                }
        };
        if new.is_none()
            && let Some(moved) = service.volumes.iter().find(|new| is_same(new))
        {
            return Change::Moved(moved.target.clone());
        }
        match new.or_else(|| service.volumes.iter().find(|new| covers(new))) {
            Some(new) if is_same(new) && self.is_same_part(all, project, new) => Change::Kept,
            Some(new) if is_same(new) => Change::Replaced,
            None => Change::Replaced,
            Some(new) => match project_bind(project, new).filter(|_| own_path.is_some()) {
                Some(path) => Change::ReplacedByCopy(files::relative(&project.working_dir, path)),
                None => Change::Replaced,
            },
        }
    }
}

/// The source of a bind mount, if it was written as a relative path.
fn project_bind<'m>(project: &Project, mount: &'m ServiceVolume) -> Option<&'m Path> {
    let source = mount.source.as_deref().map(Path::new);
    source.filter(|path| mount.kind == "bind" && project.relative_binds.contains(*path))
}

pub const OVERRIDE_HINT: &str = "or use `--allow-empty-volumes` to start without that data";
