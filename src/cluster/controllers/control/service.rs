//! Maintains the EndpointSlices and Endpoints of each Service from the pods that its selector matches.
//!
//! A pod is listed as soon as it has an address, and is ready when its `Ready` condition is true. A slice
//! holds up to 100 endpoints. There are separate slices for each set of ports, because a named port may
//! resolve differently in each pod. Services without a selector are not handled here, except that the
//! Endpoints of every Service are deleted with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Endpoints, Node, Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::Time;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::{names, pods};
use orc_swarm::extras::{Extras, compose, expand, variables};
use orc_swarm::keys::{NETWORKS, TASK_NAMES};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::ownership::controller_reference;

pub(super) const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
pub(super) const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
const HEADLESS: &str = "service.kubernetes.io/headless";
const ENDPOINTS_MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// The maximum number of endpoints in a slice, and of addresses in an `Endpoints` object.
const MAX_SLICE_ENDPOINTS: usize = 100;
const MAX_ENDPOINTS_ADDRESSES: usize = 1000;

/// The EndpointSlice and Endpoints controller.
#[derive(Debug, Default)]
pub struct EndpointsController;

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let namespace = &change.target.namespace;
        let service = |name: &str| Ref::new::<Service>(namespace, name);
        match change.target.kind {
            // Only after a deletion, because Endpoints may be created before their Service.
            kind if kind == Kind::of::<Service>() && change.after.is_none() => {
                vec![Ref::new::<Endpoints>(namespace, &change.target.name)]
            }
            kind if kind == Kind::of::<Service>() => vec![change.target.clone()],
            kind if kind == Kind::of::<Endpoints>() => vec![service(&change.target.name)],
            kind if kind == Kind::of::<EndpointSlice>() => {
                let names = change
                    .states()
                    .filter_map(|metadata| metadata.labels().get(SERVICE_NAME_LABEL));
                names.map(|name| service(name)).collect()
            }
            kind if kind == Kind::of::<Pod>() => {
                let selecting = cache.services.in_namespace(namespace).filter(|service| {
                    change
                        .states()
                        .any(|metadata| selects_pod(service, metadata.labels()))
                });
                selecting.map(|found| service(found.name())).collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let (namespace, name) = (&object_ref.namespace, &object_ref.name);
        let service = cache.services.get(namespace, name);
        if object_ref.kind == Kind::of::<Endpoints>() {
            if let (None, Some(endpoints)) = (service, cache.endpoints.get(namespace, name)) {
                let action = Action::delete(object_ref.clone(), &**endpoints);
                decision.push(action, "its Service was deleted");
            }
            return decision;
        }
        let Some(service) = service.filter(|service| has_managed_endpoints(service)) else {
            return decision;
        };
        let backends = backends(cache, service);
        sync_slices(
            cache,
            object_ref,
            MANAGER,
            &desired_slices(object_ref, service, &backends),
            |_| false,
            &mut decision,
        );
        sync_endpoints(cache, object_ref, service, &backends, &mut decision);
        decision
    }
}

/// A terminating Service still gets traffic, but its dependents are left alone once the garbage collector
/// deletes or orphans them.
fn has_managed_endpoints(service: &Service) -> bool {
    let is_collected = service.is_terminating()
        && (service.has_finalizer("foregroundDeletion") || service.has_finalizer("orphan"));
    !is_collected
        && service.spec.as_ref().is_some_and(|spec| {
            spec.type_.as_deref() != Some("ExternalName")
                && spec.selector.as_ref().is_some_and(|all| !all.is_empty())
        })
}

/// One pod behind a service.
struct Backend<'w> {
    pod: &'w Arc<Pod>,
    addresses: Vec<String>,
    ready: bool,
    serving: bool,
    zone: Option<String>,
    ports: Vec<Value>,
}

pub(crate) fn selects_pod(service: &Service, labels: &orc_kube::selector::Labels) -> bool {
    let selector = service
        .spec
        .as_ref()
        .and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        !selector.is_empty()
            && selector
                .iter()
                .all(|(key, value)| labels.get(key) == Some(value))
    })
}

