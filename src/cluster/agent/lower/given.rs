//! What containers are made with beside their pod: the node, addresses, services, config maps and secrets.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orc_base::{Error, Result};

use crate::agent::unit::DesiredPod;

/// What a pod can read its settings from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Sort {
    /// A config map.
    ConfigMap,
    /// A secret.
    Secret,
}

/// The content of a config map or secret, by key. Never shown.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Data(pub(crate) BTreeMap<String, Vec<u8>>);

impl std::fmt::Debug for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// What was read of the config maps and secrets of a pod's namespace; nothing for those that are not there.
pub(crate) type Sources = BTreeMap<(Sort, String), Option<Data>>;

/// What it takes to make the containers of a pod.
#[derive(Debug, Clone)]
pub(crate) struct Given {
    /// The node's name.
    pub(crate) node: String,
    /// The node's address.
    pub(crate) address: IpAddr,
    /// Thousandths of processors that the node has.
    pub(crate) cpu_milli: i64,
    /// Bytes of memory that the node has.
    pub(crate) memory_bytes: i64,
    /// The pod's addresses, the main one first.
    pub(crate) addresses: Vec<String>,
    /// What tells programs of the services of their namespace.
    pub(crate) links: BTreeMap<String, String>,
    /// The config maps and secrets that are named.
    pub(crate) sources: Sources,
}

impl Given {
    /// The content of a config map or secret; nothing when it may be missing and is. `NotFound` in the words
    /// of the kubelet.
    pub(crate) fn data(&self, sort: Sort, name: &str, optional: bool) -> Result<Option<&Data>> {
        let found = self.sources.get(&(sort, name.to_owned()));
        match found.and_then(Option::as_ref) {
            Some(data) => Ok(Some(data)),
            None if optional => Ok(None),
            None => Err(Error::not_found(format!(
                "{} {name:?} not found",
                sort.name()
            ))),
        }
    }

    /// One value of a config map or secret.
    pub(crate) fn value(
        &self,
        wish: &DesiredPod,
        sort: Sort,
        name: &str,
        key: &str,
        optional: bool,
    ) -> Result<Option<&[u8]>> {
        let Some(data) = self.data(sort, name, optional)? else {
            return Ok(None);
        };
        match data.0.get(key) {
            Some(value) => Ok(Some(value)),
            None if optional => Ok(None),
            None => {
                let namespace = crate::object::Facts::namespace(&wish.pod);
                let kind = match sort {
                    Sort::ConfigMap => "ConfigMap",
                    Sort::Secret => "Secret",
                };
                Err(Error::not_found(format!(
                    "couldn't find key {key} in {kind} {namespace}/{name}"
                )))
            }
        }
    }
}

impl Sort {
    /// As in `configmap "web" not found`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
        }
    }
}
