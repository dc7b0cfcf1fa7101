//! A node of a cluster at work: its port, its agent and, on a manager, the store and the API.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::membership::{Founding, HEARTBEAT, ensure_node};
use orc_apiserver::node_rpc::{self, NodeClient};
use orc_apiserver::port::{self, AlpnHandler};
use orc_apiserver::{announce, join};
use orc_base::task::Tasks;
use orc_base::{Context as _, Result};
use orc_cluster::agent::{self, Agent};
use orc_cluster::network::NodeAddressing;
use orc_engine::Engine;
use orc_host::cluster::Ipv6Prefix;
use orc_kube::Objects;
use orc_kube::pki::identity::Role;
use orc_kube::pki::tls::ClientCertificates;
use orc_kube::pki::trust::open_gate;
use orc_kube::remote::RemoteObjects;
use orc_telemetry::logs::Archive;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::addresses::is_local;
use crate::follow::{Follower, Turn};
use crate::listeners::{self, Listeners};
use crate::manager::Manager;
use crate::node::{Nodes, Others, OwnImages, members, silence};
use crate::outreach::Outreach;
use crate::peers::Peers;
use crate::record::Identity;
use crate::task_logs::{self, Collector};
use crate::{autolock, duty, metrics, overlays, vip, wiring};

/// The directory of static pods, in the data root.
const MANIFESTS: &str = "pod-manifests";
/// The list of the images that the cluster brought, in the data root.
const IMAGE_LEDGER: &str = "cluster-images.json";
/// A pause after a failure.
const AGAIN: Duration = Duration::from_millis(200);

/// A node at work. Ends by [`Running::stop`].
pub(crate) struct Running {
    /// Who it is.
    pub(crate) identity: Arc<Identity>,
    /// A manager's part.
    pub(crate) manager: Option<Manager>,
    /// The way to other nodes.
    pub(crate) calls: NodeClient,
    /// The cluster's API.
    pub(crate) objects: Arc<dyn Objects>,
    /// On a manager: the other nodes, and the last log lines of their tasks.
    pub(crate) collector: Option<Arc<Collector>>,
    pub(crate) agent: Arc<Agent>,
    stop: watch::Sender<bool>,
    port: JoinHandle<()>,
    tasks: Tasks,
}

/// How a node begins.
pub(crate) enum Beginning<'a> {
    /// With a cluster of its own.
    Founding(&'a Founding),
    /// In a cluster that has let it in.
    Joining,
    /// Again.
    Again,
}

