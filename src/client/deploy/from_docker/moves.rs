//! Decides which of Docker's data is copied, and finds what a service would miss.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Error, Result, os};
use orc_compose::lower;
use orc_compose::model::Project;
use orc_compose::model::service::ServiceVolume;
use orc_compose::plan::Up;
use orc_compose::plan::handover::whole_project;
use orc_compose::record::paths::{self as project_paths, is_database};
use orc_compose::state::labels;
use orc_compose::state::replicas::{Replica, Replicas, merge};
use orc_docker_api::dockerd::{Container, Source};
use orc_host::volume::project_files::PathKind;
use orc_host::volume::{VolumeSpec, is_data_path};

use crate::from_docker::survey::{Survey, is_one_off, label};

#[derive(Debug, Default)]
pub(super) struct Moves {
    /// By their names in orc.
    pub(super) volumes: BTreeMap<String, NewVolume>,
    pub(super) replicas: Replicas,
    /// Data that is not copied: its path in Docker, and the path on orc's host where the user has to put it.
    pub(super) paths: BTreeSet<(String, String)>,
    /// The mounts that would have other content than in Docker.
    pub(super) losses: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct NewVolume {
    pub(super) spec: VolumeSpec,
    pub(super) anonymous: bool,
    /// `None` if both engines mount the same storage.
    pub(super) source: Option<Source>,
}

/// Whether the project lacks a file of its own, which is no part of its data either.
fn is_missing(project: &Project, path: &Path) -> bool {
    project.relative_binds.contains(path)
        && !orc_archive::project::kind(path).is_ok_and(PathKind::has_content)
        && project_paths::writable_roots(project, BTreeSet::new())
            .iter()
            .all(|root| !path.starts_with(root))
}

impl Survey {
    pub(super) fn moves(&self, project: &Project, up: &Up) -> Result<Moves> {
        let (mut moves, mut problems) = (Moves::default(), BTreeSet::new());
        for (key, declared) in &project.volumes {
            let Some(found) = self.volume(&declared.name) else {
                continue;
            };
            let mut spec = lower::volume(project, key, declared);
            if declared.external {
                (spec.driver, spec.options, spec.labels) = (
                    found.driver.clone(),
                    found.options.clone(),
                    found.labels.clone(),
                );
            }
            let is_plain = matches!(&*spec.driver, "" | "local") && spec.options.is_empty();
            if !is_plain && (found.owns_data() || found.options != spec.options) {
                problems.insert(format!("volume {} has another driver or other options in Docker: declare it as `docker volume inspect` shows it", found.name));
            }
            if let Some(path) = spec.options.get("device").filter(|path| {
                !self.is_same_host && path.starts_with('/') && !path.starts_with("//")
            }) {
                moves.paths.insert((path.clone(), path.clone()));
            }
            let source = is_plain.then(|| Source::Volume(found.name.clone()));
            moves.volumes.insert(
                found.name.clone(),
                NewVolume {
                    spec,
                    anonymous: false,
                    source,
                },
            );
        }
        if self.containers.is_empty() && !self.has_stopped_project(project, &moves, up) {
            let names = BTreeSet::from_iter(
                self.others
                    .iter()
                    .filter_map(|found| found.labels.get(labels::PROJECT).cloned()),
            );
            let advice = if names.is_empty() {
                "check its address".to_owned()
            } else {
                format!(
                    "select one of its projects with {}: {}",
                    if project.selected.is_some() {
                        "the environment's `project_name`"
                    } else {
                        "`-p`"
                    },
                    Vec::from_iter(names).join(", ")
                )
            };
            return Err(Error::not_found(format!(
                "Docker has no containers or volumes of project {}: {advice}",
                project.name
            )));
        }
        let mut containers =
            Vec::from_iter(self.containers.iter().filter(|found| !is_one_off(found)));
        // A shared anonymous volume belongs to the container that the others have it from.
        containers.sort_by_key(|found| found.has_volumes_from);
        let binds = containers
            .iter()
            .flat_map(|one| self.add_mounts(project, one, &mut moves));
        // Parents sort first.
        for (new, old) in BTreeSet::from_iter(binds) {
            self.add_bind(project, &old, &new, &mut moves);
        }
        self.add_absent_services(project, &mut moves);
        let running = self.containers.iter().filter(|found| found.is_running);
        let running = running.map(|found| {
            (
                &*found.name,
                label(found, labels::SERVICE),
                is_one_off(found),
            )
        });
        orc_compose::plan::handover::check_scope(project, up, running)?;
        for service in project.services.values() {
            let name = service.image_name(&project.name);
            let running = self.users(service, &name).filter(|found| found.is_running);
            if BTreeSet::from_iter(running.map(|found| &found.image_id)).len() > 1 {
                problems.insert(format!("Docker's containers run different versions of image {name}: update them there first, or give each service the tag of its version"));
            }
        }
        moves.warnings.extend(self.neighbours());
        for other in &self.others {
            let name = &other.name;
            for (volume, new) in &moves.volumes {
                let shared = other.mounts.iter().filter(|mount| {
                    other.is_running
                        && match (&mount.source, &new.source) {
                            (Source::Path(inner), Some(Source::Path(outer))) => {
                                Path::new(inner).starts_with(outer)
                            }
                            (source, copied) => Some(source) == copied.as_ref(),
                        }
                });
                match shared.map(|mount| mount.is_writable).max() {
                    Some(true) => _ = problems.insert(format!(
                        "Docker's container {name} also writes to volume {volume}: stop it first"
                    )),
                    Some(false) => moves.warnings.push(format!(
                        "Docker's container {name} keeps reading Docker's copy of volume {volume}"
                    )),
                    None => {}
                }
            }
            for network in self
                .networks
                .iter()
                .filter(|network| other.endpoints.contains_key(&network.name))
            {
                problems.insert(format!("Docker's container {name} also uses network {}, whose addresses the project needs: disconnect it first", network.name));
            }
        }
        Error::all(problems.into_iter().map(Error::conflict))?;
        moves.warnings.dedup();
        Ok(moves)
    }

