//! Updates the inventory in a project's record from its services and from the volumes that exist.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::load::files;
use orc_compose::model::Project;
use orc_compose::record::data::{DataMount, DataSource, Inventory};
use orc_compose::record::{Location, Record, Running, RunningService};
use orc_compose::stack::volumes::{cluster_replicas, has_generated_name, host_replicas};
use orc_compose::state::observe::Observed;
use orc_compose::state::replicas::Replica;
use orc_compose::state::{labels, replicas};
use orc_host::container::Mount;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState, is_local, local_volume};
use orc_host::swarm::{LocalNode, Node};
use orc_host::volume::project_files::{DIRECTORY_LABEL, is_project_volume};
use orc_host::volume::{LOCAL, Volume, is_data_path};
use orc_swarm::names::short_name;

use crate::context::ProjectContext;
use crate::files::names;
use crate::record;

/// The volumes and nodes that the daemon knows.
#[derive(Default)]
struct Storage {
    local_node: LocalNode,
    local_volumes: BTreeMap<String, Volume>,
    nodes: Vec<Node>,
    cluster_volumes: Vec<ClusterVolume>,
}

impl Storage {
    async fn observe(
        context: &ProjectContext<'_>,
        observed: &Observed,
        needs_cluster: bool,
    ) -> Result<Self> {
        let mut this = Self {
            local_volumes: observed.volumes.clone(),
            ..Self::default()
        };
        let is_cluster = context.location() == Location::Cluster;
        if is_cluster && !context.world.is_scoped() {
            let volumes = context.world.host.list_known_volumes().await?.into_iter();
            this.local_volumes = volumes
                .map(|volume| (volume.name.clone(), volume))
                .collect();
        } else if !is_cluster && !needs_cluster {
            return Ok(this);
        }
        this.local_node = context.world.local_node().await?.unwrap_or_default();
        if this.local_node.is_manager {
            let membership = context.world.membership.clone();
            let listed = async { tokio::try_join!(membership.nodes(), membership.volume_copies()) };
            (this.nodes, this.cluster_volumes) = context.ask_cluster(listed).await?;
        }
        Ok(this)
    }

    fn key(&self, node: &str) -> String {
        if node == self.local_node.name {
            ""
        } else {
            node
        }
        .to_owned()
    }

    /// `None` unless the service writes data there that outlives its replicas.
    fn describe(
        &self,
        project: &Project,
        name: &str,
        service: &RunningService,
        mount: &Mount,
    ) -> Option<DataMount> {
        let mut part = None;
        let (source, project_path) = match mount {
            Mount::Bind {
                source,
                read_only: false,
                ..
            } if is_data_path(source) => {
                let directory = service.container.labels.get(labels::WORKING_DIR);
                let relative = directory.map(|directory| {
                    files::relative(&orc_base::os::daemon_path(directory), source)
                });
                (DataSource::Path(source.clone()), relative)
            }
            Mount::Volume {
                name,
                subpath,
                read_only: false,
                ..
            } => {
                let local = self.local_volumes.get(name);
                let is_declared = project.volumes.values().any(|volume| volume.name == *name);
                // The copy that a clone gets has a longer name.
                let is_anonymous = has_generated_name(name) || local.is_some_and(|it| it.anonymous);
                if name.is_empty()
                    || is_anonymous && !is_declared
                    || SlotVolumes::from_mount(mount).is_some()
                {
                    return None;
                }
                part.clone_from(subpath);
                let source = match local {
                    Some(local)
                        if is_project_volume(name)
                            && !local.owns_data()
                            && self.volume_nodes(name) == [String::new()].into() =>
                    {
                        let file = part.take_if(|_| !local.labels.contains_key(DIRECTORY_LABEL));
                        DataSource::Path(PathBuf::from_iter(
                            [&local.mountpoint].into_iter().chain(&file),
                        ))
                    }
                    Some(local) if local.driver != LOCAL || !is_local(&local.options) => {
                        DataSource::SharedVolume(name.clone())
                    }
                    _ if local_volume(mount).is_none() || name.contains("{{") => {
                        DataSource::SharedVolume(name.clone())
                    }
                    _ => DataSource::Volume(name.clone()),
                };
                (source, names::volume_relative_path(project, name))
            }
            _ => return None,
        };
        let nodes = match (&source, mount, &service.spec) {
            (DataSource::Path(_), Mount::Bind { .. }, orc_compose::record::Spec::Service(_)) => {
                let nodes = self
                    .nodes
                    .iter()
                    .filter(|node| service.nodes.contains(&node.id));
                nodes.map(|node| self.key(&node.name)).collect()
            }
            (DataSource::Path(_), ..) => [String::new()].into(),
            _ => BTreeSet::new(),
        };
        Some(DataMount {
            service: name.to_owned(),
            target: mount.target().to_owned(),
            source,
            subpath: part,
            is_anonymous: false,
            project_path,
            nodes,
            home: None,
            is_stranded: false,
        })
    }

