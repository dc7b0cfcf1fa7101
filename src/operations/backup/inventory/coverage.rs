//! Compares a backup with what the project writes: each mount, and all that it once wrote, is among its
//! items, excluded, or named as missing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_compose::model::protection::{BACKUP, BackupSettings};
use orc_compose::record::data::{DataMount, DataSource};
use orc_compose::state::labels;
use orc_host::backup::{Item, ItemKind, Manifest, ProjectDefinition};
use orc_host::container::Mount;
use orc_host::swarm::slot_volumes::normalize;
use orc_host::swarm::volumes::{ClusterVolume, local_volume};
use orc_host::volume::project_files::{FILE_VOLUME, PathKind, is_project_volume};
use orc_host::volume::snapshot::Source;
use orc_host::volume::{VolumeSpec, is_data_path};

use crate::inventory::gaps;
use crate::inventory::project::{ProjectState, contains};
use crate::inventory::volumes::{claim_item, cluster_items, item};
use crate::progress::Reporter;

struct Coverage<'a> {
    state: &'a ProjectState<'a>,
    items: &'a mut Vec<Item>,
    settings: Option<BackupSettings>,
    host_paths: bool,
    unwanted: Vec<PathBuf>,
    /// The volumes of a storage class that are among the items, or named as missing.
    claims: BTreeSet<String>,
}

/// Takes the items with these titles out of `project`, and returns their paths on the host.
pub(crate) fn leave_out(project: &mut ProjectDefinition, titles: &[String]) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for title in titles {
        if let Some(name) = title.strip_prefix("volume ") {
            project.excluded_volumes.insert(name.to_owned());
        } else {
            let own = project.paths.remove(title);
            paths.push(own.map_or_else(|| title.into(), |own| own.path));
        }
    }
    paths
}

/// Adds the absolute paths that are included, the volumes of storage classes, and what is missing.
pub(crate) async fn complete(
    state: &ProjectState<'_>,
    manifest: &mut Manifest,
    host_paths: bool,
    unwanted: Vec<PathBuf>,
    reporter: &Reporter,
) -> Result<()> {
    let settings = BackupSettings::parse(&state.project.compose[BACKUP])?;
    let mut this = Coverage {
        state,
        items: &mut manifest.items,
        settings,
        host_paths,
        unwanted,
        claims: BTreeSet::new(),
    };
    let (mut missing, mut left) = (this.add_claims().await?, Vec::new());
    for (service, spec) in &state.specs {
        for mount in &spec.mounts {
            missing.extend(
                this.check_mount(service, mount)
                    .await?
                    .map(|text| format!("service {service}: {text}")),
            );
        }
    }
    for data in &state.data.mounts {
        let service = &data.service;
        if state.project.compose["services"][service].is_object()
            && !state.specs.contains_key(service)
        {
            missing.extend(
                this.check_recorded(data, &mut left)
                    .await?
                    .map(|text| format!("service {service}: {text}")),
            );
        } else if !state.specs.contains_key(service)
            && !this.is_covered(data)
            && this.exists(data).await
        {
            left.push(data);
        }
    }
    let active = state
        .containers
        .iter()
        .filter(|container| container.state.is_active());
    for service in active.filter_map(|container| container.labels.get(labels::SERVICE)) {
        if state.project.compose["services"][service].is_null() {
            missing.insert(format!("service {service}: its definition is not copied: run `orc up` with it, or remove it"));
        }
    }
    for volume in state
        .replicas
        .values()
        .flatten()
        .flat_map(|replica| replica.volumes.values())
    {
        if !this.has_volume(volume) {
            missing.insert(format!("volume {volume} no longer exists"));
        }
    }
    let mut unlisted = Vec::new();
    missing.extend(this.check_unlisted(&mut unlisted));
    missing.extend(this.check_undeployed().await?);
    missing.extend(gaps::secrets(state).await?);
    missing.extend(gaps::read_only_paths(state));
    let mounted = BTreeSet::from_iter(this.items.iter().map(|item| item.path.clone()));
    for data in left {
        // A clone has no use for it.
        if host_paths
            || !this.is_covered(data) && !this.add_left_behind(data, &mut manifest.missing).await?
        {
            reporter.warn(format!(
                "{data} is not copied, because no service mounts it any more"
            ));
        }
    }
    if !host_paths {
        this.items
            .extend(cluster_items(state.daemon, &unlisted, &mut manifest.missing).await?);
    }
    manifest.left_behind = this
        .items
        .iter()
        .map(|item| item.path.clone())
        .filter(|path| !mounted.contains(path))
        .collect();
    manifest.missing.extend(missing);
    Ok(())
}

