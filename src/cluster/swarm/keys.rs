//! The label and annotation keys that orc uses on Kubernetes objects.
//!
//! Keys under `orc.dev/` describe only the object that carries them. Objects derived from it do not inherit
//! them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::Time;
use orc_host::network::cluster::AttachedContainer;
use orc_host::swarm::UpdateStatus;
use orc_kube::annotation::Key;

pub use orc_kube::swarm_keys::{APPLIED, EXTRAS, PART_OF, PREVIOUS};

use crate::depends_on::Dependency;

/// The type of the Secret with a project's record, which also versions its format.
pub const HISTORY_TYPE: &str = "orc.dev/compose-history.v1";

/// The annotation on a role or role binding that a scoped user has written, and on a workload or pod for which one has
/// named an image or a volume.
pub const SCOPED_WRITER: &str = "orc.dev/scoped-writer";
/// The annotation with the route that an Ingress was generated from.
pub const MADE_FROM: &str = "orc.dev/made-from";
/// The Docker service name, as a label on the workload, its Services and its pods. See `names::service_label`.
pub const SERVICE: &str = "com.docker.swarm.service.name";
/// The prefix of the labels that Docker puts on task containers.
pub(crate) const TASK_LABEL_PREFIX: &str = "com.docker.swarm.";
/// The service ID, which is preserved when the service's objects are replaced.
pub const ID: &str = "orc.dev/id";
/// The number of times that a job has been rerun.
pub(crate) const ITERATION: Key<u64> = Key::text("orc.dev/iteration");
/// On a pod: the `ForceUpdate` counter, which replaces all pods without any other change.
pub(crate) const FORCE_UPDATE: Key<u64> = Key::text("orc.dev/forced");
/// The exact Docker name of a secret, config or network, or of a service whose label or object name is not enough.
pub const NAME: &str = "orc.dev/name";
/// On a Service: additional DNS names of its pods, such as `db.internal,store`.
pub const ALIASES: Key<Vec<String>> = Key::list("orc.dev/aliases");
/// On a Service: its aliases per network, such as `shop_back=store,shop_front=www`.
pub const NETWORK_ALIASES: Key<Vec<String>> = Key::list("orc.dev/network-aliases");
/// On a Service: `true` if its names resolve to its virtual IP. Services created by release 0.2.0 lack it.
pub const RESOLVES_TO_VIP: &str = "orc.dev/resolves-to-vip";
/// On a pod: the time since which it has been waiting for its replacement on another node.
pub const RELOCATING: Key<Time> = Key::text("orc.dev/relocating");
/// The reason of a pod's `Ready` condition while the health check of a Compose container fails.
pub const UNHEALTHY: &str = "Unhealthy";
/// The reason of a true `Ready` condition while only an early probe has passed. The pod gets requests, but is not
/// available, and the condition's time is that of the regular probes.
pub const EARLY_PROBE: &str = "EarlyProbe";
/// On an EndpointSlice: the task name and hostname of each address, as JSON.
pub const TASK_NAMES: Key<BTreeMap<Ipv4Addr, Vec<String>>> = Key::json("orc.dev/task-names");
/// On a secret or config: its template driver.
pub(crate) const TEMPLATING: &str = "orc.dev/templating";
/// On a Service: the networks of its pods, such as `shop_back,shop_front`.
pub const NETWORKS: Key<Vec<String>> = Key::list("orc.dev/networks");
/// On a Service: those of its networks that are internal.
pub const INTERNAL_NETWORKS: Key<Vec<String>> = Key::list("orc.dev/internal-networks");
/// On a Service: the names of the ports that nodes publish only on 127.0.0.1, such as `tcp-80,tcp-443`.
pub const LOOPBACK_PORTS: Key<Vec<String>> = Key::list("orc.dev/loopback-ports");
/// On a Service: the names of the ports that nodes publish only on IPv4.
pub const IPV4_PORTS: Key<Vec<String>> = Key::list("orc.dev/ipv4-ports");
/// On a Service: the names of the ports that nodes publish only on IPv6.
pub const IPV6_PORTS: Key<Vec<String>> = Key::list("orc.dev/ipv6-ports");
/// Each of those lists the names of the ports that are published on that address.
pub const PORT_ADDRESSES: [(Key<Vec<String>>, IpAddr); 3] = [
    (LOOPBACK_PORTS, IpAddr::V4(Ipv4Addr::LOCALHOST)),
    (IPV4_PORTS, IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
    (IPV6_PORTS, IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
];
/// The Docker labels that are not valid Kubernetes labels, as JSON.
pub(crate) const LABELS: Key<BTreeMap<String, String>> = Key::json("orc.dev/labels");
/// The status of the last update.
pub const UPDATE: Key<UpdateStatus> = Key::json("orc.dev/update");
/// On a pod: its slot within the workload, starting at 1.
pub const SLOT: Key<u64> = Key::text("orc.dev/slot");
/// On a pod: the containers for which the engine runs the health check of the image.
pub const IMAGE_CHECKS: Key<Vec<String>> = Key::list("orc.dev/image-checks");
/// On a pod: it is not replaced when it exits.
pub const MAY_EXIT: &str = "orc.dev/ends";
/// On a pod: the conditions that other services must reach before it is scheduled, such as
/// `shop_db:service_healthy`.
pub const START_AFTER: Key<Vec<Dependency>> = Key::list("orc.dev/after");
/// On a pod, or as a service label: `true` if the pod may be replaced only once it is known to have stopped.
pub const AT_MOST_ONE: Key<bool> = Key::text("orc.dev/at-most-one");
/// On a pod: the node that its predecessor was evicted from, and the reason, such as `n2 stopped responding`.
pub const MOVED_FROM: &str = "orc.dev/moved-from";
/// On the ReplicaSet of a stopped service: the node that has the writable layers of each slot.
pub const KEPT_LAYERS: Key<BTreeMap<u64, String>> = Key::json("orc.dev/kept-layers");
/// On a pod: the node that has the writable layers of the last pod in its slot.
pub const LAYERS_NODE: &str = "orc.dev/layers-node";
/// The taint of a node with the availability `drain`.
pub const DRAINED: &str = "orc.dev/drained";
/// On a namespace: it was created for a stack, and is deleted once it is empty.
pub const CREATED_FOR: &str = "orc.dev/made-for";
/// On a stack's namespace: the time since which it has been empty.
pub const EMPTY_SINCE: Key<Time> = Key::text("orc.dev/empty-since");
/// On a ReplicaSet that has not been promoted yet: [`CANARY_TESTING`], or the reason why it failed.
pub const CANARY_STATE: &str = "orc.dev/canary-state";
/// The state of a canary that is still being evaluated.
pub const CANARY_TESTING: &str = "testing";
/// On a Deployment that was scaled to zero for being idle: its previous replica count.
pub const IDLE_REPLICAS: Key<u32> = Key::text("orc.dev/idle-replicas");
/// On a Compose service's Deployment: the nodes on which its tasks write to paths of the host.
pub const PATH_NODES: Key<Vec<String>> = Key::list("orc.dev/path-nodes");
/// As a service label: the paths that it writes are in `x-orc-shared`, so [`PATH_NODES`] does not apply.
pub const SHARED_PATHS: &str = "orc.dev/shared-paths";
/// On the `kube-system` namespace: the node ports that the proxy listens on, such as `80,443`.
pub const PROXY_PORTS: Key<Vec<u16>> = Key::list("orc.dev/proxy-ports");
/// On a Node: the standalone containers that it has on overlay networks. Written by the node.
pub const ATTACHED: Key<Vec<AttachedContainer>> = Key::json("orc.dev/attached");
/// On a namespace: the networks of other namespaces that its users may join.
pub const ALLOWED_NETWORKS: &str = "orc.dev/allowed-networks";
/// On a namespace: the ports outside the node port range that its users may open.
pub const ALLOWED_PORTS: &str = "orc.dev/allowed-ports";
/// On a PersistentVolume: the project of its volume.
pub const PROJECT: &str = "orc.dev/project";
/// The name of orc's IngressClass and GatewayClass.
pub const INGRESS_CLASS: &str = "orc";

/// Whether `key` is under `orc.dev/`.
pub fn is_orc_annotation(key: &str) -> bool {
    key.starts_with("orc.dev/")
}
