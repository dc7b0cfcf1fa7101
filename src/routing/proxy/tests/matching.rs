//! Route matching and filters. The test cases come from the Ingress and Gateway API specifications.

use orc_host::ingress::table::{
    Fallback, Matcher, PathMatch, Redirect, Rewrite, Route, RouteTable, TextMatch,
};

use super::support::{Proxy, echo_server, full, get, request, table};
use crate::path::Path;

/// A route that responds with its name.
fn named_route(name: &str, matcher: Matcher) -> Route {
    let mut route = Route {
        matcher,
        ..table(&[]).routes.remove(0)
    };
    let (content_type, body) = ("text/plain".into(), name.into());
    route.policy.fallback = Some(Fallback::Response {
        status: 200,
        content_type,
        body,
    });
    route
}

fn routes(routes: Vec<Route>) -> RouteTable {
    RouteTable {
        routes,
        ..table(&[])
    }
}

fn path_matcher(path: PathMatch) -> Matcher {
    Matcher {
        path,
        ..Matcher::default()
    }
}

#[tokio::test]
async fn paths_match_as_in_the_ingress_specification() {
    use PathMatch::{Exact, Prefix, Regex};
    let proxy = Proxy::start(&table(&[])).await;
    let cases: [(PathMatch, &[&str], &[&str]); 9] = [
        (Prefix("/".into()), &["/", "/a/b"], &[]),
        (
            Exact("/foo".into()),
            &["/foo", "/foo?a=b"],
            &["/bar", "/foo/", "/Foo"],
        ),
        (Exact("/foo/".into()), &["/foo/"], &["/foo"]),
        (Prefix("/foo".into()), &["/foo", "/foo/"], &["/"]),
        (Prefix("/aaa/bb".into()), &[], &["/aaa/bbb"]),
        (
            Prefix("/aaa/bbb/".into()),
            &["/aaa/bbb", "/aaa/bbb/", "/aaa/bbb/ccc"],
            &["/aaa/bbbxyz"],
        ),
        (
            Regex("/v[12]|/x".into()),
            &["/v1", "/x"],
            &["/v1/a", "/a/x"],
        ),
        (Prefix("/ü".into()), &["/%c3%bc/a"], &["/u"]),
        (
            Prefix("/admin".into()),
            &[
                "//admin",
                "/x/../admin",
                "/%61dmin",
                "/x/%2e%2E/admin",
                "/admin%2fa",
            ],
            &["/admin/.."],
        ),
    ];
    for (path, hits, misses) in cases {
        proxy
            .configure(&routes(vec![named_route(
                "hit",
                path_matcher(path.clone()),
            )]))
            .await;
        for (targets, status) in [(hits, 200), (misses, 404)] {
            for target in targets {
                assert_eq!(proxy.get(target).await.status, status, "{path:?} {target}");
            }
        }
    }
}

#[test]
fn paths_are_normalized_as_in_rfc_3986() {
    for (raw, normal) in [
        ("/a/b/c/./../../g", Some("/a/g")),
        ("/b/c/.", Some("/b/c/")),
        ("/b/c/..", Some("/b/")),
        ("/b/c/../../../g", Some("/g")),
        ("/b/c/g../..g/.g", Some("/b/c/g../..g/.g")),
        ("/./b/../b/%63/%7bfoo%7d", Some("/b/c/%7Bfoo%7D")),
        ("/a//b///", Some("/a/b/")),
        ("/%7Euser/a%2fb/%252e%252e", Some("/~user/a%2Fb/%252e%252e")),
        ("/a/..%2fb", None),
        ("/a/..%5cb", None),
        ("/a/..\\b", None),
        ("/a/..;/b", None),
        ("/%%32%65", None),
        ("/%2", None),
        ("*", None),
    ] {
        assert_eq!(
            Path::new(raw).map(|path| path.normalized).as_deref(),
            normal,
            "{raw}"
        );
    }
}