    /// Whether the volumes are what `docker compose down` has left, rather than those of a project with another name.
    fn has_stopped_project(&self, project: &Project, moves: &Moves, up: &Up) -> bool {
        let mut volumes = moves.volumes.keys().filter_map(|name| self.volume(name));
        let is_twin = |other: &Container| {
            Path::new(label(other, labels::WORKING_DIR)) == project.working_dir
                || project.service(label(other, labels::SERVICE)).is_some()
                    && other.mounts.iter().any(|mount| {
                        matches!(&mount.source, Source::Volume(name) if moves.volumes.contains_key(name))
                    })
        };
        volumes.any(|found| found.labels.get(labels::PROJECT) == Some(&project.name))
            || !moves.volumes.is_empty()
                && (up.allow_empty_volumes || !self.others.iter().any(is_twin))
    }

    /// Warnings about the containers that share a network with the project, such as a reverse proxy.
    fn neighbours(&self) -> impl Iterator<Item = String> {
        let networks = self.containers.iter().flat_map(|one| one.endpoints.keys());
        let networks = networks.filter(|name| !["bridge", "host", "none"].contains(&name.as_str()));
        BTreeSet::from_iter(networks)
            .into_iter()
            .filter_map(|network| {
                let others = self.others.iter();
                let others =
                    others.filter(|one| one.is_running && one.endpoints.contains_key(network));
                let names = Vec::from_iter(others.map(|one| one.name.as_str())).join(", ");
                (!names.is_empty()).then(|| format!(
                "the project leaves Docker's network {network}, and loses its connection to {names}"
            ))
            })
    }

    /// Returns the writable bind mounts: the new path, and that in Docker.
    fn add_mounts(
        &self,
        project: &Project,
        container: &Container,
        moves: &mut Moves,
    ) -> Vec<(String, String)> {
        let key = label(container, labels::SERVICE);
        let (mut volumes, mut binds) = (BTreeMap::new(), Vec::new());
        for mount in &container.mounts {
            let (service, target) = (project.service(key), &mount.target);
            let declared = service
                .iter()
                .flat_map(|service| &service.volumes)
                .find(|new| Path::new(&new.target) == Path::new(target));
            let new_source = declared.and_then(|new| new.source.as_deref());
            let new_path = new_source.filter(|_| declared.is_some_and(|new| new.kind == "bind"));
            let is_kept = |name: &String| {
                let names = |new: &ServiceVolume| {
                    let volume = new.source.as_ref().and_then(|key| project.volumes.get(key));
                    volume.is_some_and(|volume| volume.name == *name)
                };
                match declared {
                    Some(new) if new_source.is_some() => names(new),
                    _ => {
                        container.has_volumes_from
                            || service.is_none_or(|service| service.volumes.iter().any(names))
                    }
                }
            };
            match (&mount.source, new_path) {
                (Source::Volume(name), _) if moves.volumes.contains_key(name) && is_kept(name) => {}
                (Source::Volume(name), _)
                    if service.is_some()
                        && new_source.is_none()
                        && self.volume(name).is_some_and(|found| found.anonymous) =>
                {
                    volumes.insert(target.clone(), name.clone());
                    moves.volumes.insert(
                        name.clone(),
                        NewVolume {
                            anonymous: true,
                            source: Some(mount.source.clone()),
                            ..NewVolume::default()
                        },
                    );
                }
                (Source::Path(old), Some(new))
                    if !mount.is_writable && old != new && is_missing(project, new.as_ref()) =>
                {
                    moves.losses.insert(format!("service {key}: {target} is {old} in Docker, but this checkout has nothing in {new}"));
                }
                (Source::Path(old), Some(new))
                    if !mount.is_writable
                        && old != new
                        && !Path::new(new).starts_with(&project.working_dir) =>
                {
                    moves.warnings.push(replaced(old, new));
                }
                (Source::Path(old), _) if !mount.is_writable || !is_data_path(old.as_ref()) => {}
                (Source::Path(old), Some(new)) => binds.push((new.into(), old.clone())),
                (Source::Path(_), None) if container.has_volumes_from => {}
                (Source::Volume(name) | Source::Path(name), _) => {
                    let text = format!(
                        "service {key}: the data of {target} is left behind, because the Compose file does not mount {name} there"
                    );
                    if service.is_some() || container.is_running {
                        moves.losses.insert(text);
                    } else {
                        moves.warnings.push(text);
                    }
                }
            }
        }
        if !volumes.is_empty() {
            let number = label(container, labels::CONTAINER_NUMBER)
                .parse()
                .unwrap_or(1);
            merge(
                &mut moves.replicas,
                [(
                    format!("{}_{key}", project.name),
                    Replica {
                        number,
                        node: String::new(),
                        volumes,
                    },
                )],
            );
        }
        binds
    }

