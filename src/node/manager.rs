//! What only managers have: the store, the API over it, and the door by which machines come and go.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_apiserver::aggregation::Aggregator;
use orc_apiserver::auth::authenticator::Authenticator;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::join::{self, JoinServer};
use orc_apiserver::membership::{Known, Members, Networks};
use orc_apiserver::node_rpc::{NodeClient, ReferenceLookup};
use orc_apiserver::port::AlpnHandler;
use orc_apiserver::raft_transport::{self, Link, MemberAddress};
use orc_apiserver::server::service::Service;
use orc_apiserver::server::state::Parts;
use orc_apiserver::server::{audit, listen};
use orc_apiserver::{LocalObjects, Settings};
use orc_base::{Context, Error, Kind, Result};
use orc_docker::Client;
use orc_host::telemetry::Telemetry as _;
use orc_kube::pki::tls::ClientCertificates::{Accepted, Required};
use orc_kube::pki::trust::open_gate;
use orc_store::{ClusterId, KeySource, Options, RaftStore, Store, Timing};
use rustix::fs::FallocateFlags;

use crate::metrics;
use crate::node::OtherDaemon;
use crate::record::Identity;

/// Watches of the API at once, at most. Each node has about ten.
const MAX_WATCHES: usize = 60_000;
/// The free space that the store needs to open.
const MIN_FREE_MIB: u64 = 8;

/// What the daemon's configuration says about being a manager.
#[derive(Debug, Clone, Default)]
pub struct ManagerOptions {
    /// Of raft.
    pub timing: Timing,
    /// Of the Kubernetes API.
    pub api: Arc<orc_apiserver::config::Config>,
    /// Of the node agent, also on a worker.
    pub limits: orc_cluster::agent::NodeLimits,
    /// The ports of the proxy for HTTP and HTTPS. A leader assumes that all nodes use its own.
    pub proxy_ports: [u16; 2],
}

/// A manager's part.
#[derive(Clone)]
pub(crate) struct Manager {
    /// What the cluster remembers.
    pub(crate) store: RaftStore,
    /// Who belongs to it.
    pub(crate) members: Members,
    /// The same, from memory.
    pub(crate) known: Arc<Known>,
    /// Its objects.
    pub(crate) objects: Arc<LocalObjects>,
    pub(crate) proxy_ports: [u16; 2],
}

impl Manager {
    /// Opens the store below `directory`.
    pub(crate) async fn open(
        directory: &Path,
        identity: &Identity,
        chosen: &ManagerOptions,
    ) -> Result<Self> {
        crate::allocator::use_mimalloc();
        let record = identity.record();
        let number = record.number()?;
        let directory = store_directory(directory);
        // One that is there knows best: it may have begun again.
        let store = match ClusterId::of_directory(&directory)? {
            Some((store, _)) => store,
            None => record.welcome.store.parse()?,
        };
        let mut options = Options::new(number, store, directory);
        options.timing = chosen.timing;
        if let Some(key) = &record.store_key {
            options.key = KeySource::Memory(key.clone());
        }
        options.address = address(&record.node, record.welcome.address);
        let link = Link::new(number, record.cluster(), identity.client()?);
        let store = RaftStore::open(options, Arc::new(link))
            .await
            .context(|| "open the cluster store")?;
        let shared: Arc<dyn Store> = Arc::new(store.clone());
        let clock = identity.clock();
        Ok(Self {
            members: Members::new(shared.clone(), clock.clone()),
            known: Arc::new(Known::follow(shared.clone())),
            objects: Arc::new(LocalObjects::new(
                shared,
                clock,
                Settings {
                    config: chosen.api.clone(),
                    ..settings(&record.welcome.networks)
                },
            )),
            store,
            proxy_ports: chosen.proxy_ports,
        })
    }

