//! Starts and stops the components of an active node: the cluster port, the agent and, on a manager, the
//! store and the API server.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::membership::{ClusterInit, DEFAULT_HEARTBEAT, ensure_node};
use orc_apiserver::node_rpc::{self, NodeClient};
use orc_apiserver::port::{self, AlpnHandler};
use orc_apiserver::server::kubelet::KubeletServer;
use orc_apiserver::{announce, join};
use orc_base::duty::{Duty, supervise};
use orc_base::task::Tasks;
use orc_base::{Context as _, Kind, Result};
use orc_controllers::network::NodeAddressing;
use orc_engine::Engine;
use orc_host::Containers as _;
use orc_host::container::ContainerFilter;
use orc_host::network::cluster::Ipv6Prefix;
use orc_kube::Objects;
use orc_kube::pki::identity::Role;
use orc_kube::pki::tls::{API_PROTOCOLS, ClientAuth};
use orc_kube::pki::trust::allow_all_peers;
use orc_kube::remote::RemoteObjects;
use orc_kubelet::Agent;
use orc_telemetry::logs::Archive;
use orc_volumes::Volumes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::adapters::{AgentPeers, NodeResolver, api_endpoints, failover_timeout};
use crate::addresses::is_local;
use crate::kubelet;
use crate::listeners::{self, Listeners};
use crate::manager::Manager;
use crate::manager_context::ManagerContext;
use crate::node_watch::NodeWatcher;
use crate::peer_images::LocalImages;
use crate::peers::Peers;
use crate::record::Identity;
use crate::task_logs::{self, LogCollector};
use crate::transition::Transition;
use crate::withdrawal::{Collector, Responder};
use crate::withdrawal_client::WithdrawalClient;
use crate::{autolock, cluster_port, leader, metrics, network_sync, overlays, renewal, vip};

/// The static pod directory, relative to the data root.
const MANIFESTS_DIR: &str = "pod-manifests";
/// The list of images that were fetched for the cluster, relative to the data root.
const FETCHED_IMAGES_FILE: &str = "cluster-images.json";
/// How long a restarted manager tries to become a voter before it checks its role.
const ROLE_CHECK_DELAY: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The running components of a node. Shut them down with [`RunningNode::stop`].
pub(crate) struct RunningNode {
    pub(crate) identity: Arc<Identity>,
    /// `None` on a worker.
    pub(crate) manager: Option<Manager>,
    pub(crate) node_client: NodeClient,
    /// The cluster's API.
    pub(crate) objects: Arc<dyn Objects>,
    /// On a manager: collects the log tails of tasks from all nodes.
    pub(crate) collector: Option<Arc<LogCollector>>,
    pub(crate) agent: Arc<Agent>,
    stop: watch::Sender<bool>,
    port_server: JoinHandle<()>,
    tasks: Tasks,
}

pub(crate) enum StartMode<'a> {
    /// Initialize a new cluster.
    Init(&'a ClusterInit),
    /// First start after a successful join request.
    Join,
    Restart,
}

