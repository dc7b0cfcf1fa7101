//! The headers in which forward authentication tells a service who the user is. The service cannot see which route a
//! request took, so no route to it may pass on a client's own.

use std::net::SocketAddr;

use foldhash::{HashMap, HashSet};
use hyper::HeaderMap;
use hyper::header::{self, HeaderName};
use orc_host::ingress::table::{Fallback, Route, RouteTable};

use crate::headers;

/// By service.
#[derive(Default)]
pub(crate) struct IdentityHeaders(HashMap<String, HashSet<HeaderName>>);

impl IdentityHeaders {
    /// Invalid and blocked routes count too, because their services still trust the headers.
    pub(crate) fn new(table: &RouteTable) -> Self {
        let mut by_service = HashMap::<String, HashSet<HeaderName>>::default();
        let mut by_endpoint = HashMap::<(&str, SocketAddr), HashSet<HeaderName>>::default();
        let endpoints = |name: &str| {
            let upstream = table.upstreams.get(name).into_iter();
            upstream.flat_map(|upstream| upstream.endpoints.iter().copied())
        };
        for route in &table.routes {
            let Some(auth) = &route.access.forward_auth else {
                continue;
            };
            let names = auth.response_headers.iter();
            let names = names.filter_map(|name| name.parse::<HeaderName>().ok());
            let names = Vec::from_iter(names.filter(is_identity));
            for upstream in upstreams(route) {
                let known = by_service.entry(service(upstream).to_owned()).or_default();
                known.extend(names.iter().cloned());
                for endpoint in endpoints(upstream) {
                    let known = by_endpoint.entry((route.scope(), endpoint)).or_default();
                    known.extend(names.iter().cloned());
                }
            }
        }
        // Two Services may select the same pods, and two containers may share a network namespace.
        for route in table.routes.iter().filter(|_| !by_endpoint.is_empty()) {
            for upstream in upstreams(route) {
                for endpoint in endpoints(upstream) {
                    if let Some(names) = by_endpoint.get(&(route.scope(), endpoint)) {
                        let known = by_service.entry(service(upstream).to_owned()).or_default();
                        known.extend(names.iter().cloned());
                    }
                }
            }
        }
        Self(by_service)
    }

    /// Removes those of all services that may get a request of `route`.
    pub(crate) fn remove(&self, route: &Route, request: &mut HeaderMap) {
        if self.0.is_empty() {
            return;
        }
        let known = upstreams(route).filter_map(|upstream| self.0.get(service(upstream)));
        for name in known.flatten() {
            headers::remove_cgi_aliases(request, name.as_str());
        }
    }
}

/// A service verifies credentials itself, and the proxy has already replaced the headers that it sets.
fn is_identity(name: &HeaderName) -> bool {
    ![header::AUTHORIZATION, header::COOKIE, header::HOST].contains(name)
        && !headers::is_reserved(name.as_str())
}

fn upstreams(route: &Route) -> impl Iterator<Item = &str> {
    let backends = route.backends.iter().map(|backend| &backend.upstream);
    let mirrors = route.filters.mirrors.iter().map(|mirror| &mirror.upstream);
    let fallback = match &route.policy.fallback {
        Some(Fallback::Upstream(name)) => Some(name),
        Some(Fallback::Response { .. }) | None => None,
    };
    backends.chain(mirrors).chain(fallback).map(String::as_str)
}

/// An upstream's name without its port, TLS settings and canary.
fn service(upstream: &str) -> &str {
    upstream.split(':').next().unwrap_or(upstream)
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;
    use serde_json::{Value, json};

    use super::*;

    fn to(upstream: &str) -> Value {
        json!([{ "upstream": upstream }])
    }

    #[test]
    fn every_route_to_the_service_removes_them() {
        let sent = "authorization cookie x-real-ip x-user x_user";
        let kept = "authorization cookie x-real-ip";
        let names = ["X-User", "Authorization", "Cookie", "X-Real-IP", "in valid"];
        let access = json!({ "blocked": true, "forwardAuth": { "responseHeaders": names } });
        let protected = json!({ "name": "shop/me", "backends": to("web:80"), "access": access });
        let same = json!({ "endpoints": ["192.0.2.1:80"] });
        for (scope, mut route, expected) in [
            ("shop", json!({ "backends": to("web:80") }), kept),
            ("bank", json!({ "backends": to("web:81#v2") }), kept),
            ("shop", json!({ "backends": to("alias:80") }), kept),
            (
                "shop",
                json!({ "filters": { "mirrors": to("web:80") } }),
                kept,
            ),
            (
                "shop",
                json!({ "policy": { "fallback": { "upstream": "web:80" } } }),
                kept,
            ),
            ("shop", json!({ "backends": to("other:80") }), sent),
            ("bank", json!({ "backends": to("alias:80") }), sent),
        ] {
            route["name"] = format!("{scope}/public").into();
            let upstreams = json!({ "web:80": same, "alias:80": same });
            let table = json!({ "routes": [route, protected], "upstreams": upstreams });
            let table: RouteTable = serde_json::from_value(table).unwrap();
            let header = |name| (HeaderName::from_static(name), HeaderValue::from_static("a"));
            let mut request = HeaderMap::from_iter(sent.split(' ').map(header));
            IdentityHeaders::new(&table).remove(&table.routes[0], &mut request);
            let mut left = Vec::from_iter(request.keys().map(HeaderName::as_str));
            left.sort_unstable();
            assert_eq!(left.join(" "), expected, "{route}");
        }
    }
}
