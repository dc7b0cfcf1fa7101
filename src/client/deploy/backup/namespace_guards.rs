//! Keeps a restore or a clone of a namespace from undoing what its administrator has decided since. Does no I/O.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use crate::backup::isolation::is_outside_address;

/// What the cluster has now.
#[derive(Clone, Copy)]
pub(super) struct Existing {
    /// The object itself.
    pub(super) object: bool,
    /// The namespace that was backed up, or one with some of its objects.
    pub(super) deployment: bool,
    pub(super) network_policies: bool,
    /// The namespace may open other ports than at the time of the backup.
    pub(super) other_ports: bool,
}

/// Why an object of the backup is not applied.
pub(super) fn reason_to_skip(object: &Value, existing: Existing) -> Option<&'static str> {
    let mut subjects = object["subjects"].as_array().into_iter().flatten();
    let is_outsider = |subject: &Value| {
        subject["kind"] != "ServiceAccount"
            || subject
                .get("namespace")
                .is_some_and(|name| *name != object["metadata"]["namespace"])
    };
    match object["kind"].as_str()? {
        "Namespace" | "Role" | "RoleBinding" | "NetworkPolicy" | "ResourceQuota" | "LimitRange"
            if existing.object =>
        {
            Some("stays as it is now")
        }
        "RoleBinding" if subjects.any(is_outsider) => {
            Some("is left out, because it allows access from outside the namespace")
        }
        "Role" | "RoleBinding" if existing.deployment => {
            Some("is left out, because it was removed after the backup")
        }
        "Service"
            if existing.other_ports
                && (object["spec"]["type"] == "LoadBalancer"
                    || object["spec"]["externalIPs"].is_array()) =>
        {
            Some("is left out, because the namespace's allowed ports have changed")
        }
        // Beside others, it can allow more.
        "NetworkPolicy" if existing.network_policies => {
            Some("is left out, because the namespace has other policies now")
        }
        _ => None,
    }
}

/// The variables and keys of an object that name an address outside its namespace.
pub(super) fn outside_addresses(object: &Value, pod: Option<&Value>) -> Vec<String> {
    let containers = pod
        .into_iter()
        .flat_map(|pod| [&pod["containers"], &pod["initContainers"]])
        .filter_map(Value::as_array)
        .flatten();
    let variables = containers
        .filter_map(|container| container["env"].as_array())
        .flatten();
    let variables = variables.filter_map(|variable| {
        Some((
            variable["name"].as_str()?,
            variable["value"].as_str()?.to_owned(),
        ))
    });
    let data = object["data"]
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| {
            let text = value.as_str()?;
            Some((
                key.as_str(),
                if object["kind"] == "Secret" {
                    String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok()?
                } else {
                    text.to_owned()
                },
            ))
        });
    let external = object["spec"].get("externalName").map(|_| "externalName");
    variables
        .chain(data)
        .filter(|(name, value)| is_outside_address(name, value))
        .map(|(name, _)| name)
        .chain(external)
        .map(str::to_owned)
        .collect()
}
