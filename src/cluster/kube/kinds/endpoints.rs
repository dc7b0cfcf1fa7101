//! EndpointSlice and the legacy Endpoints: the backends of a Service.
//!
//! Loopback, link-local and other special addresses are rejected, because they would expose the node's own
//! services.

use std::net::IpAddr;

use k8s_openapi::api::{core::v1 as core, discovery::v1 as discovery};
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json::{items, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::checks::{immutable, validate_ip};
use crate::kinds::columns::{AGE, NAME, or_unset, text, text_column, truncated_list};
use crate::names::{self, NameRule};
use crate::object::Object;

/// `endpoints`.
pub static ENDPOINTS: ObjectKind = ObjectKind {
    kind: "Endpoints",
    plural: "endpoints",
    singular: "endpoints",
    short_names: &["ep"],
    create_on_update: true,
    name_rule: NameRule::Subdomain,
    storage_prefix: "core/endpoints",
    columns: &[
        NAME,
        text("Endpoints", |object, _| {
            let mut all = Vec::new();
            for subset in object.list(&["subsets"]) {
                let ips = items(subset, "addresses")
                    .iter()
                    .map(|address| text_of(address, "ip"));
                let ports = items(subset, "ports");
                if ports.is_empty() {
                    all.extend(ips.clone().map(str::to_owned));
                }
                for port in ports {
                    all.extend(ips.clone().map(|ip| {
                        if ip.contains(':') {
                            format!("[{ip}]:{}", port["port"])
                        } else {
                            format!("{ip}:{}", port["port"])
                        }
                    }));
                }
            }
            if object.list(&["subsets"]).is_empty() {
                "<none>".into()
            } else {
                truncated_list(&all).into()
            }
        }),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<core::Endpoints>(),
    set_defaults: |object| {
        if let Some(Value::Array(subsets)) = object.as_map_mut().get_mut("subsets") {
            for subset in subsets {
                for port in crate::json::items_mut(subset, "ports") {
                    crate::json::set_default(port, "protocol", "TCP");
                }
            }
        }
    },
    validate: |object, causes| {
        for (index, subset) in object.list(&["subsets"]).iter().enumerate() {
            let path = Path::new("subsets").index(index);
            for list in ["addresses", "notReadyAddresses"] {
                for (index, entry) in items(subset, list).iter().enumerate() {
                    let field_path = path.child(list).index(index).child("ip");
                    validate_endpoint_ip(text_of(entry, "ip"), &field_path, causes);
                }
            }
        }
    },
    ..ObjectKind::BASE
};

/// `endpointslices.discovery.k8s.io`.
pub static ENDPOINT_SLICE: ObjectKind = ObjectKind {
    group: "discovery.k8s.io",
    kind: "EndpointSlice",
    plural: "endpointslices",
    singular: "endpointslice",
    has_generation: true,
    storage_prefix: "discovery.k8s.io/endpointslices",
    columns: &[
        NAME,
        text_column!(text, "AddressType", ["addressType"]),
        text("Ports", |object, _| {
            let ports = object.list(&["ports"]);
            let all: Vec<_> = ports
                .iter()
                .map(|port| match port["port"].as_i64() {
                    Some(number) => number.to_string(),
                    None => port["name"].as_str().unwrap_or("*").to_owned(),
                })
                .collect();
            or_unset(&truncated_list(&all))
        }),
        text("Endpoints", |object, _| {
            let endpoints = object.list(&["endpoints"]);
            let all: Vec<String> = endpoints
                .iter()
                .flat_map(|endpoint| items(endpoint, "addresses"))
                .filter_map(|address| address.as_str().map(str::to_owned))
                .collect();
            or_unset(&truncated_list(&all))
        }),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<discovery::EndpointSlice>(),
    set_defaults: |object| {
        if let Some(Value::Array(ports)) = object.as_map_mut().get_mut("ports") {
            for port in ports {
                crate::json::set_default(port, "name", "");
                crate::json::set_default(port, "protocol", "TCP");
            }
        }
    },
    validate: validate_slice,
    validate_update: |new, old, causes| immutable(new, old, &["addressType"], causes),
    ..ObjectKind::BASE
};

fn validate_slice(object: &Object, causes: &mut Causes) {
    let kind = object.text(&["addressType"]);
    let endpoints = object.list(&["endpoints"]);
    for (index, endpoint) in endpoints.iter().enumerate() {
        let path = Path::new("endpoints").index(index).child("addresses");
        let addresses = items(endpoint, "addresses");
        for (index, entry) in addresses.iter().enumerate() {
            let (entry, field_path) = (entry.as_str().unwrap_or_default(), path.index(index));
            match (kind, entry.parse::<IpAddr>()) {
                ("FQDN", _) => {
                    causes.check(&field_path, entry, names::subdomain(entry));
                }
                ("IPv4", Ok(IpAddr::V6(_))) => {
                    causes.invalid(&field_path, entry, "must be an IPv4 address");
                }
                ("IPv6", Ok(IpAddr::V4(_))) => {
                    causes.invalid(&field_path, entry, "must be an IPv6 address");
                }
                _ => validate_endpoint_ip(entry, &field_path, causes),
            }
        }
    }
}

/// Rejects addresses that are unspecified, loopback, multicast or link-local.
fn validate_endpoint_ip(text: &str, path: &Path, causes: &mut Causes) {
    let Ok(ip) = text.parse::<IpAddr>() else {
        return validate_ip(text, path, causes);
    };
    let message = if ip.is_unspecified() {
        "may not be unspecified (0.0.0.0 or ::)"
    } else if ip.is_loopback() {
        "may not be in the loopback range (127.0.0.0/8, ::1/128)"
    } else if ip.is_multicast() {
        "may not be in the multicast range (224.0.0.0/4, ff00::/8)"
    } else if matches!(ip, IpAddr::V4(ip) if ip.is_link_local())
        || matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
    {
        "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
    } else {
        return;
    };
    causes.invalid(path, text, message);
}
