//! The request, the findings and the result of `orc network trace`.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use serde::{Deserialize, Serialize};

use crate::container::origin::{Origin, Selector};
use crate::network::Protocol;
use crate::network::policy::AllowRule;

/// A connection to check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceRequest {
    /// The source: the first running container that matches.
    pub from: Selector,
    /// A name or an IPv4 address, as the source would use it.
    pub host: String,
    /// The destination port.
    pub port: u16,
    #[serde(default)]
    pub protocol: Protocol,
}

/// The result of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The source container.
    pub from: String,
    /// The checks that applied, in the order in which a packet meets them.
    pub steps: Vec<Step>,
    /// The check that blocks the connection, if any.
    #[serde(rename = "stoppedBy")]
    pub stopped_by: Option<String>,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// `dns`, `network`, `policy`, `firewall` or `listener`.
    pub check: String,
    /// `None` if the check could not be performed.
    pub passed: Option<bool>,
    /// What was found and, for a failure, how to fix it.
    pub detail: String,
}

/// The result of a TCP connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The handshake completed.
    Connected,
    /// A reset, or ICMP port unreachable.
    Refused,
    /// No response.
    Timeout,
    /// No route, or another ICMP error.
    Unreachable,
}

/// A network that the source is on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attachment {
    pub network: String,
    /// The network has no external route.
    pub internal: bool,
    /// Containers on the network may not reach each other.
    pub isolated: bool,
}

/// The network policies of a pod, in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rules {
    /// The rules that the pod's node enforces. `None` allows everything.
    pub allowed: Option<Vec<AllowRule>>,
    /// The NetworkPolicies that the rules come from, if known.
    pub names: Vec<String>,
}

/// The findings of the source's node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceFindings {
    pub source: Origin,
    /// The source's addresses.
    pub addresses: Vec<Ipv4Addr>,
    /// The source uses the host's network.
    pub on_host: bool,
    /// The source is a pod on no Swarm network, so it may reach pods on all of them.
    pub is_unconfined: bool,
    /// The source's networks.
    pub networks: Vec<Attachment>,
    /// The source's egress policy.
    pub egress: Rules,
    /// The destination's address, if its name resolves.
    pub address: Option<Ipv4Addr>,
    /// How the name was resolved, or why it was not.
    pub resolution: String,
    /// If the name does not resolve: a container with that name, and whether it is running.
    #[serde(rename = "namesake")]
    pub same_name_container: Option<(String, bool)>,
    /// The networks of the destination or of `namesake`. Empty for the host and external addresses.
    pub target_networks: Vec<String>,
    /// The final destinations: a service's endpoints, or the address itself.
    pub endpoints: Vec<SocketAddrV4>,
    /// The ports of the cluster service that has the address.
    pub service_ports: Vec<u16>,
    /// Whether the endpoints are pods, which may be on any node.
    pub is_cluster: bool,
    /// A real connection from the source; `None` for UDP.
    pub outcome: Option<Outcome>,
    /// The same attempt from the host, made if the first failed and the destination is not on an orc network.
    pub outcome_from_host: Option<Outcome>,
}

/// Identifies the listening socket to look for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerQuery {
    pub address: SocketAddrV4,
    pub protocol: Protocol,
}

/// The findings of the destination's node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DestinationFindings {
    /// The running container that has the address.
    pub origin: Origin,
    /// The container's ingress policy.
    pub ingress: Rules,
    /// The sockets that listen in its network namespace.
    pub sockets: Vec<SocketAddr>,
    /// A connection from inside that namespace; `None` for UDP.
    pub outcome: Option<Outcome>,
}
