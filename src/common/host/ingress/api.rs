//! The daemon's ingress API, used by clients and by the cluster leader.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use orc_base::Result;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ingress::table::{KeyPair, RouteTable};
use crate::ingress::traffic::{RouteTraffic, Traffic};

/// The routes of one host.
#[async_trait]
pub trait Ingress: Send + Sync {
    /// The services of a Compose project that have routes.
    async fn project_routes(&self, project: &str) -> Result<BTreeMap<String, RoutedService>>;

    /// Replaces the routes of the named services. Changes nothing if there is a conflict, a bad certificate
    /// or a busy port.
    async fn set_routes(&self, project: &str, services: &RouteChanges) -> Result<()>;

    /// Reports all routes that this host serves. A manager reports the traffic of all nodes unless `local` is
    /// set.
    async fn routes(&self, local: bool) -> Result<RouteReport>;

    /// Reports the names below `localhost` of this host's services. Empty unless `service-names` is set.
    async fn service_names(&self) -> Result<ServiceNames> {
        Ok(ServiceNames::default())
    }

    /// Prepares the move of a project between this manager's host and its cluster. Returns the names of the
    /// settings that the destination has newly adopted.
    async fn copy_certificates(
        &self,
        project: &str,
        request: &CertificateHandover,
    ) -> Result<Vec<String>>;

    /// Receives the cluster's routes from the leader. If there are no new routes, long-polls for about a
    /// second for a request to an idle service.
    async fn sync(&self, request: &SyncRequest) -> Result<SyncReply>;
}

/// Ingress operations that are available only inside the daemon.
#[async_trait]
pub trait LocalIngress: Ingress {
    /// Removes a container from its routes, waits for its requests to finish, and then runs `stop`.
    async fn drain_and_stop(
        &self,
        container: &str,
        stop: futures_util::future::BoxFuture<'_, Result<()>>,
    ) -> Result<()>;

    /// The proxy's HTTP and HTTPS listen addresses.
    fn addresses(&self) -> [std::net::SocketAddr; 2];

    /// The metrics of the routes, in the Prometheus text format.
    async fn metrics(&self) -> String;

    /// The route ports that ufw blocks for other hosts.
    async fn blocked_ports(&self) -> Result<Vec<u16>>;
}

/// Keyed by service name. `None` removes the service's routes.
pub type RouteChanges = BTreeMap<String, Option<ServiceRoutes>>;

/// The routes of a Compose service.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ServiceRoutes {
    /// The value of `x-orc-route`.
    pub settings: Value,
    /// The secrets with server certificates.
    pub certificates: BTreeMap<String, KeyPair>,
    /// The secrets with password hashes or CA certificates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// A digest of the other fields, computed by the client.
    pub digest: String,
}

/// A Compose service with routes.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct RoutedService {
    /// See [`ServiceRoutes::digest`].
    pub digest: String,
    /// Set while a canary runs alongside the stable version.
    pub canary: Option<CanaryState>,
    /// The IDs of the containers that were stopped for being idle.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub idle: Vec<String>,
}

/// The state of a canary release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CanaryState {
    /// The canary receives its share of requests. Holds the result so far.
    Testing(String),
    /// The canary has become a regular replica.
    Promoted,
    /// The canary receives no requests. Holds the reason.
    Failed(String),
}

/// The routes of a host or cluster.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteReport {
    /// Sorted by name.
    pub routes: Vec<RouteStatus>,
    /// PEM certificates of the host's and the cluster's local CAs.
    #[serde(rename = "authorities")]
    pub ca_certificates: Vec<String>,
    /// Problems with ports or nodes.
    pub warnings: Vec<String>,
    /// The warnings that need attention.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<RoutingProblem>,
}

/// The names `SERVICE.PROJECT.localhost` of a host.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceNames {
    /// Sorted by `PROJECT/SERVICE`.
    pub routes: Vec<RouteStatus>,
    /// The services that have just started, and may be about to serve HTTP.
    pub pending: BTreeSet<String>,
}

