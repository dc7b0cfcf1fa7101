//! Names and annotations common to all objects that declare routes. Performs no I/O.

use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::{CANARY, IDLE_TIMEOUT, ROUTE, RouteSettings, Tls, entries};
use orc_kube::Object;
use orc_kube::json::from_yaml;
use orc_swarm::keys::MADE_FROM;
use orc_swarm::{names, route_digest};
use serde_json::Value;

use crate::foreign;

/// A Service annotation listing the namespaces whose forward authentication may use the Service. Their
/// clients can see its responses.
pub(super) const SHARE_AUTH_ANNOTATION: &str = "orc.dev/share-auth";

/// `KIND/NAMESPACE/NAME`.
pub(super) fn route_name(object: &Object) -> String {
    format!(
        "{}/{}/{}",
        object.kind().to_lowercase(),
        object.namespace(),
        object.name()
    )
}

fn annotation(object: &Object) -> Result<Option<Value>> {
    object
        .annotation(ROUTE)
        .map(from_yaml)
        .transpose()
        .map_err(Error::invalid)
}

/// The settings in the annotation of an Ingress, a Gateway or one of its routes.
pub(super) fn settings(object: &Object) -> Result<RouteSettings> {
    let parse = || {
        let Some(mut value) = annotation(object)? else {
            return Ok(RouteSettings::default());
        };
        // The `tls` of a Service's route has moved to the spec of its Ingress, and keeps its default.
        if object.annotation(MADE_FROM).is_some()
            && !object.list(&["spec", "tls"]).is_empty()
            && value.is_object()
            && value["https_redirect"].is_null()
        {
            value["https_redirect"] = true.into();
        }
        if let Some(key) = ["host", "port", "path", "internal"]
            .iter()
            .find(|key| value.get(key).is_some())
        {
            return Err(Error::invalid(format!("`{key}` belongs in the spec")));
        }
        let settings = RouteSettings::parse(&value)?;
        if settings.canary.is_some() || settings.idle_timeout.is_some() {
            return Err(Error::invalid(format!(
                "annotate the Deployment with {CANARY} or {IDLE_TIMEOUT} instead"
            )));
        }
        if matches!(settings.tls, Some(Tls::Secret(_))) {
            return Err(Error::invalid("name the secret in the spec"));
        }
        Ok(settings)
    };
    parse().context(|| format!("annotation {ROUTE}"))
}

/// The routes in the annotation of a Service.
pub(super) fn service_routes(service: &Object) -> Result<Vec<RouteSettings>> {
    let routes = annotation(service).and_then(|value| {
        value
            .as_ref()
            .map_or(Ok(Vec::new()), RouteSettings::parse_all)
    });
    routes.context(|| format!("annotation {ROUTE}"))
}

/// The digests of a Service's internal routes, or of the route that an Ingress was generated from.
pub(super) fn digests(object: &Object) -> Vec<String> {
    let is_service = object.kind() == "Service";
    let text = object.annotation(if is_service { ROUTE } else { MADE_FROM });
    let Some(Ok(routes)) = text.map(from_yaml) else {
        return Vec::new();
    };
    entries(&routes)
        .iter()
        .filter(|route| !is_service || route["host"].is_null())
        .map(|route| route_digest::of_route(route, object.namespace()))
        .collect()
}

/// Whether an annotation of any ingress controller restricts access, or might.
pub(super) fn restricts_access(object: &Object) -> bool {
    foreign::check(object, |_| false).is_err()
        || !settings(object).is_ok_and(|settings| !settings.is_protected())
}

/// Whether the routes of `namespace` may use a Service for forward authentication.
pub(super) fn shares_auth(service: &Object, namespace: &str) -> bool {
    let is_user = |name: &str| name == "*" || name == namespace;
    let annotated = service
        .annotation(SHARE_AUTH_ANNOTATION)
        .unwrap_or_default();
    let routes = service_routes(service).unwrap_or_default();
    let mut projects = routes.iter().flat_map(|route| &route.share_auth);
    service.namespace() == namespace
        || annotated.split(',').map(str::trim).any(is_user)
        || projects.any(|project| is_user(project) || names::label(project) == namespace)
}
