//! Finds a project's volumes, directories and images from what its containers or services mount and run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use orc_base::{Context, Error, Kind, Result};
use orc_compose::record::Record;
use orc_compose::record::data::Inventory;
use orc_compose::stack::volumes::{cluster_replicas, host_replicas};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::observe::observe;
use orc_compose::state::replicas::{Replicas, merge};
use orc_compose::state::{labels, task_containers};
use orc_host::backup::{Item, ItemKind, Manifest, ProjectDefinition, ProjectPath, Scope};
use orc_host::container::{Container, ContainerSpec, Mount};
use orc_host::image::Image;
use orc_host::swarm::NodeState;
use orc_host::swarm::slot_volumes::{SlotVolumes, normalize};
use orc_host::swarm::volumes::ClusterVolume;
use orc_host::volume::Volume;
use orc_host::volume::project_files::{PathKind, SENT_LABEL, is_cluster_image, is_project_volume};
use orc_host::volume::snapshot::Source;
use orc_records::Daemon;

use crate::inventory::guards;
use crate::inventory::owners::{Boundary, NamedBy, released_image};
use crate::inventory::volumes;

pub(crate) struct ProjectState<'a> {
    pub(super) daemon: &'a Arc<Daemon>,
    pub(super) project: &'a ProjectDefinition,
    /// Without one-off containers.
    pub(crate) containers: Vec<Container>,
    /// By service.
    pub(super) specs: BTreeMap<String, ContainerSpec>,
    pub(super) replicas: Replicas,
    /// Filled by [`Self::describe`].
    pub(super) data: Inventory,
    boundary: Boundary,
    /// The keys of the services for which a scoped user has named an image or a volume.
    scoped: BTreeSet<String>,
    /// Only one of these two is filled.
    pub(super) host_volumes: BTreeMap<String, Volume>,
    pub(super) cluster_volumes: Vec<ClusterVolume>,
}

impl<'a> ProjectState<'a> {
    pub(crate) async fn read(
        daemon: &'a Arc<Daemon>,
        project: &'a ProjectDefinition,
    ) -> Result<Self> {
        let mut state = Self {
            daemon,
            project,
            containers: Vec::new(),
            specs: BTreeMap::new(),
            replicas: Replicas::new(),
            data: Inventory::default(),
            boundary: Boundary::default(),
            scoped: BTreeSet::new(),
            host_volumes: BTreeMap::new(),
            cluster_volumes: Vec::new(),
        };
        if project.cluster {
            let deployed =
                Deployed::read(&*daemon.membership.services().await?, &project.name).await?;
            state.cluster_volumes = volumes::current_copies(daemon).await?;
            merge(
                &mut state.replicas,
                cluster_replicas(&deployed, &state.cluster_volumes, ""),
            );
            for service in deployed
                .services
                .iter()
                .filter(|service| deployed.one_off(service).is_none())
            {
                state.specs.insert(
                    deployed.key(&service.spec.name).to_owned(),
                    service.spec.task.container.clone(),
                );
            }
            let scoped = guards::scoped_services(daemon, &project.name).await?;
            state.scoped = scoped
                .iter()
                .map(|name| deployed.key(name).to_owned())
                .collect();
            state.containers = task_containers::from_deployed(&deployed);
        } else {
            let observed = observe(&*daemon.host, &project.name).await?;
            merge(
                &mut state.replicas,
                host_replicas(&project.name, &observed, ""),
            );
            (state.containers, state.host_volumes) = (observed.containers, observed.volumes);
        }
        state.containers.retain(|container| {
            container
                .labels
                .get(labels::ONE_OFF)
                .is_none_or(|value| value != "True")
        });
        for container in state.containers.iter().filter(|_| !project.cluster) {
            let spec = ContainerSpec {
                image: container.image_id.clone(),
                ..container.spec.clone()
            };
            state.specs.extend(
                container
                    .labels
                    .get(labels::SERVICE)
                    .map(|service| (service.clone(), spec)),
            );
        }
        Ok(state)
    }

