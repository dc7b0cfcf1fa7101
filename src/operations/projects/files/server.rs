//! The state of a project's files on the daemon or its cluster. The daemon's own node is identified by the
//! empty string.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use orc_base::{Context, Result};
use orc_compose::model::Project;
use orc_compose::state::deployed::Deployed;
use orc_docker_api::sources::is_in_checkout;
use orc_host::container::Mount;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::swarm::{LocalState, Membership, Node, Service, Task, TaskState};
use orc_host::volume::Volume;
use orc_host::volume::project_files::PathState;

use crate::world::World;

/// Where a project will run.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options {
    /// On the daemon's cluster, which need not exist yet.
    pub(super) cluster: bool,
    /// Data on a node that is not ready is seeded again.
    pub(super) allow_empty: bool,
}

impl Options {
    pub(super) const CLUSTER: Self = Self {
        cluster: true,
        allow_empty: false,
    };
}

pub(super) struct ServerState {
    pub(super) options: Options,
    pub(super) membership: Arc<dyn Membership>,
    /// The daemon sees the same project directory as the client.
    pub(super) is_local: bool,
    pub(super) local_node: String,
    pub(super) local_volumes: Vec<Volume>,
    pub(super) nodes: Vec<Node>,
    pub(super) cluster_volumes: Vec<ClusterVolume>,
    pub(super) services: Vec<Service>,
    /// The platforms of each service's image. Set only if the nodes have different architectures.
    pub(super) platforms: BTreeMap<String, Vec<String>>,
    tasks: Vec<Task>,
}

/// Whether the daemon sees the same project directory as the client.
pub(crate) async fn shares_directory(world: &World, project: &Project) -> Result<bool> {
    if world.is_scoped() || is_in_checkout(&project.working_dir) {
        return Ok(false);
    }
    let client_identity = project.paths.stat(&project.working_dir).id;
    Ok(client_identity.is_some()
        && world
            .platform
            .directory_identity(&project.working_dir)
            .await?
            == client_identity)
}

impl ServerState {
    pub(super) async fn observe(
        world: &World,
        project: &Project,
        options: Options,
    ) -> Result<Self> {
        let is_local = shares_directory(world, project).await?;
        let membership = world.membership.clone();
        let mut server = Self {
            options,
            membership: membership.clone(),
            is_local,
            local_node: String::new(),
            local_volumes: if world.is_scoped() {
                Vec::new()
            } else {
                world.host.list_known_volumes().await?
            },
            nodes: Vec::new(),
            cluster_volumes: Vec::new(),
            services: Vec::new(),
            platforms: BTreeMap::new(),
            tasks: Vec::new(),
        };
        if options.cluster
            && let LocalState::Active(local) = membership.state().await?
        {
            server.local_node = local.name;
            server.nodes = membership.nodes().await?;
            let deployed = Deployed::read(&*membership.services().await?, &project.name).await?;
            (server.services, server.tasks) = (deployed.services, deployed.tasks);
            server.cluster_volumes = membership.volume_copies().await?;
            server.cluster_volumes.sort_by_key(|copy| copy.state);
        }
        Ok(server)
    }

    /// A node's name, or the empty string for the daemon's own node.
    pub(super) fn node_key(&self, node: &str) -> String {
        if node == self.local_node { "" } else { node }.to_owned()
    }

    /// The inverse of [`Self::node_key`].
    pub(super) fn node_name<'a>(&'a self, key: &'a str) -> &'a str {
        if key.is_empty() {
            &self.local_node
        } else {
            key
        }
    }

    pub(super) async fn inspect(
        &self,
        node: &str,
        path: &Path,
        fingerprint: bool,
    ) -> Result<PathState> {
        if is_in_checkout(path) {
            return Ok(PathState::default());
        }
        let files = self.membership.project_files(node).await?;
        let location = if node.is_empty() { "the server" } else { node };
        files
            .inspect_path(path.to_owned(), fingerprint)
            .await
            .context(|| format!("look for {} on {location}", path.display()))
    }

    pub(super) fn volume_names(&self) -> BTreeSet<&str> {
        let local = self.local_volumes.iter().map(|volume| volume.name.as_str());
        local
            .chain(self.cluster_volumes.iter().map(|copy| copy.name.as_str()))
            .collect()
    }

    /// The node that holds a volume's data.
    pub(super) fn volume_node(&self, volume: &str) -> Option<String> {
        let copies = Vec::from_iter(
            self.cluster_volumes
                .iter()
                .filter(|copy| copy.name == volume),
        );
        if copies.is_empty() {
            // The node may not have reported it yet.
            return self
                .local_volumes
                .iter()
                .any(|local| local.name == volume)
                .then(String::new);
        }
        let is_usable = |copy: &&ClusterVolume| {
            copy.state != VolumeState::Obsolete
                && (!self.options.allow_empty || copy.node_status == "ready")
        };
        copies
            .into_iter()
            .find(is_usable)
            .map(|copy| self.node_key(&copy.node))
    }

    pub(super) fn deployed_mounts(&self) -> impl Iterator<Item = &Mount> {
        let tasks = self
            .services
            .iter()
            .flat_map(|service| service.spec.containers());
        tasks.flat_map(|task| &task.container.mounts)
    }

    /// The nodes on which tasks bind-mount `path` directly and writably, as tasks of releases before 0.3.0
    /// do.
    pub(super) fn binding_nodes(&self, path: &Path) -> BTreeSet<String> {
        let writes = |mount: &Mount| matches!(mount, Mount::Bind { source, read_only: false, .. } if source.starts_with(path));
        let tasks = self.tasks.iter().filter(|task| {
            task.desired == TaskState::Running
                && self
                    .services
                    .iter()
                    .any(|service| service.id == task.service)
                && task.spec.container.mounts.iter().any(writes)
        });
        let nodes = tasks.filter_map(|task| self.nodes.iter().find(|node| node.id == task.node));
        nodes.map(|node| self.node_key(&node.name)).collect()
    }
}
