//! Mirrors the Endpoints of a Service without a selector into EndpointSlices, which are what nodes route by.

use std::collections::BTreeMap;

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
/// The maximum number of addresses mirrored per subset.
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
            &mut decision,
        );
        decision
    }
}

fn slices(object_ref: &Ref, endpoints: &Endpoints) -> BTreeMap<String, Value> {
    let mut labels = endpoints.labels().clone();
    labels.extend([
        (SERVICE_NAME_LABEL.to_owned(), object_ref.name.clone()),
        (MANAGED_BY_LABEL.to_owned(), MANAGER.to_owned()),
    ]);
    let mut slices = BTreeMap::new();
    for (number, subset) in endpoints.subsets.iter().flatten().enumerate() {
        let mut ports = subset.ports.clone().unwrap_or_default();
        for port in &mut ports {
            port.name.get_or_insert_default();
        }
        for family in ["IPv4", "IPv6"] {
            let ready = subset
                .addresses
                .iter()
                .flatten()
                .map(|address| (address, true));
            let all = ready.chain(
                subset
                    .not_ready_addresses
                    .iter()
                    .flatten()
                    .map(|address| (address, false)),
            );
            let entries = all
                .filter(|(address, _)| address.ip.contains(':') == (family == "IPv6"))
                .take(MAX_ADDRESSES);
            let entries: Vec<Value> = entries
                .map(|(address, ready)| endpoint(address, ready))
                .collect();
            if !entries.is_empty() {
                let name = names::child_name(
                    &object_ref.name,
                    &format!("{}/{family}", endpoints.uid()),
                    number,
                );
                let metadata = json!({ "name": name, "namespace": object_ref.namespace, "labels": labels, "ownerReferences": [controller_reference(object_ref, endpoints)] });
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
