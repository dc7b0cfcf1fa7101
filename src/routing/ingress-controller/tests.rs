//! Tests of route compilation. Expected values come from the Ingress and Gateway API specifications.

use orc_base::Time;
use orc_host::ingress::settings::ROUTE;
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_ingress::Builder;
use orc_kube::json::{from_yaml, items, text};
use serde_json::{Value, json};

use crate::compile::compile;
use crate::hosts::OwnershipRecord;
use crate::view::View;

const COMMON: &str = "
{kind: IngressClass, metadata: {name: orc, annotations: {ingressclass.kubernetes.io/is-default-class: 'true'}}, spec: {controller: orc.dev/ingress}}
{kind: GatewayClass, metadata: {name: orc}, spec: {controllerName: orc.dev/ingress}}
{kind: Service, metadata: {name: web, namespace: a}, spec: {clusterIPs: [10.96.0.9], ports: [{name: http, port: 80}]}}
{kind: Service, metadata: {name: web, namespace: b}, spec: {ports: [{port: 80}]}}
{kind: Gateway, metadata: {name: main, namespace: a}, spec: {gatewayClassName: orc, listeners: [{name: own, protocol: HTTP, port: 80, hostname: '*.a.test'}, {name: all, protocol: HTTP, port: 80, hostname: b.test, allowedRoutes: {namespaces: {from: All}}}]}}";

struct Compiled {
    table: RouteTable,
    errors: Vec<String>,
    /// The reasons of the conditions of each HTTPRoute.
    reasons: Vec<String>,
}

/// `objects` has one YAML object per line.
fn compile_objects(objects: &str) -> Compiled {
    compile_with_record(objects, Some(&OwnershipRecord::default()))
}

fn compile_with_record(objects: &str, record: Option<&OwnershipRecord>) -> Compiled {
    let mut view = View::default();
    for line in COMMON
        .lines()
        .chain(objects.lines())
        .filter(|line| !line.trim().is_empty())
    {
        let object = from_yaml(line).unwrap();
        view.set(text(&object, "kind").to_owned().leak(), object);
    }
    let mut builder = Builder::new(&view, &[]);
    let (statuses, hosts) = compile(&mut builder, &view, record, Time::EPOCH);
    let reason = |parent: &Value| {
        format!(
            "{} {}",
            parent["conditions"][0]["reason"], parent["conditions"][1]["reason"]
        )
        .replace('"', "")
    };
    let reasons = statuses
        .iter()
        .flat_map(|(_, status)| items(status, "parents"))
        .map(reason)
        .collect();
    let (mut table, report) = builder.finish(None);
    hosts.isolate(&mut table);
    let errors = report
        .routes
        .into_iter()
        .flat_map(|route| route.errors)
        .collect();
    Compiled {
        table,
        errors,
        reasons,
    }
}

fn http_route(namespace: &str, spec: &str) -> String {
    format!("{{kind: HTTPRoute, metadata: {{name: r, namespace: {namespace}}}, spec: {{{spec}}}}}")
}

#[test]
fn http_route_attaches_to_allowing_listeners() {
    for (namespace, spec, hosts, reason) in [
        (
            "a",
            "parentRefs: [{name: main}]",
            "*.a.test b.test",
            "Accepted",
        ),
        (
            "a",
            "parentRefs: [{name: main}], hostnames: [x.y.a.test, a.test, '*.test']",
            "x.y.a.test *.a.test b.test",
            "Accepted",
        ),
        (
            "a",
            "parentRefs: [{name: main}], hostnames: [c.test]",
            "",
            "NoMatchingListenerHostname",
        ),
        (
            "a",
            "parentRefs: [{name: main, sectionName: none}]",
            "",
            "NoMatchingParent",
        ),
        (
            "a",
            "parentRefs: [{name: main, port: 443}]",
            "",
            "NoMatchingParent",
        ),
        (
            "b",
            "parentRefs: [{name: main, namespace: a}]",
            "b.test",
            "Accepted",
        ),
        (
            "b",
            "parentRefs: [{name: main, namespace: a, sectionName: own}]",
            "",
            "NotAllowedByListeners",
        ),
    ] {
        let found = compile_objects(&http_route(namespace, &format!("{spec}, rules: [{{}}]")));
        let served: Vec<&str> = found
            .table
            .routes
            .iter()
            .map(|route| route.matcher.host.as_str())
            .collect();
        assert_eq!(served.join(" "), hosts, "{spec}");
        assert_eq!(found.reasons, [format!("{reason} ResolvedRefs")], "{spec}");
    }
    let foreign = compile_objects(&http_route(
        "a",
        "parentRefs: [{name: another}], rules: [{}]",
    ));
    assert!(foreign.table.routes.is_empty() && foreign.reasons.is_empty());
}

