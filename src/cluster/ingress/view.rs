//! The objects that routes depend on, and the replicas of Services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::{CANARY, IDLE_TIMEOUT};
use orc_host::ingress::table::KeyPair;
use orc_ingress::{CanaryGroup, Replicas, Services};
use orc_kube::Object;
use orc_kube::json::{fields, items, strings, text};
use orc_kube::kinds::VIRTUAL_IP;
use orc_kube::node_keys::ADDRESS;
use orc_swarm::keys::{CANARY_STATE, IDLE_REPLICAS};
use serde_json::{Value, json};

pub(super) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
const OF_SERVICE: &str = "kubernetes.io/service-name";

/// Objects by kind, namespace and name.
#[derive(Default)]
pub(super) struct View {
    objects: BTreeMap<(&'static str, String, String), Object>,
    /// By the UID of their Deployment.
    pub(super) canaries: BTreeMap<String, Canaries>,
    pub(super) network_policies: super::policies::PolicyView,
    /// Why the proxy cannot have a port of the nodes.
    pub(super) taken_ports: BTreeMap<u16, String>,
}

/// The pods of a Deployment that are not of its stable version, by UID.
#[derive(Default)]
pub(super) struct Canaries {
    /// Of the version that is being tested.
    pub(super) current: Option<(CanaryGroup, BTreeSet<String>)>,
    /// Also of those that were rejected.
    pub(super) all: BTreeSet<String>,
}

impl View {
    /// Stores what matters of an object. Returns whether the view changed.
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
        match essence(kind, object) {
            Some(object) if self.objects.get(&key) == Some(&object) => false,
            Some(object) => {
                self.objects.insert(key, object);
                true
            }
            None => self.objects.remove(&key).is_some(),
        }
    }