#[tokio::test]
async fn the_most_specific_host_wins() {
    let on_host = |host: &str, deep_wildcard, prefix: &str| {
        let path = PathMatch::Prefix(prefix.into());
        named_route(
            host,
            Matcher {
                host: host.into(),
                deep_wildcard,
                path,
                ..Matcher::default()
            },
        )
    };
    let proxy = Proxy::start(&routes(vec![
        on_host("", false, "/any"),
        on_host("*.com", true, "/"),
        on_host("*.foo.com", false, "/"),
        on_host("a.foo.com", false, "/a"),
    ]))
    .await;
    for (host, path, expected) in [
        ("a.foo.com", "/a", "a.foo.com"),
        ("A.Foo.COM.:8080", "/a", "a.foo.com"),
        ("a.foo.com", "/b", "*.foo.com"),
        ("bar.foo.com", "/any", "*.foo.com"),
        ("baz.bar.foo.com", "/", "*.com"),
        ("foo.com", "/", "*.com"),
        ("com", "/any", ""),
        ("[::1]:80", "/any", ""),
        (
            "other.org",
            "/",
            "404 Not Found: no route matches the host and path\n",
        ),
        ("a b", "/any", "400 Bad Request\n"),
        ("a.foo.com:x", "/any", "400 Bad Request\n"),
    ] {
        let reply = proxy.send(get(path, &[("host", host)])).await;
        assert_eq!(reply.body, expected, "{host}{path}");
        assert!(reply.header("content-type").starts_with("text/plain"));
    }
}

#[tokio::test]
async fn the_first_route_whose_conditions_all_hold_wins() {
    let exact = |name: &str, value: &str| (name.to_owned(), TextMatch::Exact(value.into()));
    let regex = ("color".to_owned(), TextMatch::Regex("bl.e".into()));
    let proxy = Proxy::start(&routes(vec![
        named_route(
            "headers",
            Matcher {
                headers: [exact("version", "two"), regex].into(),
                ..Matcher::default()
            },
        ),
        named_route(
            "query",
            Matcher {
                query: [exact("animal", "blue whale")].into(),
                ..Matcher::default()
            },
        ),
        named_route(
            "method",
            Matcher {
                method: Some("POST".into()),
                ..Matcher::default()
            },
        ),
        named_route("rest", Matcher::default()),
    ]))
    .await;
    let cases: [(_, _, &[_], _); 8] = [
        (
            "POST",
            "/",
            &[("Version", "two"), ("color", "blue")],
            "headers",
        ),
        ("GET", "/", &[("version", "two")], "rest"),
        ("GET", "/", &[("version", "Two"), ("color", "blue")], "rest"),
        (
            "GET",
            "/",
            &[("version", "two"), ("color", "blues")],
            "rest",
        ),
        ("GET", "/?a=b&animal=blue%20whale", &[], "query"),
        ("GET", "/?ANIMAL=blue+whale", &[], "rest"),
        ("GET", "/?animal=cat&animal=blue+whale", &[], "rest"),
        ("POST", "/", &[], "method"),
    ];
    for (method, target, headers, expected) in cases {
        let reply = proxy.send(request(method, target, headers, full(""))).await;
        assert_eq!(reply.body, expected, "{method} {target} {headers:?}");
    }
}

#[tokio::test]
async fn prefixes_are_replaced_as_in_the_gateway_api() {
    let mut table = table(&[echo_server("a").address]);
    let proxy = Proxy::start(&table).await;
    for (path, prefix, replacement, expected) in [
        ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
        ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
        ("/foo/bar", "/foo/", "/xyz", "/xyz/bar"),
        ("/foo/bar", "/foo/", "/xyz/", "/xyz/bar"),
        ("/foo", "/foo", "/xyz", "/xyz"),
        ("/foo/", "/foo", "/xyz", "/xyz/"),
        ("/foo/bar", "/foo", "", "/bar"),
        ("/foo/", "/foo", "", "/"),
        ("/foo", "/foo", "", "/"),
        ("/foo/", "/foo", "/", "/"),
        ("/foo", "/foo", "/", "/"),
        (
            "/x/../foo/a%2fb?q=/../",
            "/foo",
            "/xyz",
            "/xyz/a%2Fb?q=/../",
        ),
    ] {
        table.routes[0].matcher.path = PathMatch::Prefix(prefix.into());
        table.routes[0].filters.rewrite.prefix = Some(replacement.into());
        proxy.configure(&table).await;
        assert_eq!(
            proxy.get(path).await.header("target"),
            expected,
            "{path} {prefix} {replacement}"
        );
    }
}

