//! Translates the route annotations of Services into internal (service-to-service) routes. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Error;
use orc_host::ingress::settings::ROUTE;
use orc_host::ingress::table::{ListenerKind, Route, RouteTable};
use orc_ingress::{Builder, Owner, PlainHttp};
use orc_kube::Object;

use crate::hosts::{Claim, Hosts};
use crate::source::{route_name, service_routes};
use crate::view::View;

/// Routes with a host are only reserved here, because they are served through generated Ingresses.
pub(super) fn add(builder: &mut Builder<'_>, hosts: &Hosts, service: &Object) {
    let name = route_name(service);
    let owner = Owner {
        name: &name,
        scope: service.namespace(),
    };
    let routes = service_routes(service).unwrap_or_else(|error| {
        builder.error(&name, error);
        block(builder, owner, service);
        Vec::new()
    });
    for route in &routes {
        match &route.host {
            Some(host) if hosts.check(&Claim::new(host, owner.scope)).is_err() => {}
            Some(_) => builder.reserve_declared(owner, service.name(), route),
            None => builder.add_declared(owner, service.name(), route, |_| {
                Err(Error::invalid("an internal route has no TLS"))
            }),
        }
    }
}

/// Fails closed: blocks the ports that an invalid annotation may have been meant to protect. Only earlier
/// releases store invalid annotations.
fn block(builder: &mut Builder<'_>, owner: Owner<'_>, service: &Object) {
    let text = service.annotation(ROUTE).unwrap_or_default();
    if !text.contains("internal") && !text.contains("allow") {
        return;
    }
    let number = |rest: &str| {
        rest.trim_start_matches([':', ' ', '"', '\''])
            .split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse::<u64>()
            .ok()
    };
    let mut ports: Vec<u64> = text.split("port").skip(1).filter_map(number).collect();
    if ports.is_empty() {
        ports.extend(
            service
                .list(&["spec", "ports"])
                .iter()
                .filter_map(|port| port["port"].as_u64()),
        );
    }
    for port in ports {
        let mut route = Route::default();
        route.matcher.listener =
            ListenerKind::Internal(builder.upstream(owner, service.name(), &port.to_string()));
        route.access.blocked = true;
        builder.add(owner, route, false, PlainHttp::Serve);
    }
}

/// If another Service also selects a protected replica, sends calls to it through the routes that protect the
/// replica.
pub(super) fn protect_aliases(view: &View, table: &mut RouteTable) {
    let protected: BTreeSet<&String> = table
        .routes
        .iter()
        .filter_map(|route| match &route.matcher.listener {
            ListenerKind::Internal(name)
                if route.policy.allow.is_some() || !route.access.is_open() =>
            {
                Some(name)
            }
            _ => None,
        })
        .collect();
    let mut guards = BTreeMap::new();
    for name in protected {
        for address in table
            .upstreams
            .get(name)
            .into_iter()
            .flat_map(|upstream| &upstream.intercept)
        {
            guards.entry(*address).or_insert(name);
        }
    }
    if guards.is_empty() {
        return;
    }
    let ports = guards.keys().map(|address| address.port()).collect();
    for (alias, endpoint) in view.service_endpoints(&ports) {
        if let Some(name) = guards.get(&endpoint).copied() {
            guards.entry(alias).or_insert(name);
        }
    }
    for upstream in table.upstreams.values_mut() {
        upstream
            .intercept
            .retain(|address| !guards.contains_key(address));
    }
    for (address, name) in guards {
        if let Some(upstream) = table.upstreams.get_mut(name) {
            upstream.intercept.push(address);
        }
    }
}
