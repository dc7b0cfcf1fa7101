//! Access controls and request targets, in cases that curl and a Compose file cannot produce.

use std::sync::Arc;

use hyper::body::Frame;
use orc_host::ingress::access::{
    BackendTls, BasicAuth, ClientCertificate, ForwardAuth, MissingCertificate,
};
use orc_host::ingress::table::{ListenerKind, PathMatch, RateLimit, Redirect, RouteTable};
use orc_tls::{Identity, Trust};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::support::{
    Client, Proxy, ReservedPort, echo_server, get, key_pair, read_head, request, stream,
    switchable_server, table, upstream, web_upstream, with_timeout,
};

#[tokio::test]
async fn the_client_is_the_last_untrusted_address() {
    let mut table = table(&[echo_server("a").address]);
    table.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    table.routes[0].policy.rate_limit = Some(RateLimit {
        rate: 1e-4,
        burst: 1,
        per_client: true,
    });
    let proxy = Proxy::start(&table).await;
    for (lines, status, client) in [
        (&["10.0.0.1, 192.0.2.1, 127.0.0.9"][..], 200, "192.0.2.1"),
        (&["10.0.0.1", "[2001:db8::1]:4711"], 200, "2001:db8::1"),
        (&["10.0.0.1", "é, 192.0.2.2"], 200, "192.0.2.2"),
        (&["::ffff:192.0.2.1"], 429, ""),
        (&["10.0.0.1, unknown"], 400, ""),
        (&[], 200, "127.0.0.1"),
    ] {
        let headers: Vec<_> = lines
            .iter()
            .map(|line| ("x-forwarded-for", *line))
            .collect();
        let reply = proxy.send(get("/", &headers)).await;
        assert_eq!(
            (reply.status, reply.header("seen-x-real-ip").as_str()),
            (status, client),
            "{lines:?}"
        );
    }
}

#[tokio::test]
async fn localhost_routes_refuse_a_client_behind_a_local_proxy() {
    let mut table = table(&[echo_server("a").address]);
    table.routes.resize(4, table.routes[0].clone());
    let hosts = ["localhost", "*.a.localhost", "notlocalhost", ""];
    for (route, host) in table.routes.iter_mut().zip(hosts) {
        route.matcher.host = host.into();
    }
    table.trusted_proxies = vec!["127.0.0.1".parse().unwrap()];
    let proxy = Proxy::start(&table).await;
    for (host, client, status) in [
        ("localhost", "127.0.0.2", 200),
        ("b.a.localhost", "::1", 200),
        ("localhost", "192.0.2.1", 403),
        ("B.a.LocalHost.:80", "127.0.0.1, 2001:db8::1", 403),
        ("notlocalhost", "192.0.2.1", 200),
        // A route for all hosts is public, whatever the client calls it.
        ("other.localhost", "192.0.2.1", 200),
    ] {
        let request = get("/", &[("host", host), ("x-forwarded-for", client)]);
        assert_eq!(proxy.send(request).await.status, status, "{host} {client}");
    }
    table.proxy_protocol = std::mem::take(&mut table.trusted_proxies);
    proxy.configure(&table).await;
    for (client, status) in [("192.0.2.1", " 403 "), ("127.0.0.1", " 200 ")] {
        let header = format!("PROXY TCP4 {client} 127.0.0.1 4711 80");
        let request = format!("{header}\r\nGET / HTTP/1.0\r\nHost: localhost\r\n\r\n");
        let head = proxy.send_raw(&request).await;
        assert!(head.contains(status), "{head}");
    }
}