impl<'a> Coverage<'a> {
    /// Returns what is missing.
    async fn add_claims(&mut self) -> Result<BTreeSet<String>> {
        let (daemon, project) = (self.state.daemon, self.state.project);
        let mut missing = BTreeSet::new();
        let Some(declared) = project.compose["volumes"]
            .as_object()
            .filter(|_| project.cluster)
        else {
            return Ok(missing);
        };
        for copy in daemon.membership.volume_copies().await? {
            let name = &copy.name;
            let found = declared
                .iter()
                .find(|(_, volume)| volume["name"] == *name && project.volumes.contains(name));
            if copy.has_storage_class()
                && !self.is_excluded(name)
                && let Some((key, _)) = found
                && let Some((namespace, claim)) = copy.claim.split_once('/')
            {
                // In a clone and on a single host, it becomes a local volume.
                let spec = VolumeSpec {
                    name: name.clone(),
                    labels: [
                        (labels::PROJECT.to_owned(), project.name.clone()),
                        (labels::VOLUME.to_owned(), key.clone()),
                    ]
                    .into(),
                    ..VolumeSpec::default()
                };
                match claim_item(daemon, namespace, claim, spec).await? {
                    Ok(item) => self.items.push(item),
                    Err(reason) => {
                        missing.extend([format!("volume {name} is not copied, because {reason}")]);
                    }
                }
                self.claims.insert(name.clone());
            }
        }
        Ok(missing)
    }

    /// A release from a kubeconfig does not write the inventory, so only the cluster knows the volumes that it has left.
    fn check_unlisted(&self, left: &mut Vec<&'a ClusterVolume>) -> Vec<String> {
        let (state, project, mut missing) = (self.state, self.state.project, Vec::new());
        let is_known = |name: &str| {
            let is_listed =
                |data: &DataMount| matches!(&data.source, DataSource::Volume(own) if own == name);
            let is_copied = |item: &Item| matches!(&item.kind, ItemKind::Volume { spec, .. } if spec.name == name);
            project.volumes.contains(name)
                || self.is_excluded(name)
                || is_project_volume(name)
                || state.data.mounts.iter().any(is_listed)
                || self.items.iter().any(is_copied)
        };
        for copy in &state.cluster_volumes {
            let name = &copy.name;
            if project.author.is_none() || is_known(name) {
                continue;
            }
            // An anonymous volume is named `PROJECT_SERVICE-TOKEN-SLOT`.
            let service = name
                .rsplitn(3, '-')
                .nth(2)
                .and_then(|owner| owner.strip_prefix(&project.name)?.strip_prefix('_'))
                .filter(|service| project.compose["services"][*service].is_object());
            if let Some(service) = service.filter(|service| !state.specs.contains_key(*service)) {
                missing.push(format!(
                    "service {service}: volume {name} is not copied, because the service is removed"
                ));
            } else if service.is_some() || copy.project == project.name {
                left.push(copy);
            }
        }
        missing
    }

    /// Adds data that the project once wrote. Returns whether that is possible.
    async fn add_left_behind(
        &mut self,
        data: &DataMount,
        missing: &mut Vec<String>,
    ) -> Result<bool> {
        let state = self.state;
        match data.place() {
            DataSource::Path(path) => {
                let is_included = data.project_path.is_some() || self.includes(&path) == Some(true);
                let node = data.nodes.first().filter(|node| {
                    is_included
                        && data.nodes.len() == 1
                        && (node.is_empty() || state.project.cluster)
                });
                Ok(node.map(|node| self.add_path(node, &path)).is_some())
            }
            DataSource::Volume(name) | DataSource::SharedVolume(name) => {
                let copies = Vec::from_iter(
                    state
                        .cluster_volumes
                        .iter()
                        .filter(|copy| copy.name == name),
                );
                self.items
                    .extend(cluster_items(state.daemon, &copies, missing).await?);
                self.items.extend(
                    state
                        .host_volumes
                        .get(&name)
                        .and_then(|volume| item(volume.clone(), "", false)),
                );
                Ok(self.has_volume(&name))
            }
        }
    }