    pub(crate) fn has_services_or_volumes(&self) -> bool {
        let declared = self.project.compose["volumes"]
            .as_object()
            .into_iter()
            .flatten();
        let mut own = declared
            .filter(|(_, volume)| volume["external"] != true)
            .filter_map(|(_, volume)| volume["name"].as_str());
        !self.specs.is_empty()
            || own.any(|name| {
                self.host_volumes.contains_key(name)
                    || self.cluster_volumes.iter().any(|copy| copy.name == name)
            })
    }

    pub(crate) async fn describe(&mut self, manifest: &mut Manifest) -> Result<()> {
        self.boundary = Boundary::new(&manifest.objects, &self.specs, &self.scoped);
        self.cluster_volumes
            .retain(|copy| !self.boundary.refuses_volume(copy));
        let mut record = Record::default();
        match self
            .daemon
            .project_record(&self.project.name, self.project.cluster)
            .await
        {
            Ok(found) => record = found,
            Err(error) => manifest.missing.push(format!(
                "cannot check that all of the project's data is copied: {error}"
            )),
        }
        self.data = std::mem::take(&mut record.data);
        // An anonymous volume outlives a container that was removed.
        for service in self.project.compose["services"]
            .as_object()
            .into_iter()
            .flat_map(|all| all.keys())
            .filter(|service| !self.specs.contains_key(*service))
        {
            let key = format!("{}_{service}", self.project.name);
            self.replicas.extend(
                self.data
                    .anonymous
                    .get(&key)
                    .cloned()
                    .map(|replicas| (key, replicas)),
            );
        }
        manifest.items = self.volumes(&mut manifest.missing).await?;
        if self.specs.is_empty()
            && manifest.items.is_empty()
            && manifest.missing.is_empty()
            && self.data.mounts.is_empty()
            && !self.project.paths.values().any(|path| path.writable)
        {
            return Err(Error::not_found(
                "it has no containers and no volumes here: run `orc up` first",
            ));
        }
        for mut item in self.paths().await? {
            if let ItemKind::ProjectPath { source, sent, .. } = &mut item.kind
                && let Some(name) = source.volume_name()
            {
                *sent = self.sent_label(&item.node, name).await;
            }
            manifest.items.push(item);
        }
        manifest.replicas = serde_json::to_value(&self.replicas)?;
        self.add_images(manifest, &record).await
    }

    pub(super) async fn path_kind(&self, node: &str, path: &Path) -> Result<PathKind> {
        Ok(self
            .daemon
            .membership
            .project_files(node)
            .await?
            .inspect_path(path.to_owned(), false)
            .await?
            .kind)
    }

    async fn volumes(&self, missing: &mut Vec<String>) -> Result<Vec<Item>> {
        let is_mounted = |volume: &str, project: &str| {
            self.specs
                .values()
                .flat_map(|spec| &spec.mounts)
                .any(|mount| match (mount, SlotVolumes::from_mount(mount)) {
                    (_, Some(slots)) => slots.key_for(volume).is_some(),
                    (Mount::Volume { name, .. }, None) => {
                        name == volume
                            || project == self.project.name
                                && name
                                    .split_once("{{")
                                    .is_some_and(|(prefix, _)| volume.starts_with(prefix))
                    }
                    _ => false,
                })
        };
        let mounted = BTreeSet::from_iter(
            self.containers
                .iter()
                .flat_map(|container| &container.mounts)
                .filter_map(|mount| mount.name.as_deref()),
        );
        let is_wanted = |name: &str, project: &str| {
            (self.project.volumes.contains(name)
                || mounted.contains(name)
                // An editor can write the inventory.
|| (project.is_empty() || project == self.project.name) && self.replicas.values().flatten().any(|replica| replica.has_volume(name))
                || is_mounted(name, project))
                && !self.project.excluded_volumes.contains(name)
                && !is_project_volume(name)
        };
        let copies = Vec::from_iter(
            self.cluster_volumes
                .iter()
                .filter(|copy| is_wanted(&copy.name, &copy.project)),
        );
        let mut items = volumes::cluster_items(self.daemon, &copies, missing).await?;
        items.extend(
            self.host_volumes
                .values()
                .filter(|volume| is_wanted(&volume.name, ""))
                .filter_map(|volume| volumes::item(volume.clone(), "", false)),
        );
        Ok(items)
    }

