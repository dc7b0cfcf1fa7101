//! The ingress controller's cache of the objects that routes depend on. `secret_lookup` and `endpoints` add
//! queries to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use orc_host::ingress::access::BackendTls;
use orc_host::ingress::settings::{CANARY, IDLE_TIMEOUT};
use orc_ingress::CanaryGroup;
use orc_kube::Object;
use orc_kube::json::items;
use orc_kube::node_keys::ADDRESS;
use orc_swarm::keys::{CANARY_STATE, IDLE_REPLICAS};
use serde_json::Value;

use crate::secret_data::{CA_KEY, parse_secret};

pub(super) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// Objects by kind, namespace and name.
#[derive(Default)]
pub(super) struct View {
    objects: BTreeMap<(&'static str, String, String), Object>,
    pub(super) backend_tls: BTreeMap<PortKey, TlsPolicy>,
    /// Keyed by Deployment UID.
    pub(super) canaries: BTreeMap<String, Canaries>,
    pub(super) network_policies: super::policies::PolicyView,
    pub(super) updates: super::updates::Updates,
    /// The node ports that the proxy cannot use, each with the reason.
    pub(super) taken_ports: BTreeMap<u16, String>,
}

/// A Service's namespace and name, and a port name. An empty port name means all ports.
pub(super) type PortKey = [String; 3];

/// A BackendTLSPolicy with its settings, or the reason why it is invalid.
pub(super) struct TlsPolicy {
    pub(super) name: String,
    pub(super) tls: std::result::Result<BackendTls, String>,
}

/// The UIDs of a Deployment's pods that do not run its stable version.
#[derive(Default)]
pub(super) struct Canaries {
    /// The pods of the version under test.
    pub(super) current: Option<(CanaryGroup, BTreeSet<String>)>,
    /// Also includes the pods of rejected versions.
    pub(super) all: BTreeSet<String>,
}

impl View {
    /// Stores the relevant fields of an object. Returns whether the view changed.
    pub(super) fn set(&mut self, kind: &'static str, value: Value) -> bool {
        if let Some(has_changed) = self.network_policies.set(kind, &value) {
            return has_changed;
        }
        let Ok(object) = Object::from_value(value) else {
            return false;
        };
        let key = (
            kind,
            object.namespace().to_owned(),
            object.name().to_owned(),
        );
        let is_updated = kind == "Deployment" && self.updates.set(&object);
        let has_changed = match relevant_fields(kind, object) {
            Some(object) if self.objects.get(&key) == Some(&object) => false,
            Some(object) => {
                self.objects.insert(key, object);
                true
            }
            None => self.objects.remove(&key).is_some(),
        };
        has_changed || is_updated
    }

    pub(super) fn remove(&mut self, kind: &'static str, namespace: String, name: String) -> bool {
        self.network_policies.remove(kind, &namespace, &name)
            | (kind == "Deployment" && self.updates.remove(&namespace, &name))
            | self.objects.remove(&(kind, namespace, name)).is_some()
    }

    pub(super) fn get(&self, kind: &'static str, namespace: &str, name: &str) -> Option<&Object> {
        self.objects
            .get(&(kind, namespace.to_owned(), name.to_owned()))
    }

    pub(super) fn all(&self, kind: &'static str) -> impl Iterator<Item = &Object> {
        let from = self.objects.range((kind, String::new(), String::new())..);
        from.take_while(move |(key, _)| key.0 == kind)
            .map(|(_, object)| object)
    }

    pub(super) fn in_namespace<'a>(
        &'a self,
        kind: &'static str,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Object> {
        let from = self
            .objects
            .range((kind, namespace.to_owned(), String::new())..);
        from.take_while(move |(key, _)| key.0 == kind && key.1 == namespace)
            .map(|(_, object)| object)
    }

    /// The addresses of the ready nodes.
    pub(super) fn node_addresses(&self) -> Vec<&str> {
        let ready = self.all("Node").filter(|node| node.flag(&["ready"]));
        ready
            .filter_map(|node| Some(node.get(&["address"]).as_str()?.rsplit_once(':')?.0))
            .collect()
    }

    pub(super) fn is_node_address(&self, ip: IpAddr) -> bool {
        self.all("Node").any(|node| {
            node.text(&["address"])
                .parse::<SocketAddr>()
                .is_ok_and(|address| address.ip() == ip)
        })
    }
}

/// Reduces an object to the fields that routes depend on. `None` if there are none.
fn relevant_fields(kind: &str, object: Object) -> Option<Object> {
    let mut stripped = Object::new("", kind, object.namespace(), object.name());
    let has = |keys: &[&str]| keys.iter().any(|key| object.annotation(key).is_some());
    match kind {
        "Deployment" => return has(&[CANARY, IDLE_TIMEOUT, IDLE_REPLICAS.name]).then_some(object),
        "ReplicaSet" => return has(&[CANARY_STATE]).then_some(object),
        "CustomResourceDefinition" => {
            return (object.text(&["spec", "group"]) == GATEWAY_GROUP).then_some(object);
        }
        "Node" => {
            let mut conditions = items(object.get(&["status"]), "conditions").iter();
            stripped.set(
                &["ready"],
                conditions
                    .any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
            );
            stripped.set(&["address"], object.annotation(ADDRESS.name));
            stripped.set(&["cloud"], has(&[orc_kube::node_keys::CLOUD_PROVIDER]));
        }
        "ConfigMap" => stripped.set(&["values", CA_KEY], object.at(&["data", CA_KEY])?.clone()),
        "Secret" => return parse_secret(&object),
        _ => return Some(object),
    }
    Some(stripped)
}
