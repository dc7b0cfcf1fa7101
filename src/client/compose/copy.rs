//! Edits of a canonical service that every copy of a project needs, so that it takes no name or address of its original.

use serde_json::Value;

use crate::document::{members_mut, remove};

/// Labels and variables from which a reverse proxy takes host names.
const ROUTING_PREFIXES: [&str; 5] = [
    orc_host::ingress::settings::ROUTE,
    "traefik.",
    "caddy",
    "VIRTUAL_HOST",
    "LETSENCRYPT_HOST",
];

/// Removes the fixed addresses, and makes `container_name` an alias, because other services may use it.
pub fn release_addresses(service: &mut Value) {
    let alias = service["container_name"].clone();
    remove(service, &["container_name", "mac_address"]);
    for (_, endpoint) in members_mut(service, "/networks") {
        remove(
            endpoint,
            &[
                "ipv4_address",
                "ipv6_address",
                "link_local_ips",
                "mac_address",
            ],
        );
        if alias.is_string() {
            let others = endpoint["aliases"].as_array().into_iter().flatten();
            let others = others.filter(|other| **other != alias);
            endpoint["aliases"] = others.chain([&alias]).cloned().collect();
        }
    }
}

/// Returns whether there were any. A proxy would send the original's requests to the copy.
pub fn remove_proxy_settings(service: &mut Value) -> bool {
    let mut has_any = false;
    for pointer in ["/labels", "/deploy/labels", "/environment"] {
        if let Some(Value::Object(pairs)) = service.pointer_mut(pointer) {
            let count = pairs.len();
            pairs.retain(|key, _| {
                !ROUTING_PREFIXES
                    .iter()
                    .any(|prefix| key.starts_with(prefix))
            });
            has_any |= pairs.len() < count;
        }
    }
    has_any
}