impl RunningNode {
    /// Starts the components. They request state transitions through `transitions`.
    pub(crate) async fn start(
        directory: &Path,
        socket: &Path,
        engine: &Arc<Engine>,
        identity: Arc<Identity>,
        mode: StartMode<'_>,
        transitions: mpsc::Sender<Transition>,
        options: &crate::manager::ManagerOptions,
    ) -> Result<Self> {
        let record = identity.record();
        engine
            .reserve_cluster_ports(
                record.listen.port(),
                record.join_response.networks.data_port,
            )
            .await?;
        let listeners = Listeners::bind(record.listen, matches!(mode, StartMode::Restart)).await?;
        identity.set_local_address(listeners.local);
        if !record.owns_address && is_local(record.join_response.address.ip()) {
            // This only improves error messages, so a full disk must not keep the node from starting.
            let _ = identity.update(|record| record.owns_address = true);
        }
        engine
            .set_cluster_port(cluster_port::desired(&identity, None))
            .await;
        let networks = record.join_response.networks;
        if networks.encrypted {
            engine
                .block_pod_plaintext(networks.pod_cidr(), networks.ipv6.map(Ipv6Prefix))
                .await?;
        }
        let manager = match record.role() {
            Role::Manager => Some(Manager::open(directory, &identity, options).await?),
            Role::Worker => None,
        };
        if let (Some(manager), StartMode::Init(founding)) = (&manager, &mode) {
            manager.store.bootstrap().await?;
            manager.members.initialize(founding).await?;
        }
        let api = Arc::new(RemoteObjects::new(
            api_endpoints(&identity)?,
            identity.client_tls()?,
        ));
        api.set_idle_timeout(failover_timeout(DEFAULT_HEARTBEAT));
        let objects: Arc<dyn Objects> = match &manager {
            Some(manager) => manager.objects.clone(),
            None => api.clone(),
        };
        let resolver = Arc::new(NodeResolver(objects.clone(), identity.clone()));
        let node_client = NodeClient::new(record.cluster(), identity.client_tls()?, resolver);
        let mut settings = orc_kubelet::Settings {
            limits: options.limits,
            image_ledger: Some(directory.with_file_name(FETCHED_IMAGES_FILE)),
            ..orc_kubelet::Settings::default()
        };
        let tasks = Tasks::default();
        let firewall = cluster_port::run(engine.clone(), identity.clone(), manager.clone());
        tasks.spawn("cluster port", firewall);
        if let Some(manager) = &manager {
            let context = ManagerContext {
                manager: manager.clone(),
                identity: identity.clone(),
                node_client: node_client.clone(),
            };
            let is_restart = matches!(mode, StartMode::Restart);
            settings.held_volumes =
                spawn_fence(&tasks, &context, engine.clone(), is_restart).await?;
        }
        let addressing = NodeAddressing {
            node: record.node.clone(),
            pod_cidr: networks.pod_cidr(),
            data_port: networks.data_port,
            encrypted: networks.encrypted,
            ipv6: networks.ipv6.map(Ipv6Prefix),
            domain: settings.domain.clone(),
        };
        let heartbeat = watch::Sender::new(DEFAULT_HEARTBEAT);
        let kubelet_listener = kubelet::api::bind(record.listen.ip(), engine).await;
        let kubelet_address = kubelet_listener
            .as_ref()
            .and_then(|listener| listener.local_addr().ok());
        let services = Arc::new(kubelet::services::Services::new(engine, directory));
        let agent = Agent::new(orc_kubelet::AgentDeps {
            node: record.node.clone(),
            address: record.join_response.address.ip(),
            kubelet_port: kubelet_address.map_or(0, |address| address.port()),
            services: Some(services.clone()),
            objects: objects.clone(),
            host: engine.clone(),
            clock: identity.clock(),
            peers: Arc::new(AgentPeers {
                engine: engine.clone(),
                node_client: node_client.clone(),
                api: api.clone(),
                withdrawals: WithdrawalClient::new(identity.clone(), node_client.clone()),
            }),
            heartbeat: heartbeat.subscribe(),
            settings,
        });
        let keys = Keys::default();
        let mut handlers = match &manager {
            Some(manager) => manager.handlers(&identity, &node_client, keys.clone(), socket)?,
            None => Vec::new(),
        };
        let peers = Peers {
            local_node: record.node.clone(),
            objects: objects.clone(),
            node_client: node_client.clone(),
        };
        let applied = watch::Sender::new(0);
        let withdrawals = Responder {
            applied: applied.subscribe(),
            proxy: options.proxy_endpoints.clone(),
            collector: manager
                .is_some()
                .then(|| Collector::new(Arc::new(peers.clone()))),
        };
        let images = LocalImages {
            engine: engine.clone(),
            agent: agent.clone(),
            identity: identity.clone(),
            node_client: node_client.clone(),
            manager: manager.clone(),
        };
        let [rpc, kubelet_api] = node_handlers(
            &identity,
            manager.as_ref(),
            images,
            socket,
            &api,
            withdrawals,
        )?;
        handlers.push(rpc);
        if manager.is_none() {
            handlers.push(announcement_handler(&identity, &api)?);
        }
        let stop = watch::Sender::new(false);
        if let Some(manager) = manager
            .as_ref()
            .filter(|_| !record.listen.ip().is_unspecified())
        {
            let (members, node, port_server) = (
                manager.members.clone(),
                record.node.clone(),
                record.listen.port(),
            );
            let serving = listeners::serve_pods(
                members,
                node,
                port_server,
                handlers.clone(),
                stop.subscribe().into(),
            );
            tasks.spawn("API for pods", serving);
        }
        tasks.spawn("pod log files", services.logs.clone().run());
        let sockets = listeners
            .sockets
            .into_iter()
            .map(|socket| (socket, handlers.clone()));
        let sockets = sockets.chain(kubelet_listener.map(|socket| (socket, vec![kubelet_api])));
        let serving = try_join_all(
            sockets
                .map(|(socket, handlers)| port::serve(socket, handlers, stop.subscribe().into())),
        );
        let port_server = tokio::spawn(async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "serve the cluster port");
            }
        });
        let mut missed = None;
        if let Some(manager) = &manager {
            if !matches!(mode, StartMode::Init(_)) && !is_voter(manager, &identity) {
                missed = join_raft(&identity, &mode).await?;
            }
            let (store, transitions) = (manager.store.clone(), transitions.clone());
            tasks.spawn("store failure", async move {
                store.wait_for_failure().await;
                let _ = transitions.send(Transition::StoreFailed).await;
            });
            tasks.spawn("token keys", load_token_keys(manager.clone(), keys));
            tasks.spawn(
                "unlock key",
                autolock::sync_unlock_key(manager.clone(), identity.clone()),
            );
            tasks.spawn(
                "swarm events",
                crate::nodes::emit_events(manager.clone(), engine.clone()),
            );
            tasks.spawn("virtual IP", vip::hold_while_leader(manager.clone()));
            let context = ManagerContext {
                manager: manager.clone(),
                identity: identity.clone(),
                node_client: node_client.clone(),
            };
            tasks.spawn("leader", leader::run(context, engine.dirs().clone()));
        }
        if let (Some(manager), StartMode::Init(_)) = (&manager, &mode) {
            for (name, record) in manager.members.nodes().await? {
                ensure_node(&manager.objects, &manager.members, &name, &record).await?;
            }
        }
        let collector = manager.as_ref().map(|_| {
            let collector = LogCollector {
                archive: Arc::new(Archive::open(directory.join(task_logs::DIRECTORY))),
                peers,
                engine: engine.clone(),
                clock: identity.clock(),
            };
            tasks.spawn("task logs", collector.clone().run());
            Arc::new(collector)
        });
        let network_sync = network_sync::run(engine.clone(), objects.clone(), addressing, applied);
        tasks.spawn("pod network", network_sync);
        let only_node = manager.is_none().then(|| record.node.clone());
        tasks.spawn(
            "node conditions",
            crate::conditions::poll(objects.clone(), only_node),
        );
        tasks.spawn(
            "duty condition",
            crate::duty_condition::run(
                objects.clone(),
                record.node.clone(),
                identity.clock(),
                engine.dirs().data().to_owned(),
            ),
        );
        engine.set_overlay_lookup(overlays::lookup(&objects));
        let attached = overlays::advertise(engine.clone(), objects.clone(), record.node.clone());
        tasks.spawn("attached containers", attached);
        let (sender, manifests) = mpsc::channel(1);
        let files = crate::manifests::poll(
            directory.with_file_name(MANIFESTS_DIR),
            record.node.clone(),
            identity.clock(),
            sender,
        );
        tasks.spawn("static pod manifests", files);
        let spawned = agent.clone();
        tasks.spawn("agent", async move {
            if let Err(error) = spawned.run(manifests).await {
                tracing::error!(%error, "run the node agent");
            }
        });
        let watcher = NodeWatcher {
            engine: engine.clone(),
            identity: identity.clone(),
            objects: objects.clone(),
            api,
            store: manager.as_ref().map(|manager| manager.store.clone()),
            members: manager.as_ref().map(|manager| manager.members.clone()),
            member_cache: manager.as_ref().map(|manager| manager.member_cache.clone()),
            heartbeat,
        };
        tasks.spawn("node", async move {
            let transition = match missed {
                Some(transition) => transition,
                None => supervise("node-watch", || watcher.run()).await,
            };
            // The receiver is gone if the daemon is shutting down.
            let _ = transitions.send(transition).await;
        });
        Ok(Self {
            identity,
            manager,
            node_client,
            agent,
            objects,
            collector,
            stop,
            port_server,
            tasks,
        })
    }

    /// Stops the components. Pods keep running. A leader transfers leadership first.
    pub(crate) async fn stop(self) -> Result<()> {
        let handed_over = match &self.manager {
            Some(manager) => manager.store.stop().await,
            None => Ok(()),
        };
        drop(self.tasks);
        self.stop.send_replace(true);
        // The server exits within a few seconds, which frees the port.
        let _ = self.port_server.await;
        handed_over
    }
}

