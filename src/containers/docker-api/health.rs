//! The daemon's health API: problems that need attention, and the network probes that the leader requests
//! from a node.

use std::net::SocketAddr;

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};

/// A problem that needs attention. It never contains container output.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// `node`, `service`, `container`, `pod`, `route`, `certificate`, `backup`, `source`, `volume`, `failover`, `image`, `duty` or `webhook`.
    pub kind: String,
    /// The project or namespace, if there is one.
    pub project: String,
    pub name: String,
    /// A short status, such as `Unhealthy`.
    pub status: String,
    /// The cause, if it is known.
    pub reason: String,
    /// The first of the failing containers or pods.
    pub instance: String,
    /// The remaining ones. Alerts leave them out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_instances: Vec<String>,
    /// The number of failing containers or pods.
    pub count: usize,
    /// Whether the problem is reported by the cluster rather than by this host.
    pub cluster: bool,
}

/// The status of a part of orc that has stalled, or of a source of problems that has missed its deadline.
pub const NOT_RESPONDING: &str = "NotResponding";
/// The status of a node that cannot write to its data root.
pub const NOT_WRITABLE: &str = "NotWritable";

impl Problem {
    /// Whether orc itself does not work, which makes a diagnosis fail.
    pub fn is_own_failure(&self) -> bool {
        [NOT_RESPONDING, NOT_WRITABLE].contains(&self.status.as_str())
    }

    /// For example, `service shop/web`.
    pub fn subject(&self) -> String {
        let slash = if self.project.is_empty() { "" } else { "/" };
        format!("{} {}{slash}{}", self.kind, self.project, self.name)
    }

    /// The status, with the reason if there is one.
    pub fn detail(&self) -> String {
        let colon = if self.reason.is_empty() { "" } else { ": " };
        format!("{}{colon}{}", self.status, self.reason)
    }
}

/// The result of a test alert for one receiver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Delivery {
    pub receiver: String,
    pub error: Option<String>,
}

/// Another node to probe.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ProbeTarget {
    /// The node's address and cluster port.
    pub address: SocketAddr,
    /// The largest packet size that pods on both nodes send, if known.
    pub mtu: Option<u32>,
}

/// The result of probing the network path to another node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeResult {
    /// The cluster port does not accept connections.
    pub port_blocked: bool,
    /// No reply arrives through the overlay network.
    pub overlay_blocked: bool,
    /// Set if full-size packets are lost but packets of this size arrive. The size includes the
    /// encapsulation.
    pub path_mtu: Option<u32>,
}

/// Implemented by the daemon and by its client.
#[async_trait]
pub trait Health: Send + Sync {
    /// The problems of this host and, on a manager, of the cluster.
    async fn attention(&self) -> Result<Vec<Problem>>;

    /// Sends a test event once to the named receiver, or to all if the name is empty.
    async fn test_alerts(&self, receiver: &str) -> Result<Vec<Delivery>>;

    /// One result for each target.
    async fn probe(&self, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>>;
}
