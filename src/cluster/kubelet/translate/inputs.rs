//! The inputs to translation other than the pod: node details, addresses, services, ConfigMaps and Secrets.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orc_base::{Error, Result};

use crate::desired::DesiredPod;

/// The kinds of object that a pod reads its configuration from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum SourceKind {
    ConfigMap,
    Secret,
}

/// The content of a ConfigMap or Secret, by key. `Debug` prints only the keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SourceData(pub(crate) BTreeMap<String, Vec<u8>>);

impl std::fmt::Debug for SourceData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// ConfigMaps and Secrets of the pod's namespace, by kind and name. `None` for one that does not exist.
pub(crate) type Sources = BTreeMap<(SourceKind, String), Option<SourceData>>;

/// Everything besides the pod that is needed to build its containers and volumes.
#[derive(Debug, Clone)]
pub(crate) struct PodInputs {
    /// The node's name.
    pub(crate) node: String,
    /// The node's address.
    pub(crate) address: IpAddr,
    /// The node's CPU capacity in millicores.
    pub(crate) cpu_milli: i64,
    /// The node's memory capacity.
    pub(crate) memory_bytes: i64,
    /// The pod's IP addresses, primary first.
    pub(crate) addresses: Vec<String>,
    /// The environment variables for Services.
    pub(crate) service_links: BTreeMap<String, String>,
    /// The referenced ConfigMaps and Secrets.
    pub(crate) sources: Sources,
}

impl PodInputs {
    /// The content of a ConfigMap or Secret, or `None` if it is optional and missing. Otherwise `NotFound`,
    /// with the kubelet's message.
    pub(crate) fn data(
        &self,
        source_kind: SourceKind,
        name: &str,
        optional: bool,
    ) -> Result<Option<&SourceData>> {
        let found = self.sources.get(&(source_kind, name.to_owned()));
        match found.and_then(Option::as_ref) {
            Some(data) => Ok(Some(data)),
            None if optional => Ok(None),
            None => Err(Error::not_found(format!(
                "{} {name:?} not found",
                source_kind.name()
            ))),
        }
    }

    /// One value of a ConfigMap or Secret, or `None` if it is optional and missing.
    pub(crate) fn value(
        &self,
        desired: &DesiredPod,
        source_kind: SourceKind,
        name: &str,
        key: &str,
        optional: bool,
    ) -> Result<Option<&[u8]>> {
        let Some(data) = self.data(source_kind, name, optional)? else {
            return Ok(None);
        };
        match data.0.get(key) {
            Some(value) => Ok(Some(value)),
            None if optional => Ok(None),
            None => {
                let namespace = orc_reconcile::object::ResourceExt::namespace(&desired.pod);
                let kind = match source_kind {
                    SourceKind::ConfigMap => "ConfigMap",
                    SourceKind::Secret => "Secret",
                };
                Err(Error::not_found(format!(
                    "couldn't find key {key} in {kind} {namespace}/{name}"
                )))
            }
        }
    }
}

impl SourceKind {
    /// As in `configmap "web" not found`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
        }
    }
}
