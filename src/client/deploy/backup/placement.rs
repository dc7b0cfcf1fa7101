//! Decides where each item of a restore goes, and what it would replace. Does no I/O.

pub(super) mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Error, Result, Time, os};
use orc_compose::model::Project;
use orc_compose::model::service::{Service, ServiceVolume};
use orc_compose::record::data::{DataMount, DataSource};
use orc_compose::record::paths::is_database;
use orc_compose::state::replicas::Replicas;
use orc_docker_api::sources::is_in_checkout;
use orc_host::backup::{Item, ItemKind, ProjectDefinition};
use orc_host::swarm::Node;
use orc_host::swarm::claims::{CLAIM_DRIVER, StorageRequest};
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::VolumeSpec;
use orc_host::volume::aside::Aside;
use orc_host::volume::project_files::SENT_LABEL;
use orc_host::volume::snapshot::{Destination, Source};
use orc_swarm::lower::placement::node_matches;

use crate::backup::claims::{self, Claim};
use crate::backup::directory::ProjectDirectory;
use crate::backup::session::{can_run_tasks, choose_node};

pub(super) struct Request<'a> {
    pub(super) directory: &'a Path,
    /// It is known to be the project's.
    pub(super) is_users_directory: bool,
    pub(super) is_new_clone: bool,
    pub(super) starts: bool,
    pub(super) force: bool,
    /// Writable project paths go to volumes, even if the daemon sees the directory.
    pub(super) needs_volumes: bool,
    /// The indexes of the items; all if empty.
    pub(super) only: Vec<usize>,
    /// For the names of the volumes that keep the replaced data.
    pub(super) kept_at: Option<Time>,
}

/// An item that the daemon installs.
pub(super) struct Placement {
    pub(super) item: usize,
    pub(super) node: String,
    pub(super) destination: Destination,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) placements: Vec<Placement>,
    pub(super) claims: Vec<Claim>,
    notes: Vec<String>,
    warnings: Vec<String>,
}

struct Planner<'a> {
    request: Request<'a>,
    project: &'a Project,
    is_deployed: bool,
    /// The files of the backup that the directory has with another content.
    differing_files: Vec<String>,
    /// By item, whether its destination has data. An error for data that not even `--force` replaces.
    occupied: BTreeMap<usize, Result<bool>>,
    definition: ProjectDefinition,
    items: &'a [Item],
    replicas: Replicas,
    data: Vec<DataMount>,
    /// Whether the daemon sees the project directory.
    is_local: bool,
    /// Where the project's paths are now.
    located: Vec<Item>,
    /// These three are empty on a single host.
    local_node: String,
    nodes: Vec<Node>,
    copies: Vec<ClusterVolume>,
}

/// A [`SENT_LABEL`] with which only the code of a directory follows the client.
fn as_data(label: &str) -> Option<String> {
    let mut members: serde_json::Map<_, _> = serde_json::from_str(label).ok()?;
    members.insert("is_data".into(), true.into());
    serde_json::to_string(&members).ok()
}

impl<'a> Planner<'a> {
    fn selected(&self) -> Vec<(usize, &'a Item)> {
        let only = &self.request.only;
        self.items
            .iter()
            .enumerate()
            .filter(|(index, _)| only.is_empty() || only.contains(index))
            .collect()
    }

