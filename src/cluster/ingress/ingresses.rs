//! The routes of Ingresses, and the internal routes of Services. Pure.

use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::{CANARY, IDLE_TIMEOUT, ROUTE, RouteSettings, Tls};
use orc_host::ingress::table::{Matcher, PathMatch};
use orc_ingress::{Builder, Owner};
use orc_kube::Object;
use orc_kube::json::{from_yaml, items, strings, text};
use serde_json::Value;

use crate::ingress::view::View;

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

/// The settings in the annotation of an Ingress or HTTPRoute.
pub(super) fn settings(object: &Object) -> Result<RouteSettings> {
    let parse = || {
        let Some(value) = annotation(object)? else {
            return Ok(RouteSettings::default());
        };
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

/// Routes with a host are not added: they become Ingresses.
pub(super) fn add_service(builder: &mut Builder<'_>, service: &Object) {
    let name = route_name(service);
    let owner = Owner {
        name: &name,
        scope: service.namespace(),
    };
    match annotation(service).and_then(|value| {
        value
            .as_ref()
            .map_or(Ok(Vec::new()), RouteSettings::parse_all)
    }) {
        Ok(routes) => {
            for route in routes.iter().filter(|route| route.internal.is_some()) {
                builder.add_declared(owner, service.name(), route, |_| {
                    Err(Error::invalid("an internal route has no TLS"))
                });
            }
        }
        Err(error) => builder.error(&name, error.within(format!("annotation {ROUTE}"))),
    }
}

pub(super) fn add_ingress(builder: &mut Builder<'_>, view: &View, ingress: &Object) {
    let (name, spec) = (route_name(ingress), ingress.get(&["spec"]));
    let owner = Owner {
        name: &name,
        scope: ingress.namespace(),
    };
    let mut settings = match settings(ingress) {
        Ok(settings) if settings.allow.is_some() => {
            return builder.error(
                &name,
                "allow: only an internal route knows the calling service",
            );
        }
        Ok(settings) => settings,
        Err(error) => return builder.error(&name, error),
    };
    let is_automatic = settings.tls.take().is_some();
    let rules = items(spec, "rules");
    let hosts = || rules.iter().map(|rule| text(rule, "host"));
    let mut secured: Vec<&str> = Vec::new();
    for tls in items(spec, "tls") {
        let (mut own, secret): (Vec<&str>, _) =
            (strings(tls, "hosts").collect(), text(tls, "secretName"));
        if own.is_empty() {
            own.extend(hosts().chain(spec.get("defaultBackend").map(|_| "")));
        }
        for host in &own {
            if !secret.is_empty() {
                builder.certificate(&name, host, view.certificate(owner.scope, secret));
            } else if !is_automatic {
                builder.error(&name, format!("{host} has no certificate: set `secretName`, or annotate {ROUTE} with `tls: auto`"));
            }
        }
        secured.extend(own);
    }
    for host in hosts().filter(|_| is_automatic) {
        builder.automatic_certificate(&name, host);
    }
    let paths = rules.iter().flat_map(|rule| {
        items(&rule["http"], "paths")
            .iter()
            .map(|path| (text(rule, "host"), path, &path["backend"]))
    });
    let default = spec
        .get("defaultBackend")
        .map(|backend| ("", &Value::Null, backend));
    for (host, path, backend) in paths.chain(default) {
        let Some(service) = backend.get("service") else {
            builder.error(&name, "resource backends are not supported");
            continue;
        };
        let port = service["port"]["name"]
            .as_str()
            .map_or_else(|| service["port"]["number"].to_string(), str::to_owned);
        let kind = if path["pathType"] == "Exact" {
            PathMatch::Exact
        } else {
            PathMatch::Prefix
        };
        let matcher = Matcher {
            host: host.to_owned(),
            path: kind(text(path, "path").to_owned()),
            ..Matcher::default()
        };
        let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
        let https = is_automatic
            || secured
                .iter()
                .any(|one| host.is_empty() || *one == host || *one == wildcard);
        builder.add_simple(
            owner,
            matcher,
            (text(service, "name"), &port),
            &settings,
            https,
        );
    }
}
