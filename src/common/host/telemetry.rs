//! Resource metrics, usage, log search and network traces, for one host or a whole cluster.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::{Result, Time};
use serde::{Deserialize, Serialize};

use crate::container::origin::{Origin, Selector};
use crate::ingress::RouteReport;
use crate::network::trace::{
    DestinationFindings, ListenerQuery, SourceFindings, Trace, TraceRequest,
};
use crate::stream::{Output, Stream};

/// A daemon's telemetry API. A manager reports on all nodes unless `local` is set.
#[async_trait]
pub trait Telemetry: Send + Sync {
    /// This host's container metrics, in the Prometheus text format.
    async fn container_metrics(&self) -> Result<String>;

    /// The latest sample of each node and of its running containers.
    async fn resources(&self, local: bool) -> Result<Report<NodeSample>>;

    /// The recent samples of a container, oldest first. An empty `node` means the local node.
    async fn resource_history(&self, node: &str, container: &str) -> Result<Vec<Sample>>;

    /// Resource usage between two times, by node, project and namespace.
    async fn usage(&self, since: Time, until: Time, local: bool) -> Result<Report<Usage>>;

    /// Streams matching lines in time order, then [`LogEvent::CaughtUp`], then new lines if `follow` is set.
    async fn search_logs(&self, query: &LogQuery, local: bool) -> Result<Stream<LogEvent>>;

    /// Streams the log tails of this host's pod containers, followed by updates.
    async fn log_tails(&self) -> Result<Stream<TailUpdate>>;

    /// On a manager, the routes of each other node.
    async fn peer_routes(&self) -> Result<Report<(String, RouteReport)>> {
        Ok(Report {
            items: Vec::new(),
            warnings: Vec::new(),
        })
    }

    /// Diagnoses what blocks a connection.
    async fn trace(&self, request: &TraceRequest) -> Result<Trace>;

    /// The source half of a trace. `None` if the source does not run on this host.
    async fn trace_source(&self, request: &TraceRequest) -> Result<Option<SourceFindings>>;

    /// The destination half of a trace. `None` if no container on this host has the address.
    async fn trace_listener(&self, query: &ListenerQuery) -> Result<Option<DestinationFindings>>;
}

/// Results from several nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report<T> {
    /// Results from the nodes that responded.
    pub items: Vec<T>,
    /// One warning for each node that did not respond.
    pub warnings: Vec<String>,
}

/// A resource usage sample. Rates are averages since the previous sample.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Sample {
    /// Unix time in seconds.
    pub time: i64,
    /// CPU cores.
    pub cpu: f32,
    /// The working set, in bytes.
    pub memory: u64,
    /// Bytes per second received and sent.
    pub network: [f32; 2],
    /// Bytes per second read and written.
    pub disk: [f32; 2],
}

/// The latest samples of a node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NodeSample {
    /// The node name. Empty outside a cluster.
    pub node: String,
    pub cpus: u32,
    /// Total memory in bytes.
    pub memory: u64,
    /// The CPU and memory use of the whole host.
    pub host: Sample,
    /// Running containers, by ID.
    pub containers: BTreeMap<String, Sample>,
    /// In bytes, for the running containers that have one.
    #[serde(default, rename = "memoryLimits")]
    pub memory_limits: BTreeMap<String, u64>,
    /// The file system of the data root.
    #[serde(default)]
    pub disk: Option<DiskSpace>,
}

/// In bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    pub size: u64,
    pub available: u64,
}

/// The resources used by one project and namespace on one node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Empty outside a cluster.
    pub node: String,
    /// Empty for containers outside any project or stack.
    pub project: String,
    /// Empty for containers outside any pod.
    pub namespace: String,
    /// CPU time.
    pub cpu_seconds: f64,
    /// The working set, integrated over time.
    pub gib_hours: f64,
}

/// A search across the logs of many containers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogQuery {
    pub selector: Selector,
    /// A regular expression that lines must match; empty for all.
    pub pattern: String,
    /// Excludes older lines.
    pub since: Option<Time>,
    /// Excludes newer lines.
    pub until: Option<Time>,
    /// Limits the existing matches to the last N.
    pub tail: Option<usize>,
    /// Keep streaming new lines, including those of containers that start later.
    pub follow: bool,
}

/// A log line as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextLine {
    /// When the line was written, by its node's clock.
    pub time: Time,
    pub stream: Output,
    /// Without the line ending. Invalid UTF-8 becomes U+FFFD.
    pub text: String,
}

/// One item of a search result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum LogEvent {
    /// A matching line.
    Line {
        /// Empty outside a cluster.
        node: String,
        /// The [`Origin::display_name`] of its container.
        source: String,
        #[serde(flatten)]
        line: TextLine,
    },
    /// Part of the result is missing.
    Warning { message: String },
    /// All existing lines have been sent.
    CaughtUp {
        /// How many containers the query selected.
        containers: usize,
    },
}

/// An update to a container's log tail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailUpdate {
    pub origin: Origin,
    /// These replace the known lines from the first one's timestamp onward.
    pub lines: Vec<TextLine>,
    /// The container exited with an error.
    pub failed: bool,
    /// The container no longer exists.
    pub removed: bool,
}
