//! The request, the findings and the result of `orc network trace`.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use serde::{Deserialize, Serialize};

use crate::network::Protocol;
use crate::origin::{Origin, Selector};
use crate::policy::Allowed;

/// A connection to check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceRequest {
    /// The source: the first running container that matches.
    pub from: Selector,
    /// A name or an IPv4 address, as the source would use it.
    pub host: String,
    /// The destination port.
    pub port: u16,
    /// The transport.
    #[serde(default)]
    pub protocol: Protocol,
}

/// The result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The container that was the source.
    pub from: String,
    /// The checks that applied, in the order in which a packet meets them.
    pub steps: Vec<Step>,
    /// The check that stops the connection, if one does.
    #[serde(rename = "stoppedBy")]
    pub stopped_by: Option<String>,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// `dns`, `network`, `policy`, `firewall` or `listener`.
    pub check: String,
    /// `None` if it could not be made.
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
    /// Its name.
    pub network: String,
    /// It has no route outside.
    pub internal: bool,
    /// Its containers may not reach each other.
    pub isolated: bool,
}

/// The network policies of a pod, in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rules {
    /// What its node enforces. `None` allows everything.
    pub allowed: Option<Vec<Allowed>>,
    /// The NetworkPolicies behind that, as far as they are known.
    pub names: Vec<String>,
}

/// What the source's node found.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attempt {
    /// The source.
    pub source: Origin,
    /// Its addresses.
    pub addresses: Vec<Ipv4Addr>,
    /// It uses the host's network.
    pub on_host: bool,
    /// It is a pod on no Swarm network, and may reach the pods of all.
    pub is_unconfined: bool,
    /// Its networks.
    pub networks: Vec<Attachment>,
    /// Its egress policy.
    pub egress: Rules,
    /// The destination's address, if its name resolves.
    pub address: Option<Ipv4Addr>,
    /// Where that came from, or why there is none.
    pub resolution: String,
    /// If the name does not resolve: a container that has it, and whether that is running.
    pub namesake: Option<(String, bool)>,
    /// The networks of the destination or of the namesake; none for the host and the outside.
    pub target_networks: Vec<String>,
    /// Where the connection ends: a service's endpoints, or the address itself.
    pub endpoints: Vec<SocketAddrV4>,
    /// The ports of the cluster service that has the address.
    pub service_ports: Vec<u16>,
    /// Whether the endpoints are pods, which may be on any node.
    pub is_cluster: bool,
    /// A real connection from the source; `None` for UDP.
    pub outcome: Option<Outcome>,
    /// The same from the host, if that failed and the destination is on none of orc's networks.
    pub outcome_from_host: Option<Outcome>,
}

/// A socket to look for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerQuery {
    /// Its address.
    pub address: SocketAddrV4,
    /// Its transport.
    pub protocol: Protocol,
}

/// What the destination's node found.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Listener {
    /// A running container with the address.
    pub origin: Origin,
    /// Its ingress policy.
    pub ingress: Rules,
    /// The sockets that listen in its network namespace.
    pub sockets: Vec<SocketAddr>,
    /// A connection from inside that namespace; `None` for UDP.
    pub outcome: Option<Outcome>,
}
