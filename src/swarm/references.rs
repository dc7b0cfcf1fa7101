//! What a service speaks of by Docker's names and ids, as it is found in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::swarm::SourceKind;

/// Nodes, secrets, configs and networks.
#[derive(Debug, Clone, Default)]
pub struct References {
    /// The names of nodes by their ids.
    pub nodes: BTreeMap<String, String>,
    /// Secrets and configs by what Docker's users call them.
    pub sources: BTreeMap<(SourceKind, String), SourceObject>,
    /// The names that several secrets, or several configs, have.
    pub ambiguous: BTreeSet<(SourceKind, String)>,
    /// Networks by their ids.
    pub networks: BTreeMap<String, Network>,
}

/// A secret or config in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceObject {
    /// Its namespace.
    pub namespace: String,
    /// Its name there.
    pub name: String,
    /// The keys of its data.
    pub keys: Vec<String>,
    /// Whether its data is a template.
    pub is_template: bool,
}

/// A network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// Its name.
    pub name: String,
    /// Whether it leads nowhere outside.
    pub internal: bool,
    /// Its MTU option.
    pub path_mtu: Option<u32>,
}

impl References {
    /// A secret or config. `NotFound` when there is none of that name.
    pub fn source(&self, kind: SourceKind, name: &str) -> Result<&SourceObject> {
        let key = (kind, name.to_owned());
        if self.ambiguous.contains(&key) {
            return Err(ambiguous(word(kind), name));
        }
        let found = self.sources.get(&key);
        found.ok_or_else(|| Error::not_found(format!("{} not found: {name}", word(kind))))
    }

    /// Says that a secret or config is found under another name in another namespace, too.
    pub fn rename(&mut self, (kind, name): (SourceKind, &str), namespace: &str, to: &str) {
        if let Some(held) = self.sources.get_mut(&(kind, name.to_owned())) {
            (held.namespace, held.name) = (namespace.to_owned(), to.to_owned());
        }
    }

    /// A network by its id or name. `NotFound` when there is none.
    pub fn network(&self, network: &str) -> Result<&Network> {
        let named = || self.networks.values().find(|known| known.name == network);
        let found = self.networks.get(network).or_else(named);
        let found =
            found.ok_or_else(|| Error::not_found(format!("network {network} not found")))?;
        // Nodes know a network only by its name.
        if self
            .networks
            .values()
            .filter(|one| one.name == found.name)
            .count()
            > 1
        {
            return Err(ambiguous("network", &found.name));
        }
        Ok(found)
    }
}

impl SourceObject {
    /// The key of what a task is given. `Invalid` when there are several things in it.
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

fn ambiguous(what: &str, name: &str) -> Error {
    Error::invalid(format!(
        "{what} {name} is ambiguous: find the duplicate with `orc {what} ls`, and remove it"
    ))
}

/// `secret` or `config`.
pub fn word(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "secret",
        SourceKind::Config => "config",
    }
}