impl Running {
    /// Begins to work. Turns that the node has to take are told by `turns`.
    pub(crate) async fn start(
        directory: &Path,
        socket: &Path,
        engine: &Arc<Engine>,
        identity: Arc<Identity>,
        beginning: Beginning<'_>,
        turns: mpsc::Sender<Turn>,
        options: &crate::manager::ManagerOptions,
    ) -> Result<Self> {
        let record = identity.record();
        engine
            .reserve_cluster_ports(record.listen.port(), record.welcome.networks.data_port)
            .await?;
        let listeners =
            Listeners::bind(record.listen, matches!(beginning, Beginning::Again)).await?;
        identity.set_local(listeners.local);
        if !record.owns_address && is_local(record.welcome.address.ip()) {
            // It only improves a diagnosis, so a full disk must not keep the node from starting.
            let _ = identity.update(|record| record.owns_address = true);
        }
        let exposed = !record.listen.ip().is_loopback();
        engine
            .set_cluster_port(exposed.then_some(record.listen.port()))
            .await;
        let networks = record.welcome.networks;
        if networks.encrypted {
            engine
                .guard_pod_range(networks.all_pods(), networks.ipv6.map(Ipv6Prefix))
                .await?;
        }
        let manager = match record.role() {
            Role::Manager => Some(Manager::open(directory, &identity, options).await?),
            Role::Worker => None,
        };
        if let (Some(manager), Beginning::Founding(founding)) = (&manager, &beginning) {
            manager.store.found().await?;
            manager.members.found(founding).await?;
        }
        let api = Arc::new(RemoteObjects::new(members(&identity)?, identity.client()?));
        api.set_silence(silence(HEARTBEAT));
        let objects: Arc<dyn Objects> = match &manager {
            Some(manager) => manager.objects.clone(),
            None => api.clone(),
        };
        let find = Arc::new(Nodes(objects.clone(), identity.clone()));
        let calls = NodeClient::new(record.cluster(), identity.client()?, find);
        let settings = agent::Settings {
            limits: options.limits,
            image_ledger: Some(directory.with_file_name(IMAGE_LEDGER)),
            ..agent::Settings::default()
        };
        let place = NodeAddressing {
            node: record.node.clone(),
            pods: networks.all_pods(),
            data_port: networks.data_port,
            encrypted: networks.encrypted,
            ipv6: networks.ipv6.map(Ipv6Prefix),
            domain: settings.domain.clone(),
        };
        let heartbeat = watch::Sender::new(HEARTBEAT);
        let agent = Agent::new(agent::Parts {
            node: record.node.clone(),
            address: record.welcome.address.ip(),
            port: record.welcome.address.port(),
            objects: objects.clone(),
            host: engine.clone(),
            clock: identity.clock(),
            peers: Arc::new(Others {
                calls: calls.clone(),
                api: api.clone(),
            }),
            heartbeat: heartbeat.subscribe(),
            settings,
        });
        let keys = Keys::default();
        let mut doors = match &manager {
            Some(manager) => manager.doors(&identity, &calls, keys.clone(), socket)?,
            None => Vec::new(),
        };
        doors.push(own_door(
            &identity,
            manager.as_ref(),
            agent.clone(),
            engine,
            socket,
        )?);
        if manager.is_none() {
            doors.push(announcements(&identity, &api)?);
        }
        let stop = watch::Sender::new(false);
        let tasks = Tasks::default();
        if let Some(manager) = manager
            .as_ref()
            .filter(|_| !record.listen.ip().is_unspecified())
        {
            let (members, node, port) = (
                manager.members.clone(),
                record.node.clone(),
                record.listen.port(),
            );
            let serving =
                listeners::serve_pods(members, node, port, doors.clone(), stop.subscribe().into());
            tasks.spawn("API for pods", serving);
        }
        let sockets = listeners.sockets.into_iter();
        let serving = try_join_all(
            sockets.map(|socket| port::serve(socket, doors.clone(), stop.subscribe().into())),
        );
        let port = tokio::spawn(async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "serve the cluster port");
            }
        });
        if let Some(manager) = &manager {
            if !matches!(beginning, Beginning::Founding(_)) && !has_seat(manager, &identity) {
                join::take_seat(&identity.door()?)
                    .await
                    .context(|| "join the raft group")?;
            }
            let (store, turns) = (manager.store.clone(), turns.clone());
            tasks.spawn("store failure", async move {
                store.failed().await;
                let _ = turns.send(Turn::StoreFailed).await;
            });
            tasks.spawn("token keys", learn_keys(manager.clone(), keys));
            tasks.spawn(
                "unlock key",
                autolock::follow(manager.clone(), identity.clone()),
            );
            tasks.spawn("virtual IP", vip::follow_leader(manager.clone()));
            let outreach = Outreach {
                manager: manager.clone(),
                identity: identity.clone(),
                calls: calls.clone(),
            };
            tasks.spawn("leader", duty::lead(outreach, engine.dirs().clone()));
        }
        if let (Some(manager), Beginning::Founding(_)) = (&manager, &beginning) {
            for (name, record) in manager.members.nodes().await? {
                ensure_node(&*objects, &manager.members, &name, &record).await?;
            }
        }
        let collector = manager.as_ref().map(|_| {
            let collector = Collector {
                archive: Arc::new(Archive::open(directory.join(task_logs::DIRECTORY))),
                peers: Peers {
                    own: record.node.clone(),
                    objects: objects.clone(),
                    calls: calls.clone(),
                },
                engine: engine.clone(),
                clock: identity.clock(),
            };
            tasks.spawn("task logs", collector.clone().run());
            Arc::new(collector)
        });
        let wires = wiring::wire(engine.clone(), objects.clone(), place);
        tasks.spawn("pod network", wires);
        let only = manager.is_none().then(|| record.node.clone());
        tasks.spawn(
            "node conditions",
            crate::conditions::follow(objects.clone(), only),
        );
        engine.set_overlay_lookup(overlays::lookup(&objects));
        let attached = overlays::advertise(engine.clone(), objects.clone(), record.node.clone());
        tasks.spawn("attached containers", attached);
        let (sender, manifests) = mpsc::channel(1);
        let files = crate::manifests::follow(
            directory.with_file_name(MANIFESTS),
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
        let follower = Follower {
            engine: engine.clone(),
            identity: identity.clone(),
            objects: objects.clone(),
            api,
            store: manager.as_ref().map(|manager| manager.store.clone()),
            members: manager.as_ref().map(|manager| manager.members.clone()),
            heartbeat,
        };
        tasks.spawn("node", async move {
            let turn = follower.follow().await;
            // Whoever would take it is gone when the daemon ends.
            let _ = turns.send(turn).await;
        });
        Ok(Self {
            identity,
            manager,
            calls,
            agent,
            objects,
            collector,
            stop,
            port,
            tasks,
        })
    }

    /// Ends the work; pods go on. A leader hands over first.
    pub(crate) async fn stop(self) -> Result<()> {
        let handed_over = match &self.manager {
            Some(manager) => manager.store.stop().await,
            None => Ok(()),
        };
        drop(self.tasks);
        self.stop.send_replace(true);
        // It ends by itself within some seconds, and is free then.
        let _ = self.port.await;
        handed_over
    }
}