/// See [`Volumes::fence`].
async fn spawn_fence(
    tasks: &Tasks,
    context: &ManagerContext,
    host: Arc<Engine>,
    is_restart: bool,
) -> Result<watch::Receiver<Option<BTreeMap<String, String>>>> {
    let identity = context.identity.clone();
    // After `swarm recover`, the record still lists the lost managers.
    let is_alone = move || identity.managers().len() == 1;
    let containers = host.list_containers(&ContainerFilter::default()).await?;
    let mounts = containers
        .into_iter()
        .flat_map(|container| container.mounts);
    let running =
        (is_restart && is_alone()).then(|| mounts.filter_map(|mount| mount.name).collect());
    let volumes = Volumes::new(
        context.manager.objects.clone(),
        context.identity.clock(),
        context.daemon_connector(),
        context.identity.record().node,
    );
    let (sender, held) = watch::channel(running.is_none().then(BTreeMap::new));
    tasks.spawn("standby fence", async move {
        volumes.fence(&*host, &is_alone, running, &sender).await;
    });
    Ok(held)
}

/// The handler on which a worker receives its managers' new addresses.
fn announcement_handler(identity: &Arc<Identity>, api: &Arc<RemoteObjects>) -> Result<AlpnHandler> {
    let protocols = &[announce::PROTOCOL];
    let tls = identity.server_tls(allow_all_peers(), ClientAuth::Required, protocols)?;
    let (identity, api) = (identity.clone(), api.clone());
    let on_announcement = move |managers| {
        identity.set_managers(managers)?;
        api.set_members(api_endpoints(&identity)?);
        Ok(())
    };
    Ok(AlpnHandler {
        protocols,
        tls,
        handler: Arc::new(announce::Receiver(on_announcement)),
    })
}

