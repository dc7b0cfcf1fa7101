//! Service: a stable address and DNS name for a set of pods.
//!
//! Cluster IPs and node ports are allocated as claims, so no two Services hold the same one.

use std::net::{Ipv4Addr, Ipv6Addr};

use k8s_openapi::api::core::v1 as api;
use serde_json::{Value, json};

use crate::claim::{AllocationRequest, Claim, Pool};
use crate::field::{Causes, Path};
use crate::json::{is_non_empty, items, text as text_of};
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::checks::validate_ip;
use crate::kinds::columns::{
    AGE, MAP_SELECTOR, NAME, load_balancer_addresses, or_none, text, text_field,
};
use crate::names::{self, NameRule};
use crate::object::Object;

const HEADLESS: &str = "None";
const HEALTH_PORT: &[&str] = &["spec", "healthCheckNodePort"];

/// `services`.
pub static SERVICE: ObjectKind = ObjectKind {
    kind: "Service",
    plural: "services",
    singular: "service",
    short_names: &["svc"],
    create_on_update: true,
    categories: &["all"],
    subresources: &[Subresource::Status],
    name_rule: NameRule::Label1035,
    storage_prefix: "core/services",
    selectable_fields: &[
        text_field!("spec", "clusterIP"),
        text_field!("spec", "type"),
    ],
    columns: &[
        NAME,
        text("Type", |service, _| service.text(&["spec", "type"]).into()),
        text("Cluster-IP", |service, _| {
            or_none(service.text(&["spec", "clusterIP"])).into()
        }),
        text("External-IP", |service, _| external_ip_cell(service).into()),
        text("Port(s)", |service, _| ports_cell(service).into()),
        AGE,
        MAP_SELECTOR,
    ],
    schema: |generator| generator.subschema_for::<api::Service>(),
    set_defaults,
    prepare_create: |service| service.set(&["status"], json!({ "loadBalancer": {} })),
    prepare_update: keep_allocated,
    validate,
    validate_update: |new, old, causes| {
        let (address, was) = (
            new.text(&["spec", "clusterIP"]),
            old.text(&["spec", "clusterIP"]),
        );
        let is_external_name = |service: &Object| service.text(&["spec", "type"]) == "ExternalName";
        if !was.is_empty() && address != was && !is_external_name(new) && !is_external_name(old) {
            let path = Path::new("spec").child("clusterIPs").index(0);
            causes.invalid(&path, vec![address], "may not change once set");
        }
    },
    claims,
    allocation_requests,
    ..ObjectKind::BASE
};

fn set_defaults(service: &mut Object) {
    if service.at(&["spec"]).is_none() {
        return;
    }
    if let Some(Value::Object(spec)) = service.field_mut("spec") {
        spec.retain(|_, value| value != "");
    }
    service.set_default(&["spec", "type"], "ClusterIP");
    service.set_default(&["spec", "sessionAffinity"], "None");
    if service.text(&["spec", "sessionAffinity"]) == "ClientIP" {
        service.set_default(
            &[
                "spec",
                "sessionAffinityConfig",
                "clientIP",
                "timeoutSeconds",
            ],
            10_800,
        );
    }
    let kind = service.text(&["spec", "type"]).to_owned();
    if let Some(ports) = service.as_map_mut().get_mut("spec") {
        for port in crate::json::items_mut(ports, "ports") {
            crate::json::set_default(port, "protocol", "TCP");
            let number = port["port"].clone();
            if port["targetPort"] == 0 || port["targetPort"] == "" || port["targetPort"].is_null() {
                port["targetPort"] = number;
            }
        }
    }
    match kind.as_str() {
        "ExternalName" => {}
        _ => {
            service.set_default(&["spec", "internalTrafficPolicy"], "Cluster");
            let first = service
                .list(&["spec", "clusterIPs"])
                .first()
                .or(service.at(&["spec", "clusterIP"]));
            let is_ipv6 = first
                .and_then(Value::as_str)
                .is_some_and(|text| text.contains(':'));
            service.set_default(
                &["spec", "ipFamilies"],
                json!([if is_ipv6 { "IPv6" } else { "IPv4" }]),
            );
            service.set_default(&["spec", "ipFamilyPolicy"], "SingleStack");
        }
    }
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") {
        service.set_default(&["spec", "externalTrafficPolicy"], "Cluster");
    }
    if kind == "LoadBalancer" {
        service.set_default(&["spec", "allocateLoadBalancerNodePorts"], true);
    }
    let address = service.text(&["spec", "clusterIP"]).to_owned();
    let first = service.list(&["spec", "clusterIPs"]).first().cloned();
    match (address.as_str(), first) {
        ("", Some(first)) => service.set(&["spec", "clusterIP"], first),
        ("", None) => {}
        (address, None) => service.set(&["spec", "clusterIPs"], json!([address])),
        _ => {}
    }
}