/// Where a worker hears that its managers have moved.
fn announcements(identity: &Arc<Identity>, api: &Arc<RemoteObjects>) -> Result<AlpnHandler> {
    let protocols = &[announce::PROTOCOL];
    let tls = identity.server(open_gate(), ClientCertificates::Required, protocols)?;
    let (identity, api) = (identity.clone(), api.clone());
    let learn = move |managers| {
        identity.set_managers(managers)?;
        api.set_members(members(&identity)?);
        Ok(())
    };
    Ok(AlpnHandler {
        protocols,
        tls,
        answer: Arc::new(announce::Receiver(learn)),
    })
}

/// What other nodes may ask of this one.
fn own_door(
    identity: &Identity,
    manager: Option<&Manager>,
    agent: Arc<Agent>,
    engine: &Arc<Engine>,
    socket: &Path,
) -> Result<AlpnHandler> {
    let protocols = &[node_rpc::PROTOCOL];
    let gate = manager.map_or_else(|| identity.gate(), |manager| manager.known.gate());
    Ok(AlpnHandler {
        protocols,
        tls: identity.server(gate, ClientCertificates::Required, protocols)?,
        answer: Arc::new(node_rpc::Serve {
            streams: agent,
            images: Arc::new(OwnImages(engine.clone())),
            figures: metrics::of(manager.map(|manager| manager.store.clone())),
            usage: Arc::new(crate::usage::Meter::new(engine.clone())),
            socket: socket.to_owned(),
            references: manager.map(Manager::reference_lookup),
        }),
    })
}

/// Whether the store knows this manager as one that decides, where it is now.
fn has_seat(manager: &Manager, identity: &Identity) -> bool {
    let record = identity.record();
    let status = manager.store.status();
    let address = format!("{}@{}", record.node, record.welcome.address);
    status.members.iter().any(|member| {
        Some(member.peer.node) == record.welcome.member
            && member.role == orc_store::Role::Voter
            && member.peer.address == address
    })
}

/// They are in the store, which answers once there is a leader.
async fn learn_keys(manager: Manager, keys: Keys) {
    loop {
        match manager.members.token_keys().await {
            Ok(found) => return keys.learn(&found),
            Err(error) => tracing::debug!(%error, "load token keys"),
        }
        tokio::time::sleep(AGAIN).await;
    }
}
