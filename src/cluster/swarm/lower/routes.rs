//! Converts the route label of a service to annotations on its Service and Deployment.

use k8s_openapi::api::core::v1::{Probe, TCPSocketAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::{
    CANARY, IDLE_TIMEOUT, ROUTE, RouteSettings, entries, secret_names,
};
use orc_host::swarm::{ServiceMode, ServiceSpec, SourceKind};
use orc_kube::Object;
use serde_json::Value;

use crate::names;
use crate::references::References;

pub(super) fn annotate(
    spec: &ServiceSpec,
    references: &References,
    workload: &mut Object,
    service: &mut Object,
) -> Result<()> {
    let Some(label) = spec.labels.get(ROUTE) else {
        return Ok(());
    };
    let mut annotate = || {
        let value = orc_kube::json::from_yaml(label).map_err(Error::invalid)?;
        RouteSettings::parse_all(&value)?;
        let mut routes = Value::from(entries(&value));
        for name in secret_names(&mut routes) {
            let secret = references.source(SourceKind::Secret, name)?;
            if secret.namespace != service.namespace() {
                return Err(Error::invalid(format!(
                    "secret {name} must belong to the service's stack"
                )));
            }
            name.clone_from(&secret.name);
        }
        for route in routes
            .as_array_mut()
            .into_iter()
            .flatten()
            .filter_map(Value::as_object_mut)
        {
            for caller in route
                .get_mut("allow")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                let parts = caller
                    .as_str()
                    .unwrap_or_default()
                    .split('/')
                    .map(names::label);
                *caller = parts.collect::<Vec<_>>().join("/").into();
            }
            for (key, annotation) in [("canary", CANARY), ("idle_timeout", IDLE_TIMEOUT)] {
                let Some(value) = route.remove(key).filter(|value| !value.is_null()) else {
                    continue;
                };
                if !matches!(spec.mode, ServiceMode::Replicated(_)) {
                    return Err(Error::invalid(format!(
                        "`{key}` requires a replicated service"
                    )));
                }
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                workload.set_default(&["metadata", "annotations", annotation], text);
            }
        }
        service.set(&["metadata", "annotations", ROUTE], routes.to_string());
        Ok(())
    };
    annotate().context(|| format!("label {ROUTE}"))
}

/// The port on which a new task must listen before the old one stops, because no health check says that it is ready.
pub(super) fn awaited_port(spec: &ServiceSpec) -> Option<u16> {
    let starts_first = spec
        .update
        .as_ref()
        .is_some_and(|policy| policy.start_first);
    let label = spec.labels.get(ROUTE).filter(|_| {
        starts_first && spec.is_compose() && spec.task.container.healthcheck.is_none()
    })?;
    let routes = RouteSettings::parse_all(&orc_kube::json::from_yaml(label).ok()?).ok()?;
    routes
        .iter()
        .filter(|route| route.redirect.is_none())
        .find_map(|route| Some(route.port.as_ref()?.0))
}

/// It ends with its first success, and never restarts a container that takes long.
pub(super) fn listening_probe(port: u16) -> Probe {
    Probe {
        tcp_socket: Some(TCPSocketAction {
            host: None,
            port: IntOrString::Int(port.into()),
        }),
        period_seconds: Some(1),
        failure_threshold: Some(i32::MAX),
        ..Probe::default()
    }
}
