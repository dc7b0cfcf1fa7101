//! The values of the `config-hash` label, by which a changed container, network or volume is detected.
//!
//! orc writes the hash that Compose 5 writes, so that each leaves the other's objects alone. Compose 2
//! and orc 0.1.0 encode a few attributes differently, and their hashes are recognized too.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use crate::load::effective::clean_bind_sources;
use crate::model::service::Service;
use crate::output::encode::{self, Dialect, Encoded};
use crate::output::render;
use crate::output::structs::{Field, NETWORK, SERVICE, VOLUME};
use crate::state::digest;
use crate::state::observe::Observed;
use crate::yaml::node::{Node, Value};

/// Attributes that do not affect a container's configuration.
const NOT_HASHED: [&str; 5] = ["build", "depends_on", "profiles", "pull_policy", "scale"];
/// Attributes whose `service:NAME` Compose replaces with a container ID before it hashes them.
const NAMESPACES: [&str; 3] = ["network_mode", "ipc", "pid"];

/// The configuration of a service whose hash depends on the IDs of other containers.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SharedConfig {
    pub(crate) config: Json,
    /// The name of the first container of each service that it refers to.
    pub(crate) containers: BTreeMap<String, String>,
}

fn hash(value: &Json, fields: &[Field], dialect: Dialect) -> String {
    // Serialization cannot fail: all keys are strings.
    let text = serde_json::to_string(&Encoded::Map(dialect.members(value, fields)));
    digest::sha256_hex(&encode::escape_html(&text.unwrap_or_default()))
}

pub(crate) fn service_hash(config: &Json, dialect: Dialect) -> String {
    let mut config = config.clone();
    if let Some(members) = config.as_object_mut() {
        members.retain(|key, _| !NOT_HASHED.contains(&key.as_str()));
    }
    if let Some(Json::Object(deploy)) = config.get_mut("deploy") {
        deploy.remove("replicas");
    }
    hash(&config, SERVICE, dialect)
}

/// The service attributes that are hashed. A service with `build` and no `platform` gets the default
/// platform.
pub(crate) fn hashed_values(
    service: &Service,
    node: &Node,
    default_platform: Option<&str>,
) -> Json {
    let mut config = encode::service_json(node, &service.label_files);
    if let Some(platform) = default_platform
        && node.get("build").is_some()
        && config["platform"].as_str().is_none_or(str::is_empty)
    {
        config["platform"] = platform.into();
    }
    config
}

/// Sets the hashes of a service from its YAML node.
pub(crate) fn assign(service: &mut Service, node: &Node, default_platform: Option<&str>) {
    let mut config = hashed_values(service, node, default_platform);
    if service.use_api_socket {
        add_api_socket(&mut config);
    }
    service.hash = service_hash(&config, Dialect::V5);
    let shares = service.shared_services().next().is_some() || !service.volumes_from.is_empty();
    service.shared_config = shares.then(|| config.clone());
    service.legacy_hash_values = [config, legacy_values(node)];
}

/// Compose implements `use_api_socket` by adding these to the service.
fn add_api_socket(config: &mut Json) {
    let socket = "/var/run/docker.sock";
    let mount = json!({"type": "bind", "source": socket, "target": socket});
    let credentials = json!({"source": "#apisocket", "target": "/run/secrets/docker/config.json"});
    for (key, item) in [("volumes", mount), ("configs", credentials)] {
        match &mut config[key] {
            Json::Array(items) => items.push(item),
            other => *other = json!([item]),
        }
    }
    let environment = &mut config["environment"];
    if environment.get("DOCKER_CONFIG").is_none() {
        environment["DOCKER_CONFIG"] = "/run/secrets/docker".into();
    }
}

/// The service attributes as orc 0.1.0 hashed them: with cleaned paths and without the defaults of mounts and
/// secrets. A default is recognized by having no source file.
fn legacy_values(node: &Node) -> Json {
    let mut node = node.clone();
    if let Some(service) = node.map_mut() {
        clean_bind_sources(service);
        for key in ["volumes", "secrets"] {
            if let Some(Value::List(items)) = service.get_mut(key).map(|list| &mut list.value) {
                for item in items.iter_mut().filter_map(Node::map_mut) {
                    item.retain(|_, entry| entry.node.span.file.is_some());
                }
            }
        }
    }
    render::json(&node)
}

/// Replaces each reference to another service with the ID of that service's first container, as returned by
/// `id_of`.
pub(crate) fn resolve_service_refs<'a>(
    config: &Json,
    id_of: impl Fn(&str) -> Option<&'a str>,
) -> Json {
    let mut config = config.clone();
    for key in NAMESPACES {
        let service = config[key]
            .as_str()
            .and_then(|mode| mode.strip_prefix("service:"));
        if let Some(id) = service.and_then(&id_of) {
            config[key] = format!("container:{id}").into();
        }
    }
    if let Some(Json::Array(sources)) = config.get_mut("volumes_from") {
        for source in sources {
            let mut parts = source.as_str().unwrap_or_default().split(':');
            let container = match parts.next() {
                Some("container") => parts.next().map(str::to_owned),
                service => service.and_then(&id_of).map(str::to_owned),
            };
            if let Some(container) = container {
                *source = container.into();
            }
        }
    }
    config
}

/// Whether a container with the hash `label` has the configuration of `service`.
pub(crate) fn matches(service: &Service, observed: &Observed, label: &str) -> bool {
    let [v2, legacy] = &service.legacy_hash_values;
    label == service.hash
        || label == service_hash(v2, Dialect::V2)
        || label == service_hash(legacy, Dialect::Legacy)
        || service.shared_config.as_ref().is_some_and(|config| {
            let id_of = |name: &str| {
                Some(
                    observed
                        .service_containers(name)
                        .into_iter()
                        .next()?
                        .id
                        .as_str(),
                )
            };
            let config = resolve_service_refs(config, id_of);
            [Dialect::V5, Dialect::V2]
                .into_iter()
                .any(|dialect| service_hash(&config, dialect) == label)
        })
}

/// Returns the current hash of a network and the hash that Compose 2 and orc 0.1.0 compute.
pub(crate) fn network_hashes(node: &Node) -> (String, String) {
    let network = render::json(node);
    (
        hash(&network, NETWORK, Dialect::V5),
        hash(&network, NETWORK, Dialect::V2),
    )
}

/// Returns the current hash of a volume and the hash of orc 0.1.0, which cleaned the `device` path.
pub(crate) fn volume_hashes(node: &Node) -> (String, String) {
    let mut volume = render::json(node);
    if let Some(members) = volume.as_object_mut() {
        members.entry("driver").or_insert_with(|| "local".into());
    }
    let current = hash(&volume, VOLUME, Dialect::V5);
    if let Some(Json::String(device)) = volume.pointer_mut("/driver_opts/device")
        && device.starts_with('/')
    {
        *device = orc_base::path::rooted(device);
    }
    (current, hash(&volume, VOLUME, Dialect::Legacy))
}
