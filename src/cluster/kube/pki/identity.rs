//! The identities that certificates carry: a node with its cluster and role, or a user with groups.
//!
//! A node's identity is the SPIFFE ID `spiffe://CLUSTER/node/NODE/ROLE`, so a certificate from one cluster is
//! meaningless in another. The certificate also has the Kubernetes names for a node: the user
//! `system:node:NODE` in the group `system:nodes`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use orc_base::{Error, Result};
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};

/// The Kubernetes group of every node.
pub const NODES_GROUP: &str = "system:nodes";
/// The Kubernetes group with unrestricted access.
pub const ADMIN_GROUP: &str = "system:masters";
/// The prefix of a node's Kubernetes user name.
pub const NODE_PREFIX: &str = "system:node:";

/// A name that the certificate of every manager has, and that of no worker.
pub const ANY_MANAGER: &str = "kubernetes";

/// The DNS names of the API server.
const API_NAMES: [&str; 5] = [
    "localhost",
    ANY_MANAGER,
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];

/// A node's role in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Stores the cluster state and runs the control plane.
    Manager,
    /// Only runs workloads.
    Worker,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Manager => "manager",
            Self::Worker => "worker",
        })
    }
}

impl FromStr for Role {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "manager" => Ok(Self::Manager),
            "worker" => Ok(Self::Worker),
            _ => Err(Error::invalid(
                "invalid role: must be `manager` or `worker`",
            )),
        }
    }
}

/// The identity of a cluster node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The cluster ID: lowercase letters, digits and dashes.
    pub cluster: String,
    /// The name of the Node object.
    pub node: String,
    pub role: Role,
}

impl NodeIdentity {
    /// Fails with `Invalid` if `cluster` or `node` would be ambiguous in a URI, a host name or a user name.
    pub fn new(cluster: &str, node: &str, role: Role) -> Result<Self> {
        if !is_name(cluster) || cluster.contains('.') {
            return Err(Error::invalid(
                "invalid cluster ID: use up to 63 lowercase letters, digits and dashes",
            ));
        }
        if !is_name(node) {
            return Err(Error::invalid(format!(
                "invalid node name {node:?}: use up to 63 lowercase letters, digits, dashes and dots"
            )));
        }
        Ok(Self {
            cluster: cluster.to_owned(),
            node: node.to_owned(),
            role,
        })
    }

    /// Reads the URI that [`fmt::Display`] writes.
    pub fn from_uri(uri: &str) -> Result<Self> {
        let read = || {
            let mut parts = uri.strip_prefix("spiffe://")?.split('/');
            let (cluster, segment) = (parts.next()?, parts.next()?);
            let (node, role) = (parts.next()?, parts.next()?.parse().ok()?);
            let is_complete = segment == "node" && parts.next().is_none();
            is_complete.then(|| Self::new(cluster, node, role).ok())?
        };
        read().ok_or_else(|| Error::invalid("the certificate does not identify a cluster node"))
    }

    /// The TLS server name of this node, which no other node's certificate contains.
    pub fn server_name(&self) -> String {
        format!("{}.node.{}.orc.internal", self.node, self.cluster)
    }

    /// [`NodeIdentity::server_name`] for a TLS client.
    pub fn tls_name(&self) -> Result<ServerName<'static>> {
        ServerName::try_from(self.server_name()).map_err(|error| Error::invalid(error.to_string()))
    }

    /// The node's Kubernetes user name.
    pub fn user(&self) -> String {
        format!("{NODE_PREFIX}{}", self.node)
    }
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster,
            node,
            role,
        } = self;
        write!(f, "spiffe://{cluster}/node/{node}/{role}")
    }
}

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A node; valid for both server and client authentication.
    Node {
        identity: NodeIdentity,
        /// Additional subject alternative names.
        names: Vec<AltName>,
    },
    /// A user; valid only for client authentication.
    User { name: String, groups: Vec<String> },
}

/// A subject alternative name in a server certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AltName {
    Host(String),
    Address(IpAddr),
}

/// A node's additional SANs: its address and, for a manager, every name and address under which clients reach
/// the API.
pub fn alt_names(role: Role, address: IpAddr, api: &[AltName]) -> Vec<AltName> {
    let mut names = vec![AltName::Address(address)];
    if role == Role::Manager {
        names.extend_from_slice(api);
        names.push(AltName::Address(Ipv4Addr::LOCALHOST.into()));
        names.extend(API_NAMES.map(|name| AltName::Host(name.to_owned())));
    }
    names
}

/// A DNS-1123 subdomain of at most 63 characters.
fn is_name(text: &str) -> bool {
    text.len() <= 63 && crate::names::subdomain(text).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uri_round_trips() {
        let node = NodeIdentity::new("c1", "web-1.example", Role::Manager).unwrap();
        let uri = "spiffe://c1/node/web-1.example/manager";
        assert_eq!(node.to_string(), uri);
        assert_eq!(NodeIdentity::from_uri(uri).unwrap(), node);
    }

    #[test]
    fn rejects_malformed_uris() {
        for uri in [
            "",
            "https://c1/node/n/worker",
            "spiffe://c1/node/n",
            "spiffe://c1/node/n/root",
            "spiffe://c1/node/n/worker/x",
            "spiffe://c1/user/n/worker",
            "spiffe://c1/node/N/worker",
            "spiffe://c1/node/../worker",
            "spiffe://c.1/node/n/worker",
        ] {
            assert!(NodeIdentity::from_uri(uri).is_err(), "{uri}");
        }
    }

    #[test]
    fn rejects_ambiguous_node_names() {
        for name in [
            "",
            "-a",
            "a-",
            "a..b",
            "a/b",
            "a:b",
            "A",
            "a b",
            &"a".repeat(64),
        ] {
            assert!(
                NodeIdentity::new("c1", name, Role::Worker).is_err(),
                "{name}"
            );
        }
    }
}