/// Preserves allocated values that the update omits (`patchAllocatedValues`).
fn keep_allocated(new: &mut Object, old: &Object) {
    if new.text(&["spec", "type"]) != "LoadBalancer" {
        new.remove(&["status", "loadBalancer", "ingress"]);
    }
    let types = (
        new.text(&["spec", "type"]).to_owned(),
        old.text(&["spec", "type"]).to_owned(),
    );
    if types.0 == "ExternalName" {
        for field in [
            "clusterIP",
            "clusterIPs",
            "ipFamilies",
            "ipFamilyPolicy",
            "internalTrafficPolicy",
        ] {
            new.remove(&["spec", field]);
        }
    } else if types.1 != "ExternalName" && new.text(&["spec", "clusterIP"]).is_empty() {
        for field in ["clusterIP", "clusterIPs"] {
            if let Some(value) = old.at(&["spec", field]).cloned() {
                new.set(&["spec", field], value);
            }
        }
        // The IP family was defaulted before the old cluster IP was restored.
        if new.list(&["spec", "ipFamilies"]) == ["IPv4"]
            && old.text(&["spec", "clusterIP"]).contains(':')
        {
            new.set(&["spec", "ipFamilies"], json!(["IPv6"]));
        }
    }
    drop_type_dependent_fields(new, old, (&types.0, &types.1));
    keep_node_ports(new, old, (&types.0, &types.1));
    if let Some(port) = old.number(HEALTH_PORT) {
        match new.number(HEALTH_PORT) {
            None | Some(0) if needs_health_port(new) => new.set(HEALTH_PORT, port),
            Some(requested) if requested == port && !needs_health_port(new) => {
                drop(new.remove(HEALTH_PORT));
            }
            _ => {}
        }
    }
}

/// An external load balancer probes this port to find the nodes that have endpoints.
fn needs_health_port(service: &Object) -> bool {
    service.text(&["spec", "type"]) == "LoadBalancer"
        && service.text(&["spec", "externalTrafficPolicy"]) == "Local"
}

fn uses_node_ports(kind: &str) -> bool {
    matches!(kind, "NodePort" | "LoadBalancer")
}

/// When the type changes, drops the fields that only the old type has, unless the update changed them
/// (`dropTypeDependentFields`).
fn drop_type_dependent_fields(new: &mut Object, old: &Object, (kind, old_type): (&str, &str)) {
    let is_load_balancer = |kind: &str| kind == "LoadBalancer";
    for (field, applies_to) in [
        ("externalTrafficPolicy", uses_node_ports as fn(&str) -> bool),
        ("allocateLoadBalancerNodePorts", is_load_balancer),
        ("loadBalancerClass", is_load_balancer),
    ] {
        let path = ["spec", field];
        if applies_to(old_type) && !applies_to(kind) && new.at(&path) == old.at(&path) {
            new.remove(&path);
        }
    }
}

/// Keeps the allocated node port of each unchanged port, and drops them if the new type has no node ports.
fn keep_node_ports(new: &mut Object, old: &Object, (kind, old_type): (&str, &str)) {
    let old_ports = old.list(&["spec", "ports"]).to_vec();
    let Some(spec) = new.as_map_mut().get_mut("spec") else {
        return;
    };
    for port in crate::json::items_mut(spec, "ports") {
        let same =
            |old: &&Value| old["port"] == port["port"] && old["protocol"] == port["protocol"];
        let allocated = old_ports
            .iter()
            .find(same)
            .and_then(|old| old.get("nodePort"))
            .cloned();
        let Value::Object(port) = port else {
            continue;
        };
        let requested = port.get("nodePort").filter(|number| **number != 0).cloned();
        match (uses_node_ports(kind), requested, allocated) {
            (true, None, Some(allocated)) => {
                port.insert("nodePort".to_owned(), allocated);
            }
            (false, Some(requested), Some(allocated))
                if uses_node_ports(old_type) && requested == allocated =>
            {
                port.remove("nodePort");
            }
            _ => {}
        }
    }
}