    /// Where the relative bind sources are. One that is part of another is left out.
    pub(crate) async fn paths(&self) -> Result<Vec<Item>> {
        let mut found = Vec::new();
        for (relative, path) in &self.project.paths {
            found.extend(
                self.locate(path)
                    .await?
                    .map(|(node, source)| (relative, path.writable, node, source)),
            );
        }
        let outermost = found.iter().filter(|(_, writable, _, source)| {
            !found.iter().any(|(_, outer_writable, _, outer)| {
                (*outer_writable || !writable) && contains(outer, source)
            })
        });
        Ok(outermost
            .map(|(relative, _, node, source)| {
                let name = relative
                    .trim_start_matches("./")
                    .replace('%', "%25")
                    .replace('/', "%2F");
                Item {
                    path: format!(
                        "files/{}",
                        if matches!(&*name, "." | "..") {
                            name.replace('.', "%2E")
                        } else {
                            name
                        }
                    ),
                    node: node.clone(),
                    kind: ItemKind::ProjectPath {
                        relative: (*relative).clone(),
                        source: source.clone(),
                        is_file: false,
                        sent: None,
                    },
                }
            })
            .collect())
    }

    /// The label by which a restored directory goes on following the client's, if nothing had written to it.
    async fn sent_label(&self, node: &str, name: &str) -> Option<String> {
        let mut copies = self.cluster_volumes.iter();
        let volume = if node.is_empty() {
            self.host_volumes.get(name)?.clone()
        } else {
            copies.find(|copy| copy.name == name && copy.node == node && copy.is_available())?;
            let daemon = self.daemon.membership.node_daemon(node).await.ok()?;
            daemon.inspect_volume(name).await.ok()?
        };
        volume.labels.get(SENT_LABEL).cloned()
    }

    pub(super) async fn locate(&self, path: &ProjectPath) -> Result<Option<(String, Source)>> {
        let mount = path.mounts.iter().find_map(|(service, target)| {
            self.specs
                .get(service)?
                .mounts
                .iter()
                .find(|mount| normalize(mount.target()) == normalize(target))
        });
        let in_volume = |name: &str, subpath: Option<String>| {
            let copies = self.cluster_volumes.iter().filter(|copy| copy.name == name);
            let node = copies
                .max_by_key(|copy| copy.is_available())
                .map(|copy| copy.node.clone());
            let node = node.or_else(|| self.host_volumes.contains_key(name).then(String::new))?;
            Some((
                node,
                Source::Volume {
                    name: name.to_owned(),
                    subpath: subpath.unwrap_or_default(),
                },
            ))
        };
        let on_disk = match mount {
            Some(Mount::Volume { name, subpath, .. }) => {
                return Ok(in_volume(name, subpath.clone()));
            }
            Some(Mount::Image { image, subpath, .. }) => {
                let node = match self.find_image(image).await? {
                    Some((_, found))
                        if self.boundary.refuses_image(image, NamedBy::Service, &found) =>
                    {
                        return Err(Error::denied(orc_host::image_owner::refusal(image)));
                    }
                    found => found.map(|(node, _)| node).unwrap_or_default(),
                };
                return Ok(Some((
                    node,
                    Source::Image {
                        name: image.clone(),
                        subpath: subpath.clone().unwrap_or_default(),
                    },
                )));
            }
            Some(Mount::Bind { source, .. }) => source,
            Some(Mount::Tmpfs { .. }) | None => {
                match in_volume(&path.volume, path.file_name.clone()) {
                    None => &path.path,
                    found => return Ok(found),
                }
            }
        };
        let exists = !matches!(
            self.path_kind("", on_disk).await?,
            PathKind::Missing | PathKind::Special
        );
        Ok(exists.then(|| (String::new(), Source::Path(on_disk.clone()))))
    }

