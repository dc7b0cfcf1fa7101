//! All routes of the cluster, and the statuses of their objects. Pure.

use orc_base::Time;
use orc_host::ingress::settings::ROUTE;
use orc_ingress::Builder;
use orc_kube::Object;
use serde_json::{Value, json};

use crate::ingress::view::View;
use crate::ingress::{class, gateway, http_route, ingresses, workloads};

/// The objects that may declare routes, oldest first.
pub(super) fn sources(view: &View) -> Vec<&Object> {
    let services = view
        .all("Service")
        .filter(|service| service.annotation(ROUTE).is_some());
    let ingresses = view
        .all("Ingress")
        .filter(|ingress| class::is_served(view, ingress));
    let mut all: Vec<&Object> = ingresses
        .chain(services)
        .chain(view.all("HTTPRoute"))
        .collect();
    all.sort_by_key(|object| object.creation_time());
    all
}

/// Adds the routes, and returns the members that each object's status should have.
pub(super) fn compile<'a>(
    builder: &mut Builder<'_>,
    view: &'a View,
    now: Time,
) -> Vec<(&'a Object, Value)> {
    let (mut listeners, mut statuses) = (gateway::listeners(builder, view), Vec::new());
    let addresses: Value = view
        .node_addresses()
        .iter()
        .map(|ip| json!({ "ip": ip }))
        .collect();
    for object in sources(view) {
        match object.kind() {
            "Ingress" => {
                ingresses::add_ingress(builder, view, object);
                statuses.push((object, json!({ "loadBalancer": { "ingress": addresses } })));
            }
            "Service" => ingresses::add_service(builder, object),
            _ => statuses.push((
                object,
                http_route::add(builder, view, &mut listeners, object, now),
            )),
        }
    }
    statuses.extend(
        gateway::gateways(view)
            .map(|one| (one, gateway::gateway_status(view, one, &listeners, now))),
    );
    for class in gateway::classes(view) {
        let conditions =
            gateway::conditions(class, class.get(&["status"]), &[("Accepted", None)], now);
        statuses.push((class, json!({ "conditions": conditions })));
    }
    for deployment in view.all("Deployment") {
        let errors = workloads::canary(deployment)
            .err()
            .into_iter()
            .chain(workloads::idle_timeout(deployment).err());
        errors.for_each(|error| builder.error(&ingresses::route_name(deployment), error));
    }
    statuses.retain(|(object, status)| differs(object.get(&["status"]), status));
    statuses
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
