//! The protocol between the proxies of federated clusters.
//!
//! A member connects to another's HTTPS port with [`SERVER_NAME`], verifies the group's certificate, and
//! sends the group's token. The request is either one that fails over, or a health probe, which has
//! [`SERVER_NAME`] as its host too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Only a TLS server name: RFC 6761 reserves `.invalid`.
pub const SERVER_NAME: &str = "federation.orc.invalid";
/// The request header with [`Federation::token`].
pub const TOKEN_HEADER: &str = "x-orc-federation";
/// The request header with the namespace of the route that fails over. Release 0.3.0 does not send it.
pub const NAMESPACE_HEADER: &str = "x-orc-namespace";

/// The namespace that owns each host name.
pub type HostOwners = BTreeMap<String, String>;

/// A proxy's part in a federation.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Federation {
    /// Lets a leader recognize its own cluster among the members.
    pub id: String,
    pub token: String,
    /// The upstreams of the other members, in order of preference.
    pub peers: Vec<String>,
    /// Of the hosts that this cluster serves with failover or DNS records.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: HostOwners,
    /// For each served name of `dns-hosts`, the host of its routes, which may be a wildcard. `None` if they
    /// lack a valid certificate.
    #[serde(rename = "dnsHosts", skip_serializing_if = "BTreeMap::is_empty")]
    pub dns_hosts: BTreeMap<String, Option<String>>,
}

impl std::fmt::Debug for Federation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Federation")
            .field("peers", &self.peers)
            .finish_non_exhaustive()
    }
}

/// The response to a health probe.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// See [`Federation::id`].
    pub id: String,
    /// The hosts whose routes all have a backend.
    pub hosts: BTreeSet<String>,
    /// See [`Federation::owners`].
    pub owners: HostOwners,
}