/// The annotation with a Swarm service's virtual IP. An empty value is allocated from the service CIDR.
pub const VIRTUAL_IP: &str = "orc.dev/virtual-ip";

fn allocation_requests(service: &Object) -> Vec<AllocationRequest> {
    let mut requests = Vec::new();
    if service.annotation(VIRTUAL_IP) == Some("") {
        let key = VIRTUAL_IP.replace('/', "~1");
        requests.push(AllocationRequest {
            pool: Pool::Addresses,
            pointers: vec![format!("/metadata/annotations/{key}")],
        });
    }
    let kind = service.text(&["spec", "type"]);
    if kind != "ExternalName" && service.text(&["spec", "clusterIP"]).is_empty() {
        requests.push(AllocationRequest {
            pool: Pool::Addresses,
            pointers: vec![
                "/spec/clusterIP".to_owned(),
                "/spec/clusterIPs[]".to_owned(),
            ],
        });
    }
    let allocates_node_ports =
        service.at(&["spec", "allocateLoadBalancerNodePorts"]) != Some(&false.into());
    if kind == "NodePort" || kind == "LoadBalancer" && allocates_node_ports {
        for (index, port) in service.list(&["spec", "ports"]).iter().enumerate() {
            if port["nodePort"].as_i64().unwrap_or_default() == 0 {
                requests.push(AllocationRequest {
                    pool: Pool::NodePorts,
                    pointers: vec![format!("/spec/ports/{index}/nodePort")],
                });
            }
        }
    }
    if needs_health_port(service) && service.number(HEALTH_PORT).unwrap_or(0) == 0 {
        requests.push(AllocationRequest {
            pool: Pool::NodePorts,
            pointers: vec!["/spec/healthCheckNodePort".to_owned()],
        });
    }
    requests
}

fn claims(service: &Object) -> Vec<Claim> {
    let mut claims = Vec::new();
    let virtual_ip = service.annotation(VIRTUAL_IP);
    if let Some(address) = virtual_ip.filter(|text| text.parse::<Ipv4Addr>().is_ok()) {
        claims.push(Claim {
            pool: Pool::Addresses,
            value: address.to_owned(),
            field: format!("metadata.annotations[{VIRTUAL_IP}]"),
        });
    }
    let address = service.text(&["spec", "clusterIP"]);
    if !matches!(address, "" | HEADLESS) && service.text(&["spec", "type"]) != "ExternalName" {
        let second = service
            .list(&["spec", "clusterIPs"])
            .get(1)
            .and_then(Value::as_str);
        let is_dual = service.list(&["spec", "ipFamilies"]).len() > 1;
        for address in [address].into_iter().chain(second.filter(|_| is_dual)) {
            // An IPv6 cluster IP embeds an IPv4 one in its low 32 bits, and claims that address.
            let ipv4 = address
                .parse()
                .map(|ipv6: Ipv6Addr| Ipv4Addr::from(ipv6.to_bits() as u32));
            claims.push(Claim {
                pool: Pool::Addresses,
                value: ipv4.map_or_else(|_| address.to_owned(), |ipv4| ipv4.to_string()),
                field: "spec.clusterIPs".to_owned(),
            });
        }
    }
    for (index, port) in service.list(&["spec", "ports"]).iter().enumerate() {
        if let Some(number) = port["nodePort"].as_i64().filter(|number| *number != 0) {
            claims.push(Claim {
                pool: Pool::NodePorts,
                value: number.to_string(),
                field: format!("spec.ports[{index}].nodePort"),
            });
        }
    }
    if let Some(number) = service
        .number(HEALTH_PORT)
        .filter(|number| *number != 0 && needs_health_port(service))
    {
        claims.push(Claim {
            pool: Pool::NodePorts,
            value: number.to_string(),
            field: HEALTH_PORT.join("."),
        });
    }
    claims
}