    /// The nodes of the copies that services would use.
    fn volume_nodes(&self, name: &str) -> BTreeSet<String> {
        let copies = self
            .cluster_volumes
            .iter()
            .filter(|copy| copy.name == name && copy.state <= VolumeState::PerNode);
        match copies.clone().map(|copy| copy.state).min() {
            Some(best) => copies
                .filter(|copy| copy.state == best)
                .map(|copy| self.key(&copy.node))
                .collect(),
            None => self
                .local_volumes
                .get(name)
                .map(|_| String::new())
                .into_iter()
                .collect(),
        }
    }

    fn locate(&self, mount: &mut DataMount) {
        let DataSource::Volume(name) = &mount.source else {
            return;
        };
        let is_foreign =
            |name: &String| !name.is_empty() && self.nodes.iter().all(|node| node.name != *name);
        let found = self.volume_nodes(name);
        mount.is_stranded = found.is_empty()
            && mount.nodes.iter().any(is_foreign)
            && self.cluster_volumes.iter().all(|copy| copy.name != *name);
        if !mount.is_stranded {
            mount.nodes = found;
        }
    }
}

/// Brings the record's inventory up to date, and gives `observed` a copy of it for planning.
///
/// The inventory that the user of a kubeconfig sees is not stored, so it lasts for one command.
pub(crate) async fn update(
    context: &ProjectContext<'_>,
    record: &mut Record,
    running: &Running,
    observed: &mut Observed,
) -> Result<()> {
    let (project, data) = (context.project, &mut record.data);
    let location = context.location();
    if location == Location::Host && !running.services.is_empty() {
        data.origin = Some(String::new());
    }
    let mut mounts = Vec::from_iter(running.services.iter().flat_map(|(name, service)| {
        service
            .container
            .spec
            .mounts
            .iter()
            .map(move |mount| (name, service, mount))
    }));
    mounts.sort_by_key(|(_, service, _)| Reverse(service.recency()));
    let has_no_data = location == Location::Cluster
        && mounts.is_empty()
        && data.mounts.is_empty()
        && data.anonymous.is_empty();
    if has_no_data {
        observed.data = Some(data.clone());
        return Ok(());
    }
    let was_on_cluster = record.location == Some(Location::Cluster);
    let is_remote = |mount: &DataMount| mount.nodes.iter().any(|node| !node.is_empty());
    let storage = Storage::observe(
        context,
        observed,
        was_on_cluster || data.mounts.iter().any(is_remote),
    )
    .await?;
    let current = mounts
        .iter()
        .filter_map(|(name, service, mount)| storage.describe(project, name, service, mount));
    data.update(
        running.services.keys().cloned().collect(),
        current.collect(),
    );
    data.mounts
        .iter_mut()
        .for_each(|mount| storage.locate(mount));
    data.mounts.retain(|mount| {
        !mount.nodes.is_empty()
            || running.services.contains_key(&mount.service)
            || project.service(&mount.service).is_some()
    });

    let mut data_for_plan = data.clone();
    if was_on_cluster && !storage.local_node.is_manager && running.services.is_empty() {
        // This host has left the cluster, and the services went with that.
        for mut mount in
            anonymous_mounts(project, data, &storage).filter(|mount| mount.nodes.is_empty())
        {
            mount.is_stranded = true;
            data_for_plan.mounts.push(mount);
        }
        for (service, replicas) in &data.anonymous {
            observed
                .inherited_volumes
                .entry(service.clone())
                .or_insert_with(|| replicas.clone());
        }
    } else {
        let found = match location {
            Location::Host => host_replicas(&project.name, observed, ""),
            Location::Cluster
                if mounts
                    .iter()
                    .all(|(.., mount)| SlotVolumes::from_mount(mount).is_none()) =>
            {
                Vec::new()
            }
            Location::Cluster => cluster_replicas(
                &context.deployed().await?,
                &storage.cluster_volumes,
                &storage.local_node.id,
            ),
        };
        let mut current = Inventory::default();
        replicas::merge(&mut current.anonymous, found.clone());
        data_for_plan
            .mounts
            .extend(anonymous_mounts(project, &current, &storage));
        update_anonymous(project, data, found, &storage);
        data_for_plan.anonymous.clone_from(&data.anonymous);
    }
    observed.data = Some(data_for_plan);
    Ok(())
}

/// A replica keeps the volumes of the targets that it has lost, for a rollback. One that was replaced is left behind.
fn update_anonymous(
    project: &Project,
    data: &mut Inventory,
    mut found: Vec<(String, Replica)>,
    storage: &Storage,
) {
    data.anonymous.retain(|_, replicas| {
        replicas.retain_mut(|replica| {
            replica
                .volumes
                .retain(|_, name| !storage.volume_nodes(name).is_empty());
            !replica.volumes.is_empty()
        });
        !replicas.is_empty()
    });
    let before = Vec::from_iter(anonymous_mounts(project, data, storage));
    found.retain(|(_, replica)| !replica.volumes.is_empty());
    for (service, replica) in &mut found {
        let earlier = data
            .anonymous
            .get(service)
            .into_iter()
            .flatten()
            .find(|old| old.number == replica.number);
        for (target, volume) in earlier.into_iter().flat_map(|old| &old.volumes) {
            replica
                .volumes
                .entry(target.clone())
                .or_insert_with(|| volume.clone());
        }
    }
    replicas::merge(&mut data.anonymous, found);
    let kept =
        BTreeSet::from_iter(anonymous_mounts(project, data, storage).map(|mount| mount.source));
    let replaced = before
        .into_iter()
        .filter(|mount| !kept.contains(&mount.source));
    data.mounts.extend(replaced.map(|mount| DataMount {
        service: String::new(),
        is_anonymous: false,
        ..mount
    }));
}

