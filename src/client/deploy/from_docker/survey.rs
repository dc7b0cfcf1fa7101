//! What Docker has of a project, and which of it has to be copied.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Error, Result, os};
use orc_compose::lower;
use orc_compose::model::Project;
use orc_compose::model::service::{Service, ServiceVolume};
use orc_compose::plan::{PullPolicy, Up};
use orc_compose::state::labels;
use orc_compose::state::replicas::{Replica, Replicas, merge};
use orc_docker_api::dockerd::{Container, Dockerd, Image, Info, Network, Source};
use orc_host::image::platform::architecture;
use orc_host::volume::project_files::PathKind;
use orc_host::volume::{Volume, VolumeSpec, is_data_path};
use orc_notation::reference::{normalize, split};

use crate::data::paths::inspect;
use crate::deploy::execute::ProjectContext;
use crate::files::server::shares_directory;
use crate::files::{is_database, mounts, names};

#[derive(Default)]
pub(super) struct Survey {
    pub(super) info: Info,
    pub(super) containers: Vec<Container>,
    /// The containers that are not the project's.
    pub(super) others: Vec<Container>,
    pub(super) volumes: Vec<Volume>,
    /// Those whose subnet or interface name the Compose file fixes, so that both engines cannot have them.
    pub(super) networks: Vec<Network>,
    /// Docker's image for each name in the project, with the digests by which it can be pulled.
    pub(super) images: BTreeMap<String, Image>,
    /// The sources of writable bind mounts that are regular files.
    pub(super) files: BTreeSet<String>,
    /// orc's daemon can read Docker's data root.
    pub(super) is_readable: bool,
    /// A path means the same to both daemons.
    pub(super) is_same_host: bool,
}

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

pub(super) fn label<'c>(container: &'c Container, key: &str) -> &'c str {
    container.labels.get(key).map_or("", String::as_str)
}

/// A container of `docker run` inherits the project's label from an image that Compose has built.
pub(super) fn belongs_to(container: &Container, project: &str) -> bool {
    label(container, labels::PROJECT) == project && container.labels.contains_key(labels::ONE_OFF)
}

fn is_one_off(container: &Container) -> bool {
    label(container, labels::ONE_OFF) == "True"
}

fn all_services(project: &Project) -> impl Iterator<Item = &Service> {
    project.services.values().chain(project.disabled.values())
}

/// Whether the project lacks a file of its own, which is no part of its data either.
fn is_missing(project: &Project, path: &Path) -> bool {
    project.relative_binds.contains(path)
        && !orc_archive::project::kind(path).is_ok_and(PathKind::has_content)
        && mounts::writable_roots(project, BTreeSet::new())
            .iter()
            .all(|root| !path.starts_with(root))
}

impl Survey {
    pub(super) async fn read(context: &ProjectContext<'_>, docker: &Dockerd) -> Result<Self> {
        let project = context.project;
        let mut this = Self {
            info: docker.info().await?,
            volumes: docker.volumes().await?,
            ..Self::default()
        };
        (this.containers, this.others) = docker
            .containers(None)
            .await?
            .into_iter()
            .partition(|found| belongs_to(found, &project.name));
        for network in project
            .networks
            .values()
            .filter(|network| !network.external)
        {
            if network
                .ipam
                .iter()
                .flat_map(|ipam| &ipam.config)
                .any(|pool| pool.subnet.is_some())
                || network
                    .driver_opts
                    .contains_key("com.docker.network.bridge.name")
            {
                this.networks
                    .extend(docker.network(&network.name, &this.containers).await?);
            }
        }
        for container in &this.containers {
            for mount in container.mounts.iter().filter(|mount| mount.is_writable) {
                if let Source::Path(path) = &mount.source
                    && is_data_path(path.as_ref())
                    && docker.is_file(&container.id, &mount.target).await
                {
                    this.files.insert(path.clone());
                }
            }
        }
        let is_native = architecture(&this.info.architecture)
            == architecture(&context.host.info().await?.architecture);
        for service in
            all_services(project).filter(|service| is_native || service.platform.is_some())
        {
            let name = service.image_name(&project.name);
            // The tag may have moved to a version that the data is not meant for.
            let running = this
                .users(service, &name)
                .min_by_key(|found| !found.is_running);
            let running = running.map(|found| (name.as_str(), found.image_id.clone()));
            let tags = service
                .additional_images()
                .map(|(image, _)| image)
                .chain([name.as_str()]);
            for (name, source) in running
                .into_iter()
                .chain(tags.map(|tag| (tag, tag.to_owned())))
            {
                // Only a pull gives an image its digest.
                if !name.contains('@')
                    && !this.images.contains_key(name)
                    && let Some(mut image) = docker.image(&source).await?
                {
                    let is_pulled = service.build.is_none() && service.platform.is_none();
                    let repository = |text: &str| normalize(split(text).0);
                    image
                        .digests
                        .retain(|digest| is_pulled && repository(digest) == repository(name));
                    this.images.insert(name.to_owned(), image);
                }
            }
        }
        // A host that was cloned from Docker's has its old files too, but not a volume that is created now.
        let sees = async |path: &str| {
            inspect(context, "", path.as_ref())
                .await
                .is_some_and(|state| state.kind == PathKind::Empty)
        };
        this.is_readable = docker.probe(sees).await?;
        this.is_same_host = this.is_readable
            || !docker.is_remote() && shares_directory(context.connection, project).await?;
        Ok(this)
    }

