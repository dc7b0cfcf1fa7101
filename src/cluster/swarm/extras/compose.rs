//! Settings that make the sandbox of an `orc up` task behave like the service's container on a single host.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use orc_host::container::NetworkMode;
use orc_host::container::sandbox::SandboxSpec;
use orc_host::network::Link;
use orc_host::swarm::{STACK, ServiceSpec};
use serde::{Deserialize, Serialize};

use crate::id;
use crate::keys::SLOT;

/// The names and network settings of a Compose task.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ComposeTask {
    pub project: String,
    /// The service's name in the project.
    pub service: String,
    /// Its aliases on all networks.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
    /// Maps each link alias to its target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
    /// `network_mode: none`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_network: bool,
}

impl ComposeTask {
    /// `None` for a service with Swarm's semantics.
    pub(crate) fn from_spec(spec: &ServiceSpec) -> Option<Self> {
        let project = spec.labels.get(STACK).cloned().unwrap_or_default();
        let service = spec.name.strip_prefix(&format!("{project}_"));
        let container = &spec.task.container;
        let endpoints = || container.networks.iter();
        let links = endpoints().flat_map(|endpoint| endpoint.links.clone());
        spec.is_compose().then(|| Self {
            service: service.unwrap_or(&spec.name).to_owned(),
            project,
            aliases: endpoints()
                .flat_map(|endpoint| endpoint.aliases.clone())
                .collect(),
            links: links.map(|link| (link.alias, link.peer)).collect(),
            no_network: container.network_mode == NetworkMode::None,
        })
    }

    /// The name that the replica has on one host: `shop-db-1`.
    pub fn replica_name(&self, pod: &Pod) -> String {
        let annotations = pod.metadata.annotations.as_ref();
        let slot = annotations.and_then(|all| all.get(SLOT.name));
        format!(
            "{}-{}-{}",
            self.project,
            self.service,
            slot.map_or("1", String::as_str)
        )
    }

    /// Applies the settings to the pod's sandbox.
    pub fn configure(&self, pod: &Pod, sandbox: &mut SandboxSpec) {
        sandbox.compose = true;
        match pod.spec.as_ref().and_then(|spec| spec.hostname.clone()) {
            Some(hostname) => sandbox.hostname = hostname,
            None if sandbox.host_network => {}
            None => sandbox.hostname = default_hostname(pod),
        }
        if self.no_network {
            sandbox.networks.clear();
        }
        // The process may bind to its own name at startup, before the cluster knows the task's address.
        let own_names = [self.service.clone(), self.replica_name(pod)];
        let own_names = own_names
            .iter()
            .chain(&self.aliases)
            .map(|alias| (alias, &sandbox.name));
        let links = own_names.chain(&self.links).map(|(alias, peer)| Link {
            peer: peer.clone(),
            alias: alias.clone(),
        });
        if let Some(endpoint) = sandbox.networks.first_mut() {
            endpoint.links.extend(links);
        }
    }
}

/// Returns twelve hexadecimal digits, which the engine uses as the prefix of the container ID. The first is a
/// letter, so that the name is never parsed as a number.
pub fn default_hostname(pod: &Pod) -> String {
    let hash = id::hash(pod.metadata.uid.as_deref().unwrap_or_default());
    format!("{:012x}", hash >> 16 | 0xc << 44)
}