/// The handlers for RPCs from other nodes, and for the kubelet API.
fn node_handlers(
    identity: &Identity,
    manager: Option<&Manager>,
    images: LocalImages,
    socket: &Path,
    api: &Arc<RemoteObjects>,
    withdrawals: Responder,
) -> Result<[AlpnHandler; 2]> {
    let LocalImages { engine, agent, .. } = &images;
    let (node, clock) = (identity.record().node, identity.clock());
    let usage = Arc::new(crate::usage::UsageSampler::new(engine.clone()));
    let sources = kubelet::api::Sources {
        node: node.clone(),
        engine: engine.clone(),
        agent: agent.clone(),
        usage: usage.clone(),
        clock: clock.clone(),
    };
    let endpoints = kubelet::api::endpoints(
        sources,
        metrics::exporter(manager.map(|manager| manager.store.clone())),
    );
    let protocols = &[node_rpc::PROTOCOL];
    let peer_check = manager.map_or_else(
        || identity.peer_check(),
        |manager| manager.member_cache.peer_check(),
    );
    let kubelet_api = AlpnHandler {
        protocols: API_PROTOCOLS,
        tls: identity.server_tls(peer_check.clone(), ClientAuth::Optional, API_PROTOCOLS)?,
        handler: Arc::new(KubeletServer::new(
            node,
            endpoints.clone(),
            api.clone(),
            clock,
        )),
    };
    let rpc = AlpnHandler {
        protocols,
        tls: identity.server_tls(peer_check, ClientAuth::Required, protocols)?,
        handler: Arc::new(node_rpc::NodeServer {
            streams: agent.clone(),
            images: Arc::new(images),
            kubelet: endpoints,
            usage,
            socket: socket.to_owned(),
            references: manager.map(Manager::reference_lookup),
            withdrawals: Arc::new(withdrawals),
        }),
    };
    Ok([rpc, kubelet_api])
}

/// Makes this manager a voter, or returns the change of its role that it missed while it was down.
async fn join_raft(identity: &Identity, mode: &StartMode<'_>) -> Result<Option<Transition>> {
    let client = identity.manager_client()?;
    let mut joining = Box::pin(join::join_raft(&client));
    let early = tokio::time::timeout(ROLE_CHECK_DELAY, &mut joining).await;
    let is_doubtful = match &early {
        Ok(result) => result
            .as_ref()
            .is_err_and(|error| error.kind() == Kind::Denied),
        Err(_) => true,
    };
    if is_doubtful
        && matches!(mode, StartMode::Restart)
        && let Ok(outcome) = renewal::renew(identity, &client).await
        && let Some(transition) = Transition::after_renewal(&outcome)
    {
        return Ok(Some(transition));
    }
    match early {
        Ok(result) => result,
        Err(_) => joining.await,
    }
    .map(|()| None)
    .context(|| "join the raft group")
}

/// Whether this manager is a raft voter under its current address.
fn is_voter(manager: &Manager, identity: &Identity) -> bool {
    let record = identity.record();
    let status = manager.store.status();
    let address = format!("{}@{}", record.node, record.join_response.address);
    status.members.iter().any(|member| {
        Some(member.peer.node) == record.join_response.member
            && member.role == orc_store::Role::Voter
            && member.peer.address == address
    })
}

/// Retries until the store has a leader and returns the service account token keys.
async fn load_token_keys(manager: Manager, keys: Keys) {
    let found = Duty::new("token-keys", RETRY_DELAY)
        .retry(|| manager.members.token_keys())
        .await;
    keys.init_from(&found);
}
