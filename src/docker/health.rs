//! The daemon's health API: what needs attention, and the probes that the leader asks a node for.

use std::net::SocketAddr;

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};

/// Something that needs attention. It never contains the output of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// `node`, `service`, `container`, `pod`, `route` or `webhook`.
    pub kind: String,
    /// The project or namespace, if there is one.
    pub project: String,
    /// The name of the object.
    pub name: String,
    /// A word or two, such as `Unhealthy`.
    pub status: String,
    /// The cause, if it is known.
    pub reason: String,
    /// The first of the failing containers or pods.
    pub instance: String,
    /// How many of them fail.
    pub count: usize,
    /// Whether the cluster reports it, and not this host.
    pub cluster: bool,
}

/// Another node to probe.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ProbeTarget {
    /// Its cluster port.
    pub address: SocketAddr,
    /// The largest packet that pods of both nodes send, if it is known.
    pub mtu: Option<u32>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeRequest {
    pub(crate) targets: Vec<ProbeTarget>,
}

/// What a node found out about its path to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeResult {
    /// The cluster port accepts no connection.
    pub port_blocked: bool,
    /// Nothing comes back through the overlay.
    pub overlay_blocked: bool,
    /// Full-size packets are lost, but those of this size arrive. It includes the encapsulation.
    pub path_mtu: Option<u32>,
}

/// Implemented by the daemon and by its client.
#[async_trait]
pub trait Health: Send + Sync {
    /// The problems of this host and, on a manager, of the cluster.
    async fn attention(&self) -> Result<Vec<Problem>>;

    /// One result for each target.
    async fn probe(&self, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>>;
}
