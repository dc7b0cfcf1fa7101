//! The components that only managers run: the raft store, the API server on top of it, and the join server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_apiserver::aggregation::Aggregator;
use orc_apiserver::auth::authenticator::Authenticator;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::join::{self, JoinServer};
use orc_apiserver::membership::{Membership, MembershipCache, Networks};
use orc_apiserver::node_rpc::{NodeClient, ReferenceLookup};
use orc_apiserver::port::AlpnHandler;
use orc_apiserver::raft_transport::{self, MemberAddress, RaftClient};
use orc_apiserver::server::service::Service;
use orc_apiserver::server::state::ServerDeps;
use orc_apiserver::server::{audit, listen};
use orc_apiserver::{LocalObjects, Settings};
use orc_base::{Clock, Context, Error, Kind, Result};
use orc_kube::adapter::Adapter;
use orc_kube::pki::tls::ClientAuth::{Optional, Required};
use orc_kube::pki::trust::allow_all_peers;
use orc_mesos::marathon::Marathon;
use orc_mesos::scheduler::Mesos;
use orc_store::{ClusterId, KeySource, Options, RaftStore, Store, Timing};
use rustix::fs::FallocateFlags;

use crate::metrics;
use crate::prefetches::Prefetches;
use crate::record::Identity;
use crate::session::JobSlot;
use crate::withdrawal::ProxyEndpoints;

/// The limit on concurrent API watches. Each node holds about ten.
const MAX_WATCHES: usize = 60_000;
/// The free space that the store needs to open.
const MIN_FREE_MIB: u64 = 8;

/// The daemon's settings for the manager role.
#[derive(Debug, Clone, Default)]
pub struct ManagerOptions {
    /// Raft timing.
    pub timing: Timing,
    /// Kubernetes API server configuration.
    pub api: Arc<orc_apiserver::config::Config>,
    /// Limits of the node agent. They also apply on a worker.
    pub limits: orc_kubelet::NodeLimits,
    /// The proxy's HTTP and HTTPS ports. The leader assumes that all nodes use the same ones.
    pub proxy_ports: [u16; 2],
    /// Also applies on a worker.
    pub proxy_endpoints: ProxyEndpoints,
    pub jobs: JobSlot,
    /// Whether to serve Marathon's API.
    pub marathon: bool,
    /// Enables Mesos' scheduler API.
    pub mesos: Option<orc_mesos::scheduler::Settings>,
}

/// Handles to a manager's store and API objects.
#[derive(Clone)]
pub(crate) struct Manager {
    pub(crate) store: RaftStore,
    /// The membership records in the store.
    pub(crate) members: Membership,
    /// An in-memory cache of `members`.
    pub(crate) member_cache: Arc<MembershipCache>,
    pub(crate) objects: Arc<LocalObjects>,
    pub(crate) proxy_ports: [u16; 2],
    jobs: JobSlot,
    pub(crate) prefetches: Prefetches,
    pub(crate) adapters: Arc<[Arc<dyn Adapter>]>,
}

impl Manager {
    /// Opens the store below `directory`.
    pub(crate) async fn open(
        directory: &Path,
        identity: &Identity,
        manager_options: &ManagerOptions,
    ) -> Result<Self> {
        crate::allocator::use_mimalloc();
        let record = identity.record();
        let raft_id = record.raft_id()?;
        let directory = store_directory(directory);
        // An existing store's ID takes precedence, because recovery gives the store a new one.
        let store = match ClusterId::from_directory(&directory)? {
            Some((store, _)) => store,
            None => record.join_response.store.parse()?,
        };
        let mut options = Options::new(raft_id, store, directory);
        options.timing = manager_options.timing;
        if let Some(key) = &record.store_key {
            options.key = KeySource::Memory(key.clone());
        }
        options.address = raft_address(&record.node, record.join_response.address);
        let link = RaftClient::new(raft_id, record.cluster(), identity.client_tls()?)
            .with_hints(identity.manager_hints.clone());
        let store = RaftStore::open(options, Arc::new(link))
            .await
            .context(|| "open the cluster store")?;
        let shared: Arc<dyn Store> = Arc::new(store.clone());
        let clock = identity.clock();
        Ok(Self {
            adapters: adapters(manager_options, &store, &clock).into(),
            members: Membership::new(shared.clone(), clock.clone()),
            member_cache: Arc::new(MembershipCache::start(shared.clone())),
            objects: Arc::new(LocalObjects::new(
                shared,
                clock,
                Settings {
                    config: manager_options.api.clone(),
                    ..api_settings(&record.join_response.networks)
                },
            )),
            store,
            proxy_ports: manager_options.proxy_ports,
            jobs: manager_options.jobs.clone(),
            prefetches: Prefetches::default(),
        })
    }

    /// Answers a worker's query for its images and volumes that are in use.
    pub(crate) fn reference_lookup(&self) -> ReferenceLookup {
        let objects = self.objects.clone();
        Box::new(move |node| {
            let objects = objects.clone();
            Box::pin(async move {
                let references = orc_volumes::in_use::read(&*objects, &node).await?;
                Ok(serde_json::to_vec(&references)?)
            })
        })
    }

    pub(crate) fn aggregator(&self, identity: &Identity) -> Result<Aggregator> {
        Ok(Aggregator::new(
            self.objects.clone(),
            Some(identity.client_tls()?.client_auth_cert_resolver),
        ))
    }

