//! The membership records and their store keys.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use orc_base::{Context as _, Error, Result, Time};
use orc_host::swarm::ManagerAddress;
use orc_store::{
    Change, Consistency, Entry, Key, NodeId, Precondition, Range, Revision, SecretKey, Store,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::membership::networks::Networks;
use orc_kube::pki::identity::{AltName, Role};
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::token::TokenRecord;

pub(super) const KEY_PREFIX: &str = "/orc/";
/// How many serial numbers of removed nodes are kept. A node that drops off the list is still rejected, but
/// is not told to remove its tasks.
const MAX_REMOVED: usize = 512;

/// The cluster's identity and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The cluster ID, as in node certificates.
    pub id: String,
    pub created: Time,
    pub networks: Networks,
    /// The node heartbeat interval.
    pub heartbeat: Duration,
    /// The validity period of node certificates, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "certificate_life")]
    pub certificate_lifetime: Option<Duration>,
    /// Swarm settings that have no effect and are only stored to be read back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "recorded")]
    pub inert_settings: BTreeMap<String, String>,
    /// With autolock, the key with which managers encrypt their own keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlock_key: Option<SecretKey>,
    /// Where clients reach the managers through a load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub api_addresses: Vec<ManagerAddress>,
    /// How many times the cluster has been recovered. A manager from before a recovery becomes a worker.
    #[serde(rename = "again")]
    pub recovery_count: u32,
}

impl ClusterRecord {
    /// The names and addresses that every manager's certificate includes.
    pub fn api_names(&self) -> Vec<AltName> {
        let mut names = self.networks.api_names();
        names.extend(self.api_addresses.iter().map(|address| match address.ip() {
            Some(ip) => AltName::Address(ip),
            None => AltName::Host(address.host().to_owned()),
        }));
        names
    }

    /// The validity period of new node certificates.
    pub fn node_certificate_lifetime(&self) -> Duration {
        let default = orc_kube::pki::ca::DEFAULT_NODE_VALIDITY;
        self.certificate_lifetime.unwrap_or(default)
    }
}

/// A member node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub role: Role,
    /// The raft member ID, if the node is a manager.
    pub member: Option<NodeId>,
    /// The node's advertised address.
    pub address: SocketAddr,
    /// The index of the node's pod subnet.
    #[serde(rename = "share")]
    pub subnet_index: u32,
    pub joined: Time,
    /// The serial numbers of the node's valid certificates.
    pub certificates: Vec<String>,
}

/// All membership records at one revision.
#[derive(Debug)]
pub(super) struct Records {
    pub(super) cluster: ClusterRecord,
    cluster_revision: Revision,
    pub(super) roots: Roots,
    roots_revision: Revision,
    pub(super) tokens: Vec<(TokenRecord, Revision)>,
    pub(super) nodes: BTreeMap<String, (NodeRecord, Revision)>,
    /// The serial numbers of removed nodes, newest first.
    pub(super) removed: Vec<String>,
    removed_revision: Option<Revision>,
}

impl Records {
    /// Fails with `NotFound` if the cluster is not initialized, as seen at the consistency `read`.
    pub(super) async fn read(store: &dyn Store, read: Consistency) -> Result<Self> {
        let range = Range {
            prefix: KEY_PREFIX.to_owned(),
            ..Range::default()
        };
        Self::from_entries(&store.list(&range, read).await?.entries)
    }

    pub(super) fn from_entries(entries: &[Entry]) -> Result<Self> {
        let (mut cluster, mut roots) = (None, None);
        let (mut tokens, mut nodes) = (Vec::new(), BTreeMap::new());
        let (mut removed, mut removed_revision) = (Vec::new(), None);
        for entry in entries {
            let name = entry
                .key
                .as_str()
                .strip_prefix(KEY_PREFIX)
                .unwrap_or_default();
            match name.split_once('/') {
                None if name == "cluster" => cluster = Some((decode(entry)?, entry.modified)),
                None if name == "roots" => roots = Some((decode(entry)?, entry.modified)),
                None if name == "removed" => {
                    removed = decode(entry)?;
                    removed_revision = Some(entry.modified);
                }
                Some(("tokens", _)) => tokens.push((decode(entry)?, entry.modified)),
                Some(("nodes", node)) => {
                    nodes.insert(node.to_owned(), (decode(entry)?, entry.modified));
                }
                // Ignore keys that a newer release writes.
                _ => {}
            }
        }
        let not_initialized =
            || Error::not_found("the cluster is not initialized: run `orc swarm init`");
        let (roots, roots_revision) = roots.ok_or_else(not_initialized)?;
        let (cluster, cluster_revision) = cluster.ok_or_else(not_initialized)?;
        Ok(Self {
            cluster,
            cluster_revision,
            roots,
            roots_revision,
            tokens,
            nodes,
            removed,
            removed_revision,
        })
    }

