//! Converts overlay networks to and from the ConfigMaps that store them.
//!
//! A single overlay connects all pods of a cluster. Isolation between them is derived from the networks
//! listed on the tasks' Services (`controllers/network`).

use orc_base::{Error, Result, Time};
use orc_host::network::{Network, NetworkSpec};
use orc_kube::{Object, kinds};
use serde_json::json;

use crate::id;
use crate::keys::{NAME, PART_OF};
use crate::names::{NamespacedName, is_original};

/// The label value and name suffix that identify these ConfigMaps.
const NETWORK_MARKER: &str = "network";
/// The data key that holds the network spec as JSON.
const SPEC_KEY: &str = "spec";

pub fn to_config_map(spec: &NetworkSpec) -> Result<Object> {
    if !matches!(spec.driver.as_str(), "" | "overlay") {
        return Err(Error::unsupported(format!(
            "unsupported driver `{}`: cluster networks must use the `overlay` driver",
            spec.driver
        )));
    }
    orc_host::network::cluster::path_mtu(&spec.options)?;
    let key = NamespacedName::from_docker_name(&spec.name, &spec.labels)?;
    let name = format!("{}.{NETWORK_MARKER}", key.name);
    let kind = &kinds::CONFIG_MAP;
    let mut object = Object::new(&kind.api_version(), kind.kind, &key.namespace, &name);
    object.set(&["metadata", "labels", PART_OF], NETWORK_MARKER);
    object.set(&["metadata", "annotations", NAME], spec.name.as_str());
    object.set(&["data"], json!({ SPEC_KEY: serde_json::to_string(spec)? }));
    Ok(object)
}

/// Returns `None` if the ConfigMap is not a network, is being deleted, or is a copy.
pub fn from_config_map(object: &Object) -> Option<Network> {
    if object.label(PART_OF) != Some(NETWORK_MARKER) || object.is_being_deleted() {
        return None;
    }
    let spec: NetworkSpec = serde_json::from_str(object.text(&["data", SPEC_KEY])).ok()?;
    let stack = spec.labels.get(orc_host::swarm::STACK).map(String::as_str);
    is_original(object.namespace(), object.name(), &spec.name, stack).then(|| Network {
        id: id::from_uid(object.uid()),
        spec: NetworkSpec {
            driver: "overlay".to_owned(),
            ..spec
        },
        created: object.creation_time().unwrap_or(Time::EPOCH),
        endpoints: Vec::new(),
    })
}