    /// The protocol handlers for the cluster port, with the API first. `keys` verifies service account
    /// tokens.
    pub(crate) fn handlers(
        &self,
        identity: &Identity,
        node_client: &NodeClient,
        keys: Keys,
        socket: &Path,
    ) -> Result<Vec<AlpnHandler>> {
        let clock = identity.clock();
        let (objects, store) = (self.objects.clone(), self.store.clone());
        let metrics_client = node_client.clone();
        let service = Service::new(ServerDeps {
            objects: objects.clone(),
            authenticator: Authenticator::new(
                objects,
                keys,
                self.member_cache.peer_check(),
                clock.clone(),
            ),
            node_streams: Arc::new(node_client.clone()),
            usage: Arc::new(node_client.clone()),
            aggregator: self.aggregator(identity)?,
            clock,
            audit: audit::to_log(),
            ready: Box::new(move || match store.status().leader {
                Some(_) => Ok(()),
                None => Err(Error::unavailable("the cluster has no leader")),
            }),
            metrics: metrics::exporter(Some(self.store.clone())),
            kubelets: Box::new(move |node, path| {
                let (node_client, node) = (metrics_client.clone(), node.to_owned());
                Box::pin(async move { node_client.kubelet(&node, path).await })
            }),
            max_watches: MAX_WATCHES,
        });
        service.serve_sessions(crate::session::handler(
            socket,
            self.jobs.clone(),
            self.objects.clone(),
            identity.clock(),
        ));
        service.serve_adapters(self.adapters.to_vec());
        let join_server = JoinServer {
            members: self.members.clone(),
            store: self.store.clone(),
            objects: self.objects.clone(),
            node: identity.record().node,
            hints: identity.manager_hints.clone(),
        };
        let new_handler = |protocols, gate, clients, handler| {
            let tls = identity.server_tls(gate, clients, protocols)?;
            Ok::<_, Error>(AlpnHandler {
                protocols,
                tls,
                handler,
            })
        };
        let api = Arc::new(listen::Api(service));
        let raft = Arc::new(raft_transport::RaftServer(Arc::new(self.store.clone())));
        Ok(vec![
            new_handler(
                orc_kube::pki::tls::API_PROTOCOLS,
                self.member_cache.peer_check(),
                Optional,
                api,
            )?,
            new_handler(
                &[raft_transport::PROTOCOL],
                self.member_cache.raft_peer_check(),
                Required,
                raft,
            )?,
            new_handler(
                &[join::PROTOCOL],
                allow_all_peers(),
                Optional,
                Arc::new(join_server),
            )?,
        ])
    }
}

fn adapters(
    options: &ManagerOptions,
    store: &RaftStore,
    clock: &Arc<dyn Clock>,
) -> Vec<Arc<dyn Adapter>> {
    let mut adapters: Vec<Arc<dyn Adapter>> = Vec::new();
    if options.marathon {
        adapters.push(Arc::new(Marathon::new(clock.clone())));
    }
    if let Some(settings) = options.mesos.clone() {
        let store = store.clone();
        let other_leader = move || {
            let status = store.status();
            let leader = status.leader.filter(|leader| *leader != status.node)?;
            let member = status
                .members
                .iter()
                .find(|member| member.peer.node == leader)?;
            Some(member.peer.address.parse::<MemberAddress>().ok()?.socket)
        };
        adapters.push(Arc::new(Mesos::new(settings, clock.clone(), other_leader)));
    }
    adapters
}

/// Fails while the disk is so full that the store would stop again as soon as it was opened.
pub(crate) fn check_space(directory: &Path) -> Result<()> {
    // statvfs(2) accounts for neither quotas nor the reserved blocks that root may use.
    let probe = directory.join("space-probe");
    let allocated = std::fs::File::create(&probe).and_then(|file| {
        std::fs::remove_file(&probe)?;
        Ok(rustix::fs::fallocate(
            file,
            FallocateFlags::empty(),
            0,
            MIN_FREE_MIB << 20,
        )?)
    });
    match allocated.map_err(Error::from) {
        Err(error) if error.kind() == Kind::Exhausted => Err(Error::exhausted(format!(
            "no space left on the filesystem of {}; the manager resumes when {MIN_FREE_MIB} MiB are free",
            directory.display()
        ))),
        _ => Ok(()),
    }
}

/// A manager's address in the format of the raft membership.
pub(crate) fn raft_address(node: &str, address: SocketAddr) -> String {
    let node = node.to_owned();
    MemberAddress {
        node,
        socket: address,
    }
    .to_string()
}

pub(crate) fn store_directory(directory: &Path) -> PathBuf {
    directory.join("store")
}

/// The API server settings that follow from the cluster's networks.
pub(crate) fn api_settings(networks: &Networks) -> Settings {
    let defaults = Settings::default();
    let [control, data, clients, kubelet] = defaults.reserved_ports;
    Settings {
        service_network: networks.service_cidr(),
        ipv6_prefix: networks.ipv6,
        validate_routes: orc_ingress_controller::review,
        reserved_ports: [
            control,
            networks.data_port.unwrap_or(data),
            clients,
            kubelet,
        ],
        ..defaults
    }
}
