//! NetworkPolicy: which connections the selected pods may accept and open.

use std::collections::BTreeMap;

use std::net::IpAddr;

use k8s_openapi::api::networking::v1 as api;
use serde_json::{Value, json};

use crate::annotation::Key;
use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, items_mut, set_default, strings, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::checks::validate_label_selector;
use crate::kinds::columns::{AGE, NAME, or_none, text};
use crate::kinds::plain::plain;
use crate::object::Object;
use crate::selector::LabelSelector;

/// The annotation with the resolved addresses of a policy's peers. The leader writes it, because nodes may
/// not read other nodes' pods.
pub const POLICY_PEERS: Key<BTreeMap<String, Vec<String>>> = Key::json("orc.dev/policy-peers");

const DIRECTIONS: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];

/// `networkpolicies.networking.k8s.io`.
pub static NETWORK_POLICY: ObjectKind = ObjectKind {
    short_names: &["netpol"],
    has_generation: true,
    columns: &[
        NAME,
        text("Pod-Selector", |policy, _| {
            let selector = LabelSelector::from_json(policy.at(&["spec", "podSelector"]));
            or_none(selector.ok().flatten().unwrap_or_default().to_string()).into()
        }),
        AGE,
    ],
    set_defaults,
    // Replacing a policy must not interrupt the traffic that it still allows.
    prepare_update: |new, old| {
        if let Some(peers) = old.annotation(POLICY_PEERS.name) {
            new.set_default(&["metadata", "annotations", POLICY_PEERS.name], peers);
        }
    },
    validate,
    ..plain::<api::NetworkPolicy>("networkpolicy")
};

fn set_defaults(policy: &mut Object) {
    policy.set_default(&["spec", "podSelector"], json!({}));
    let Some(spec) = policy.field_mut("spec") else {
        return;
    };
    if !is_non_empty(spec, "policyTypes") {
        let count = if is_non_empty(spec, "egress") { 2 } else { 1 };
        spec["policyTypes"] = ["Ingress", "Egress"][..count].into();
    }
    for (direction, _) in DIRECTIONS {
        for port in items_mut(spec, direction)
            .iter_mut()
            .flat_map(|rule| items_mut(rule, "ports"))
        {
            set_default(port, "protocol", "TCP");
        }
    }
}

fn validate(policy: &Object, causes: &mut Causes) {
    let (spec, path) = (policy.get(&["spec"]), Path::new("spec"));
    validate_label_selector(&spec["podSelector"], &path.child("podSelector"), causes);
    for (direction, peers) in DIRECTIONS {
        for (index, rule) in items(spec, direction).iter().enumerate() {
            let path = path.child(direction).index(index);
            for (index, port) in items(rule, "ports").iter().enumerate() {
                validate_policy_port(port, &path.child("ports").index(index), causes);
            }
            for (index, peer) in items(rule, peers).iter().enumerate() {
                validate_peer(peer, &path.child(peers).index(index), causes);
            }
        }
    }
}

fn validate_policy_port(port: &Value, path: &Path, causes: &mut Causes) {
    if let Some(end) = port["endPort"].as_i64() {
        let message = match port["port"].as_i64() {
            None if has(port, "port") => "may not be specified when `port` is non-numeric",
            None => "may not be specified when `port` is not specified",
            Some(start) if end < start => "must be greater than or equal to `port`",
            Some(_) => return,
        };
        causes.invalid(&path.child("endPort"), end, message);
    }
}

fn validate_peer(peer: &Value, path: &Path, causes: &mut Causes) {
    let selectors = ["podSelector", "namespaceSelector"];
    for field in selectors {
        validate_label_selector(&peer[field], &path.child(field), causes);
    }
    match (
        has(peer, "ipBlock"),
        selectors.iter().any(|field| has(peer, field)),
    ) {
        (false, false) => causes.required(path, "must specify a peer"),
        (true, true) => causes.forbidden(path, "may not specify both ipBlock and another peer"),
        (false, true) => {}
        (true, false) => {
            let (block, path) = (&peer["ipBlock"], path.child("ipBlock"));
            let excepted = strings(block, "except").enumerate();
            let excepted = excepted.map(|(index, cidr)| (path.child("except").index(index), cidr));
            for (path, cidr) in [(path.child("cidr"), text_of(block, "cidr"))]
                .into_iter()
                .chain(excepted)
            {
                if !is_cidr(cidr) {
                    causes.invalid(
                        &path,
                        cidr,
                        "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
                    );
                }
            }
        }
    }
}

fn is_cidr(text: &str) -> bool {
    let (address, prefix) = text.split_once('/').unwrap_or_default();
    match (address.parse::<IpAddr>(), prefix.parse::<u8>()) {
        (Ok(address), Ok(prefix)) => prefix <= if address.is_ipv4() { 32 } else { 128 },
        _ => false,
    }
}
