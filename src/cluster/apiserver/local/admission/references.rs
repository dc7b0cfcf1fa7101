//! Collects an object's references to resources that all namespaces share. Does no I/O.
//!
//! Controllers write without a user, so this includes everything that they derive from the object: its
//! templates, and the revisions that a rollback restores.

use std::collections::{BTreeMap, BTreeSet};

use orc_host::container::{ContainerSpec, Mount};
use orc_host::swarm::ServiceSpec;
use orc_host::volume::project_files::{is_cluster_image, mounted_image, required_images};
use orc_kube::Object;
use orc_swarm::extras::Extras;
use orc_swarm::keys::{ALIASES, INTERNAL_NETWORKS, NETWORK_ALIASES, NETWORKS, SERVICE};
use orc_swarm::{names, network, ownership};
use serde::Deserialize;
use serde_json::Value;

use crate::keys::{self, Referent, Setter};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reference {
    Stack(String),
    /// A service, secret or config.
    Name(String),
    Volume(String),
    /// An image ID, or the name of a file image. Nodes check all other names, whose meaning can change.
    Image(String),
    ServiceId(String),
    /// The name of a network that the object defines.
    Definition(String),
    /// Membership of a network, by name or ID.
    Network(String),
    /// A network that the object declares internal.
    Internal(String),
    /// A network, and a DNS name on it.
    Alias(String, String),
    /// A port that is opened on every node.
    Port(PortKind, u16),
    /// A key that only administrators may set, and its value.
    Reserved(String, String),
    /// A value that cannot be checked. Another release might still act on it.
    Invalid(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PortKind {
    NodePort,
    /// A node port of a Swarm or Compose service.
    Published,
    LoadBalancer,
}

/// The references of an object, each with the key or field that contains it.
pub(super) fn collect(object: &Object) -> BTreeMap<Reference, String> {
    let mut collector = Collector::default();
    collector.visit_object(object);
    collector.found
}

/// The object's volumes, and its images under any kind of name.
pub(super) fn images_and_volumes(object: &Object) -> BTreeSet<Reference> {
    let mut collector = Collector {
        includes_tags: true,
        ..Collector::default()
    };
    collector.visit_object(object);
    let all = collector.found.into_keys();
    all.filter(|reference| matches!(reference, Reference::Image(_) | Reference::Volume(_)))
        .collect()
}

/// The ports that a Service opens on the nodes, with their protocols.
pub(super) fn node_ports(service: &Object) -> BTreeSet<(PortKind, u16, &str)> {
    let spec = service.get(&["spec"]);
    let kind = if service.label(SERVICE).is_some() {
        PortKind::Published
    } else {
        PortKind::NodePort
    };
    let mut all = vec![(PortKind::NodePort, &spec["healthCheckNodePort"], "TCP")];
    for port in service.list(&["spec", "ports"]) {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        all.push((kind, &port["nodePort"], protocol));
        if spec["type"] == "LoadBalancer"
            && spec["loadBalancerClass"].as_str().is_none_or(str::is_empty)
        {
            all.push((PortKind::LoadBalancer, &port["port"], protocol));
        }
    }
    all.into_iter()
        .filter_map(|(kind, number, protocol)| {
            Some((kind, u16::deserialize(number).ok()?, protocol))
        })
        .filter(|(_, number, _)| *number != 0)
        .collect()
}

#[derive(Default)]
struct Collector {
    found: BTreeMap<Reference, String>,
    in_revision: bool,
    includes_tags: bool,
}

#[derive(Deserialize)]
pub(super) struct Revision {
    pub(super) spec: ServiceSpec,
    pub(super) objects: Vec<Value>,
}

impl Collector {
    fn add(&mut self, key: &str, reference: Reference) {
        self.found
            .entry(reference)
            .or_insert_with(|| key.to_owned());
    }

    fn visit_object(&mut self, object: &Object) {
        for (key, value) in object.labels().into_iter().chain(object.annotations()) {
            match keys::lookup(key).map(|(setter, _)| setter) {
                Some(Setter::Owner(Referent::Networks)) => self.visit_networks(object),
                Some(Setter::Owner(Referent::Definition)) => {
                    self.visit_network_definition(key, object);
                }
                Some(Setter::Owner(Referent::Extras)) => self.visit_extras(key, value),
                Some(Setter::Owner(Referent::Revision)) => self.visit_revision(key, value, object),
                Some(Setter::Owner(Referent::Project)) => {
                    if ownership::is_stack_of(object.namespace(), value) {
                        self.add(key, Reference::Name(names::service_name(object)));
                    }
                }
                _ => self.visit_label(key, value),
            }
        }
        if object.kind() == "Service" {
            for (kind, number, _) in node_ports(object) {
                self.add("spec", Reference::Port(kind, number));
            }
        }
        let containers = ["initContainers", "containers", "ephemeralContainers"]
            .into_iter()
            .flat_map(|list| object.list(&["spec", list]));
        let volumes = object.list(&["spec", "volumes"]).iter();
        let images = containers
            .map(|container| &container["image"])
            .chain(volumes.map(|volume| &volume["image"]["reference"]));
        self.visit_images("spec", images.filter_map(Value::as_str));
        let templates = ["template", "jobTemplate"].map(|field| object.get(&["spec", field]));
        for template in templates
            .into_iter()
            .chain(object.list(&["spec", "volumeClaimTemplates"]))
            .chain(
                object
                    .list(&["spec", "volumes"])
                    .iter()
                    .map(|volume| &volume["ephemeral"]["volumeClaimTemplate"]),
            )
        {
            if template.is_object()
                && let Ok(template) = Object::from_value(template.clone())
            {
                self.visit_object(&template);
            }
        }
    }

    fn visit_images<'a>(&mut self, key: &str, images: impl Iterator<Item = &'a str>) {
        for image in images {
            if self.includes_tags || is_cluster_image(image) {
                self.add(key, Reference::Image(image.into()));
            }
        }
    }

    fn visit_label(&mut self, key: &str, value: &str) {
        let reference = match keys::lookup(key).map(|(setter, _)| setter) {
            Some(Setter::Owner(Referent::Stack | Referent::Project)) => {
                Reference::Stack(value.into())
            }
            Some(Setter::Owner(Referent::Name)) => Reference::Name(value.into()),
            Some(Setter::Owner(Referent::ServiceId)) => Reference::ServiceId(value.into()),
            Some(Setter::Owner(Referent::Slot)) if value.parse::<u64>().is_err() => {
                Reference::Invalid(value.into())
            }
            Some(Setter::Administrator | Setter::Node) => {
                Reference::Reserved(key.into(), value.into())
            }
            // The other `Owner` keys take effect only on API objects.
            Some(Setter::Owner(_) | Setter::Writer) | None => return,
        };
        self.add(key, reference);
    }

    fn visit_labels(&mut self, labels: &BTreeMap<String, String>) {
        for (key, value) in labels {
            self.visit_label(key, value);
        }
    }

    fn visit_networks(&mut self, service: &Object) {
        for network in NETWORKS.items(service) {
            self.add(NETWORKS.name, Reference::Network(network.into()));
        }
        for network in INTERNAL_NETWORKS.items(service) {
            self.add(INTERNAL_NETWORKS.name, Reference::Internal(network.into()));
        }
        for (network, alias) in NETWORK_ALIASES
            .items(service)
            .filter_map(|pair| pair.rsplit_once('='))
        {
            self.add(
                NETWORK_ALIASES.name,
                Reference::Alias(network.into(), alias.into()),
            );
        }
        if let (None, Some(aliases)) = (
            service.annotation(NETWORK_ALIASES.name),
            service.annotation(ALIASES.name),
        ) {
            // A digest, to avoid the cross product of two long lists.
            let digest = format!(
                "{:?}",
                ring::digest::digest(&ring::digest::SHA256, aliases.as_bytes())
            );
            for network in NETWORKS.items(service) {
                self.add(
                    ALIASES.name,
                    Reference::Alias(network.into(), digest.clone()),
                );
            }
        }
    }

    fn visit_network_definition(&mut self, key: &str, map: &Object) {
        if let Some(network) = network::from_config_map(map) {
            self.visit_labels(&network.spec.labels);
            self.add(key, Reference::Definition(network.spec.name));
        }
    }

    fn visit_extras(&mut self, key: &str, text: &str) {
        let Ok(main) = serde_json::from_str::<Extras>(text) else {
            return self.add(key, Reference::Invalid(text.into()));
        };
        for extras in std::iter::once(&main).chain(&main.sidecars) {
            self.visit_container(key, &extras.container);
            for (network, is_internal) in &extras.networks {
                self.add(key, Reference::Network(network.clone()));
                if *is_internal {
                    self.add(key, Reference::Internal(network.clone()));
                }
            }
            if let Some(service) = &extras.service {
                self.add(key, Reference::Name(service.clone()));
            }
            if let Some(task) = &extras.compose {
                self.add(key, Reference::Stack(task.project.clone()));
            }
            // These would replace the slot or the node in the name of a volume.
            if extras
                .variables
                .keys()
                .any(|name| name.starts_with(".Task.") || name.starts_with(".Node."))
            {
                self.add(key, Reference::Invalid(text.into()));
            }
        }
    }

    fn visit_container(&mut self, key: &str, container: &ContainerSpec) {
        self.visit_labels(&container.labels);
        self.visit_images(key, required_images(container));
        for endpoint in &container.networks {
            self.add(key, Reference::Network(endpoint.network.clone()));
        }
        for mount in &container.mounts {
            // A node would expand it to a name that admission has not seen.
            if let Some(template) = mounted_image(mount).filter(|image| image.contains("{{")) {
                self.add(key, Reference::Invalid(template.into()));
            }
            if let Mount::Volume { name, labels, .. } = mount {
                self.visit_labels(labels);
                if !name.is_empty() {
                    let template = super::extras::without_adopted(mount, name, false);
                    self.add(
                        key,
                        Reference::Volume(template.unwrap_or_else(|| name.clone())),
                    );
                }
            }
        }
    }

    fn visit_revision(&mut self, key: &str, text: &str, workload: &Object) {
        let revision = serde_json::from_str::<Revision>(text).ok();
        let is_valid = |revision: &Revision| {
            !self.in_revision && ownership::is_revision_of(workload, &revision.objects)
        };
        let Some(Revision { spec, objects }) = revision.filter(is_valid) else {
            return self.add(key, Reference::Invalid(text.into()));
        };
        self.in_revision = true;
        for object in objects {
            match Object::from_value(object) {
                Ok(object) => self.visit_object(&object),
                Err(_) => self.add(key, Reference::Invalid(text.into())),
            }
        }
        self.in_revision = false;
        // An administrator's `service update` rebuilds the objects from this spec.
        self.visit_labels(&spec.labels);
        for name in spec
            .task
            .sidecars
            .iter()
            .map(|sidecar| &sidecar.name)
            .chain([&spec.name])
        {
            self.add(key, Reference::Name(name.clone()));
        }
        for task in spec.containers() {
            self.visit_container(key, &task.container);
            for file in task.secrets.iter().chain(&task.configs) {
                self.add(key, Reference::Name(file.source.clone()));
            }
        }
        for number in spec
            .ports
            .iter()
            .filter(|port| !port.on_host)
            .filter_map(|port| port.published)
        {
            self.add(key, Reference::Port(PortKind::Published, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_an_image_in_every_field_of_a_pod() {
        let image = "sha256:72";
        for spec in [
            json!({ "containers": [{ "image": image }, { "image": "nginx" }] }),
            json!({ "initContainers": [{ "image": image }] }),
            json!({ "ephemeralContainers": [{ "image": image }] }),
            json!({ "volumes": [{ "image": { "reference": image } }] }),
        ] {
            let pod = json!({ "spec": spec });
            let job = json!({ "spec": { "template": pod } });
            let cron_job = json!({ "spec": { "jobTemplate": job } });
            for object in [pod, job, cron_job] {
                let found = collect(&Object::from_value(object).unwrap());
                assert_eq!(
                    Vec::from_iter(found.into_keys()),
                    [Reference::Image(image.into())]
                );
            }
        }
    }
}