    /// Tells a worker what it has to keep.
    pub(crate) fn reference_lookup(&self) -> ReferenceLookup {
        let objects = self.objects.clone();
        Box::new(move |node| {
            let objects = objects.clone();
            Box::pin(async move {
                let references = orc_cluster::in_use::read(&*objects, &node).await?;
                Ok(serde_json::to_vec(&references)?)
            })
        })
    }

    pub(crate) fn aggregator(&self, identity: &Identity) -> Result<Aggregator> {
        Ok(Aggregator::new(
            self.objects.clone(),
            Some(identity.client()?.client_auth_cert_resolver),
        ))
    }

    /// What a manager answers on its port, the API first. Pods' tokens are checked by `keys`.
    pub(crate) fn doors(
        &self,
        identity: &Identity,
        calls: &NodeClient,
        keys: Keys,
        socket: &Path,
    ) -> Result<Vec<AlpnHandler>> {
        let clock = identity.clock();
        let (objects, store) = (self.objects.clone(), self.store.clone());
        let others = calls.clone();
        let service = Service::new(Parts {
            objects: objects.clone(),
            authenticator: Authenticator::new(objects, keys, self.known.gate(), clock.clone()),
            node_streams: Arc::new(calls.clone()),
            usage: Arc::new(calls.clone()),
            aggregator: self.aggregator(identity)?,
            clock,
            audit: audit::to_log(),
            ready: Box::new(move || match store.status().leader {
                Some(_) => Ok(()),
                None => Err(Error::unavailable("the cluster has no leader")),
            }),
            figures: metrics::of(Some(self.store.clone())),
            node_figures: Box::new(move |node, of_containers| {
                let (calls, node) = (others.clone(), node.to_owned());
                Box::pin(async move {
                    if of_containers {
                        return Client::through(OtherDaemon { calls, node })
                            .container_metrics()
                            .await;
                    }
                    calls.figures(&node).await
                })
            }),
            max_watches: MAX_WATCHES,
        });
        service.serve_sessions(crate::session::handler(
            socket,
            self.objects.clone(),
            identity.clock(),
        ));
        let porter = JoinServer {
            members: self.members.clone(),
            store: self.store.clone(),
            objects: self.objects.clone(),
        };
        let door = |protocols, gate, clients, answer| {
            let tls = identity.server(gate, clients, protocols)?;
            Ok::<_, Error>(AlpnHandler {
                protocols,
                tls,
                answer,
            })
        };
        let api = Arc::new(listen::Api(service));
        let part = Arc::new(raft_transport::Serve(Arc::new(self.store.clone())));
        Ok(vec![
            door(
                orc_kube::pki::tls::API_PROTOCOLS,
                self.known.gate(),
                Accepted,
                api,
            )?,
            door(
                &[raft_transport::PROTOCOL],
                self.known.raft_gate(),
                Required,
                part,
            )?,
            door(&[join::PROTOCOL], open_gate(), Accepted, Arc::new(porter))?,
        ])
    }
}

/// Fails while the disk is so full that the store would stop again as soon as it was opened.
pub(crate) fn check_space(directory: &Path) -> Result<()> {
    // statvfs(2) knows neither quotas nor how many of the reserved blocks root may use.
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

/// Where a manager is, as the store keeps it.
pub(crate) fn address(node: &str, place: SocketAddr) -> String {
    let node = node.to_owned();
    MemberAddress { node, place }.to_string()
}

/// Where the store is.
pub(crate) fn store_directory(directory: &Path) -> PathBuf {
    directory.join("store")
}

/// What the API is told of a cluster's addresses.
pub(crate) fn settings(networks: &Networks) -> Settings {
    let defaults = Settings::default();
    let [control, data, clients] = defaults.own_ports;
    Settings {
        service_network: networks.all_services(),
        ipv6_prefix: networks.ipv6,
        review_routes: orc_cluster::ingress::review,
        own_ports: [control, networks.data_port.unwrap_or(data), clients],
        ..defaults
    }
}
