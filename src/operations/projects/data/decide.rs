//! Compares the mounts of a Compose file with the inventory. Does no I/O.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::model::service::{Service, ServiceVolume};
use orc_compose::plan::{Recreate, Up};
use orc_compose::record::data::{Change, DataMount, DataSource, Inventory, is_shared, overlaps};
use orc_compose::stack::position::locate;
use orc_compose::state::observe::Observed;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::is_data_path;
use orc_host::volume::project_files::PathState;

use crate::data::paths;
use crate::data::policy::{Finding, Hazard};

/// What is asked only if a decision depends on it, because a node may be slow to answer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Question {
    /// With its node.
    Path(String, PathBuf),
    HasVolume(String),
    /// Whether the daemon sees the client's project directory.
    SharesDirectory,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) is_on_host: bool,
    /// The user has only a kubeconfig.
    pub(super) is_scoped: bool,
    /// For a project without services: the cluster's volumes if it `is_scoped`, and otherwise the volumes of which this
    /// node has only a standby copy.
    pub(super) cluster_volumes: Vec<ClusterVolume>,
    pub(super) standby_copies: Vec<String>,
    /// The volumes that this host would create, although another node has them. The last name is this node's.
    pub(super) on_other_nodes: Vec<(ClusterVolume, String)>,
    /// The directories whose data another project has moved to a volume, with that project's name.
    pub(super) outdated: Vec<(String, String, ClusterVolume)>,
    /// `None` if the node does not answer.
    pub(super) paths: BTreeMap<Question, Option<PathState>>,
    pub(super) flags: BTreeMap<Question, bool>,
    /// A decision that has added to these is void.
    pub(super) open: RefCell<BTreeSet<Question>>,
}

impl Facts {
    fn answer<T: Clone + Default>(&self, known: &BTreeMap<Question, T>, question: Question) -> T {
        known.get(&question).cloned().unwrap_or_else(|| {
            self.open.borrow_mut().insert(question);
            T::default()
        })
    }

    fn path(&self, node: &str, path: &Path) -> Option<PathState> {
        self.answer(
            &self.paths,
            Question::Path(node.to_owned(), path.to_owned()),
        )
    }

    /// True in case of doubt.
    fn has_data(&self, mount: &DataMount) -> bool {
        match &mount.source {
            DataSource::Path(path) => mount.nodes.iter().any(|node| {
                self.path(node, path)
                    .is_none_or(|state| state.kind.has_content())
            }),
            DataSource::SharedVolume(_) => true,
            // A kubeconfig does not show the volumes of other projects.
            DataSource::Volume(_) => mount.is_stranded || self.is_scoped || !mount.nodes.is_empty(),
        }
    }
}

pub(super) struct Case<'a> {
    pub(super) project: &'a Project,
    pub(super) up: &'a Up,
    pub(super) data: &'a Inventory,
    pub(super) observed: &'a Observed,
    pub(super) facts: &'a Facts,
}

fn left_behind(text: String) -> Finding {
    Finding::new(Hazard::LeftBehind, text)
}

fn out_of_reach(text: String) -> Finding {
    Finding::new(Hazard::OutOfReach, text)
}

