//! CPU and memory usage of nodes and containers, for `metrics.k8s.io` and the autoscaler.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use orc_base::Result;
use serde::{Deserialize, Serialize};

use crate::object::Object;

/// How long to wait for one node's metrics.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Averaged over the measurement window.
    pub cpu_nanocores: u64,
    /// The working set: memory without the inactive file cache.
    pub memory_bytes: u64,
}

/// The metrics that a node reports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeUsage {
    /// The time over which CPU was measured, in milliseconds.
    pub window_ms: u64,
    /// The whole host.
    pub node: Usage,
    /// The running containers, by pod UID and container name.
    pub pods: BTreeMap<String, BTreeMap<String, Usage>>,
}

/// Fetches metrics from nodes.
#[async_trait]
pub trait UsageSource: Send + Sync {
    /// The node's current usage.
    async fn usage(&self, node: &str) -> Result<NodeUsage>;
}

/// Queries the nodes concurrently. Nodes that fail or time out are omitted.
pub async fn collect_usage(
    source: &dyn UsageSource,
    nodes: BTreeSet<&str>,
) -> BTreeMap<String, NodeUsage> {
    let mut requests = Vec::new();
    for node in nodes.into_iter().filter(|node| !node.is_empty()) {
        requests.push(async move {
            Some((
                node.to_owned(),
                tokio::time::timeout(TIMEOUT, source.usage(node))
                    .await
                    .ok()?
                    .ok()?,
            ))
        });
    }
    join_all(requests).await.into_iter().flatten().collect()
}

/// The name of the pod's node; empty if it is not scheduled.
pub fn pod_node(pod: &Object) -> &str {
    pod.text(&["spec", "nodeName"])
}
