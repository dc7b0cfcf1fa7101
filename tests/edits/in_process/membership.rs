//! A cluster of three nodes: the real API, controllers and agents, behind a small [`Membership`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use orc_apiserver::server::service::Service;
use orc_apiserver::{LocalObjects, Settings, bootstrap};
use orc_base::{Clock, Error, Result};
use orc_controllers::driver::Driver;
use orc_host::container::{ContainerFilter, ContainerSpec};
use orc_host::fake::cluster::FakeCluster;
use orc_host::network::NetworkSpec;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::volumes::ClusterVolumes;
use orc_host::swarm::{
    self, InitSpec, JoinSpec, LocalNode, LocalState, Membership, Node, NodeSpec, NodeState, Rotate,
    Services, Task,
};
use orc_host::volume::project_files::ProjectFiles;
use orc_host::volume::snapshot::NodeDaemon;
use orc_host::{Containers as _, Host, Networks as _};
use orc_kube::kinds::NODE;
use orc_kube::{ListOptions, Object, Objects as _, Scope, WriteOptions, node_keys};
use orc_kubelet::{Agent, AgentDeps, Peers};
use orc_store::MemoryStore;
use orc_swarm::id::from_uid;
use orc_swarm_api::Swarm;
use orc_volumes::Volumes;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::disk::{Disk, partly};

const MANAGER: &str = "n1";
const HEARTBEAT: Duration = Duration::from_secs(2);

pub(crate) struct Cluster {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) objects: Arc<LocalObjects>,
    pub(crate) swarm: Arc<Swarm>,
    /// By the name of the node.
    pub(crate) disks: BTreeMap<String, Arc<Disk>>,
    pub(crate) api: OnceLock<Arc<Service>>,
    pub(crate) streams: Arc<Agent>,
    volumes: Arc<Volumes>,
    heartbeat: watch::Sender<Duration>,
    agents: Mutex<BTreeMap<String, JoinHandle<Result<()>>>>,
}

struct NoPeers;

partly! { Peers for NoPeers, unused { image(&str, &str) -> Stream<Bytes>; } }

fn address(node: &str) -> SocketAddr {
    ([192, 0, 2, node.as_bytes()[1] - b'0'], 2377).into()
}

fn agent(
    node: &str,
    disk: &Arc<Disk>,
    objects: &Arc<LocalObjects>,
    clock: &Arc<dyn Clock>,
    heartbeat: &watch::Sender<Duration>,
) -> Arc<Agent> {
    Agent::new(AgentDeps {
        node: node.into(),
        address: address(node).ip(),
        kubelet_port: 10250,
        services: None,
        objects: objects.clone(),
        host: disk.daemon(),
        clock: clock.clone(),
        peers: Arc::new(NoPeers),
        heartbeat: heartbeat.subscribe(),
        // A fake engine has no events for its volumes.
        settings: orc_kubelet::Settings {
            status_interval: Duration::from_millis(900),
            ..Default::default()
        },
    })
}

impl Cluster {
    pub(crate) async fn start(root: &std::path::Path, clock: Arc<dyn Clock>) -> Result<Arc<Self>> {
        let objects = Arc::new(LocalObjects::new(
            Arc::new(MemoryStore::default()),
            clock.clone(),
            Settings::default(),
        ));
        bootstrap::ensure_defaults(&*objects, &Settings::default(), 2377).await?;
        let mut disks = BTreeMap::<String, Arc<Disk>>::new();
        for name in [MANAGER, "n2", "n3"] {
            let disk = Disk::new(root.join(name), name == MANAGER, clock.clone());
            disk.host
                .create_network(&NetworkSpec {
                    name: "orc-pods".into(),
                    ..NetworkSpec::default()
                })
                .await?;
            if let Some(manager) = disks.get(MANAGER) {
                disk.host.copy_images(&manager.host);
            }
            let mut node = Object::new("v1", NODE.kind, "", name);
            if name == MANAGER {
                node.set(&["metadata", "labels"], json!({ node_keys::MANAGER: "" }));
            }
            objects
                .create(&Scope::all(&NODE), node, &WriteOptions::by("test"))
                .await?;
            disks.insert(name.to_owned(), disk);
        }
        let (heartbeat, reachable) = (watch::Sender::new(HEARTBEAT), disks.clone());
        let streams = agent(MANAGER, &disks[MANAGER], &objects, &clock, &heartbeat);
        let connect = Arc::new(move |node: &str| reachable[node].daemon() as _);
        tokio::spawn(
            Driver::start(objects.clone(), clock.clone(), Default::default())
                .await?
                .run(),
        );
        let cluster = Arc::new(Self {
            swarm: Arc::new(Swarm::new(objects.clone(), streams.clone(), clock.clone())),
            volumes: Arc::new(Volumes::new(
                objects.clone(),
                clock.clone(),
                connect,
                MANAGER.into(),
            )),
            clock,
            objects,
            disks,
            api: OnceLock::new(),
            streams,
            heartbeat,
            agents: Mutex::default(),
        });
        cluster
            .disks
            .keys()
            .for_each(|node| cluster.start_agent(node));
        cluster.settle().await;
        Ok(cluster)
    }