    /// A project directory that orc would not find in place becomes the volume that a remote client gets for it.
    fn add_bind(&self, project: &Project, old: &str, new: &str, moves: &mut Moves) {
        let path = Path::new(new);
        let is_same_path = old == new
            || os::canonicalize(Path::new(old))
                .is_ok_and(|old| os::canonicalize(path).is_ok_and(|new| old == new));
        if self.is_same_host && is_same_path {
            return;
        }
        let roots = project_paths::writable_roots(&whole_project(project), BTreeSet::new());
        let root = roots.iter().find(|root| path.starts_with(root));
        let is_root = root.is_some_and(|root| root == path);
        if is_root && !self.files.contains(old) {
            let source = Some(Source::Path(old.to_owned()));
            let volume = moves
                .volumes
                .entry(project_paths::volume(project, path))
                .or_default();
            if volume.source.is_none() {
                volume.source = source;
            } else if volume.source != source {
                moves.losses.insert(replaced(old, new));
            }
        } else if !project.relative_binds.contains(path) || is_root && !path.is_file() {
            if self.is_same_host {
                moves.losses.insert(replaced(old, new));
            } else {
                moves.paths.insert((old.to_owned(), new.to_owned()));
            }
        } else if is_root {
            let text = format!(
                "Docker's file {old} is not copied, so services get {new} from this checkout"
            );
            if is_database(path) {
                moves.losses.insert(text);
            } else if !is_same_path {
                moves.warnings.push(text);
            }
        } else if let Some(root) = root {
            // It comes along only if it is at the same place below its parent in Docker.
            let parent = moves.volumes.get(&project_paths::volume(project, root));
            let is_copied = match parent.and_then(|parent| parent.source.as_ref()) {
                Some(Source::Path(parent)) => {
                    Path::new(old).strip_prefix(parent) == path.strip_prefix(root)
                }
                _ => false,
            };
            moves
                .losses
                .extend((!is_copied).then(|| replaced(old, new)));
        } else {
            moves.losses.insert(replaced(old, new));
        }
    }

    /// Without a container, as after `docker compose down`, nothing says what a service had.
    fn add_absent_services(&self, project: &Project, moves: &mut Moves) {
        let unused = self.volumes.iter().filter(|found| {
            found.labels.get(labels::PROJECT) == Some(&project.name)
                && !found.anonymous
                && !moves.volumes.contains_key(&found.name)
        });
        let unused = Vec::from_iter(unused.map(|found| found.name.as_str())).join(", ");
        if !unused.is_empty() {
            moves.warnings.push(format!(
                "these volumes stay in Docker, because the Compose file does not have them: {unused}"
            ));
        }
        let services = project.services.values();
        for service in services.filter(|service| self.replicas(service).next().is_none()) {
            for mount in service.volumes.iter().filter(|mount| !mount.read_only) {
                let (name, source) = (&service.name, mount.source.as_deref().unwrap_or_default());
                let text = format!("service {name}: {} would start empty", mount.target);
                if let Some(volume) = project.volumes.get(source) {
                    let is_new = !unused.is_empty() && !moves.volumes.contains_key(&volume.name);
                    moves
                        .losses
                        .extend(is_new.then(|| format!("{text}, and Docker has {unused}")));
                } else if self.containers.is_empty()
                    && project.relative_binds.contains(Path::new(source))
                    && !(self.is_same_host && Path::new(source).exists())
                {
                    moves.losses.insert(format!(
                        "{text}, because Docker has no container that shows where its data is"
                    ));
                }
            }
        }
    }
}

fn replaced(old: &str, new: &str) -> String {
    format!("services would get {new} instead of Docker's {old}")
}
