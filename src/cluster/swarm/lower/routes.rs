//! Converts the route label of a service to annotations on its Service and Deployment.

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