    fn add_path(&mut self, node: &str, path: &Path) {
        let new = Source::Path(path.to_owned());
        self.items.retain(|item| !matches!(&item.kind, ItemKind::HostPath { path, .. } if item.node == node && contains(&new, &Source::Path(path.clone()))));
        let name = path
            .display()
            .to_string()
            .replace('%', "%25")
            .replace('/', "%2F");
        self.items.push(Item {
            path: if node.is_empty() {
                format!("paths/{name}")
            } else {
                format!("paths/{name}@{node}")
            },
            node: node.to_owned(),
            kind: ItemKind::HostPath {
                path: path.to_owned(),
                is_file: false,
            },
        });
    }

    /// `compose run` writes to the absolute paths of a service that is not deployed.
    async fn check_undeployed(&mut self) -> Result<Vec<String>> {
        let (project, mut missing) = (self.state.project, Vec::new());
        for service in project.undeployed.iter().filter(|_| !project.cluster) {
            for mount in project.compose["services"][service]["volumes"]
                .as_array()
                .into_iter()
                .flatten()
            {
                let path = Path::new(mount["source"].as_str().unwrap_or_default());
                if mount["read_only"] != true
                    && path.has_root()
                    && is_data_path(path)
                    && self
                        .state
                        .path_kind("", path)
                        .await
                        .is_ok_and(PathKind::has_content)
                {
                    missing.extend(
                        self.check_path(path, &[String::new()].into())
                            .await?
                            .map(|text| format!("service {service}: {text}")),
                    );
                }
            }
        }
        Ok(missing)
    }

    fn includes(&self, path: &Path) -> Option<bool> {
        if self.unwanted.iter().any(|unwanted| unwanted == path) {
            return Some(false);
        }
        let listed = self
            .settings
            .as_ref()
            .and_then(|settings| settings.includes(path));
        listed.or(self.host_paths.then_some(path.parent().is_some()))
    }

    fn has_volume(&self, name: &str) -> bool {
        self.state.host_volumes.contains_key(name)
            || self
                .state
                .cluster_volumes
                .iter()
                .any(|copy| copy.name == name)
    }

    /// The user has left it out, or it is in memory.
    fn is_excluded(&self, volume: &str) -> bool {
        let project = self.state.project;
        let mut declared = project.compose["volumes"].as_object().into_iter().flatten();
        project.excluded_volumes.contains(volume)
            || declared.any(|(_, found)| {
                found["name"] == volume && found["driver_opts"]["type"] == "tmpfs"
            })
    }

    /// Returns what is missing of the mount of an existing service.
    async fn check_mount(&mut self, service: &str, mount: &Mount) -> Result<Option<String>> {
        let (state, target) = (self.state, normalize(mount.target()));
        if !matches!(
            mount,
            Mount::Bind {
                read_only: false,
                ..
            } | Mount::Volume {
                read_only: false,
                ..
            }
        ) {
            return Ok(None);
        }
        let own = state.project.paths.iter().find(|(_, path)| {
            path.mounts
                .iter()
                .any(|(user, at)| user == service && normalize(at) == target)
        });
        let is_file = match mount {
            Mount::Bind { source, .. } if is_data_path(source) => {
                let recorded = state.data.mounts.iter().find(|data| {
                    data.service == service && data.place() == DataSource::Path(source.clone())
                });
                let nodes = match recorded {
                    _ if !state.project.cluster || own.is_some() => [String::new()].into(),
                    recorded => recorded.map(|data| data.nodes.clone()).unwrap_or_default(),
                };
                if let Some(text) = self.check_path(source, &nodes).await? {
                    return Ok(Some(text));
                }
                self.includes(source) != Some(false) && !source.is_dir()
            }
            Mount::Volume { name, .. } if self.is_excluded(name) || self.claims.contains(name) => {
                false
            }
            Mount::Volume { name, .. }
                if state.project.cluster && !name.is_empty() && local_volume(mount).is_none() =>
            {
                return Ok(Some(format!(
                    "volume {name} is not copied, because its data is not on a node"
                )));
            }
            Mount::Volume { name, subpath, .. } => {
                let has_existed = state.data.mounts.iter().any(|data| {
                    data.source == DataSource::Volume(name.clone()) && !data.nodes.is_empty()
                });
                if has_existed && !self.has_volume(name) && !name.contains(FILE_VOLUME) {
                    return Ok(Some(format!("volume {name} no longer exists")));
                }
                subpath.is_some()
            }
            _ => false,
        };
        Ok((is_file && self.has_outside_log(service, &target).await).then(|| format!("{target}-wal is not copied, because it is not mounted: mount the database's directory")))
    }