#[test]
fn cross_namespace_backend_needs_reference_grant() {
    let grant = |from| {
        format!(
            "{{kind: ReferenceGrant, metadata: {{name: g, namespace: b}}, spec: {{from: [{{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: {from}}}], to: [{{group: '', kind: Service}}]}}}}"
        )
    };
    for (backend, grant, upstream, reason) in [
        ("name: web, namespace: b", grant("c"), "", "RefNotPermitted"),
        (
            "name: web, namespace: b",
            grant("a"),
            "web.b:80",
            "ResolvedRefs",
        ),
        ("name: gone", String::new(), "", "BackendNotFound"),
        ("name: web, kind: Bucket", String::new(), "", "InvalidKind"),
    ] {
        let route = http_route(
            "a",
            &format!(
                "parentRefs: [{{name: main}}], rules: [{{backendRefs: [{{{backend}, port: 80}}]}}]"
            ),
        );
        let found = compile_objects(&format!("{grant}\n{route}"));
        assert_eq!(
            found.table.routes[0].backends[0].upstream, upstream,
            "{backend}"
        );
        assert_eq!(found.reasons, [format!("Accepted {reason}")]);
    }
}

#[test]
fn match_precedence_follows_spec() {
    let matches = [
        "{path: {type: Exact, value: /a}}",
        "{path: {value: /a/b}}",
        "{path: {value: /a/}, method: GET}",
        "{path: {value: /a}, headers: [{name: A, value: x}, {name: B, value: y}]}",
        "{path: {value: /a}, headers: [{name: A, value: x}]}",
        "{path: {value: /a}, queryParams: [{name: a, value: x}]}",
        "{path: {value: /a}}",
        "{}",
    ];
    let rule = |(rank, matcher)| format!("{{matches: [{matcher}], retry: {{attempts: {rank}}}}}");
    let rules: Vec<String> = matches.iter().enumerate().rev().map(rule).collect();
    let found = compile_objects(&http_route(
        "a",
        &format!(
            "parentRefs: [{{name: main, sectionName: all}}], rules: [{}]",
            rules.join(",")
        ),
    ));
    let ranks: Vec<u8> = found
        .table
        .routes
        .iter()
        .map(|route| route.policy.retries)
        .collect();
    assert_eq!(ranks, [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn older_ingress_owns_host_and_other_classes_are_ignored() {
    let ingress = |namespace, day, class| {
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let rules = json!([{ "host": "x.test", "http": { "paths": [{ "path": "/", "pathType": "Prefix", "backend": backend }] } }]);
        let metadata = json!({ "name": format!("day{day}"), "namespace": namespace, "creationTimestamp": format!("2026-01-0{day}T00:00:00Z") });
        json!({ "kind": "Ingress", "metadata": metadata, "spec": { "ingressClassName": class, "rules": rules } }).to_string()
    };
    let found = compile_objects(
        &[
            ingress("a", 3, None),
            ingress("b", 2, Some("orc")),
            ingress("a", 1, Some("nginx")),
        ]
        .join("\n"),
    );
    assert_eq!(found.table.routes.len(), 1);
    assert_eq!(found.table.routes[0].backends[0].upstream, "web.b:80");
    assert!(
        found.errors[0].starts_with("the IngressClass nginx does not exist")
            && found.errors[1].starts_with("the host x.test belongs to the namespace b"),
        "{:?}",
        found.errors
    );
}

#[test]
fn service_parent_intercepts_all_but_node_local_addresses() {
    let endpoints = "[{addresses: [10.1.0.2]}, {addresses: [10.1.0.3], conditions: {ready: false}}, {addresses: [127.0.0.1]}, {addresses: [169.254.0.9]}]";
    let slice = format!(
        "{{kind: EndpointSlice, metadata: {{name: s, namespace: a, labels: {{kubernetes.io/service-name: web}}}}, addressType: IPv4, ports: [{{name: http, port: 8000}}], endpoints: {endpoints}}}"
    );
    let route = http_route(
        "a",
        "parentRefs: [{group: '', kind: Service, name: web}], rules: [{matches: [{path: {value: /v2}}]}]",
    );
    let table = compile_objects(&format!("{slice}\n{route}")).table;
    let upstream = &table.upstreams["web.a:80"];
    assert_eq!(format!("{:?}", upstream.endpoints), "[10.1.0.2:8000]");
    assert_eq!(
        format!("{:?}", upstream.intercept),
        "[10.96.0.9:80, 10.1.0.2:8000, 10.1.0.3:8000]"
    );
    let rest = table.routes.last().unwrap();
    assert_eq!(
        rest.matcher.listener,
        ListenerKind::Internal("web.a:80".into())
    );
    assert_eq!(rest.backends[0].upstream, "web.a:80");
}

/// An Ingress with a unique path. `target` is `NAMESPACE HOST`.
fn ingress(day: usize, target: &str, annotations: &str) -> String {
    let (namespace, host) = target.split_once(' ').unwrap();
    format!(
        "{{kind: Ingress, metadata: {{name: i{day}, namespace: {namespace}, creationTimestamp: '2026-01-1{day}T00:00:00Z', annotations: {{{annotations}}}}}, spec: {{rules: [{{host: '{host}', http: {{paths: [{{path: /{day}, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}}}]}}}}\n"
    )
}

fn ingresses(targets: &str) -> String {
    targets
        .split(',')
        .enumerate()
        .map(|(day, target)| ingress(day, target, ""))
        .collect()
}

/// `NAMESPACE HOST` of each route, with the hosts that it excludes.
fn served_hosts(found: &Compiled) -> String {
    let routes = found.table.routes.iter().map(|route| {
        let skipped: Vec<_> = route
            .except_hosts
            .iter()
            .map(|host| format!(" -{host}"))
            .collect();
        format!(
            "{} {}{}",
            route.name.split('/').nth(1).unwrap(),
            route.matcher.host,
            skipped.concat()
        )
    });
    routes.collect::<Vec<_>>().join(",")
}

#[test]
fn oldest_namespace_owns_host_unless_shared() {
    let share = |kind, name| {
        format!(
            "{{kind: {kind}, metadata: {{name: {name}, annotations: {{ingressclass.kubernetes.io/is-default-class: 'true', orc.dev/share-hosts: '\"*.x\": [b]'}}}}, spec: {{controller: orc.dev/ingress}}}}"
        )
    };
    for (targets, grant, expected) in [
        ("a w.x,b w.x,a w.x", String::new(), "a w.x,a w.x"),
        ("a *.x,b w.x,b *.x", String::new(), "a *.x"),
        ("a w.x,b *.x,a v.x", String::new(), "a w.x,b *.x -w.x"),
        ("a ,b w.x,b ", String::new(), "a  -w.x,b w.x"),
        ("b v.a.test,b b.test", String::new(), ""),
        ("a w.x,b w.x,c w.x", share("Namespace", "a"), "a w.x,b w.x"),
        ("a w.x,b w.x", share("Namespace", "b"), "a w.x"),
        ("a *.x,b w.x", share("IngressClass", "orc"), "a *.x,b w.x"),
    ] {
        assert_eq!(
            served_hosts(&compile_objects(&(ingresses(targets) + &grant))),
            expected,
            "{targets}"
        );
    }
}

#[test]
fn stored_and_inherited_host_owners_are_kept() {
    let stored = include_str!("../../../tests/fixtures/optional-members/host-owners.json");
    let objects = ingresses("a x.test,b x.test,a y.test,b y.test,c y.test");
    let found = compile_with_record(&objects, Some(&serde_json::from_str(stored).unwrap()));
    assert_eq!(served_hosts(&found), "b x.test,a y.test,b y.test");
    let targets = "a *.x,b w.x,c w.x,a ";
    assert_eq!(
        served_hosts(&compile_with_record(&ingresses(targets), None)),
        targets
    );
}

#[test]
fn unenforceable_restriction_blocks_paths() {
    let is_blocked = |annotation: &str| {
        let found = compile_objects(&ingress(
            0,
            "a x.test",
            &annotation.replace('~', "nginx.ingress.kubernetes.io/"),
        ));
        assert_ne!(
            found.table.routes[0].access.blocked,
            found.errors.is_empty(),
            "{annotation}"
        );
        found.table.routes[0].access.blocked
    };
    for annotation in [
        "~auth-type: basic",
        "~auth-secret: b/users",
        "~auth-url: 'https://sso.example/'",
        "~auth-tls-verify-client: 'on'",
        "~auth-tls-match-cn: CN=a",
        "~whitelist-source-ranges: 10.0.0.0/8",
        "~denylist-source-range: office",
        "~limit-rps: few",
        "~server-snippet: deny all;",
        "~enable-modsecurity: 'true'",
        "~ssl-passthrough: 'true'",
        "~backend-protocol: FCGI",
        "ingress.kubernetes.io/auth-type: basic",
        "traefik.ingress.kubernetes.io/router.entrypoints: intranet",
        "traefik.ingress.kubernetes.io/router.tls.options: mutual",
        "haproxy.org/allow-list: 10.0.0.0/8",
        "haproxy-ingress.github.io/oauth: oauth2_proxy",
        "nginx.org/basic-auth-secret: users",
        "konghq.com/plugins: key",
        "alb.ingress.kubernetes.io/inbound-cidrs: 10.0.0.0/8",
        "alb.ingress.kubernetes.io/scheme: internal",
        "orc.dev/route: 'alow_from: []'",
    ] {
        assert!(is_blocked(annotation), "{annotation}");
    }
    for annotation in [
        "~enable-modsecurity: 'false'",
        "~proxy-buffering: 'on'",
        "~proxy-read-timeout: 60s",
        "~affinity: cookie",
        "cert-manager.io/cluster-issuer: a",
        "example.com/author: ann",
        "traefik.ingress.kubernetes.io/router.entrypoints: web",
    ] {
        assert!(!is_blocked(annotation), "{annotation}");
    }
}

#[test]
fn stored_invalid_allow_list_blocks_port() {
    let table = compile_objects("{kind: Service, metadata: {name: api, namespace: a, annotations: {orc.dev/route: '{internal: true, port: 8000, allow: [web'}}, spec: {clusterIPs: [10.96.0.7]}}").table;
    assert!(table.routes.iter().all(|route| route.access.blocked));
    assert_eq!(
        format!("{:?}", table.upstreams["api.a:8000"].intercept),
        "[10.96.0.7:8000]"
    );
}

#[test]
fn listeners_are_isolated_and_gateways_report_their_conflicts() {
    let found = compile_objects("
{kind: Gateway, metadata: {name: next, namespace: a}, spec: {gatewayClassName: orc, listeners: [{name: any, protocol: HTTP, port: 80}, {name: one, protocol: HTTP, port: 80, hostname: c.test}]}}
{kind: HTTPRoute, metadata: {name: r1, namespace: a}, spec: {parentRefs: [{name: main, sectionName: all}], rules: [{timeouts: {request: 0s}}]}}
{kind: HTTPRoute, metadata: {name: r2, namespace: a}, spec: {parentRefs: [{name: next}], hostnames: [b.test], rules: [{}]}}
{kind: HTTPRoute, metadata: {name: r3, namespace: a}, spec: {parentRefs: [{name: next, sectionName: any}], rules: [{}]}}");
    assert_eq!(served_hosts(&found), "a b.test,a  -c.test");
    assert_eq!(found.reasons[1], "Conflicted ResolvedRefs");
    assert_eq!(
        found.table.routes[0].policy.timeout,
        Some(std::time::Duration::ZERO)
    );
}

/// An Ingress for `host`, with the route settings `keys`.
fn routed_ingress(namespace: &str, host: &str, keys: &str) -> Value {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let path = json!({ "path": "/", "pathType": "Prefix", "backend": backend });
    json!({
        "kind": "Ingress",
        "metadata": { "name": "main", "namespace": namespace, "annotations": { ROUTE: keys } },
        "spec": { "rules": [{ "host": host, "http": { "paths": [path] } }] },
    })
}

#[test]
fn an_ingress_with_tls_redirects_by_origin_and_by_credentials() {
    let login = "{forward_auth: {service: web, path: /}}";
    let (generated, opt_out) = (
        orc_swarm::keys::MADE_FROM,
        "nginx.ingress.kubernetes.io/ssl-redirect",
    );
    for (keys, annotation, expected) in [
        // The Ingress specification serves both schemes.
        ("{}", None, false),
        ("{tls: auto}", None, true),
        ("{tls: auto, https_redirect: false}", None, false),
        ("{tls: auto}", Some((opt_out, "false")), false),
        ("{}", Some((generated, "{}")), true),
        ("{https_redirect: false}", Some((generated, "{}")), false),
        (login, None, true),
        (login, Some((opt_out, "false")), false),
    ] {
        let mut ingress = routed_ingress("a", "a.test", keys);
        ingress["spec"]["tls"] = json!([{ "hosts": ["a.test"], "secretName": "missing" }]);
        if let Some((key, value)) = annotation {
            ingress["metadata"]["annotations"][key] = value.into();
        }
        let routes = compile_objects(&ingress.to_string()).table.routes;
        let redirects = |listener| {
            let route = routes.iter().find(|one| one.matcher.listener == listener);
            route.unwrap().filters.redirect.is_some()
        };
        assert_eq!(
            (
                redirects(ListenerKind::Http),
                redirects(ListenerKind::Https)
            ),
            (expected, false),
            "{keys} {annotation:?}"
        );
    }
}

#[test]
fn forward_auth_in_another_project_needs_its_consent() {
    let ingress = routed_ingress(
        "a",
        "app.test",
        "{forward_auth: {service: sso/login, path: /check}}",
    );
    for (users, is_shared) in [("a", true), ("'*'", true), ("b", false), ("", false)] {
        let route = format!("{{host: login.test, port: 80, share_auth: [{users}]}}");
        let metadata =
            json!({ "name": "login", "namespace": "sso", "annotations": { ROUTE: route } });
        let service = json!({ "kind": "Service", "metadata": metadata });
        let found = compile_objects(&format!("{ingress}\n{service}"));
        let access = &found.table.routes[0].access;
        let upstream = access
            .forward_auth
            .as_ref()
            .map(|auth| auth.upstream.as_str());
        // A blocked route keeps the names of its headers, but has no service to ask.
        let expected = if is_shared { "login.sso:80" } else { "" };
        assert_eq!(upstream, Some(expected), "{users}");
        assert_eq!(access.blocked, !is_shared, "{users}");
    }
}

#[test]
fn a_host_keeps_its_owner_across_a_federation() {
    let stored = include_str!("../../../tests/fixtures/optional-members/federated-hosts.json");
    let stored: Value = serde_json::from_str(stored).unwrap();
    let record: OwnershipRecord = serde_json::from_value(stored["record"].clone()).unwrap();
    let deploy = |namespace, host| {
        compile_with_record(
            &routed_ingress(namespace, host, "{failover: true}").to_string(),
            Some(&record),
        )
    };
    for host in ["www.shop.test", "x.apps.test"] {
        assert_eq!(deploy("a", host).errors, [""; 0]);
        let refused = deploy("b", host);
        assert!(refused.table.routes.is_empty());
        assert!(refused.errors[0].contains("across the federation"));
    }
    assert!(deploy("b", "*.shop.test").table.routes[0].excludes_host("www.shop.test"));
}
