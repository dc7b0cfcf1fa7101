//! Expected values come from `docs/reference/routes.md` and `docs/reference/extensions.md`.

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::fixture::compile;

fn route(keys: Value) -> Route {
    compile(&[("shop/web", keys)]).table.routes.remove(0)
}

#[test]
fn trailing_slash_and_header_name_case_are_ignored() {
    let route =
        route(json!({ "path": "/api/", "headers": { "X-Beta": "On" }, "strip_prefix": true }));
    assert_eq!(route.matcher.path, PathMatch::Prefix("/api".into()));
    assert_eq!(
        route.matcher.headers["x-beta"],
        TextMatch::Exact("On".into())
    );
    assert_eq!(route.filters.rewrite.prefix.as_deref(), Some("/"));
}

#[test]
fn other_services_default_to_the_routes_port() {
    let keys = json!({ "mirror": "shadow", "fallback": { "service": "sorry:80" } });
    let table = compile(&[("shop/web", keys)]).table;
    let route = &table.routes[0];
    assert_eq!(route.filters.mirrors[0].upstream, "shop/shadow:8000");
    assert_eq!(
        route.policy.fallback,
        Some(Fallback::Upstream("shop/sorry:80".into()))
    );
    let upstreams: Vec<_> = table.upstreams.keys().collect();
    assert_eq!(
        upstreams,
        ["shop/shadow:8000", "shop/sorry:80", "shop/web:8000"]
    );
}

#[test]
fn cors_allows_all_methods_and_headers_by_default() {
    let route = route(json!({ "cors": { "origins": ["https://*.example.com"], "max_age": "1h" } }));
    let cors = route.filters.cors.unwrap();
    assert_eq!(cors.methods, ["*"]);
    assert_eq!(cors.headers, ["*"]);
    assert_eq!((cors.credentials, cors.max_age), (false, Some(3600)));
}

#[test]
fn limits_reach_the_policy() {
    let policy = route(json!({
        "timeout": "5s",
        "rate_limit": 0.5,
        "breaker": { "failures": 3, "cooldown": "20s" },
    }))
    .policy;
    assert_eq!(policy.timeout, Some(Duration::from_secs(5)));
    // A burst of 0 would reject every request.
    assert_eq!(
        policy.rate_limit,
        Some(RateLimit {
            rate: 0.5,
            burst: 1,
            per_client: false
        })
    );
    assert_eq!(
        policy.breaker,
        Some(Breaker {
            failures: 3,
            cooldown: Duration::from_secs(20)
        })
    );
}

#[test]
fn allowed_callers_default_to_the_routes_project() {
    let route = route(json!({ "internal": true, "allow": ["api", "other-project/worker"] }));
    assert_eq!(
        route.matcher.listener,
        ListenerKind::Internal("shop/web:8000".into())
    );
    assert_eq!(
        route.policy.allow.unwrap(),
        ["shop/api", "other-project/worker"]
    );
}

#[test]
fn no_further_name_reaches_the_service_without_authentication() {
    let declared = json!({
        "host": ["a.test", "b.test"], "redirect_from": "www.a.test", "port": 80, "tls": "auto",
        "forward_auth": { "service": "auth", "path": "/check" },
    });
    let (fixture, owner) = (
        crate::fixture::Fixture::default(),
        Owner {
            name: "shop/web",
            scope: "shop",
        },
    );
    let mut builder = Builder::new(&fixture, &[]);
    for settings in RouteSettings::parse_all(&declared).unwrap() {
        builder.add_declared(owner, "web", &settings, |_| unreachable!());
    }
    assert_eq!(
        Vec::from_iter(builder.automatic_hosts()),
        ["a.test", "b.test", "www.a.test"]
    );
    let routes = builder.finish(None).0.routes;
    assert_eq!(routes.len(), 6);
    for route in routes {
        let is_alias = route.matcher.host == "www.a.test";
        assert_eq!(route.access.is_open(), is_alias);
        assert_eq!(route.backends[0].weight == 0, is_alias);
    }
}

#[test]
fn invalid_names_redirects_and_headers_are_refused() {
    for (keys, expected) in [
        (json!({ "host": [] }), "1 to 100"),
        (json!({ "host": ["a", null] }), "expected a host name"),
        (json!({ "host": ["a", "b/c"] }), "not a host name"),
        (json!({ "redirect_from": "A." }), "listed twice"),
        (json!({ "host": "*.a", "redirect_from": "b" }), "wildcard"),
        (
            json!({ "host": null, "internal": true, "redirect_from": "b" }),
            "1 to 100",
        ),
        (json!({ "redirect": "https://a" }), "leads back"),
        (json!({ "path": "/v", "redirect": "/v/2" }), "leads back"),
        (json!({ "redirect": "" }), "HTTP URL"),
        (json!({ "redirect": "ftp://b" }), "HTTP URL"),
        (json!({ "redirect": "b/\r\nc: d" }), "HTTP URL"),
        (
            json!({ "redirect_from": "b", "redirect_status": 200 }),
            "must be 301",
        ),
        (
            json!({ "response_headers": { "a": "b\r\nc: d" } }),
            "one line",
        ),
        (
            json!({ "response_headers": { "a: b": "c" } }),
            "cannot be set",
        ),
        (
            json!({ "response_headers": { "Content-Length": 1 } }),
            "cannot be set",
        ),
        (
            json!({ "sticky": true, "response_headers": { "set-Cookie": "" } }),
            "cookie of `sticky`",
        ),
        (
            json!({ "sticky": { "cookie": "a; Domain=b" } }),
            "sticky.cookie",
        ),
    ] {
        let mut route = json!({ "host": "a", "port": 80 });
        route
            .as_object_mut()
            .unwrap()
            .extend(keys.as_object().unwrap().clone());
        let error = RouteSettings::parse_all(&route).unwrap_err().to_string();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}