    fn start_agent(&self, node: &str) {
        let agent = agent(
            node,
            &self.disks[node],
            &self.objects,
            &self.clock,
            &self.heartbeat,
        );
        let task = tokio::spawn(async move { agent.run(tokio::sync::mpsc::channel(1).1).await });
        self.agents.lock().insert(node.to_owned(), task);
    }

    pub(crate) async fn settle(&self) {
        sleep(Duration::from_secs(1)).await;
    }

    /// Kills the worker with the most containers, and starts it again once its tasks could have moved.
    pub(crate) async fn lose_worker(&self) -> Result<()> {
        let mut workers = Vec::new();
        for (node, disk) in self.disks.iter().filter(|(node, _)| *node != MANAGER) {
            workers.push((
                node,
                disk.host
                    .list_containers(&ContainerFilter::default())
                    .await?,
            ));
        }
        let (node, _) = workers
            .into_iter()
            .max_by_key(|(_, found)| found.len())
            .expect("a worker");
        self.agents.lock()[node].abort();
        // Its workers end a little later, and must not report the exits.
        self.settle().await;
        self.disks[node].host.reboot();
        sleep(Duration::from_secs(20)).await;
        let mut nodes = self.nodes().await?.into_iter();
        assert!(
            nodes.any(|one| one.name == *node && one.state == NodeState::Down),
            "{node} is not down"
        );
        self.start_agent(node);
        sleep(Duration::from_secs(10)).await;
        Ok(())
    }

    pub(crate) async fn container_of(&self, task: &Task) -> Option<(Arc<Disk>, ContainerSpec)> {
        let disk = self
            .disks
            .iter()
            .find(|(name, _)| task.node == from_uid(name))?
            .1;
        let container = disk.host.inspect_container(&task.container).await.ok()?;
        Some((disk.clone(), container.spec))
    }

    fn disk(&self, node: &str) -> Result<&Arc<Disk>> {
        let found = self.disks.get(if node.is_empty() { MANAGER } else { node });
        found.ok_or_else(|| Error::not_found(format!("node {node} not found")))
    }
}

partly! { Membership for Cluster, unused {
        init(&InitSpec) -> String;
        join(&JoinSpec) -> ();
        leave(bool) -> ();
        rotate(Rotate) -> ();
        set_heartbeat(Duration) -> ();
        update_node(&str, &NodeSpec) -> ();
        remove_node(&str, bool) -> ();
        kubeconfig() -> String;
    }

    async fn state(&self) -> Result<LocalState> {
        Ok(LocalState::Active(LocalNode {
            id: from_uid(MANAGER),
            name: MANAGER.into(),
            cluster: from_uid("cluster"),
            address: Some(address(MANAGER)),
            is_manager: true,
            managers: vec![(from_uid(MANAGER), address(MANAGER))],
            nodes: self.disks.len(),
            ..LocalNode::default()
        }))
    }



    async fn cluster(&self) -> Result<swarm::Cluster> {
        let settings = FakeCluster::new(self.clock.clone());
        settings.init(&InitSpec::default()).await?;
        Ok(swarm::Cluster { id: from_uid("cluster"), ..settings.cluster().await? })
    }

    // Every node has the only image.
    async fn sync_images(&self, _: Option<&str>) -> Result<()> {
        Ok(())
    }

    async fn adopt_image(&self, _: &str) -> Result<()> {
        Ok(())
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let all = self.objects.list(&Scope::all(&NODE), &ListOptions::default()).await?.items;
        let nodes = all.iter().map(|node| {
            let mut conditions = node.list(&["status", "conditions"]).iter();
            let is_ready = conditions.any(|one| one["type"] == "Ready" && one["status"] == "True");
            Node {
                id: from_uid(node.name()),
                name: node.name().into(),
                spec: NodeSpec { is_manager: node.name() == MANAGER, ..NodeSpec::default() },
                state: if is_ready { NodeState::Ready } else { NodeState::Down },
                architecture: node.text(&["status", "nodeInfo", "architecture"]).into(),
                engine_version: env!("CARGO_PKG_VERSION").into(),
                version: 1,
                created: Default::default(),
                message: String::new(),
                address: Some(address(node.name()).ip()),
                manager: None,
                nano_cpus: 0,
                memory_bytes: 0,
            }
        });
        Ok(nodes.collect())
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        Ok(self.swarm.clone())
    }

    async fn volumes(&self) -> Result<Arc<dyn ClusterVolumes>> {
        Ok(self.volumes.clone())
    }

    async fn project_files(&self, node: &str) -> Result<Arc<dyn ProjectFiles>> {
        Ok(self.disk(node)?.clone())
    }

    async fn node_daemon(&self, node: &str) -> Result<Arc<dyn NodeDaemon>> {
        Ok(self.disk(node)?.daemon())
    }

    async fn host_running(&self, container: &str) -> Result<Option<Arc<dyn Host>>> {
        let node = orc_swarm_api::node_of(&self.objects.pods_by_container(container).await?, container)?;
        Ok(node.filter(|node| node != MANAGER).map(|node| self.disks[&node].daemon() as _))
    }
}
