//! Expected values come from `docs/reference/routes.md` and the Gateway API specification.

use serde_json::json;

use super::*;
use crate::fixture::{Compiled, Fixture, HOST, compile, shares};

fn endpoint(last: u8) -> SocketAddr {
    ([192, 0, 2, last], 8000).into()
}

fn with_canary(state: CanaryState, ready: Vec<SocketAddr>) -> Compiled {
    let canary = CanaryGroup {
        id: "v2".into(),
        weight: 10,
        state,
        ready,
    };
    let replicas = Replicas {
        ready: vec![endpoint(1)],
        canary: Some(canary),
        ..Replicas::default()
    };
    Fixture::with_service("web", replicas).compile(&[("shop/web", json!({}))])
}

/// See `HTTPRouteRule.matches`: exact path, longest prefix, method, most headers, most query parameters, and
/// then the oldest route.
#[test]
fn routes_are_ordered_by_gateway_api_precedence() {
    let services = Fixture::default();
    let mut builder = Builder::new(&services, &[]);
    for (name, matcher) in [
        ("root", json!({})),
        ("prefix", json!({ "path": { "prefix": "/a" } })),
        (
            "query",
            json!({ "path": { "prefix": "/a" }, "query": { "q": { "exact": "1" } } }),
        ),
        (
            "older",
            json!({ "path": { "prefix": "/a" }, "headers": { "z": { "exact": "1" } } }),
        ),
        (
            "newer",
            json!({ "path": { "prefix": "/a" }, "headers": { "a": { "exact": "1" } } }),
        ),
        (
            "method",
            json!({ "path": { "prefix": "/a" }, "method": "GET" }),
        ),
        ("longer", json!({ "path": { "prefix": "/a/b" } })),
        ("exact", json!({ "path": { "exact": "/a" } })),
    ] {
        let route = Route {
            matcher: serde_json::from_value(matcher).unwrap(),
            ..Route::default()
        };
        builder.add(
            Owner {
                name,
                scope: "shop",
            },
            route,
            false,
            PlainHttp::Serve,
        );
    }
    let (table, _) = builder.finish(None);
    let names: Vec<_> = table.routes.iter().map(|route| &route.name).collect();
    assert_eq!(
        names,
        [
            "exact", "longer", "method", "older", "newer", "query", "prefix", "root"
        ]
    );
}

#[test]
fn older_route_wins_a_conflict() {
    let weight = || json!({ "weight": 1 });
    // Splitting needs a weight on both routes, and both in one project.
    for (first, second, keys) in [
        (json!({}), "shop/next", json!({})),
        (weight(), "shop/next", json!({})),
        (json!({}), "shop/next", weight()),
        (weight(), "other/next", weight()),
    ] {
        let compiled = compile(&[("shop/web", first), (second, keys)]);
        assert_eq!(compiled.table.routes.len(), 1);
        assert_eq!(shares(&compiled.table.routes[0]), [("shop/web:8000", 100)]);
        assert!(compiled.status("shop/web").errors.is_empty());
        compiled.assert_error(second, "already routed to shop/web");
    }
}

#[test]
fn weighted_routes_share_traffic_under_the_first_routes_settings() {
    let compiled = compile(&[
        ("shop/web", json!({ "weight": 90, "retries": 1 })),
        ("shop/next", json!({ "weight": 10, "retries": 3 })),
    ]);
    assert_eq!(compiled.table.routes.len(), 1);
    let route = &compiled.table.routes[0];
    assert_eq!(
        shares(route),
        [("shop/web:8000", 90), ("shop/next:8000", 10)]
    );
    assert_eq!((route.name.as_str(), route.policy.retries), ("shop/web", 1));
    assert!(compiled.status("shop/next").errors.is_empty());
}

/// The Gateway API requires that an invalid backend's share fails, and does not move to the other backends.
#[test]
fn missing_service_keeps_its_share() {
    let compiled = compile(&[
        ("shop/web", json!({ "weight": 1 })),
        ("shop/missing", json!({ "weight": 1 })),
    ]);
    assert_eq!(
        shares(&compiled.table.routes[0]),
        [("shop/web:8000", 50), ("shop/missing:8000", 50)]
    );
    assert!(
        compiled.table.upstreams["shop/missing:8000"]
            .endpoints
            .is_empty()
    );
    compiled.assert_error("shop/missing", "not found");
    assert!(compiled.status("shop/web").errors.is_empty());
}

