//! API server settings that are fixed before the first object is written.

use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use orc_base::subnet::Subnet;
use orc_kube::Object;

use crate::config::Config;

/// Takes an object, its old version and the IngressClasses. Returns warnings, or an error to reject the
/// object.
type RouteValidator = fn(&Object, Option<&Object>, &[Object]) -> orc_base::Result<Vec<String>>;

/// Settings of a [`LocalObjects`](crate::LocalObjects).
#[derive(Debug, Clone)]
pub struct Settings {
    /// The range of cluster IPs.
    pub service_network: Subnet,
    /// In a dual-stack cluster, the /96 prefix that maps IPv4 cluster IPs to IPv6 ones.
    pub ipv6_prefix: Option<Ipv6Addr>,
    /// The inclusive range for automatically allocated node ports.
    pub node_ports: (u16, u16),
    /// Ports that the cluster itself uses on nodes. No Service may take them.
    pub reserved_ports: [u16; 4],
    /// How often an idle watch gets a bookmark, if it requested them.
    pub bookmark_interval: Duration,
    /// How long a read waits for a `resourceVersion` that the store has not reached.
    pub version_timeout: Duration,
    /// The `kubernetes` section of this manager's configuration file.
    pub config: Arc<Config>,
    /// The ingress controller's admission check.
    pub validate_routes: RouteValidator,
}

impl Default for Settings {
    /// `10.96.0.0/16`, node ports 30000–32767, Swarm's ports reserved, and one bookmark per minute.
    fn default() -> Self {
        Self {
            service_network: Subnet::literal([10, 96, 0, 0], 16),
            ipv6_prefix: None,
            node_ports: (30_000, 32_767),
            reserved_ports: [
                2377,
                4789,
                orc_host::network::cluster::CLIENT_TUNNEL_PORT,
                10250,
            ],
            bookmark_interval: Duration::from_secs(60),
            version_timeout: Duration::from_secs(3),
            config: Arc::default(),
            validate_routes: |_, _, _| Ok(Vec::new()),
        }
    }
}