fn backends<'w>(cache: &'w Cache, service: &'w Service) -> Vec<Backend<'w>> {
    let spec = service.spec.clone().unwrap_or_default();
    let publishes_unready = spec.publish_not_ready_addresses == Some(true);
    let pods = spec
        .selector
        .iter()
        .flat_map(|selector| cache.pods_with_labels(service.namespace(), selector));
    pods.filter(|pod| !pods::is_terminated(pod))
        .filter_map(|pod| {
            let addresses = addresses(pod);
            let node = cache.nodes.get("", pods::node(pod).unwrap_or_default());
            let serving = pods::is_ready(pod);
            (!addresses.is_empty()).then(|| Backend {
                pod,
                addresses,
                ready: publishes_unready || serving && !pod.is_terminating(),
                serving,
                zone: node.and_then(|node: &Arc<Node>| {
                    let zone = node.labels().get("topology.kubernetes.io/zone");
                    zone.filter(|zone| !zone.is_empty()).cloned()
                }),
                ports: spec
                    .ports
                    .iter()
                    .flatten()
                    .filter_map(|port| resolve_port(port, pod))
                    .collect(),
            })
        })
        .collect()
}

fn addresses(pod: &Pod) -> Vec<String> {
    let status = pod.status.as_ref();
    let mut all: Vec<String> = status
        .and_then(|status| status.pod_ips.as_ref())
        .into_iter()
        .flatten()
        .map(|address| address.ip.clone())
        .collect();
    let first = status.and_then(|status| status.pod_ip.clone());
    if let Some(first) = first.filter(|first| !first.is_empty() && !all.contains(first)) {
        all.insert(0, first);
    }
    all
}