impl Case<'_> {
    /// All that `up` would do to the project's data.
    pub(super) fn decide(&self) -> Result<Vec<Finding>> {
        let Self {
            project, up, data, ..
        } = *self;
        let mut findings = self.new_project();
        for service in up
            .scope(project)?
            .iter()
            .filter_map(|name| project.service(name))
        {
            let name = &service.name;
            if up.unchanged.contains(name)
                || data.existing.contains(name) && up.recreate_of(name) == Recreate::Never
            {
                continue;
            }
            let mut own = self.absent_data(service);
            for (mount, change) in data.changes(project, service) {
                own.extend(self.hidden_data(service, mount, &change));
                own.extend(self.earlier_mount(service, mount, &change));
            }
            findings.extend(own.into_iter().map(|Finding { hazard, text }| {
                Finding::new(
                    hazard,
                    locate(project, &format!("services.{name}.volumes: {text}")),
                )
            }));
        }
        findings.extend(self.renamed_services());
        Ok(findings)
    }

    /// The data that the inventory does not know.
    fn new_project(&self) -> Vec<Finding> {
        let Self {
            project,
            data,
            facts,
            ..
        } = *self;
        let outdated = facts.outdated.iter().map(|(path, other, copy)| format!("{path} is outdated, because project {other} has moved its data to volume {} on node {}: add `name: {other}` to the Compose file", copy.name, copy.node));
        let standbys = facts.standby_copies.iter().map(|name| format!("volume {name} would start empty, but this node has a standby copy of it: run `orc up --failover`, remove the copy with `orc volume rm --standby {name}`"));
        let elsewhere = facts.on_other_nodes.iter().map(|(copy, local)| {
            format!(
                "volume {0} is on node {1}: add `--cluster`, run `orc volume move {0} {local}`",
                copy.name, copy.node
            )
        });
        // The inventory lacks what was deployed with a kubeconfig.
        let unrecorded = facts.cluster_volumes.iter().filter(|copy| {
            let source = DataSource::Volume(copy.name.clone());
            copy.state == VolumeState::Bound
                && data.mounts.iter().all(|mount| {
                    mount.source != source || project.service(&mount.service).is_none()
                })
                && !project
                    .volumes
                    .values()
                    .any(|volume| match volume.name.split_once("{{") {
                        Some((prefix, _)) => copy.name.starts_with(prefix),
                        None => copy.name == volume.name,
                    })
        });
        let unrecorded = unrecorded.map(|copy| {
            left_behind(format!(
                "data is left behind in volume {} on node {}, which the file does not name",
                copy.name, copy.node
            ))
        });
        outdated
            .chain(standbys)
            .chain(elsewhere)
            .map(out_of_reach)
            .chain(unrecorded)
            .collect()
    }

    /// What a service names, but would not find.
    fn absent_data(&self, service: &Service) -> Vec<Finding> {
        let Self {
            project,
            up,
            data,
            observed,
            facts,
        } = *self;
        let mut findings = Vec::new();
        for new in &service.volumes {
            let (source, target) = (new.source.as_deref().unwrap_or_default(), &new.target);
            let path = Path::new(source);
            if new.kind == "bind"
                && facts.is_on_host
                && !is_shared(service, path)
                && !project.relative_binds.contains(path)
                && let Some(mount) = data
                    .last_use(project, &service.name, path)
                    .filter(|mount| !mount.nodes.contains(""))
                && facts.has_data(mount)
            {
                findings.push(out_of_reach(format!("the data of {target} is in {mount}, which this host cannot mount: run the project on the cluster, declare the path in `x-orc-shared`")));
            }
            if new.kind == "volume" && !new.read_only && up.rollback && !facts.is_scoped
                && let Some(volume) = project.volumes.get(source).filter(|volume| !volume.external && volume.driver_opts.is_empty() && !volume.name.contains("{{"))
                && !data.mounts.iter().any(|known| matches!(&known.source, DataSource::Volume(name) | DataSource::SharedVolume(name) if *name == volume.name))
                && !facts.answer(&facts.flags, Question::HasVolume(volume.name.clone()))
            {
                findings.push(left_behind(format!("volume {} no longer exists, so {target} starts empty", volume.name)));
            }
        }
        let qualified = format!("{}_{}", project.name, service.name);
        if !data.existing.contains(&service.name)
            && !observed.inherited_volumes.contains_key(&qualified)
        {
            let volumes = data
                .anonymous
                .get(&qualified)
                .into_iter()
                .flatten()
                .flat_map(|replica| &replica.volumes);
            findings.extend(volumes.map(|(target, volume)| {
                left_behind(format!(
                    "the data of {target} is left behind in volume {volume}"
                ))
            }));
        }
        findings
    }

    /// The parts of `mount` that new mounts of the service or of its image cover, and what only the last good release had.
    fn hidden_data(&self, service: &Service, mount: &DataMount, change: &Change) -> Vec<Finding> {
        let Self {
            project,
            up,
            data,
            observed,
            facts,
        } = *self;
        let written = service.volumes.iter().filter(|new| {
            !new.read_only
                && matches!(&*new.kind, "bind" | "volume")
                && new
                    .source
                    .as_ref()
                    .is_none_or(|source| is_data_path(source.as_ref()))
        });
        let of_image = observed
            .image_of(project, service)
            .into_iter()
            .flat_map(|image| &image.config.volumes);
        let of_image =
            of_image.filter(|target| service.volumes.iter().all(|new| new.target != **target));
        let targets = written
            .map(|new| &new.target)
            .chain(of_image)
            .filter(|_| data.existing.contains(&service.name) && *change == Change::Kept);
        let hidden = targets.filter_map(|target| {
            let is_known = |known: &DataMount| known.service == service.name && Path::new(&known.target) == Path::new(target);
            let (rest, mut part) = (Path::new(target).strip_prefix(&mount.target).ok()?, mount.clone());
            if let DataSource::Path(path) = mount.place() {
                part.source = DataSource::Path(path.join(rest));
            }
            (!data.mounts.iter().any(is_known) && facts.has_data(&part)).then(|| format!("the new mount at {target} hides what the service had there, which is left behind in {part}"))
        });
        let good = data.good_path(mount).filter(|good| {
            !up.rollback
                && source_at(service, mount) != Some(good)
                && facts
                    .path("", good)
                    .is_some_and(|state| state.kind.has_content())
        });
        let good = good.map(|good| {
            format!(
                "what the last good revision had at {} is left behind in {}",
                mount.target,
                good.display()
            )
        });
        hidden.chain(good).map(left_behind).collect()
    }

    /// What becomes of a mount that the service had.
    fn earlier_mount(
        &self,
        service: &Service,
        mount: &DataMount,
        change: &Change,
    ) -> Option<Finding> {
        let Self {
            project,
            up,
            data,
            facts,
            ..
        } = *self;
        let (target, new, exists) = (
            &mount.target,
            source_at(service, mount),
            data.existing.contains(&service.name),
        );
        let in_checkout = new.filter(|new| project.relative_binds.contains(*new));
        let is_other_checkout =
            in_checkout.is_some_and(|new| mount.place() != DataSource::Path(new.to_owned()));
        let is_on_other_host = facts.is_on_host
            && in_checkout.is_some()
            && data
                .origin
                .as_ref()
                .is_some_and(|node| !node.is_empty() && mount.nodes.contains(node));
        let obstacle = match (change, &mount.source) {
            _ if mount.is_stranded => Some("which is not in this host's cluster: restore it here with `orc volume import`".to_owned()),
            (Change::Kept, _) if facts.is_scoped && is_other_checkout => Some("which a kubeconfig cannot mount from this checkout: deploy through the daemon's socket".to_owned()),
            (Change::Kept, DataSource::Path(_)) if is_on_other_host => Some("where the project last ran without the cluster: run the command there".to_owned()),
            (Change::Kept, DataSource::Path(path)) => {
                // An unchanged service must not wait for another node.
                let node = mount.nodes.first().filter(|node| (!exists || node.is_empty()) && new == Some(path))?;
                let remedy = if exists { format!(": a running container keeps the old one until `orc up --force-recreate {}`", service.name) } else { String::new() };
                return paths::loss(data, mount, &facts.path(node, path)?).map(|text| left_behind(text + &remedy));
            }
            (Change::Kept, DataSource::Volume(_)) if mount.nodes.is_empty() && mount.project_path.is_none() && !exists => {
                return Some(left_behind(format!("{mount} no longer exists, so {target} starts empty")));
            }
            (Change::Kept, _) => return None,
            (Change::Moved(other), _) => {
                return Some(left_behind(format!("{mount} is no longer mounted at {target}, so the service has to find that data through {other}")));
            }
            (Change::ReplacedByCopy(path), _) if !up.rollback && self.is_out_of_sight(mount) => {
                Some(format!("and {path} may be an outdated copy: keep {} as a writable mount", mount.project_path.as_deref().unwrap_or_default()))
            }
            _ => None,
        };
        let mut mount = mount.clone();
        // A path that is gone may have moved with the project's directory.
        if let (DataSource::Path(_), Some(path)) = (&mount.source, mount.path_in(project))
            && !facts.has_data(&mount)
        {
            mount.source = DataSource::Path(path);
        }
        facts.has_data(&mount).then(|| match obstacle {
            Some(reason) => out_of_reach(format!("the data of {target} is in {mount}, {reason}")),
            None => left_behind(format!("the data of {target} is left behind in {mount}")),
        })
    }

    /// Whether the data of a project path is somewhere else than in the user's checkout.
    fn is_out_of_sight(&self, mount: &DataMount) -> bool {
        let is_in_project = mount
            .project_path
            .as_ref()
            .is_some_and(|path| !path.starts_with(".."));
        !matches!(mount.source, DataSource::Path(_))
            || is_in_project
                && !self
                    .facts
                    .answer(&self.facts.flags, Question::SharesDirectory)
    }

    /// A file that removes a service's data and adds a service on new data has probably renamed both.
    fn renamed_services(&self) -> impl Iterator<Item = Finding> {
        let Self { project, data, .. } = *self;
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
        let is_empty = |new: &ServiceVolume| {
            !new.read_only && new.kind != "tmpfs" && !data.mounts.iter().any(|old| shows(new, old))
        };
        let added = project.services.values().find(|service| {
            !data.existing.contains(&service.name) && service.volumes.iter().any(is_empty)
        });
        data.mounts.iter().filter_map(move |old| {
            let added = &added?.name;
            let mut mounts = project.services.values().flat_map(|service| &service.volumes);
            let is_left = data.existing.contains(&old.service) && project.service(&old.service).is_none() && !mounts.any(|new| shows(new, old));
            is_left.then(|| Finding::new(Hazard::Renamed, format!("the data of service {} is left behind in {old}, and the new service {added} starts empty", old.service)))
        })
    }
}

/// What the service now mounts where it had `mount`.
fn source_at<'s>(service: &'s Service, mount: &DataMount) -> Option<&'s Path> {
    let new = service
        .volumes
        .iter()
        .find(|new| new.target == mount.target)?;
    new.source.as_deref().map(Path::new)
}