/// The [`RoutingProblem::subject`] of a proxy that has stalled.
pub const STALLED_PROXY: &str = "proxy process";

impl RouteReport {
    pub fn has_stalled_proxy(&self) -> bool {
        let mut problems = self.problems.iter();
        problems.any(|problem| problem.subject == STALLED_PROXY)
    }

    /// Adds a warning that needs attention.
    pub fn add_problem(&mut self, subject: &str, reason: String) {
        self.warnings.push(reason.clone());
        self.problems.push(RoutingProblem {
            subject: subject.to_owned(),
            reason,
            cluster: false,
        });
    }
}

/// A failure that belongs to no single route.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutingProblem {
    /// Such as `member us`. It stays the same while the reason changes.
    pub subject: String,
    pub reason: String,
    /// Whether the cluster's leader reported it. The node that receives the report sets this.
    pub cluster: bool,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteStatus {
    /// `PROJECT/SERVICE`, or `KIND/NAMESPACE/NAME` in a cluster. Also used as the metrics label.
    pub name: String,
    /// Whether this is a cluster route.
    pub cluster: bool,
    pub urls: Vec<String>,
    /// The number of ready endpoints.
    pub ready: usize,
    /// Such as `idle`, or the state of a canary.
    pub notes: Vec<String>,
    pub errors: Vec<String>,
    /// Traffic over roughly the last minute.
    pub traffic: RouteTraffic,
    /// The upstream names of the route's backends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<String>,
    /// The ports on which ready replicas refuse connections.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub refused_ports: BTreeSet<u16>,
    /// The addresses of those replicas.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub refusing: BTreeSet<std::net::IpAddr>,
    /// The `errors` for which this node's proxy cannot answer, although the service may be ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<String>,
    /// Keyed by host name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub certificates: BTreeMap<String, CertificateState>,
    /// The `errors` about a served certificate that clients reject.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificate_errors: Vec<String>,
    /// The `notes` about a certificate that expires soon.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificate_warnings: Vec<String>,
    /// The `errors` about an authentication service that is not available, possibly because it is starting.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub auth_errors: Vec<String>,
    /// The upstream names of the route's authentication services.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub auth_upstreams: BTreeSet<String>,
    /// A digest of each entry of a Service's route annotation that this was compiled from.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub digests: BTreeSet<String>,
}

/// Explains one of [`RouteStatus::refused_ports`].
pub fn refused_port_message(port: u16) -> String {
    format!(
        "port {port} refuses connections: the service must listen on 0.0.0.0:{port}, or the route needs another `port`"
    )
}

/// The source of a host name's certificate, or why it has none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CertificateState {
    /// Issued by the local CA.
    Local,
    /// Issued by an ACME server.
    Acme,
    /// Read from a secret.
    Secret,
    /// An ACME order is in progress.
    Ordering,
    /// The last order or renewal failed. The message also appears in [`RouteStatus::errors`].
    Failed(String),
}

/// The routes of a cluster, which are the same on all nodes.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterRoutes {
    /// Identifies the content of the other fields. Empty if there are no routes.
    pub version: String,
    pub table: RouteTable,
    /// Carries no traffic data.
    pub report: RouteReport,
}

/// Asks a manager to copy automatic certificates, and the settings that renew them, between its host and its
/// cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CertificateHandover {
    pub hosts: BTreeSet<String>,
    pub to_cluster: bool,
}

/// Sent by the leader to each node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncRequest {
    /// `None` if the node already has the current routes.
    pub routes: Option<ClusterRoutes>,
}

/// A node's response to a [`SyncRequest`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncReply {
    /// The [`ClusterRoutes::version`] that the node serves.
    pub version: String,
    /// The traffic of the node's proxy.
    pub traffic: Traffic,
}
