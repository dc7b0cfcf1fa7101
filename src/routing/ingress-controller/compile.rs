//! Compiles all of the cluster's routes, and computes the statuses of the objects that declare them. No I/O.

use orc_base::Time;
use orc_host::ingress::settings::ROUTE;
use orc_ingress::Builder;
use orc_kube::Object;
use serde_json::{Value, json};

use crate::gateway::{self, Gateway, ROUTE_KINDS};
use crate::hosts::{Hosts, OwnershipRecord};
use crate::ingresses::{self, Ingresses};
use crate::parents::Parents;
use crate::source::{digests, route_name};
use crate::view::View;
use crate::{backend_tls, class, internal, workloads};

/// The objects that may declare routes, oldest first.
pub(super) fn sources(view: &View) -> Vec<&Object> {
    let services = view
        .all("Service")
        .filter(|service| service.annotation(ROUTE).is_some());
    let ingresses = view
        .all("Ingress")
        .filter(|ingress| class::is_served(view, ingress) || class::is_orphan(view, ingress));
    let routes = ROUTE_KINDS.into_iter().flat_map(|kind| view.all(kind));
    let mut all: Vec<&Object> = ingresses.chain(services).chain(routes).collect();
    // An Ingress without a controller must not displace one that is served.
    all.sort_by_cached_key(|object| {
        (
            object.kind() == "Ingress" && !class::is_served(view, object),
            object.creation_time(),
        )
    });
    all
}

fn assign_hosts<'a>(
    view: &View,
    parents: &Parents<'a>,
    sources: &[&'a Object],
    record: Option<&OwnershipRecord>,
) -> Hosts {
    let gateway_claims = parents
        .gateways
        .iter()
        .map(|gateway| (gateway.object, gateway.claims().collect()));
    let route_claims = sources.iter().map(|&object| match object.kind() {
        "Ingress" if class::is_served(view, object) => (object, ingresses::claims(object)),
        _ => (object, parents.claims(object)),
    });
    let mut all: Vec<(&Object, Vec<_>)> = gateway_claims.chain(route_claims).collect();
    all.sort_by_cached_key(|(object, _)| object.creation_time());
    Hosts::assign(
        view,
        all.into_iter().flat_map(|(_, claims)| claims).collect(),
        record,
    )
}

/// Adds the routes to `builder`. Returns the status patch for each object that needs one, and the owners of
/// the hosts.
pub(super) fn compile<'a>(
    builder: &mut Builder<'_>,
    view: &'a View,
    record: Option<&OwnershipRecord>,
    now: Time,
) -> (Vec<(&'a Object, Value)>, Hosts) {
    let mut gateways: Vec<_> = gateway::gateways(view)
        .map(|object| Gateway::read(view, object))
        .collect();
    gateways.sort_by_key(|gateway| gateway.object.creation_time());
    let (mut parents, sources, mut statuses) =
        (Parents::new(view, gateways), sources(view), Vec::new());
    let hosts = assign_hosts(view, &parents, &sources, record);
    parents
        .gateways
        .iter_mut()
        .for_each(|gateway| gateway.activate(builder, &hosts));
    let served = sources
        .iter()
        .copied()
        .filter(|object| object.kind() == "Ingress" && class::is_served(view, object));
    let ingresses = Ingresses::new(view, &hosts, served);
    let addresses: Vec<Value> = view
        .node_addresses()
        .iter()
        .map(|ip| json!({ "ip": ip }))
        .collect();
    for object in sources {
        for digest in digests(object) {
            builder.add_digest(&route_name(object), digest);
        }
        match object.kind() {
            "Ingress" => {
                let is_served =
                    ingresses.add(builder, object) && !view.taken_ports.contains_key(&80);
                let status = json!({ "loadBalancer": { "ingress": if is_served { addresses.clone() } else { Vec::new() } } });
                statuses.extend(class::is_served(view, object).then_some((object, status)));
            }
            "Service" => internal::add(builder, &hosts, object),
            _ => statuses.push((object, parents.add(builder, &hosts, object, now))),
        }
    }
    for gateway in &parents.gateways {
        gateway.add_named_certificates(builder, &hosts);
        statuses.push((gateway.object, gateway.status(view, now)));
    }
    statuses.extend(
        gateway::classes(view).map(|class| (class, gateway::class_status(view, class, now))),
    );
    statuses.extend(view.all(backend_tls::KIND).map(|policy| {
        (
            policy,
            backend_tls::status(view, policy, &parents.ancestors, now),
        )
    }));
    for deployment in view.all("Deployment") {
        let errors = workloads::canary(deployment)
            .err()
            .into_iter()
            .chain(workloads::idle_timeout(deployment).err());
        errors.for_each(|error| builder.error(&route_name(deployment), error));
    }
    statuses.retain(|(object, status)| differs(object.get(&["status"]), status));
    (statuses, hosts)
}

/// Whether a merge patch changes anything. An empty list is the same as none.
fn differs(present: &Value, patch: &Value) -> bool {
    match patch {
        Value::Object(fields) => fields
            .iter()
            .any(|(name, field)| differs(&present[name], field)),
        Value::Array(items) if items.is_empty() && present.is_null() => false,
        _ => present != patch,
    }
}