#[test]
fn canary_gets_its_weight_and_retries_on_the_stable_version() {
    let compiled = with_canary(CanaryState::Testing("10%".into()), vec![endpoint(2)]);
    let (route, upstreams) = (&compiled.table.routes[0], &compiled.table.upstreams);
    assert_eq!(
        shares(route),
        [("shop/web:8000", 90), ("shop/web:8000#v2", 10)]
    );
    assert_eq!(route.backends[1].stable.as_deref(), Some("shop/web:8000"));
    assert_eq!(upstreams["shop/web:8000"].endpoints, [endpoint(1)]);
    assert_eq!(upstreams["shop/web:8000#v2"].endpoints, [endpoint(2)]);
    assert_eq!(compiled.status("shop/web").notes, ["canary: 10%"]);
}

#[test]
fn failed_or_unready_canary_gets_no_requests() {
    for compiled in [
        with_canary(CanaryState::Failed("errors".into()), vec![endpoint(2)]),
        with_canary(CanaryState::Testing("starting".into()), Vec::new()),
    ] {
        assert_eq!(shares(&compiled.table.routes[0]), [("shop/web:8000", 100)]);
    }
}

#[test]
fn requests_wait_a_minute_for_an_idle_service() {
    let idle = Replicas {
        is_idle: true,
        ..Replicas::default()
    };
    let compiled = Fixture::with_service("web", idle).compile(&[
        ("shop/web", json!({})),
        ("shop/api", json!({ "path": "/api" })),
    ]);
    let upstreams = &compiled.table.upstreams;
    assert_eq!(upstreams["shop/web:8000"].wait, Duration::from_secs(60));
    assert_eq!(upstreams["shop/api:8000"].wait, Duration::ZERO);
    assert_eq!(compiled.status("shop/web").notes, ["idle"]);
}

#[test]
fn failover_takes_precedence_over_terminating_replicas() {
    let endpoints = |is_terminating: bool, failover: bool| {
        let replicas = Replicas {
            ready: vec![endpoint(1)],
            is_terminating,
            ..Replicas::default()
        };
        let compiled = Fixture::with_service("web", replicas)
            .compile(&[("shop/web", json!({ "failover": failover }))]);
        compiled.table.upstreams["shop/web:8000"].endpoints.clone()
    };
    assert!(endpoints(true, true).is_empty());
    assert_eq!(endpoints(true, false), [endpoint(1)]);
    assert_eq!(endpoints(false, true), [endpoint(1)]);
}

#[test]
fn older_route_chooses_the_certificate_of_a_host() {
    let secret = |path, name| json!({ "path": path, "tls": { "secret": name } });
    let compiled = compile(&[
        ("shop/web", secret("/", "old")),
        ("shop/api", secret("/api", "new")),
    ]);
    assert_eq!(compiled.table.certificates[HOST].chain, "old");
    let status = compiled.status("shop/web");
    assert_eq!(
        status.urls,
        ["http://shop.localhost/", "https://shop.localhost/"]
    );
    assert_eq!(status.certificates[HOST], CertificateState::Secret);

    let compiled = compile(&[
        ("shop/web", json!({ "tls": "auto" })),
        ("shop/api", secret("/api", "new")),
    ]);
    assert!(compiled.table.certificates.is_empty());
}

#[test]
fn http_redirects_even_without_a_certificate() {
    for secret in ["shop", "missing"] {
        let compiled = compile(&[("shop/web", json!({ "tls": { "secret": secret } }))]);
        let scheme = |listener| {
            let route = compiled.route(&listener, "/").unwrap();
            route.filters.redirect.clone()?.scheme
        };
        assert_eq!(scheme(ListenerKind::Http).as_deref(), Some("https"));
        assert_eq!(scheme(ListenerKind::Https), None);
        if secret == "missing" {
            compiled.assert_error("shop/web", "secret missing not found");
        }
    }
}

/// RFC 6125, section 6.4.3.
#[test]
fn wildcard_certificate_covers_exactly_one_label() {
    let certificates = [("*.example.com".to_owned(), KeyPair::default())].into();
    assert!(has_certificate(&certificates, "a.example.com"));
    assert!(!has_certificate(&certificates, "a.b.example.com"));
    assert!(!has_certificate(&certificates, "example.com"));
}

#[test]
fn calls_that_are_not_diverted_reach_the_called_service() {
    let api = Replicas {
        addresses: vec![endpoint(1)],
        ..Replicas::default()
    };
    let compiled = Fixture::with_service("api", api)
        .compile(&[("shop/next", json!({ "internal": "api", "path": "/v2" }))]);
    let listener = ListenerKind::Internal("shop/api:8000".into());
    assert_eq!(
        shares(compiled.route(&listener, "/v2").unwrap()),
        [("shop/next:8000", 100)]
    );
    assert_eq!(
        shares(compiled.route(&listener, "/").unwrap()),
        [("shop/api:8000", 100)]
    );
    assert_eq!(
        compiled.table.upstreams["shop/api:8000"].intercept,
        [endpoint(1)]
    );
}
