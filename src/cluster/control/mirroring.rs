//! Mirrors the Endpoints of a Service without a selector into EndpointSlices, which are what nodes route by.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use orc_base::Time;
use serde_json::{Value, json};

use crate::cache::{Cache, Change};
use crate::control::claim::reference;
use crate::control::service::{MANAGED, NAME, sync_slices};
use crate::control::{Controller, names};
use crate::object::Facts;
use crate::operation::Decision;
use crate::reference::{Kind, Ref};

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Addresses of a subset that are mirrored, at most.
const MAX_ADDRESSES: usize = 1000;

/// The controller.
#[derive(Debug, Default)]
pub struct Mirroring;

impl Controller for Mirroring {
    fn name(&self) -> &'static str {
        "endpointslicemirroring-controller"
    }

    fn concerns(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        let Ref {
            kind,
            namespace,
            name,
        } = &change.target;
        if [Kind::of::<Service>(), Kind::of::<Endpoints>()].contains(kind) {
            return vec![Ref::to::<Endpoints>(namespace, name)];
        }
        let own = change.both().filter(|seen| {
            *kind == Kind::of::<EndpointSlice>()
                && seen.labels().get(MANAGED).is_some_and(|by| by == MANAGER)
        });
        own.filter_map(|seen| Some(Ref::to::<Endpoints>(namespace, seen.labels().get(NAME)?)))
            .collect()
    }

    fn decide(&self, cache: &Cache, me: &Ref, _: Time) -> Decision {
        let spec = cache
            .services
            .get(&me.namespace, &me.name)
            .and_then(|service| service.spec.as_ref());
        // The leader writes both the Endpoints and the slice of the API's own service.
        let is_manual = spec
            .is_some_and(|spec| spec.selector.as_ref().is_none_or(BTreeMap::is_empty))
            && (&*me.namespace, &*me.name) != ("default", "kubernetes");
        let endpoints = cache.endpoints.get(&me.namespace, &me.name);
        let endpoints = endpoints.filter(|own| {
            is_manual
                && !own.is_leaving()
                && own.labels().get(SKIP).is_none_or(|skip| skip != "true")
        });
        let mut decision = Decision::default();
        sync_slices(
            cache,
            me,
            MANAGER,
            &endpoints.map(|own| slices(me, own)).unwrap_or_default(),
            &mut decision,
        );
        decision
    }
}

fn slices(me: &Ref, endpoints: &Endpoints) -> BTreeMap<String, Value> {
    let mut labels = endpoints.labels().clone();
    labels.extend([
        (NAME.to_owned(), me.name.clone()),
        (MANAGED.to_owned(), MANAGER.to_owned()),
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
            let own = all
                .filter(|(address, _)| address.ip.contains(':') == (family == "IPv6"))
                .take(MAX_ADDRESSES);
            let own: Vec<Value> = own
                .map(|(address, ready)| endpoint(address, ready))
                .collect();
            if !own.is_empty() {
                let name = names::child(&me.name, &format!("{}/{family}", endpoints.uid()), number);
                let metadata = json!({ "name": name, "namespace": me.namespace, "labels": labels, "ownerReferences": [reference(me, endpoints)] });
                let slice = json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": family, "ports": ports, "endpoints": own });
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