    pub(super) fn remove(&mut self, kind: &'static str, namespace: String, name: String) -> bool {
        self.network_policies.remove(kind, &namespace, &name)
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

    pub(super) fn inside<'a>(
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

    /// A Secret of the type `kubernetes.io/tls`, or one with the chain and the key in one value.
    pub(super) fn certificate(&self, namespace: &str, name: &str) -> Result<KeyPair> {
        let secret = self.get("Secret", namespace, name).ok_or_else(|| {
            Error::not_found(format!(
                "secret {namespace}/{name} does not exist, or has no certificate in PEM"
            ))
        })?;
        let pair = KeyPair {
            chain: secret.text(&["chain"]).into(),
            key: secret.text(&["key"]).into(),
        };
        match secret.get(&["error"]).as_str() {
            Some(error) => {
                Err(Error::invalid(error)).context(|| format!("secret {namespace}/{name}"))
            }
            None => Ok(pair),
        }
    }

    fn replicas(&self, service: &Object, port: &Value) -> Replicas {
        let deployments = || {
            self.inside("Deployment", service.namespace())
                .filter(|one| selects(service, one))
        };
        let canaries: Vec<&Canaries> = deployments()
            .filter_map(|one| self.canaries.get(one.uid()))
            .collect();
        let current = canaries
            .iter()
            .find_map(|canaries| canaries.current.as_ref());
        let mut replicas = Replicas {
            canary: current.map(|(group, _)| group.clone()),
            h2c: matches!(
                text(port, "appProtocol"),
                "kubernetes.io/h2c" | "grpc" | "h2c"
            ),
            is_idle: deployments().any(|one| one.annotation(IDLE_TIMEOUT).is_some()),
            ..Replicas::default()
        };
        let own =
            strings(service.get(&["spec"]), "clusterIPs").chain(service.annotation(VIRTUAL_IP));
        replicas
            .addresses
            .extend(own.filter_map(|ip| address(ip, &port["port"])));
        let slices = self.inside("EndpointSlice", service.namespace());
        let slices = slices.filter(|slice| slice.label(OF_SERVICE) == Some(service.name()));
        let family = service
            .list(&["spec", "ipFamilies"])
            .first()
            .and_then(Value::as_str)
            .unwrap_or("IPv4");
        let mut leaving = Vec::new();
        for slice in slices.filter(|slice| slice.text(&["addressType"]) == family) {
            let ports = slice.list(&["ports"]);
            let target = match ports
                .iter()
                .find(|one| text(one, "name") == text(port, "name"))
            {
                Some(target) => target,
                None if service.list(&["spec", "ports"]).is_empty() => port,
                None => continue,
            };
            for endpoint in slice.list(&["endpoints"]) {
                let Some(address) =
                    strings(endpoint, "addresses").find_map(|ip| address(ip, &target["port"]))
                else {
                    continue;
                };
                replicas.addresses.push(address);
                let (uid, conditions) =
                    (text(&endpoint["targetRef"], "uid"), &endpoint["conditions"]);
                let is_ready = conditions["ready"] != false;
                match &mut replicas.canary {
                    Some(canary) if current.is_some_and(|(_, pods)| pods.contains(uid)) => {
                        canary.ready.extend(is_ready.then_some(address));
                    }
                    _ if canaries.iter().any(|canaries| canaries.all.contains(uid)) => {}
                    _ if is_ready => replicas.ready.push(address),
                    _ => leaving.extend((conditions["serving"] == true).then_some(address)),
                }
            }
        }
        if replicas.ready.is_empty() && !replicas.is_idle {
            replicas.ready = leaving;
        }
        replicas
    }
}

impl Services for View {
    /// A Service without ports, such as that of a Swarm service, takes any number.
    fn find(&self, namespace: &str, name: &str, port: &str) -> (String, Result<Replicas>) {
        let name = orc_swarm::names::label(name);
        let upstream =
            |port: &dyn std::fmt::Display| format!("{}{port}", upstream_prefix(namespace, &name));
        let missing = |why: &str| {
            (
                upstream(&port),
                Err(Error::not_found(format!(
                    "service {namespace}/{name} {why}"
                ))),
            )
        };
        let Some(service) = self.get("Service", namespace, &name) else {
            return missing("not found");
        };
        if service.text(&["spec", "type"]) == "ExternalName" {
            return missing("is an ExternalName, which routes do not support");
        }
        let (ports, number) = (service.list(&["spec", "ports"]), port.parse::<u16>().ok());
        let any = json!({ "port": number });
        let is_it = |one: &&Value| {
            one["protocol"] != "UDP" && (one["name"] == port || one["port"] == any["port"])
        };
        match ports
            .iter()
            .find(is_it)
            .or((ports.is_empty() && number.is_some()).then_some(&any))
        {
            Some(port) => (upstream(&port["port"]), Ok(self.replicas(service, port))),
            None => missing(&format!("has no TCP port {port}")),
        }
    }
}

/// What the names of a Service's upstreams start with.
pub(super) fn upstream_prefix(namespace: &str, service: &str) -> String {
    format!("{service}.{namespace}:")
}

/// Whether a Service selects the pods of a Deployment.
pub(super) fn selects(service: &Object, deployment: &Object) -> bool {
    let selector = service.texts(&["spec", "selector"]);
    let labels = deployment.get(&["spec", "template", "metadata", "labels"]);
    !selector.is_empty() && selector.iter().all(|(key, value)| labels[key] == *value)
}

/// The proxy runs on the node, so an endpoint must not lead to the node's own or to a cloud's metadata services.
fn address(ip: &str, port: &Value) -> Option<SocketAddr> {
    let ip = ip.parse::<IpAddr>().ok()?.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let port = u16::try_from(port.as_u64()?).ok()?;
    (!ip.is_loopback() && !ip.is_unspecified() && !is_link_local).then_some((ip, port).into())
}

/// The part of an object that routes depend on, if there is any.
fn essence(kind: &str, object: Object) -> Option<Object> {
    let mut brief = Object::new("", kind, object.namespace(), object.name());
    let has = |keys: &[&str]| keys.iter().any(|key| object.annotation(key).is_some());
    match kind {
        "Deployment" => return has(&[CANARY, IDLE_TIMEOUT, IDLE_REPLICAS]).then_some(object),
        "ReplicaSet" => return has(&[CANARY_STATE]).then_some(object),
        "CustomResourceDefinition" => {
            return (object.text(&["spec", "group"]) == GATEWAY_GROUP).then_some(object);
        }
        "Node" => {
            let mut conditions = items(object.get(&["status"]), "conditions").iter();
            brief.set(
                &["ready"],
                conditions.any(|one| one["type"] == "Ready" && one["status"] == "True"),
            );
            brief.set(&["address"], object.annotation(ADDRESS));
        }
        "Secret" => {
            let data = json!({ "data": object.get(&["data"]) });
            let own = fields(&data, "data").filter(|(key, _)| *key != "ca.crt");
            let pair = KeyPair::from_bundle(
                &own.map(|(_, value)| decode(value.as_str().unwrap_or_default()))
                    .collect::<String>(),
            );
            if pair.chain.is_empty() {
                return None;
            }
            brief.set(
                &["error"],
                orc_ingress::check_certificate(&pair)
                    .err()
                    .map(|error| error.to_string()),
            );
            brief.set(&["chain"], pair.chain);
            brief.set(&["key"], pair.key);
        }
        _ => return Some(object),
    }
    Some(brief)
}

/// A value of a Secret as text.
pub(super) fn decode(value: &str) -> String {
    String::from_utf8_lossy(&BASE64_STANDARD.decode(value).unwrap_or_default()).into_owned()
}
