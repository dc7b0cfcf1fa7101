//! Mirrors the Endpoints of a Service without a selector into EndpointSlices, which are what nodes route by.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::names;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Decision;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::ownership::controller_reference;
use crate::control::service::{MANAGED_BY_LABEL, SERVICE_NAME_LABEL, sync_slices};

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// The annotation of Endpoints that are a leader election's lock.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// The maximum number of addresses mirrored per set of ports.
const MAX_ADDRESSES: usize = 1000;

/// The EndpointSlice mirroring controller.
#[derive(Debug, Default)]
pub struct MirroringController;

impl Controller for MirroringController {
    fn name(&self) -> &'static str {
        "endpointslicemirroring-controller"
    }

    fn affected(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        let Ref {
            kind,
            namespace,
            name,
        } = &change.target;
        if [Kind::of::<Service>(), Kind::of::<Endpoints>()].contains(kind) {
            return vec![Ref::new::<Endpoints>(namespace, name)];
        }
        let managed = change.states().filter(|metadata| {
            *kind == Kind::of::<EndpointSlice>()
                && metadata
                    .labels()
                    .get(MANAGED_BY_LABEL)
                    .is_some_and(|by| by == MANAGER)
        });
        managed
            .filter_map(|metadata| {
                Some(Ref::new::<Endpoints>(
                    namespace,
                    metadata.labels().get(SERVICE_NAME_LABEL)?,
                ))
            })
            .collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let spec = cache
            .services
            .get(&object_ref.namespace, &object_ref.name)
            .and_then(|service| service.spec.as_ref());
        // The leader itself writes both the Endpoints and the EndpointSlice of the `kubernetes` Service.
        let is_manual = spec
            .is_some_and(|spec| spec.selector.as_ref().is_none_or(BTreeMap::is_empty))
            && (&*object_ref.namespace, &*object_ref.name) != ("default", "kubernetes");
        let endpoints = cache.endpoints.get(&object_ref.namespace, &object_ref.name);
        let endpoints = endpoints.filter(|source| {
            is_manual
                && !source.is_terminating()
                && !source.annotations().contains_key(LEADER)
                && source.labels().get(SKIP).is_none_or(|skip| skip != "true")
        });
        let mut decision = Decision::default();
        sync_slices(
            cache,
            object_ref,
            MANAGER,
            &endpoints
                .map(|source| slices(object_ref, source))
                .unwrap_or_default(),
            is_mirrored_annotation,
            &mut decision,
        );
        decision
    }
}

/// orc's own keys are left out, because each has rules for who may set it on which kind.
fn is_mirrored_annotation(key: &str) -> bool {
    !key.starts_with("orc.dev/")
        && key != "endpoints.kubernetes.io/last-change-trigger-time"
        && key != "kubectl.kubernetes.io/last-applied-configuration"
}

fn slices(object_ref: &Ref, endpoints: &Endpoints) -> BTreeMap<String, Value> {
    let mut labels = endpoints.labels().clone();
    labels.extend([
        (SERVICE_NAME_LABEL.to_owned(), object_ref.name.clone()),
        (MANAGED_BY_LABEL.to_owned(), MANAGER.to_owned()),
    ]);
    let mut annotations = endpoints.annotations().clone();
    annotations.retain(|key, _| is_mirrored_annotation(key));
    let subsets = endpoints.subsets.as_deref().unwrap_or_default();
    let mut slices = BTreeMap::new();
    for (number, subset) in subsets.iter().enumerate() {
        // Subsets with the same ports share a slice.
        if subsets[..number]
            .iter()
            .any(|other| other.ports == subset.ports)
        {
            continue;
        }
        let same = || subsets.iter().filter(|other| other.ports == subset.ports);
        let mut ports = subset.ports.clone().unwrap_or_default();
        for port in &mut ports {
            port.name.get_or_insert_default();
        }
        for family in ["IPv4", "IPv6"] {
            let ready = same().flat_map(|subset| &subset.addresses).flatten();
            let not_ready = same()
                .flat_map(|subset| &subset.not_ready_addresses)
                .flatten();
            // An address that is listed as both is not ready.
            let unready: BTreeSet<&String> = not_ready.clone().map(|address| &address.ip).collect();
            let mut seen = BTreeSet::new();
            let entries = ready
                .chain(not_ready)
                .filter(|address| address.ip.contains(':') == (family == "IPv6"))
                .filter(|address| seen.insert((&address.ip, &address.hostname)))
                .take(MAX_ADDRESSES);
            let entries: Vec<Value> = entries
                .map(|address| endpoint(address, !unready.contains(&address.ip)))
                .collect();
            if !entries.is_empty() {
                let name = names::child_name(
                    &object_ref.name,
                    &format!("{}/{family}", endpoints.uid()),
                    number,
                );
                let metadata = json!({
                    "name": name,
                    "generateName": format!("{}-", object_ref.name),
                    "namespace": object_ref.namespace,
                    "labels": labels,
                    "annotations": annotations,
                    "ownerReferences": [controller_reference(object_ref, endpoints)],
                });
                let slice = json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": family, "ports": ports, "endpoints": entries });
                slices.insert(name, slice);
            }
        }
    }
    slices
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Value {
    let mut endpoint = json!(address);
    if let Some(fields) = endpoint.as_object_mut() {
        fields.remove("ip");
    }
    endpoint["addresses"] = json!([address.ip]);
    endpoint["conditions"] = json!({ "ready": ready });
    endpoint
}