    /// Whether SQLite keeps the write-ahead log of a mounted file in the container's layer.
    async fn has_outside_log(&self, service: &str, target: &str) -> bool {
        let (state, log) = (self.state, format!("{target}-wal"));
        if state.specs[service].mounts.iter().any(|mount| {
            !matches!(mount, Mount::Tmpfs { .. }) && Path::new(&log).starts_with(mount.target())
        }) {
            return false;
        }
        for container in &state.containers {
            if container
                .labels
                .get(labels::SERVICE)
                .is_some_and(|name| name == service)
                && let Ok(host) = state
                    .daemon
                    .host_of(&container.id, state.project.cluster)
                    .await
                && host.stat_path(&container.id, &log).await.is_ok()
            {
                return true;
            }
        }
        false
    }

    /// Like [`Self::check_mount`], for a service that is down.
    async fn check_recorded(
        &mut self,
        data: &'a DataMount,
        left: &mut Vec<&'a DataMount>,
    ) -> Result<Option<String>> {
        Ok(match data.place() {
            _ if self.is_covered(data) => None,
            DataSource::Path(path) => self.check_path(&path, &data.nodes).await?,
            _ if self.exists(data).await => {
                left.push(data);
                None
            }
            _ => (!data.nodes.is_empty()).then(|| format!("{data} no longer exists")),
        })
    }

    /// Adds an item for a bind source if it is included and has none yet.
    async fn check_path(
        &mut self,
        path: &Path,
        nodes: &BTreeSet<String>,
    ) -> Result<Option<String>> {
        let (included, name) = (self.includes(path), path.display());
        if included == Some(false) {
            return Ok(None);
        }
        let Some(node) = nodes.first().filter(|_| nodes.len() == 1) else {
            return Ok(Some(format!(
                "{name} is not copied, because it is not on one node: add it to `exclude` in {BACKUP}"
            )));
        };
        let kind = match self.state.path_kind(node, path).await {
            // What cannot be reached is reported later.
            Err(_) if included.is_none() || !node.is_empty() => PathKind::Directory,
            kind => kind?,
        };
        Ok(match kind {
            PathKind::Missing => Some(format!(
                "{name} no longer exists: if the project's directory has moved, run `orc up` in the new one"
            )),
            PathKind::Special => None,
            _ if self.has_path(node, path) => None,
            _ if included.is_none() => Some(format!(
                "{name} is not copied: add it to `include` or `exclude` in {BACKUP}"
            )),
            _ => {
                self.add_path(node, path);
                None
            }
        })
    }

    fn has_path(&self, node: &str, path: &Path) -> bool {
        let path = Source::Path(path.to_owned());
        self.items
            .iter()
            .filter(|item| item.node == node)
            .filter_map(Item::source)
            .any(|source| source == path || contains(&source, &path))
    }

    fn is_covered(&self, data: &DataMount) -> bool {
        let volumes = Vec::from_iter(
            self.items
                .iter()
                .filter_map(|item| Some(item.source()?.volume_name()?.to_owned())),
        );
        // The volume may be a bind of the path, or have moved since the inventory was stored.
        let key = (data.service.clone(), data.target.clone());
        self.state
            .project
            .paths
            .values()
            .any(|path| path.mounts.contains(&key) && volumes.contains(&path.volume))
            || match data.place() {
                DataSource::Path(path) => {
                    self.includes(&path) == Some(false)
                        || data.nodes.iter().all(|node| self.has_path(node, &path))
                }
                // A local edit replaces the volume of a file.
                DataSource::Volume(name) | DataSource::SharedVolume(name) => {
                    self.is_excluded(&name)
                        || self.claims.contains(&name)
                        || name.contains(FILE_VOLUME)
                        || volumes.iter().any(|volume| {
                            *volume == name
                                || name
                                    .split_once("{{")
                                    .is_some_and(|(prefix, _)| volume.starts_with(prefix))
                        })
                }
            }
    }

    /// True in case of doubt.
    async fn exists(&self, data: &DataMount) -> bool {
        let (is_remote, on_cluster) = (
            data.nodes.iter().any(|node| !node.is_empty()),
            self.state.project.cluster,
        );
        match data.place() {
            DataSource::Path(path) => {
                is_remote
                    || self
                        .state
                        .path_kind("", &path)
                        .await
                        .ok()
                        .is_none_or(PathKind::has_content)
            }
            DataSource::Volume(name) => is_remote && !on_cluster || self.has_volume(&name),
            DataSource::SharedVolume(name) => on_cluster || self.has_volume(&name),
        }
    }
}