pub(crate) fn protocol(port: &ServicePort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

/// The pod's port for a Service port. `None` if the pod has no port of that name.
pub(crate) fn target_port(port: &ServicePort, pod: Option<&Pod>) -> Option<i32> {
    match &port.target_port {
        None | Some(IntOrString::Int(0)) => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(IntOrString::String(name)) => pods::named_port(pod?, name, protocol(port)),
    }
}

/// The entry of an EndpointSlice's `ports` for this pod.
fn resolve_port(port: &ServicePort, pod: &Pod) -> Option<Value> {
    let mut value = json!({
        "name": port.name.as_deref().unwrap_or_default(),
        "port": target_port(port, Some(pod))?,
        "protocol": protocol(port),
    });
    if let Some(application) = &port.app_protocol {
        value["appProtocol"] = json!(application);
    }
    Some(value)
}

/// Creates, patches and deletes a Service's slices with this `managed-by` label, so that they equal
/// `desired`. Other annotations than the desired ones stay, unless `owns_annotation` selects them.
pub(super) fn sync_slices(
    cache: &Cache,
    object_ref: &Ref,
    managed_by: &str,
    desired: &BTreeMap<String, Value>,
    owns_annotation: fn(&str) -> bool,
    decision: &mut Decision,
) {
    let existing = cache
        .endpoint_slices
        .in_namespace(&object_ref.namespace)
        .filter(|slice| {
            slice
                .labels()
                .get(SERVICE_NAME_LABEL)
                .is_some_and(|name| *name == object_ref.name)
                && slice
                    .labels()
                    .get(MANAGED_BY_LABEL)
                    .is_some_and(|manager| manager == managed_by)
        });
    let existing: BTreeMap<&str, &Arc<EndpointSlice>> =
        existing.map(|slice| (slice.name(), slice)).collect();
    for (name, object) in desired {
        let target = Ref::new::<EndpointSlice>(&object_ref.namespace, name);
        match existing.get(name.as_str()) {
            None => {
                let object = object.clone();
                decision.push(Action::Create { target, object }, "pods changed");
            }
            Some(slice) => {
                let (existing, fields) = (json!(***slice), ["endpoints", "ports"]);
                if let Some(patch) = diff_patch(&existing, object, &fields, owns_annotation) {
                    decision.push(Action::patch(target, &***slice, patch), "pods changed");
                }
            }
        }
    }
    let superfluous = existing
        .iter()
        .filter(|(name, slice)| !desired.contains_key(**name) && !slice.is_terminating());
    for (name, slice) in superfluous {
        let target = Ref::new::<EndpointSlice>(&object_ref.namespace, name);
        decision.push(
            Action::delete(target, &***slice),
            "slice is no longer needed",
        );
    }
}

/// The slices by name. There is always at least one, so that a reader can distinguish "no endpoints" from
/// "not synced yet".
fn desired_slices(
    object_ref: &Ref,
    service: &Service,
    backends: &[Backend<'_>],
) -> BTreeMap<String, Value> {
    let families = families(service);
    let mut slices = BTreeMap::new();
    for family in families {
        let mut by_ports: BTreeMap<String, (Vec<Value>, Vec<Value>)> = BTreeMap::new();
        for backend in backends {
            let of_family = |a: &&String| a.contains(':') == (family == "IPv6");
            let family_addresses: Vec<&String> =
                backend.addresses.iter().filter(of_family).take(1).collect();
            if !family_addresses.is_empty() {
                let ports = backend.ports.clone();
                let key = json!(ports).to_string();
                let group = by_ports.entry(key).or_insert_with(|| (ports, Vec::new()));
                group.1.push(endpoint(service, backend, &family_addresses));
            }
        }
        if by_ports.is_empty() {
            by_ports.insert("[]".to_owned(), (Vec::new(), Vec::new()));
        }
        for (key, (ports, endpoints)) in by_ports {
            let chunks: Vec<&[Value]> = match endpoints.is_empty() {
                true => vec![&[]],
                false => endpoints.chunks(MAX_SLICE_ENDPOINTS).collect(),
            };
            for (number, chunk) in chunks.into_iter().enumerate() {
                let seed = format!("{}/{family}/{key}", service.uid());
                let name = names::child_name(&object_ref.name, &seed, number);
                let mut object = slice(object_ref, service, &name, family, &ports, chunk);
                if service.annotations().contains_key(NETWORKS.name) {
                    object["metadata"]["annotations"][TASK_NAMES.name] =
                        task_names(backends, chunk).into();
                }
                slices.insert(name, object);
            }
        }
    }
    slices
}

/// The names of each endpoint as JSON, the canonical one first. Nodes may not read the pods of other nodes.
fn task_names(backends: &[Backend<'_>], endpoints: &[Value]) -> String {
    let listed = endpoints
        .iter()
        .filter_map(|entry| entry["addresses"][0].as_str());
    let listed: BTreeSet<&str> = listed.collect();
    let mut all = BTreeMap::new();
    for Backend { pod, addresses, .. } in backends {
        let Some(address) = addresses
            .iter()
            .find(|entry| listed.contains(entry.as_str()))
        else {
            continue;
        };
        let extras = or_warn(Extras::from_annotations(pod.annotations())).unwrap_or_default();
        let template_vars = extras.template_variables(&variables::for_task(
            pod,
            pods::node(pod).unwrap_or_default(),
        ));
        let templated = extras
            .hostname
            .and_then(|text| expand(&text, &template_vars).ok());
        let plain = pod.spec.as_ref().and_then(|spec| spec.hostname.clone());
        let (replica, generated) = match &extras.compose {
            Some(task) => (Some(task.replica_name(pod)), compose::default_hostname(pod)),
            None => (None, pod.name().to_owned()),
        };
        let hostname = templated.or(plain).unwrap_or(generated);
        let names = [
            replica.as_ref(),
            template_vars.get(".Task.Name"),
            Some(&hostname),
        ];
        all.insert(address, json!(Vec::from_iter(names.into_iter().flatten())));
    }
    json!(all).to_string()
}

fn families(service: &Service) -> Vec<&'static str> {
    let spec = service.spec.as_ref();
    let requested = spec.and_then(|spec| spec.ip_families.as_ref());
    let requested: BTreeSet<&str> = requested
        .into_iter()
        .flatten()
        .map(String::as_str)
        .collect();
    let known = ["IPv4", "IPv6"]
        .into_iter()
        .filter(|family| requested.contains(family));
    let known: Vec<_> = known.collect();
    if known.is_empty() {
        vec!["IPv4"]
    } else {
        known
    }
}

/// The labels that the Endpoints and the slices of a Service have in common.
fn inherited_labels(service: &Service) -> orc_kube::selector::Labels {
    let mut labels = service.labels().clone();
    let spec = service.spec.as_ref();
    if spec.is_some_and(|spec| spec.cluster_ip.as_deref() == Some("None")) {
        labels.insert(HEADLESS.to_owned(), String::new());
    } else {
        labels.remove(HEADLESS);
    }
    labels
}

fn slice(
    object_ref: &Ref,
    service: &Service,
    name: &str,
    family: &str,
    ports: &[Value],
    endpoints: &[Value],
) -> Value {
    let mut labels = inherited_labels(service);
    labels.insert(SERVICE_NAME_LABEL.to_owned(), object_ref.name.clone());
    labels.insert(MANAGED_BY_LABEL.to_owned(), MANAGER.to_owned());
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": name,
            "generateName": format!("{}-", object_ref.name),
            "namespace": object_ref.namespace,
            "labels": labels,
            "ownerReferences": [controller_reference(object_ref, service)],
        },
        "addressType": family,
        "ports": ports,
        "endpoints": endpoints,
    })
}

