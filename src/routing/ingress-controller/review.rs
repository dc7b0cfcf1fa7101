//! Admission validation in the API server, so that an invalid update never replaces a valid route. Performs
//! no I/O.

use orc_base::Result;
use orc_kube::Object;

use crate::source::{restricts_access, service_routes, settings};
use crate::view::View;
use crate::{class, hosts, http_route, ingresses};

/// Validates a write: rejects the object or returns warnings. `classes` are the cluster's IngressClasses.
///
/// Objects that are already invalid stay editable, because an earlier release may have stored them.
pub fn review(object: &Object, old: Option<&Object>, classes: &[Object]) -> Result<Vec<String>> {
    if old.is_none_or(|old| check_orc_annotations(old).is_ok()) {
        check_orc_annotations(object)?;
    }
    let mut view = View::default();
    for class in classes {
        view.set("IngressClass", class.clone().into_value());
    }
    let check = |object: &Object| match object.kind() {
        "Ingress" if class::is_served(&view, object) => {
            ingresses::parse(object).map(|parsed| parsed.warnings)
        }
        "Ingress" if class::is_orphan(&view, object) => Ok(Vec::from_iter(
            class::check(&view, object)
                .err()
                .map(|error| error.to_string()),
        )),
        "HTTPRoute" | "GRPCRoute" if has_managed_parent(object) => {
            http_route::check_syntax(object).map(|()| Vec::new())
        }
        _ => Ok(Vec::new()),
    };
    check(object).or_else(|error| match old {
        // Rejecting an update that adds the first access restriction would leave the route open.
        Some(old) if check(old).is_ok() && (restricts_access(old) || !restricts_access(object)) => {
            Err(error)
        }
        _ => Ok(vec![format!("its requests get 503: {error}")]),
    })
}

fn has_managed_parent(route: &Object) -> bool {
    route
        .list(&["status", "parents"])
        .iter()
        .any(|parent| parent["controllerName"] == class::CONTROLLER)
}

fn check_orc_annotations(object: &Object) -> Result<()> {
    hosts::grants(object)?;
    match object.kind() {
        "Service" => service_routes(object).map(drop),
        "IngressClass" => class::parse_config(object).map(drop),
        "Namespace" => Ok(()),
        _ => settings(object).map(drop),
    }
}