    /// `None` only if every ready node answers that it lacks the image.
    async fn find_image(&self, name: &str) -> Result<Option<(String, Image)>> {
        let mut nodes = vec![String::new()];
        if self.project.cluster {
            nodes.extend(
                self.daemon
                    .membership
                    .nodes()
                    .await?
                    .into_iter()
                    .filter(|node| node.state == NodeState::Ready)
                    .map(|node| node.name),
            );
        }
        let mut result = Ok(None);
        for node in nodes {
            let daemon = self.daemon.membership.node_daemon(&node).await?;
            match daemon.inspect_image(name).await {
                Ok(image) => return Ok(Some((node, image))),
                Err(error) if error.kind() == Kind::NotFound => {}
                Err(error) if node.is_empty() => result = Err(error),
                Err(error) => result = Err(error.within(format!("node {node}"))),
            }
        }
        result.context(|| format!("look up image {name}"))
    }

    async fn add_images(&self, manifest: &mut Manifest, record: &Record) -> Result<()> {
        // A service of a profile keeps running after an `up` without that profile.
        let mut images = self.project.images.clone();
        for container in self
            .containers
            .iter()
            .filter(|container| container.state.is_active())
        {
            if let Some(service) = container.labels.get(labels::SERVICE)
                && self.project.compose["services"][service].is_object()
            {
                images
                    .entry(service.clone())
                    .or_insert_with(|| container.spec.image.clone());
            }
        }
        if let Scope::Project(project) = &mut manifest.scope {
            project.undeployed.retain(|service| {
                project.images.contains_key(service) == images.contains_key(service)
            });
            project.images.clone_from(&images);
        }
        let mut local: BTreeMap<String, (String, BTreeSet<String>)> = BTreeMap::new();
        for (service, name) in &images {
            let first = match self.specs.get(service) {
                Some(spec) => (&spec.image, NamedBy::Service),
                None if self.project.images.contains_key(service) => {
                    (name, NamedBy::author(self.project.author.as_deref()))
                }
                None => (name, NamedBy::Editor),
            };
            let is_built = !self.project.compose["services"][service]["build"].is_null();
            let mut chosen = None;
            for candidate in [Some(first), released_image(record, service)] {
                let Some((name, by)) = candidate else { break };
                // The digest of a pulled image is all that a backup needs, so no node has to answer.
                let found = if name.contains('@') && !is_built {
                    None
                } else {
                    self.find_image(name).await?
                };
                if found
                    .as_ref()
                    .is_none_or(|(_, image)| !self.boundary.refuses_image(name, by, image))
                {
                    chosen = Some((name, found));
                    break;
                }
            }
            let Some((name, found)) = chosen else {
                manifest.missing.push(format!(
        "service {service}: its image is not copied, because it belongs to another project"
    ));
                continue;
            };
            match found {
                Some((node, image)) if is_built || image.digests.is_empty() => {
                    local
                        .entry(image.id)
                        .or_insert((node, BTreeSet::new()))
                        .1
                        .insert(service.clone());
                }
                _ if name.contains('@') => {
                    drop(manifest.digests.insert(service.clone(), name.clone()));
                }
                Some((_, image)) => drop(
                    manifest
                        .digests
                        .insert(service.clone(), image.digests[0].clone()),
                ),

                None if self.specs.contains_key(service) || is_cluster_image(name) => manifest.missing.push(format!(
                    "service {service}: image {name} is not copied, because no available node has it"
                )),
                None => {}
            }
        }
        manifest
            .items
            .extend(local.into_iter().map(|(id, (node, services))| Item {
                path: format!("images/{}.tar", id.trim_start_matches("sha256:")),
                node,
                kind: ItemKind::Image { id, services },
            }));
        Ok(())
    }
}

/// Whether `inner` is below `outer`. A path that leaves it through a symbolic link is not.
pub(super) fn contains(outer: &Source, inner: &Source) -> bool {
    outer != inner
        && match (outer, inner) {
            (Source::Path(outer), Source::Path(inner)) => {
                inner.starts_with(outer)
                    && outer.canonicalize().is_ok_and(|outer| {
                        inner
                            .canonicalize()
                            .is_ok_and(|inner| inner.starts_with(outer))
                    })
            }
            (
                Source::Volume {
                    name,
                    subpath: outer,
                },
                Source::Volume {
                    name: other,
                    subpath: inner,
                },
            ) => name == other && Path::new(inner).starts_with(outer),
            _ => false,
        }
}