fn endpoint(service: &Service, backend: &Backend<'_>, addresses: &[&String]) -> Value {
    let mut value = json!({
        "addresses": addresses,
        "conditions": {
            "ready": backend.ready,
            "serving": backend.serving,
            "terminating": backend.pod.is_terminating(),
        },
        "targetRef": target_ref(backend.pod),
    });
    if let Some(node) = pods::node(backend.pod) {
        value["nodeName"] = json!(node);
    }
    if let Some(zone) = &backend.zone {
        value["zone"] = json!(zone);
    }
    if let Some(hostname) = hostname(service, backend.pod) {
        value["hostname"] = json!(hostname);
    }
    let spec = service.spec.as_ref().filter(|_| backend.ready);
    let distribution = spec.and_then(|spec| spec.traffic_distribution.as_deref());
    if let (Some("PreferClose" | "PreferSameZone" | "PreferSameNode"), Some(zone)) =
        (distribution, &backend.zone)
    {
        value["hints"]["forZones"] = json!([{ "name": zone }]);
    }
    if let (Some("PreferSameNode"), Some(node)) = (distribution, pods::node(backend.pod)) {
        value["hints"]["forNodes"] = json!([{ "name": node }]);
    }
    value
}

fn target_ref(pod: &Pod) -> Value {
    json!({
        "kind": "Pod",
        "namespace": pod.namespace(),
        "name": pod.name(),
        "uid": pod.uid(),
    })
}

/// The pod's hostname, if its subdomain is this Service.
fn hostname<'p>(service: &Service, pod: &'p Pod) -> Option<&'p str> {
    let spec = pod.spec.as_ref()?;
    let hostname = spec.hostname.as_deref()?;
    (spec.subdomain.as_deref() == Some(service.name())).then_some(hostname)
}

fn sync_endpoints(
    cache: &Cache,
    object_ref: &Ref,
    service: &Service,
    backends: &[Backend<'_>],
    decision: &mut Decision,
) {
    let mut labels = inherited_labels(service);
    labels.insert(
        ENDPOINTS_MANAGED_BY.to_owned(),
        "endpoint-controller".to_owned(),
    );
    let mut listed = listed_addresses(service, backends);
    let is_truncated = listed.len() > MAX_ENDPOINTS_ADDRESSES;
    listed.truncate(MAX_ENDPOINTS_ADDRESSES);
    let subsets = subsets(service, &listed);
    let target = Ref::new::<Endpoints>(&object_ref.namespace, &object_ref.name);
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {
            "name": object_ref.name,
            "namespace": object_ref.namespace,
            "labels": labels,
            "ownerReferences": [controller_reference(object_ref, service)],
        },
        "subsets": subsets,
    });
    if is_truncated {
        object["metadata"]["annotations"] = json!({ OVER_CAPACITY: "truncated" });
    }
    match cache.endpoints.get(&object_ref.namespace, &object_ref.name) {
        None => decision.push(Action::Create { target, object }, "pods changed"),
        Some(existing) => {
            let is_owned = |key: &str| key == OVER_CAPACITY;
            if let Some(patch) = diff_patch(&json!(**existing), &object, &["subsets"], is_owned) {
                decision.push(Action::patch(target, &**existing, patch), "pods changed");
            }
        }
    }
}