fn anonymous_mounts(
    project: &Project,
    data: &Inventory,
    storage: &Storage,
) -> impl Iterator<Item = DataMount> {
    data.anonymous.iter().flat_map(move |(service, replicas)| {
        replicas
            .iter()
            .flat_map(|replica| &replica.volumes)
            .map(move |(target, volume)| DataMount {
                service: short_name(service, &project.name).to_owned(),
                target: target.clone(),
                source: DataSource::Volume(volume.clone()),
                project_path: None,
                subpath: None,
                is_anonymous: true,
                nodes: storage.volume_nodes(volume),
                home: None,
                is_stranded: false,
            })
    })
}

/// The inventory for a plan.
pub(crate) async fn read(context: &ProjectContext<'_>, observed: &Observed) -> Result<Inventory> {
    if let Some(data) = &observed.data {
        return Ok(data.clone());
    }
    let mut observed = observed.clone();
    current(context, &mut observed).await?;
    Ok(observed.data.unwrap_or_default())
}

async fn current(context: &ProjectContext<'_>, observed: &mut Observed) -> Result<Inventory> {
    let (mut record, running) = tokio::try_join!(
        record::read_or_empty(context),
        context.view().running(observed)
    )?;
    update(context, &mut record, &running, observed).await?;
    Ok(record.data)
}

/// All that the project's services write or wrote, with the names of its nodes.
pub(crate) async fn list(context: &ProjectContext<'_>) -> Result<Vec<DataMount>> {
    crate::scoped::check::require_socket(context.world, "`data`")?;
    let mut observed = context.observe().await?;
    let mut data = current(context, &mut observed).await?;
    let storage = Storage::observe(context, &observed, true).await?;
    let anonymous = Vec::from_iter(anonymous_mounts(context.project, &data, &storage));
    data.mounts.extend(anonymous);
    data.mounts
        .retain(|mount| !mount.nodes.is_empty() || data.existing.contains(&mount.service));
    let name = match storage.local_node.name.as_str() {
        "" => context.world.host.info().await?.name,
        name => name.to_owned(),
    };
    data.rename_node("", &name);
    data.mounts
        .sort_by(|a, b| (&a.service, &a.target).cmp(&(&b.service, &b.target)));
    Ok(data.mounts)
}

/// A restore puts all data in place, but of the absolute paths only `paths`, each on its node.
pub(crate) async fn forget_restored(
    context: &ProjectContext<'_>,
    paths: &[(&Path, &str)],
) -> Result<()> {
    let (project, mut record) = (context.project, record::read_or_empty(context).await?);
    let sources = project
        .services
        .values()
        .flat_map(|service| &service.volumes)
        .filter_map(|mount| mount.source.as_deref().map(Path::new));
    // Without a directory of its own, it has filled the paths that the project had.
    let is_in_place = orc_docker_api::sources::is_in_checkout(&project.working_dir);
    let absolute = Vec::from_iter(sources.filter(|path| !project.relative_binds.contains(*path)));
    for (relative, path) in
        BTreeSet::from_iter(record.data.mounts.iter().filter_map(DataMount::local_path))
    {
        if !is_in_place
            && *path != files::join(&project.working_dir, relative)
            && !absolute.contains(&path.as_path())
        {
            context.warn(&format!(
                "the project last had {relative} in {}: see `orc compose data` for where it is now",
                path.display()
            ));
        }
    }
    record.data.mounts.retain_mut(|mount| match &mount.source {
        DataSource::Path(path) if absolute.contains(&path.as_path()) => true,
        source => {
            // It stays in the backups, whether or not the restored project mounts it.
            mount.service.clear();
            matches!(source, DataSource::Path(_)) == mount.project_path.is_some()
                && (is_in_place || mount.project_path.is_none())
        }
    });
    for (path, node) in paths {
        record.data.mounts.retain(
            |mount| !matches!(&mount.source, DataSource::Path(old) if old.starts_with(path)),
        );
        record.data.mounts.insert(
            0,
            DataMount {
                service: String::new(),
                target: String::new(),
                source: DataSource::Path(path.into()),
                subpath: None,
                project_path: None,
                nodes: [(*node).to_owned()].into(),
                home: None,
                is_stranded: false,
                is_anonymous: false,
            },
        );
    }
    record.data.anonymous.clear();
    record.data.good_mounts.clear();
    record.data.directories.clear();
    record::write(context, &mut record, &Running::default(), false).await
}