fn validate(service: &Object, causes: &mut Causes) {
    let path = Path::new("spec");
    let empty = json!({});
    let spec = service.at(&["spec"]).unwrap_or(&empty);
    let kind = text_of(spec, "type");
    let headless = text_of(spec, "clusterIP") == HEADLESS;
    match kind {
        "ExternalName" => validate_external_name(spec, &path, causes),
        _ if items(spec, "ports").is_empty() && !headless => {
            causes.required(&path.child("ports"), "");
        }
        "NodePort" | "LoadBalancer" if headless => {
            let message = format!("may not be set to 'None' for {kind} services");
            causes.invalid(&path.child("clusterIPs").index(0), HEADLESS, &message);
        }
        _ => {}
    }
    let ip = text_of(spec, "clusterIP");
    if !matches!(ip, "" | HEADLESS) {
        validate_ip(ip, &path.child("clusterIPs").index(0), causes);
    }
    if let Some(first) = items(spec, "clusterIPs").first()
        && first != ip
    {
        let message = "first value of spec.clusterIPs must match spec.clusterIP";
        causes.invalid(
            &path.child("clusterIPs"),
            spec["clusterIPs"].clone(),
            message,
        );
    }
    // External IPs would let a user intercept traffic for any address (CVE-2020-8554).
    if is_non_empty(spec, "externalIPs") {
        causes.forbidden(
            &path.child("externalIPs"),
            "external IPs are disabled in this cluster",
        );
    }
    for (field, types) in [
        (
            "externalTrafficPolicy",
            ["NodePort", "LoadBalancer"].as_slice(),
        ),
        ("loadBalancerClass", &["LoadBalancer"]),
    ] {
        if is_non_empty(spec, field) && !types.contains(&kind) {
            let value = spec[field].clone();
            let message = "may only be set for externally-accessible services";
            causes.invalid(&path.child(field), value, message);
        }
    }
    validate_ports(spec, kind, &path.child("ports"), causes);
}

fn validate_external_name(spec: &Value, path: &Path, causes: &mut Causes) {
    let name = text_of(spec, "externalName");
    match name {
        "" => causes.required(&path.child("externalName"), ""),
        name => {
            let reasons = names::subdomain(name.trim_end_matches('.'));
            causes.check(&path.child("externalName"), name, reasons);
        }
    }
    if is_non_empty(spec, "clusterIP") {
        causes.forbidden(
            &path.child("clusterIPs"),
            "may not be set for ExternalName services",
        );
    }
}

fn validate_ports(spec: &Value, kind: &str, path: &Path, causes: &mut Causes) {
    let ports = items(spec, "ports");
    let (mut names, mut numbers) = (Vec::new(), Vec::new());
    for (index, entry) in ports.iter().enumerate() {
        let at = path.index(index);
        let name = text_of(entry, "name");
        match name {
            "" if ports.len() > 1 => causes.required(&at.child("name"), ""),
            "" => {}
            name if names.contains(&name) => causes.duplicate(&at.child("name"), name),
            name => names.push(name),
        }
        let number = (&entry["port"], &entry["protocol"]);
        if numbers.contains(&number) {
            let value = json!({ "protocol": entry["protocol"], "port": entry["port"] });
            causes.duplicate(&at, value);
        }
        numbers.push(number);
        let node_port = entry["nodePort"].as_i64().unwrap_or_default();
        if node_port != 0 && !matches!(kind, "NodePort" | "LoadBalancer") {
            let message = format!("may not be used when `type` is '{kind}'");
            causes.forbidden(&at.child("nodePort"), &message);
        }
    }
}

fn external_ip_cell(service: &Object) -> String {
    match service.text(&["spec", "type"]) {
        "ExternalName" => service.text(&["spec", "externalName"]).to_owned(),
        "LoadBalancer" => match &load_balancer_addresses(service)[..] {
            [] => "<pending>".to_owned(),
            addresses => addresses.join(","),
        },
        _ => or_none(""),
    }
}

fn ports_cell(service: &Object) -> String {
    let format_port = |port: &Value| {
        let number = port["port"].as_i64().unwrap_or_default();
        let protocol = text_of(port, "protocol");
        match port["nodePort"].as_i64().filter(|number| *number != 0) {
            Some(node_port) => format!("{number}:{node_port}/{protocol}"),
            None => format!("{number}/{protocol}"),
        }
    };
    let texts: Vec<_> = service
        .list(&["spec", "ports"])
        .iter()
        .map(format_port)
        .collect();
    or_none(texts.join(","))
}