/// The backends that Endpoints list, the ready ones first, each with its address of the Service's first family.
fn listed_addresses<'b, 'w>(
    service: &Service,
    backends: &'b [Backend<'w>],
) -> Vec<(&'b Backend<'w>, &'b String)> {
    let spec = service.spec.as_ref();
    let family = spec.and_then(|spec| spec.ip_families.as_ref()?.first());
    let is_ipv6 = family.is_some_and(|family| family == "IPv6");
    let has_ports = spec.is_some_and(|spec| spec.ports.as_ref().is_some_and(|all| !all.is_empty()));
    let mut listed: Vec<_> = backends
        .iter()
        .filter(|backend| backend.ready || !backend.pod.is_terminating())
        .filter(|backend| !has_ports || !backend.ports.is_empty())
        .filter_map(|backend| {
            let mut addresses = backend.addresses.iter();
            Some((backend, addresses.find(|ip| ip.contains(':') == is_ipv6)?))
        })
        .collect();
    listed.sort_by_key(|(backend, _)| !backend.ready);
    listed
}

/// Ports share a subset if the same backends serve them.
fn subsets(service: &Service, listed: &[(&Backend<'_>, &String)]) -> Vec<Value> {
    let mut by_port: Vec<(&Value, Vec<usize>)> = Vec::new();
    for (index, (backend, _)) in listed.iter().enumerate() {
        for port in &backend.ports {
            match by_port.iter_mut().find(|(other, _)| *other == port) {
                Some((_, members)) => members.push(index),
                None => by_port.push((port, vec![index])),
            }
        }
    }
    let mut groups: BTreeMap<Vec<usize>, Vec<Value>> = BTreeMap::new();
    if by_port.is_empty() && !listed.is_empty() {
        groups.insert((0..listed.len()).collect(), Vec::new());
    }
    for (port, members) in by_port {
        let mut port = port.clone();
        if let Some(fields) = port.as_object_mut() {
            fields.retain(|_, value| value != "");
        }
        groups.entry(members).or_default().push(port);
    }
    let subset = |(members, ports): (Vec<usize>, Vec<Value>)| {
        let (mut ready, mut not_ready) = (Vec::new(), Vec::new());
        for (backend, address) in members.into_iter().map(|index| listed[index]) {
            let mut value = json!({ "ip": address, "targetRef": target_ref(backend.pod) });
            if let Some(node) = pods::node(backend.pod) {
                value["nodeName"] = json!(node);
            }
            if let Some(hostname) = hostname(service, backend.pod) {
                value["hostname"] = json!(hostname);
            }
            if backend.ready {
                ready.push(value);
            } else {
                not_ready.push(value);
            }
        }
        let mut subset = json!({});
        for (field, values) in [
            ("addresses", ready),
            ("notReadyAddresses", not_ready),
            ("ports", ports),
        ] {
            if !values.is_empty() {
                subset[field] = json!(values);
            }
        }
        subset
    };
    groups.into_iter().map(subset).collect()
}

/// A patch that brings `fields`, the labels and the annotations to the desired values. `None` if they match.
fn diff_patch(
    existing: &Value,
    desired: &Value,
    fields: &[&str],
    owns_annotation: fn(&str) -> bool,
) -> Option<Value> {
    let empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    let mut patch = json!({});
    for field in fields {
        let (old, new) = (&existing[field], &desired[field]);
        if old != new && !(empty(old) && empty(new)) {
            patch[field] = new.clone();
        }
    }
    for map in ["labels", "annotations"] {
        for (key, value) in desired["metadata"][map].as_object().into_iter().flatten() {
            if existing["metadata"][map][key] != *value {
                patch["metadata"][map][key] = value.clone();
            }
        }
        for (key, _) in orc_kube::json::fields(&existing["metadata"], map) {
            if desired["metadata"][map][key].is_null() && (map == "labels" || owns_annotation(key))
            {
                patch["metadata"][map][key] = Value::Null;
            }
        }
    }
    (patch != json!({})).then_some(patch)
}
