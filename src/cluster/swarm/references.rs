//! Resolves the Docker names and IDs in a service spec to cluster objects.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::swarm::SourceKind;

/// The nodes, secrets, configs and networks that a service can refer to.
#[derive(Debug, Clone, Default)]
pub struct References {
    /// Node names by ID.
    pub nodes: BTreeMap<String, String>,
    /// Secrets and configs by Docker name.
    pub sources: BTreeMap<(SourceKind, String), SourceObject>,
    /// The names shared by several secrets or several configs.
    pub ambiguous: BTreeSet<(SourceKind, String)>,
    /// Networks by ID.
    pub networks: BTreeMap<String, Network>,
}

/// A secret or config in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceObject {
    pub namespace: String,
    pub name: String,
    /// The keys of its data.
    pub keys: Vec<String>,
    /// Whether its data is a template.
    pub is_template: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    pub name: String,
    /// Whether it has no external connectivity.
    pub internal: bool,
    /// Its MTU option.
    pub path_mtu: Option<u32>,
}

impl References {
    /// Looks up a secret or config. Fails with `NotFound` if it is missing and `Invalid` if the name is
    /// ambiguous.
    pub fn source(&self, kind: SourceKind, name: &str) -> Result<&SourceObject> {
        let key = (kind, name.to_owned());
        if self.ambiguous.contains(&key) {
            return Err(ambiguous_error(kind_name(kind), name));
        }
        let found = self.sources.get(&key);
        found.ok_or_else(|| Error::not_found(format!("{} not found: {name}", kind_name(kind))))
    }

    /// Points the reference to a secret or config at an object in another namespace.
    pub fn redirect(&mut self, (kind, name): (SourceKind, &str), namespace: &str, new_name: &str) {
        if let Some(source) = self.sources.get_mut(&(kind, name.to_owned())) {
            (source.namespace, source.name) = (namespace.to_owned(), new_name.to_owned());
        }
    }

    /// Looks up a network by ID or name. Fails with `NotFound` if it is missing and `Invalid` if the name is
    /// ambiguous.
    pub fn network(&self, network: &str) -> Result<&Network> {
        let by_name = || {
            self.networks
                .values()
                .find(|candidate| candidate.name == network)
        };
        let found = self.networks.get(network).or_else(by_name);
        let found =
            found.ok_or_else(|| Error::not_found(format!("network {network} not found")))?;
        // Nodes know a network only by its name.
        if self
            .networks
            .values()
            .filter(|other| other.name == found.name)
            .count()
            > 1
        {
            return Err(ambiguous_error("network", &found.name));
        }
        Ok(found)
    }
}

impl SourceObject {
    /// The single data key, which a task mounts. Fails with `Invalid` unless there is exactly one.
    pub fn key(&self) -> Result<&str> {
        match self.keys.as_slice() {
            [key] => Ok(key),
            keys => Err(Error::invalid(format!(
                "{}/{} has {} keys, but a task can mount only one: create a separate secret or config for each key",
                self.namespace,
                self.name,
                keys.len()
            ))),
        }
    }
}

fn ambiguous_error(kind: &str, name: &str) -> Error {
    Error::invalid(format!(
        "{kind} {name} is ambiguous: find the duplicate with `orc {kind} ls`, and remove it"
    ))
}

/// `secret` or `config`.
pub fn kind_name(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "secret",
        SourceKind::Config => "config",
    }
}
