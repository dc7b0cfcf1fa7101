//! The agent's dependencies and settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Clock, Error, Result};
use orc_host::Host;
use orc_host::container::ContainerSpec;
use orc_host::network::cluster::POD_NETWORK;
use orc_host::stream::{Bytes, Stream};
use orc_identity::Svid;
use orc_kube::pki::workload::SigningRequest;
use orc_kube::withdrawal::Withdrawal;
use orc_kube::{Object, Objects};
use tokio::sync::watch;

use crate::node::limits::NodeLimits;
use crate::translate::devices::DeviceShare;

/// Everything that an agent needs to run.
#[derive(Clone)]
pub struct AgentDeps {
    /// The Node's name.
    pub node: String,
    /// The node's advertised address.
    pub address: IpAddr,
    pub kubelet_port: u16,
    pub services: Option<Arc<dyn NodeServices>>,
    /// The API client.
    pub objects: Arc<dyn Objects>,
    /// The container engine.
    pub host: Arc<dyn Host>,
    pub clock: Arc<dyn Clock>,
    pub peers: Arc<dyn Peers>,
    /// The heartbeat interval.
    pub heartbeat: watch::Receiver<Duration>,
    pub settings: Settings,
}

/// The static pods that a node should run now.
#[derive(Debug)]
pub struct Manifests {
    /// Defaulted and validated, in file order.
    pub pods: Vec<Object>,
    /// The errors found in manifest files since the last update.
    pub errors: Vec<String>,
}

/// The agent's settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The engine network that pods join.
    pub network: String,
    /// The cluster's DNS domain.
    pub domain: String,
    /// The node's pod capacity.
    pub max_pods: u32,
    /// How often the node's status is refreshed in the absence of events.
    pub status_interval: Duration,
    /// How often mounted ConfigMaps and Secrets are re-read.
    pub refresh_interval: Duration,
    /// The maximum number of concurrent sandbox and container creations.
    pub max_concurrent_creates: usize,
    /// Reserves and thresholds.
    pub limits: NodeLimits,
    /// The file that lists the cluster-managed images. Without one, the list is lost on restart.
    pub image_ledger: Option<PathBuf>,
    /// The volumes on which no container may start, each with the reason. `None` until that is known.
    pub held_volumes: watch::Receiver<Option<BTreeMap<String, String>>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            network: POD_NETWORK.to_owned(),
            domain: "cluster.local".to_owned(),
            max_pods: 110,
            status_interval: Duration::from_secs(10),
            refresh_interval: Duration::from_secs(30),
            max_concurrent_creates: 16,
            limits: NodeLimits::default(),
            image_ledger: None,
            held_volumes: watch::channel(Some(BTreeMap::new())).1,
        }
    }
}

/// The parts of a Node's `nodeInfo` that the engine does not report. Unknown values are empty.
#[derive(Debug, Clone, Default)]
pub struct MachineInfo {
    pub boot_id: String,
    pub machine_id: String,
    pub system_uuid: String,
    pub swap_bytes: u64,
}

/// The kubelet's duties that need the node's files and sockets.
#[async_trait]
pub trait NodeServices: Send + Sync {
    /// Sets up what a pod expects to find at a `hostPath`. Returns where that is, if it may be elsewhere.
    async fn prepare_host_path(&self, path: &str) -> Result<Option<String>>;

    /// Creates a `hostPath` of the type `DirectoryOrCreate`, unless something is there.
    async fn create_host_directory(&self, path: &str) -> Result<()>;

    /// Reads a regular file that a container may have written to an engine volume.
    async fn read_volume_file(&self, volume: &str, path: &str) -> Result<String>;

    /// Reads a `Localhost` seccomp profile.
    async fn read_seccomp_profile(&self, path: &str) -> Result<String>;

    fn machine(&self) -> MachineInfo;

    /// The number of all and of healthy devices, for each resource of a device plugin.
    fn device_counts(&self) -> BTreeMap<String, [usize; 2]>;

    async fn devices_changed(&self);

    /// Allocates devices, and gives a container what their plugins ask for.
    async fn add_devices(&self, shares: &[DeviceShare], spec: &mut ContainerSpec) -> Result<()>;
}

/// Requests to other nodes that do not go through the object API.
#[async_trait]
pub trait Peers: Send + Sync {
    /// Streams an image from another node, as an archive for [`orc_host::Images::load_images`].
    async fn image(&self, node: &str, name: &str) -> Result<Stream<Bytes>>;

    /// The node to ask for an image instead of `node`, if any. Waits while `node` is still fetching it.
    async fn image_referral(&self, _node: &str, _name: &str) -> Result<Option<String>> {
        Ok(None)
    }

    /// Waits until the nodes have confirmed that they no longer send to a pod.
    async fn confirm_withdrawal(&self, _withdrawal: &Withdrawal) -> Result<()> {
        Err(Error::unsupported("this node cannot reach a manager"))
    }

    /// Requests the certificate for a pod's identity volume.
    async fn identity(&self, _request: &SigningRequest) -> Result<Svid> {
        Err(Error::unsupported("this node cannot reach a manager"))
    }

    /// Requests a service account token. Returns the response to `POST …/serviceaccounts/ACCOUNT/token`.
    async fn token(&self, namespace: &str, account: &str, request: Object) -> Result<Object> {
        let _ = (namespace, account, request);
        Err(Error::unsupported(
            "this node cannot request service account tokens",
        ))
    }
}
