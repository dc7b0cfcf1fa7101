//! Routes from objects, with the expected values of the Ingress and Gateway API specifications.

use orc_base::Time;
use orc_host::ingress::table::{Entry, RouteTable};
use orc_ingress::Builder;
use orc_kube::json::{from_yaml, items, text};
use serde_json::{Value, json};

use crate::ingress::compile::compile;
use crate::ingress::view::View;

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

/// One object a line.
fn compiled(objects: &str) -> Compiled {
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
    let (statuses, _) = compile(&mut builder, &view, None, Time::EPOCH);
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
    let (table, report) = builder.finish(None);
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
fn an_http_route_attaches_where_listeners_allow_it() {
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
        let found = compiled(&http_route(namespace, &format!("{spec}, rules: [{{}}]")));
        let served: Vec<&str> = found
            .table
            .routes
            .iter()
            .map(|route| route.matcher.host.as_str())
            .collect();
        assert_eq!(served.join(" "), hosts, "{spec}");
        assert_eq!(found.reasons, [format!("{reason} ResolvedRefs")], "{spec}");
    }
    let foreign = compiled(&http_route(
        "a",
        "parentRefs: [{name: another}], rules: [{}]",
    ));
    assert!(foreign.table.routes.is_empty() && foreign.reasons.is_empty());
}

#[test]
fn a_backend_in_another_namespace_needs_a_grant() {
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
        let found = compiled(&format!("{grant}\n{route}"));
        assert_eq!(
            found.table.routes[0].backends[0].upstream, upstream,
            "{backend}"
        );
        assert_eq!(found.reasons, [format!("Accepted {reason}")]);
    }
}

#[test]
fn matches_take_precedence_in_the_order_of_the_specification() {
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
    let rule = |(rank, one)| format!("{{matches: [{one}], retry: {{attempts: {rank}}}}}");
    let rules: Vec<String> = matches.iter().enumerate().rev().map(rule).collect();
    let found = compiled(&http_route(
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
fn the_older_ingress_keeps_a_host_and_other_classes_are_left_alone() {
    let ingress = |namespace, day, class| {
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let rules = json!([{ "host": "x.test", "http": { "paths": [{ "path": "/", "pathType": "Prefix", "backend": backend }] } }]);
        let metadata = json!({ "name": format!("day{day}"), "namespace": namespace, "creationTimestamp": format!("2026-01-0{day}T00:00:00Z") });
        json!({ "kind": "Ingress", "metadata": metadata, "spec": { "ingressClassName": class, "rules": rules } }).to_string()
    };
    let found = compiled(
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
        found.errors[0].starts_with("http://x.test/ is already routed to ingress/b/day2"),
        "{:?}",
        found.errors
    );
}

#[test]
fn a_service_as_parent_intercepts_all_its_addresses_but_none_of_the_node() {
    let endpoints = "[{addresses: [10.1.0.2]}, {addresses: [10.1.0.3], conditions: {ready: false}}, {addresses: [127.0.0.1]}, {addresses: [169.254.0.9]}]";
    let slice = format!(
        "{{kind: EndpointSlice, metadata: {{name: s, namespace: a, labels: {{kubernetes.io/service-name: web}}}}, addressType: IPv4, ports: [{{name: http, port: 8000}}], endpoints: {endpoints}}}"
    );
    let route = http_route(
        "a",
        "parentRefs: [{group: '', kind: Service, name: web}], rules: [{matches: [{path: {value: /v2}}]}]",
    );
    let table = compiled(&format!("{slice}\n{route}")).table;
    let upstream = &table.upstreams["web.a:80"];
    assert_eq!(format!("{:?}", upstream.endpoints), "[10.1.0.2:8000]");
    assert_eq!(
        format!("{:?}", upstream.intercept),
        "[10.96.0.9:80, 10.1.0.2:8000, 10.1.0.3:8000]"
    );
    let rest = table.routes.last().unwrap();
    assert_eq!(rest.matcher.entry, Entry::Internal("web.a:80".into()));
    assert_eq!(rest.backends[0].upstream, "web.a:80");
}