#[tokio::test]
async fn edits_headers_and_rewrites() {
    let mut table = table(&[echo_server("a").address]);
    let filters = &mut table.routes[0].filters;
    filters.request_headers.set = vec![("A".into(), "set".into())];
    filters.request_headers.add = vec![("b".into(), "added".into())];
    filters.request_headers.remove = vec!["C".into()];
    filters.response_headers.set = vec![("backend".into(), "caché".into())];
    filters.rewrite = Rewrite {
        host: Some("inner.test".into()),
        path: Some("/new".into()),
        ..Rewrite::default()
    };
    let proxy = Proxy::start(&table).await;
    let reply = proxy
        .send(get(
            "/old?q",
            &[("a", "1"), ("a", "2"), ("b", "1"), ("c", "1")],
        ))
        .await;
    let names = [
        "seen-a",
        "seen-b",
        "seen-c",
        "backend",
        "seen-host",
        "seen-x-forwarded-host",
        "target",
    ];
    let expected = [
        "set",
        "1|added",
        "",
        "caché",
        "inner.test",
        "shop.test",
        "/new?q",
    ];
    assert_eq!(names.map(|name| reply.header(name)), expected);
}

#[tokio::test]
async fn redirects() {
    let mut table = table(&[]);
    let proxy = Proxy::start(&table).await;
    let secure = format!("https://shop.test:{}/a?b", proxy.https.port());
    for (scheme, port, host, prefix, expected) in [
        (Some("https"), None, None, None, secure.as_str()),
        (
            Some("https"),
            Some(443),
            None,
            None,
            "https://shop.test/a?b",
        ),
        (
            None,
            Some(80),
            Some("other.test"),
            None,
            "http://other.test/a?b",
        ),
        (None, Some(443), None, None, "http://shop.test:443/a?b"),
        (
            None,
            None,
            None,
            Some("/new"),
            "http://shop.test:8080/new/a?b",
        ),
    ] {
        let to = Rewrite {
            host: host.map(Into::into),
            path: None,
            prefix: prefix.map(Into::into),
            template: None,
        };
        table.routes[0].filters.redirect = Some(Redirect {
            status: 308,
            scheme: scheme.map(Into::into),
            port,
            to,
        });
        proxy.configure(&table).await;
        let reply = proxy.send(get("/a?b", &[("host", "shop.test:8080")])).await;
        assert_eq!(
            (reply.status, reply.header("location").as_str()),
            (308, expected)
        );
    }
}

#[tokio::test]
async fn invalid_parts_are_reported_and_the_rest_works() {
    let mut table = table(&[echo_server("a").address]);
    let mut broken = vec![named_route(
        "",
        path_matcher(PathMatch::Regex("a)|(b".into())),
    )];
    broken.resize(
        3,
        named_route("", path_matcher(PathMatch::Prefix("/broken".into()))),
    );
    broken[1].filters.request_headers.set = vec![("a".into(), "b\r\nc: d".into())];
    broken[2].filters.redirect = Some(Redirect::default());
    table.routes.splice(..0, broken);
    table
        .certificates
        .insert("shop.test".into(), Default::default());
    table.otlp_endpoint = Some("https://user:secret@collector".into());
    let proxy = Proxy::start(&RouteTable::default()).await;
    let errors = proxy.control.configure(&table).await.unwrap().errors;
    let expected = [
        "route web: invalid regular expression \"a)|(b\"",
        "route web: invalid header value \"b\\r\\nc: d\"",
        "route web: invalid redirect status \"0\"",
        "certificate for shop.test: no PEM certificate found",
        "OTLP endpoint \"collector\" is not",
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:?}");
    assert!(
        errors
            .iter()
            .zip(expected)
            .all(|(error, start)| error.starts_with(start)),
        "{errors:?}"
    );
    assert_eq!(proxy.get("/").await.outcome(), "200 a");
    assert_eq!(proxy.get("/broken").await.outcome(), "503");
}

#[tokio::test]
async fn acme_challenges_take_precedence_over_routes() {
    let mut table = RouteTable::default();
    table
        .challenges
        .insert("token".into(), "token.thumbprint".into());
    let proxy = Proxy::start(&table).await;
    assert_eq!(
        proxy.get("/.well-known/acme-challenge/token").await.body,
        "token.thumbprint"
    );
    table.routes.push(named_route("route", Matcher::default()));
    table.upstreams = routes(Vec::new()).upstreams;
    proxy.configure(&table).await;
    assert_eq!(
        proxy.get("/.well-known/acme-challenge/token").await.body,
        "token.thumbprint"
    );
    assert_eq!(
        proxy.get("/.well-known/acme-challenge/other").await.body,
        "route"
    );
}