#[tokio::test]
async fn reads_both_versions_of_the_proxy_protocol() {
    let mut table = table(&[echo_server("a").address]);
    table.proxy_protocol = vec!["127.0.0.1".parse().unwrap()];
    let proxy = Proxy::start(&table).await;
    for (header, client) in [
        (
            &b"PROXY TCP6 2001:db8::1 ::1 4711 80\r\n"[..],
            "2001:db8::1",
        ),
        (
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\x7f\0\0\x01\x12\x67\0\x50",
            "192.0.2.1",
        ),
        (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", "127.0.0.1"),
    ] {
        let bytes = [header, b"GET / HTTP/1.0\r\n\r\n"].concat();
        for size in [3, bytes.len()] {
            let mut stream = TcpStream::connect(proxy.http).await.unwrap();
            for chunk in bytes.chunks(size) {
                stream.write_all(chunk).await.unwrap();
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            let head = read_head(&mut stream).await;
            assert!(
                head.contains(&format!("seen-x-real-ip: {client}\r")),
                "{head}"
            );
        }
    }
}

#[tokio::test]
async fn a_changed_ca_applies_to_open_connections() {
    let (ann, mut table) = (key_pair("ann"), table(&[echo_server("a").address]));
    let requires = |ca| {
        Some(ClientCertificate {
            ca,
            missing: MissingCertificate::FailHandshake,
            ..ClientCertificate::default()
        })
    };
    table
        .certificates
        .insert(String::new(), key_pair("shop.test"));
    table.routes[0].matcher.listener = ListenerKind::Https;
    table.routes[0].access.client_certificate = requires(ann.chain.clone());
    let proxy = Proxy::start(&table).await;
    let connect = async |identity| {
        let connector =
            tokio_rustls::TlsConnector::from(Arc::new(orc_tls::client(Trust::Any, identity)));
        let stream = TcpStream::connect(proxy.https).await.unwrap();
        Client::new(
            connector
                .connect("shop.test".try_into().unwrap(), stream)
                .await
                .unwrap(),
            false,
        )
        .await
    };
    assert!(connect(None).await.open(get("/", &[])).await.is_err());
    let chain = orc_tls::certificates(ann.chain.as_bytes()).unwrap();
    let mut client = connect(Identity::new(chain, ann.key.as_bytes()).ok()).await;
    assert_eq!(client.send(get("/", &[])).await.status, 200);
    table.routes[0].access.client_certificate = requires(key_pair("bob").chain);
    proxy.configure(&table).await;
    assert_eq!(client.send(get("/", &[])).await.status, 403);
}

#[tokio::test]
async fn invalid_or_unknown_access_controls_fail_closed() {
    let mut table = table(&[echo_server("a").address]);
    table.routes.resize(4, table.routes[0].clone());
    table.routes[0].matcher.path = PathMatch::Regex("/admin/(?!login).*".into());
    table.routes[0].access.basic_auth = Some(BasicAuth::default());
    table.routes[1].matcher.path = PathMatch::Prefix("/ca".into());
    table.routes[1].access.client_certificate = Some(ClientCertificate::default());
    table.routes[2].matcher.addresses = vec![[127, 0, 0, 9].into()];
    table.routes[2].access.blocked = true;
    let proxy = Proxy::start(&RouteTable::default()).await;
    assert_eq!(
        proxy.control.configure(&table).await.unwrap().errors.len(),
        2
    );
    for (path, status) in [("/admin/x", 503), ("/ca", 503), ("/", 200)] {
        assert_eq!(proxy.get(path).await.status, status, "{path}");
    }

    web_upstream(&mut table).tls = Some(BackendTls {
        ca: Some("none".into()),
        ..BackendTls::default()
    });
    proxy.control.configure(&table).await.unwrap();
    assert_eq!(proxy.get("/").await.status, 503);

    let text = serde_json::to_string(&table).unwrap();
    assert_eq!(serde_json::from_str::<RouteTable>(&text).unwrap(), table);
    let unknown = text.replace("clientCertificate", "unknown");
    serde_json::from_str::<RouteTable>(&unknown).unwrap_err();
    // The form of release 0.4.0.
    let mut wrapped = serde_json::to_value(&table).unwrap();
    for route in wrapped["routes"].as_array_mut().unwrap() {
        *route = serde_json::json!({ "name": "placeholder", "protected": route });
    }
    assert_eq!(
        serde_json::from_value::<RouteTable>(wrapped).unwrap(),
        table
    );
}

#[tokio::test]
async fn limits_a_body_of_unknown_length() {
    let mut table = table(&[echo_server("a").address]);
    table.routes[0].access.max_body_bytes = Some(4);
    let proxy = Proxy::start(&table).await;
    for (text, status) in [("1234", 200), ("12345", 413)] {
        let (sender, body) = stream();
        sender.send(Frame::data(text.into())).unwrap();
        drop(sender);
        assert_eq!(
            proxy.send(request("POST", "/", &[], body)).await.status,
            status
        );
    }
}

#[tokio::test]
async fn preserves_paths_and_expands_captures() {
    let mut table = table(&[echo_server("a").address]);
    let proxy = Proxy::start(&table).await;
    for (pattern, template, path, expected) in [
        (
            "/img/.*",
            None,
            "/img/https://x.test/a%7e",
            "/img/https://x.test/a%7e",
        ),
        ("/img/.*", None, "/%69mg/a", "/img/a"),
        ("/.*", None, "/admin/%2e%2e/a", "/a"),
        ("/.*", None, "//host/admin", "/host/admin"),
        ("/api(/|$)(.*)", Some("/$2"), "/api/a/b?c", "/a/b?c"),
        ("/api(/|$)(.*)", Some("/$2"), "/api", "/"),
        ("/u/(.*)", Some("/?id=$1"), "/u/a&b?c", "/?id=a%26b&c"),
        ("/files(.*)", Some("/public/$1"), "/files../key", ""),
    ] {
        table.routes[0].matcher.path = PathMatch::Regex(pattern.into());
        table.routes[0].filters.rewrite.template = template.map(Into::into);
        proxy.configure(&table).await;
        assert_eq!(proxy.get(path).await.header("target"), expected, "{path}");
    }
}

#[tokio::test]
async fn escapes_quotes_in_targets_but_not_in_bodies() {
    let proxy = Proxy::start(&table(&[echo_server("a").address])).await;
    let mut stream = TcpStream::connect(proxy.http).await.unwrap();
    let head =
        b"POST /?q=\"<\" HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 8\r\n\r\n";
    for _ in 0..2 {
        stream.write_all(head).await.unwrap();
        assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 100"));
        stream.write_all(b"GET /\" x").await.unwrap();
        assert!(
            read_head(&mut stream)
                .await
                .contains("target: /?q=%22%3C%22\r")
        );
        let mut body = [0; 8];
        with_timeout(stream.read_exact(&mut body)).await.unwrap();
        assert_eq!(&body, b"GET /\" x");
    }
}

#[tokio::test]
async fn relays_early_hints() {
    const HINT: &str = "HTTP/1.1 103 Early Hints\r\nlink: </a.css>; rel=preload\r\n\r\n";
    const LAST: &str = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
    let port = ReservedPort::new();
    let proxy = Proxy::start(&table(&[port.address])).await;
    let listener = port.listen();
    let mut client = TcpStream::connect(proxy.http).await.unwrap();
    for (with_hint, after_hint) in [("", LAST), (LAST, "")] {
        client
            .write_all(b"GET / HTTP/1.1\r\nhost: a\r\naccept: text/html\r\n\r\n")
            .await
            .unwrap();
        let (mut backend, _) = with_timeout(listener.accept()).await.unwrap();
        read_head(&mut backend).await;
        backend
            .write_all([HINT, with_hint].concat().as_bytes())
            .await
            .unwrap();
        assert_eq!(read_head(&mut client).await, HINT);
        backend.write_all(after_hint.as_bytes()).await.unwrap();
        assert!(read_head(&mut client).await.starts_with("HTTP/1.1 204"));
    }
}

#[tokio::test]
async fn a_client_that_used_tls_to_the_balancer_is_not_redirected() {
    let mut table = table(&[echo_server("a").address]);
    table.proxy_protocol = vec!["127.0.0.1".parse().unwrap()];
    table.routes[0].filters.redirect = Some(Redirect {
        status: 308,
        scheme: Some("https".into()),
        ..Redirect::default()
    });
    let proxy = Proxy::start(&table).await;
    for (client_flags, expected) in [(1, "seen-x-forwarded-proto: https\r"), (0, " 308 ")] {
        let mut bytes =
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x14\xc0\0\x02\x01\x7f\0\0\x01\x12\x67\x01\xbb"
                .to_vec();
        bytes.extend_from_slice(&[0x20, 0, 5, client_flags, 0, 0, 0, 0]);
        bytes.extend_from_slice(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        let mut stream = TcpStream::connect(proxy.http).await.unwrap();
        stream.write_all(&bytes).await.unwrap();
        let head = read_head(&mut stream).await;
        assert!(head.contains(expected), "{head}");
    }
}

#[tokio::test]
async fn only_the_authentication_service_gets_proxy_authorization() {
    for (status, seen) in [(403, "Basic YTpi"), (200, "")] {
        let mut table = table(&[echo_server("a").address]);
        let (server, _) = switchable_server("auth", status);
        table
            .upstreams
            .insert("auth".into(), upstream(&[server.address]));
        table.routes[0].access.forward_auth = Some(ForwardAuth {
            upstream: "auth".into(),
            path: "/check".into(),
            ..ForwardAuth::default()
        });
        let proxy = Proxy::start(&table).await;
        let reply = proxy
            .send(get("/", &[("proxy-authorization", "Basic YTpi")]))
            .await;
        assert_eq!(reply.status, status);
        assert_eq!(reply.header("seen-proxy-authorization"), seen);
    }
}

/// Routes to one server, in order of precedence. Those marked `true` refuse the test's address.
fn routes_with_refusals(paths: &[(PathMatch, bool)]) -> RouteTable {
    let mut table = table(&[echo_server("a").address]);
    table.routes.resize(paths.len(), table.routes[0].clone());
    for (route, (path, refuses)) in table.routes.iter_mut().zip(paths) {
        route.matcher.path = path.clone();
        route.access.allow_from = refuses.then(Vec::new);
    }
    table
}

#[tokio::test]
async fn a_protected_path_is_checked_under_every_reading() {
    use PathMatch::{Exact, Prefix, Regex};
    let root = |refuses| (Prefix("/".into()), refuses);
    let proxy = Proxy::start(&table(&[])).await;
    for (paths, refused, admitted) in [
        (
            vec![
                (Prefix("/admin/public".into()), false),
                (Prefix("/admin".into()), true),
                root(false),
            ],
            r"/Admin /%41DMIN/x /admin;x /admin%3Bx/y /admin\x /admin%5cx /\admin /;x/admin /.;/admin /admin. /admin%20
              /admin%00 /admin%3Fx /%2561dmin /adm%C4%B1n /;a%2Fb/admin /;a%252Fb%2Fadmin /admin;x/Public /admin/public%2Fx",
            "/ /administrator /Admin.css /x/Admin /x;admin /x;a%2Fadmin /admin/public/X;y /admin/public/a%2Fb",
        ),
        (
            vec![(Prefix("/Api/Keys".into()), true), root(false)],
            r"/api/keys /API;v=1/keys /api\keys /api;a%2Fb/keys",
            "/api /api/other",
        ),
        (
            vec![(Exact("/metrics".into()), true), root(false)],
            "/metrics/ /Metrics /metrics;x",
            "/metrics/x",
        ),
        (
            vec![(Regex("/v[12]/admin/.*".into()), true), root(false)],
            "/V1/admin/x /v2;x/admin/ /v1/Admin/a%0Ab",
            "/v3/admin/x",
        ),
        (
            vec![
                (Regex(r".*\.css".into()), false),
                (Prefix("/public".into()), false),
                root(true),
            ],
            "/public%2Fx /Public/x /admin;.css",
            "/a.css /public /public/a%2Fb /public/A;b",
        ),
    ] {
        proxy.configure(&routes_with_refusals(&paths)).await;
        let dots =
            r"/public/..;/admin /public/%252e%252e/admin /public/..%3B/admin /public/..%20/admin";
        for (targets, status) in [(refused, " 403 "), (admitted, " 200 "), (dots, " 400 ")] {
            for target in targets.split_whitespace() {
                let head = proxy
                    .send_raw(&format!("GET {target} HTTP/1.0\r\n\r\n"))
                    .await;
                assert!(head.contains(status), "{target}: {head}");
            }
        }
    }
}

#[tokio::test]
async fn another_reading_adds_checks_and_keeps_the_route() {
    let mut table = routes_with_refusals(&[
        (PathMatch::Prefix("/admin".into()), false),
        (PathMatch::Prefix("/".into()), false),
    ]);
    // The SHA-1 hash of `password`.
    let hash = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=".to_owned();
    table.routes[0].access.basic_auth = Some(BasicAuth {
        realm: "admin".into(),
        users: [("ann".into(), hash)].into(),
    });
    table.routes[0].backends.clear();
    table.trusted_proxies = vec!["127.0.0.1".parse().unwrap()];
    table.routes[1].access.deny_from = vec!["192.0.2.1".parse().unwrap()];
    let proxy = Proxy::start(&table).await;
    let login = ("authorization", "Basic YW5uOnBhc3N3b3Jk");
    assert_eq!(proxy.get("/Admin").await.status, 401);
    let reply = proxy.send(get("/Admin", &[login])).await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.header("seen-x-orc-user"), "ann");
    let denied = get("/Admin", &[login, ("x-forwarded-for", "192.0.2.1")]);
    assert_eq!(proxy.send(denied).await.status, 403);

    // No password is requested over plain HTTP, and a client that a trusted proxy serves over HTTPS is not redirected.
    table.routes[0].backends = table.routes[1].backends.clone();
    table.routes[0].filters.redirect = Some(Redirect {
        status: 308,
        scheme: Some("https".into()),
        ..Redirect::default()
    });
    proxy.configure(&table).await;
    assert_eq!(proxy.get("/Admin").await.status, 308);
    let secure = get("/Admin", &[("x-forwarded-proto", "https")]);
    assert_eq!(proxy.send(secure).await.status, 401);
}