    /// The revision of the last change to the settings, roots or tokens. Node changes do not count.
    pub(super) fn version(&self) -> Revision {
        let tokens = self.tokens.iter().map(|(_, revision)| *revision);
        tokens.fold(self.cluster_revision.max(self.roots_revision), Ord::max)
    }

    pub(super) fn cluster_unchanged(&self) -> Result<Precondition> {
        Ok(Precondition::Unchanged(
            key("cluster", "")?,
            self.cluster_revision,
        ))
    }

    /// The lowest pod subnet index that no node uses.
    pub(super) fn free_subnet_index(&self) -> Option<u32> {
        let taken: BTreeSet<u32> = self
            .nodes
            .values()
            .map(|(node, _)| node.subnet_index)
            .collect();
        (0..self.cluster.networks.subnet_count()).find(|index| !taken.contains(index))
    }

    pub(super) fn node(&self, name: &str) -> Result<NodeRecord> {
        let found = self.nodes.get(name);
        found
            .map(|(record, _)| record.clone())
            .ok_or_else(|| Error::not_found(format!("node {name} not found")))
    }

    /// Adds a node's certificates to the removed list.
    pub(super) fn record_removal(&self, node: &NodeRecord) -> Result<(Precondition, Change)> {
        let precondition = match self.removed_revision {
            Some(revision) => Precondition::Unchanged(key("removed", "")?, revision),
            None => Precondition::Absent(key("removed", "")?),
        };
        let serials = node.certificates.iter().chain(&self.removed);
        Ok((
            precondition,
            put("removed", "", &Vec::from_iter(serials.take(MAX_REMOVED)))?,
        ))
    }

    pub(super) fn roots_unchanged(&self) -> Result<Precondition> {
        Ok(Precondition::Unchanged(
            key("roots", "")?,
            self.roots_revision,
        ))
    }

    pub(super) fn token_unchanged(&self, id: &str) -> Result<Precondition> {
        let found = self.tokens.iter().find(|(token, _)| token.id == id);
        let revision = found.map_or_else(Revision::default, |(_, revision)| *revision);
        Ok(Precondition::Unchanged(key("tokens", id)?, revision))
    }

    pub(super) fn node_unchanged(&self, name: &str) -> Result<Precondition> {
        let revision = self
            .nodes
            .get(name)
            .map_or_else(Revision::default, |(_, r)| *r);
        Ok(Precondition::Unchanged(key("nodes", name)?, revision))
    }
}

fn decode<T: DeserializeOwned>(entry: &Entry) -> Result<T> {
    serde_json::from_slice(&entry.value)
        .map_err(|error| Error::internal(error.to_string()))
        .context(|| format!("read {}", entry.key))
}

/// The key of a record. `name` is empty for singletons.
pub(super) fn key(kind: &str, name: &str) -> Result<Key> {
    match name {
        "" => Key::new(format!("{KEY_PREFIX}{kind}")),
        _ if name.contains('/') => Err(Error::invalid(format!("invalid name {name:?}"))),
        _ => Key::new(format!("{KEY_PREFIX}{kind}/{name}")),
    }
}

pub(super) fn put(kind: &str, name: &str, record: &impl Serialize) -> Result<Change> {
    let bytes = serde_json::to_vec(record).map_err(|error| Error::internal(error.to_string()))?;
    Ok(Change::Put(key(kind, name)?, bytes.into()))
}