    fn plan(&self) -> Result<Plan> {
        let (mut claims, mut notes, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        let (mut placements, mut existing) = (Vec::<Placement>::new(), Vec::new());
        let (only, is_deployed) = (&self.request.only, self.is_deployed);
        if is_deployed && only.is_empty() {
            existing.push(format!("project {}", self.definition.name));
        }
        for (index, item) in self.selected() {
            let destination = self.destination(item);
            if !only.is_empty()
                && destination
                    .as_ref()
                    .is_none_or(|destination| is_deployed && !self.is_mounted(&destination.source))
            {
                return Err(Error::conflict(format!(
                    "the project does not write to {} now: restore it under another name with `--as`",
                    item.title()
                )));
            }
            let Some(mut destination) = destination else {
                continue;
            };

            let node = self.node(item, &destination.source)?;
            // Only a release ties services to another node.
            if let (ItemKind::HostPath { .. }, Some(current)) =
                (&item.kind, self.current_node(item))
                && !only.is_empty()
                && self.definition.cluster
                && *current != node
            {
                return Err(Error::conflict(format!(
                    "{} is on node {current}, which is not available: restore the whole project",
                    item.title()
                )));
            }
            if placements
                .iter()
                .any(|other| other.node == node && other.destination.source == destination.source)
            {
                warnings.push(format!(
                    "{} of node {} is left out, because that node is not available",
                    item.title(),
                    item.node
                ));
                continue;
            }
            let has_data = self.occupied.get(&index).cloned().unwrap_or(Ok(false));
            // Its other users need not stop either.
            if self.is_only_read(item) && only.is_empty() && has_data.clone().unwrap_or(true) {
                notes.push(format!(
                    "Leaving {} as it is, because the project only reads it",
                    item.title()
                ));
                continue;
            }
            if has_data? {
                // A copy on another node stays there.
                let is_there = node.is_empty()
                    || destination.source.volume_name().is_none_or(|name| {
                        self.copies.iter().any(|copy| {
                            copy.name == name && copy.node == node && copy.is_available()
                        })
                    });
                destination.keep_as = self
                    .request
                    .kept_at
                    .filter(|_| is_there)
                    .map(|time| self.kept_name(index, time));
                existing.push(destination.source.to_string());
            }
            if let Some(claim) = self.claim(index, &node)? {
                claims.push(claim);
                continue;
            }
            self.check_directory(item, &destination.source)?;
            if !self.request.starts && is_deployed && !self.is_mounted(&destination.source) {
                warnings.push(format!(
                    "the project does not write to {} now: make sure that the Compose file mounts it",
                    item.title()
                ));
            }
            placements.push(Placement {
                item: index,
                node,
                destination,
            });
        }
        existing.extend(
            self.differing_files
                .iter()
                .filter(|_| only.is_empty())
                .cloned(),
        );
        if !existing.is_empty() && self.request.is_new_clone {
            return Err(Error::conflict(format!(
                "this would replace {}: choose another name",
                existing.join(", ")
            )));
        }
        if !existing.is_empty() && !self.request.force {
            let way_out = match self.project.worktree {
                Some(_) => {
                    "remove that first: volumes with `orc compose --profile '*' down -v`, and a directory of another user from a container"
                }
                None => "add --force to do that",
            };
            return Err(Error::conflict(format!(
                "this would replace {}: {way_out}",
                existing.join(", ")
            )));
        }
        Ok(Plan {
            placements,
            claims,
            notes,
            warnings,
        })
    }

    /// `None` unless the item is a volume that gets a storage class.
    fn claim(&self, index: usize, node: &str) -> Result<Option<Claim>> {
        let (project, item) = (self.project, &self.items[index]);
        let name = match &item.kind {
            ItemKind::Volume { spec, .. } if self.definition.cluster => &spec.name,
            _ => return Ok(None),
        };
        let declared = project.volumes.values().find(|volume| volume.name == *name);
        let options = declared.and_then(|volume| {
            let has_driver = volume.driver.as_deref() == Some(CLAIM_DRIVER);
            volume
                .storage
                .as_ref()
                .or(has_driver.then_some(&volume.driver_opts))
        });
        let current = self
            .copies
            .iter()
            .filter(|copy| copy.name == *name && copy.state <= VolumeState::PerNode);
        if current.map(ClusterVolume::has_storage_class).max() == Some(options.is_none()) {
            return Err(Error::conflict(format!(
                "volume {name} has moved to or from a storage class: remove it first, or restore it with `--volume {name} --as NAME`"
            )));
        }
        let Some(options) = options else {
            return Ok(None);
        };
        Ok(Some(Claim {
            item: index,
            name: name.clone(),
            object: claims::for_project(&project.name, name, &StorageRequest::parse(options)?)?,
            volume: None,
            nodes: self
                .allowed_nodes(item)?
                .into_iter()
                .map(|node| node.name)
                .collect(),
            preferred: node.to_owned(),
            force: self.request.force,
            keep_as: self.request.kept_at.map(|time| self.kept_name(index, time)),
        }))
    }

    /// Otherwise the next `up` in the project's real directory would return to the data that was not restored.
    fn check_directory(&self, item: &Item, destination: &Source) -> Result<()> {
        match self
            .located
            .iter()
            .find(|found| found.title() == item.title())
            .and_then(Item::source)
        {
            Some(current @ Source::Path(_))
                if current != *destination && self.is_local && !self.request.is_users_directory =>
            {
                Err(Error::conflict(format!(
                    "the project has {} in {current}: run the command in its directory, or `orc down` first",
                    item.title()
                )))
            }
            _ => Ok(()),
        }
    }

    /// `None` for what the client restores.
    fn destination(&self, item: &Item) -> Option<Destination> {
        let (relative, is_file, sent) = match &item.kind {
            ItemKind::Volume {
                spec, anonymous, ..
            } => {
                let anonymous = *anonymous && !self.definition.cluster;
                return Some(Destination {
                    source: Source::volume(&spec.name),
                    is_file: false,
                    spec: spec.clone(),
                    anonymous,
                    replace: self.request.force,
                    keep_as: None,
                    preserved: Vec::new(),
                    secret_files: Vec::new(),
                });
            }
            ItemKind::HostPath { path, is_file } => {
                return Some(Destination {
                    source: Source::Path(path.clone()),
                    is_file: *is_file,
                    spec: VolumeSpec::default(),
                    anonymous: false,
                    replace: self.request.force,
                    keep_as: None,
                    preserved: Vec::new(),
                    secret_files: Vec::new(),
                });
            }
            ItemKind::ProjectPath {
                relative,
                is_file,
                sent,
                ..
            } => (relative, *is_file, sent),
            ItemKind::Image { .. } | ItemKind::ClusterState { .. } => return None,
        };
        let path = self
            .definition
            .paths
            .get(relative)
            .filter(|path| path.writable)?;
        let on_disk = Source::Path(path.path.clone());
        let located = self
            .located
            .iter()
            .find(|found| found.title() == *relative)
            .and_then(Item::source);
        // A daemon on this machine finds the temporary directory and its parents, in which no data can stay.
        let is_temporary = self.request.needs_volumes
            && path.path
                == os::daemon_path(ProjectDirectory(self.request.directory).path(relative));
        let is_usable =
            |source: &Source| source.volume_name().is_some() || *source == on_disk && !is_temporary;
        let source = match located.filter(is_usable) {
            Some(source) => source,
            None if self.is_local
                || is_in_checkout(self.request.directory) && !is_in_checkout(&path.path) =>
            {
                on_disk
            }
            // `up` sends the client's copy.
            None if is_file && !is_database(&path.path) => return None,
            None => Source::Volume {
                name: path.volume.clone(),
                subpath: path
                    .path
                    .file_name()
                    .filter(|_| is_file)
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
            },
        };
        // Without the backup's release, a cluster's tasks would return the directory to their own version. So would
        // `up` in a new project directory, which lacks the files of a volume that stands for it.
        let is_incomplete = !self.request.needs_volumes
            && os::daemon_path(self.request.directory).starts_with(&path.path);
        let follows = self.request.starts && self.request.only.is_empty() && !is_incomplete;
        let sent = sent.as_deref().and_then(|label| {
            if follows {
                Some(label.to_owned())
            } else {
                as_data(label)
            }
        });
        // A read-only parent directory is restored first, and may have filled it.
        Some(Destination {
            replace: self.request.force || source.volume_name().is_none(),
            source,
            is_file,
            spec: VolumeSpec {
                labels: BTreeMap::from_iter(sent.map(|label| (SENT_LABEL.into(), label))),
                ..VolumeSpec::default()
            },
            anonymous: false,
            keep_as: None,
            preserved: Vec::new(),
            secret_files: Vec::new(),
        })
    }

    fn mounts(&self, mount: &ServiceVolume, item: &Item) -> bool {
        mount
            .source
            .as_ref()
            .is_some_and(|source| match &item.kind {
                ItemKind::Volume { spec, .. } => self
                    .project
                    .volumes
                    .get(source)
                    .is_some_and(|volume| volume.name == spec.name),
                ItemKind::ProjectPath { relative, .. } => {
                    Path::new(source) == ProjectDirectory(self.request.directory).path(relative)
                }
                ItemKind::HostPath { path, .. } => Path::new(source).starts_with(path),
                ItemKind::Image { .. } | ItemKind::ClusterState { .. } => false,
            })
    }

    fn uses(&self, service: &Service, item: &Item) -> bool {
        let mut replicas = self
            .replicas
            .get(&format!("{}_{}", self.definition.name, service.name))
            .into_iter()
            .flatten();
        service.volumes.iter().any(|mount| self.mounts(mount, item))
            || matches!(&item.kind, ItemKind::Volume { spec, .. } if replicas.any(|replica| replica.has_volume(&spec.name)))
    }

    /// Whether others own a volume, and the project only reads it.
    fn is_only_read(&self, item: &Item) -> bool {
        let (project, ItemKind::Volume { spec, .. }) = (self.project, &item.kind) else {
            return false;
        };
        let mut mounts = project
            .services
            .values()
            .chain(project.disabled.values())
            .flat_map(|service| &service.volumes);
        project.volumes.values().any(|volume| {
            volume.name == spec.name && (volume.external || !volume.driver_opts.is_empty())
        }) && mounts.all(|mount| mount.read_only || !self.mounts(mount, item))
    }

    /// Whether a service that exists now mounts it.
    fn is_mounted(&self, source: &Source) -> bool {
        self.located
            .iter()
            .any(|found| found.source().as_ref() == Some(source))
            || self
                .data
                .iter()
                .filter(|mount| !mount.service.is_empty())
                .any(|mount| match &mount.source {
                    DataSource::Path(path) => *source == Source::Path(path.clone()),
                    DataSource::Volume(name) | DataSource::SharedVolume(name) => {
                        source.volume_name() == Some(name)
                    }
                })
    }

    fn current_node(&self, item: &Item) -> Option<&String> {
        match (self.destination(item)?.source, &item.kind) {
            (_, ItemKind::HostPath { path, .. }) => self
                .data
                .iter()
                .filter(|mount| mount.place() == DataSource::Path(path.clone()))
                .min_by_key(|mount| mount.service.is_empty())?
                .nodes
                .first(),
            (Source::Path(_), _) => Some(&self.local_node),
            (source, _) => {
                let copies = self.copies.iter().filter(|copy| {
                    Some(&*copy.name) == source.volume_name()
                        && copy.state <= VolumeState::PerNode
                        && copy.is_available()
                });
                copies
                    .min_by_key(|copy| (copy.state, copy.node != item.node))
                    .map(|copy| &copy.node)
            }
        }
    }

    /// The items that were on one node, and must stay together because services mount several of them.
    fn group(&self, item: &'a Item) -> (Vec<&'a Item>, Vec<&'a Service>) {
        let mut items = vec![item];
        loop {
            let services = Vec::from_iter(
                self.project
                    .services
                    .values()
                    .filter(|service| items.iter().any(|item| self.uses(service, item))),
            );
            let next = Vec::from_iter(self.items.iter().filter(|other| {
                *other == item
                    || (other.node == item.node || other.node.is_empty() || item.node.is_empty())
                        && !is_per_node(other)
                        && self.destination(other).is_some()
                        && services.iter().any(|service| self.uses(service, other))
            }));
            if next.len() == items.len() {
                return (next, services);
            }
            items = next;
        }
    }

    /// Fails if no node could run the item's services.
    fn allowed_nodes(&self, item: &'a Item) -> Result<Vec<Node>> {
        let (_, services) = self.group(item);
        let placements = services
            .iter()
            .filter_map(|service| service.deploy.as_ref()?.placement.as_ref());
        let constraints = Vec::from_iter(
            placements
                .flat_map(|placement| &placement.constraints)
                .map(String::as_str),
        );
        let mut allowed = self.nodes.clone();
        allowed.retain(|node| {
            can_run_tasks(node)
                && constraints
                    .iter()
                    .all(|text| node_matches(text, node).unwrap_or(true))
        });
        if allowed.is_empty() && !constraints.is_empty() {
            return Err(Error::conflict(format!(
                "no available node can have {}, whose services need {}: add or label one, or use `--no-cluster`",
                item.title(),
                constraints.join(" and ")
            )));
        }
        Ok(allowed)
    }

    fn node(&self, item: &'a Item, source: &Source) -> Result<String> {
        if !self.definition.cluster
            || matches!(
                (&item.kind, source),
                (ItemKind::ProjectPath { .. }, Source::Path(_))
            )
        {
            return Ok(String::new());
        }
        if is_per_node(item) {
            return Ok(choose_node(&self.nodes, &item.node, &self.local_node));
        }
        let (items, allowed) = (self.group(item).0, self.allowed_nodes(item)?);
        let mut current = [&item]
            .into_iter()
            .chain(&items)
            .filter_map(|item| self.current_node(item));
        let current = current.find(|name| allowed.iter().any(|node| node.name == **name));
        Ok(current
            .cloned()
            .unwrap_or_else(|| choose_node(&allowed, &items[0].node, &self.local_node)))
    }

    /// The volume that keeps what an item replaces.
    fn kept_name(&self, index: usize, time: Time) -> String {
        let name = match &self.items[index].kind {
            ItemKind::Volume { spec, .. } => spec.name.clone(),
            _ => format!(
                "{}_{index}{}",
                self.definition.name,
                self.items[index]
                    .title()
                    .trim_start_matches('.')
                    .replace(|c: char| !c.is_ascii_alphanumeric(), "-")
            ),
        };
        Aside::Replaced.name(&name, time)
    }
}

fn is_per_node(item: &Item) -> bool {
    matches!(item.kind, ItemKind::Volume { per_node: true, .. })
}
