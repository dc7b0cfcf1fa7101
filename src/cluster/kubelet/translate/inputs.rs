//! The inputs to translation other than the pod: node details, addresses, services, ConfigMaps and Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orc_base::{Error, Result};

use crate::desired::{DesiredPod, PodContainer};

/// The kinds of object that a pod reads its configuration from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum SourceKind {
    ConfigMap,
    Secret,
}

/// The content of a ConfigMap or Secret, by key. `Debug` prints only the keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SourceData {
    pub(crate) entries: BTreeMap<String, Vec<u8>>,
    /// The keys of a ConfigMap's `binaryData`, which is only for files.
    pub(crate) binary_keys: BTreeSet<String>,
}

impl SourceData {
    /// The entries that can become environment variables.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        let entries = self.entries.iter();
        entries.filter(|(key, _)| !self.binary_keys.contains(*key))
    }
}

impl std::fmt::Debug for SourceData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.entries.keys()).finish()
    }
}

/// ConfigMaps and Secrets of the pod's namespace, by kind and name. `None` for one that does not exist.
pub(crate) type Sources = BTreeMap<(SourceKind, String), Option<SourceData>>;

/// What has to be read for a container or for a pod's volumes.
pub(crate) struct References<'c> {
    pub(crate) sources: BTreeSet<(SourceKind, String)>,
    /// The container whose env files and seccomp profile are needed.
    pub(crate) container: Option<&'c PodContainer>,
}

/// What a node offers to pods, as in its status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allocatable {
    pub(crate) cpu_milli: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) disk_bytes: i64,
}

/// Everything besides the pod that is needed to build its containers and volumes.
#[derive(Debug, Clone)]
pub(crate) struct PodInputs {
    /// The node's name.
    pub(crate) node: String,
    /// The node's address.
    pub(crate) address: IpAddr,
    pub(crate) allocatable: Allocatable,
    /// The node's memory capacity.
    pub(crate) memory_bytes: i64,
    /// The pod's IP addresses, primary first.
    pub(crate) addresses: Vec<String>,
    /// The environment variables for Services.
    pub(crate) service_links: BTreeMap<String, String>,
    /// The referenced ConfigMaps and Secrets.
    pub(crate) sources: Sources,
    /// The files of the container's `fileKeyRef`s, by volume and path.
    pub(crate) env_files: BTreeMap<(String, String), String>,
    /// The content of the container's `Localhost` seccomp profile.
    pub(crate) seccomp_profile: Option<String>,
    /// The groups that the pod's PersistentVolumes ask for.
    pub(crate) volume_groups: BTreeSet<u32>,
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

    /// One value of a ConfigMap or Secret for a variable, or `None` if it is optional and missing.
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
        match data.variables().find(|(name, _)| *name == key) {
            Some((_, value)) => Ok(Some(value)),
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