    fn replicas<'s>(&'s self, service: &'s Service) -> impl Iterator<Item = &'s Container> {
        self.containers
            .iter()
            .filter(|found| label(found, labels::SERVICE) == service.name && !is_one_off(found))
    }

    /// The containers that were created from the image `name` of a service.
    fn users(&self, service: &Service, name: &str) -> impl Iterator<Item = &Container> {
        self.containers.iter().filter(move |found| {
            let is_same = match service.image {
                Some(_) => normalize(&found.image) == normalize(name),
                None => label(found, labels::SERVICE) == service.name,
            };
            is_same && !is_one_off(found)
        })
    }

    /// Overrides a `pull_policy` that would replace the versions that Docker runs.
    pub(super) fn pull_policy(&self, project: &Project) -> Option<PullPolicy> {
        let mut services = project.services.values();
        services
            .any(|service| {
                service.pulls_again()
                    && self.images.contains_key(&service.image_name(&project.name))
            })
            .then_some(PullPolicy::Missing)
    }

    pub(super) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Keeps the replicas that `--scale` has added in Docker, each of which may have data.
    pub(super) fn keep_scale(&self, project: &Project, up: &mut Up) {
        for service in project.services.values() {
            let count = self.replicas(service).count() as u64;
            if count > service.replicas() {
                up.scale.entry(service.name.clone()).or_insert(count);
            }
        }
    }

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
        if self.containers.is_empty() && moves.volumes.is_empty() {
            let names = BTreeSet::from_iter(
                self.others
                    .iter()
                    .filter_map(|found| found.labels.get(labels::PROJECT).cloned()),
            );
            let advice = if names.is_empty() {
                "check its address".to_owned()
            } else {
                format!(
                    "select one of its projects with `-p`: {}",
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
        for container in containers {
            self.add_mounts(project, container, &mut moves);
        }
        let running = self.containers.iter().filter(|found| found.is_running);
        let running = running.map(|found| {
            (
                &*found.name,
                label(found, labels::SERVICE),
                is_one_off(found),
            )
        });
        crate::handover::check_scope(project, up, running)?;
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

    fn add_mounts(&self, project: &Project, container: &Container, moves: &mut Moves) {
        let key = label(container, labels::SERVICE);
        let mut volumes = BTreeMap::new();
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
                (Source::Path(old), _) if !mount.is_writable || !is_data_path(old.as_ref()) => {}
                (Source::Path(old), Some(new)) => self.add_bind(project, old, new, moves),
                (Source::Path(_), None) if container.has_volumes_from => {}
                (Source::Volume(name) | Source::Path(name), _) => {
                    let text = format!(
                        "service {key}: the data of {target} is left behind, because the Compose file does not mount {name} there"
                    );
                    if service.is_some() {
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
        let is_root = mounts::writable_roots(project, BTreeSet::new()).contains(path);
        if is_root && !self.files.contains(old) {
            let source = Some(Source::Path(old.to_owned()));
            moves.volumes.insert(
                names::volume(project, path),
                NewVolume {
                    source,
                    ..NewVolume::default()
                },
            );
        } else if !project.relative_binds.contains(path) || is_root && !path.is_file() {
            if self.is_same_host {
                moves.losses.insert(format!(
                    "services would get {new} instead of Docker's {old}"
                ));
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
        }
    }
}
