//! Tests of the proxy's HTTP/1.1, HTTP/2, gRPC, upgrade and TLS handling.

use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming};
use hyper::{HeaderMap, Response, Version};
use hyper_util::rt::TokioIo;
use orc_host::ingress::table::{KeyPair, ListenerKind};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::support::{
    Client, Proxy, ReservedPort, echo_server, full, get, key_pair, manual_server, read_head,
    request, stream, table, wait_until, web_upstream, with_timeout,
};
use crate::check_certificate;

async fn next_frame(body: &mut Incoming) -> Frame<bytes::Bytes> {
    with_timeout(body.frame()).await.unwrap().unwrap()
}

#[tokio::test]
async fn sets_forwarding_headers_and_removes_hop_by_hop_ones() {
    let proxy = Proxy::start(&table(&[echo_server("a").address])).await;
    let removed = [
        "forwarded",
        "x-orc-caller",
        "x_orc_caller",
        "x-forwarded_for",
        "keep-alive",
        "private",
        "te",
        "proxy-authorization",
        "x-scheme",
        "x_forwarded_uri",
        "x-forwarded-prefix",
        "x-forwarded-protocol",
        "x-forwarded-scheme",
        "x-forwarded-ssl",
        "x-forwarded-server",
        "x-forwarded-uri",
        "x-forwarded-method",
        "x-forwarded-client-cert",
        "x-forwarded-tls-client-cert",
        "x-forwarded-tls-client-cert-info",
    ];
    let mut headers = vec![
        ("host", "Shop.test:8080"),
        ("connection", "private, x-real-ip, host"),
        ("kept", "1"),
    ];
    let replaced = [
        "x-forwarded-for",
        "x-real-ip",
        "x-forwarded-proto",
        "x-forwarded-host",
        "x-forwarded-port",
    ];
    headers.extend(
        removed
            .iter()
            .chain(&replaced)
            .map(|&name| (name, "forged")),
    );
    let reply = proxy.send(get("/", &headers)).await;
    let seen = |name| reply.header(&format!("seen-{name}"));
    let port = proxy.http.port().to_string();
    assert_eq!(
        replaced.map(seen),
        ["127.0.0.1", "127.0.0.1", "http", "Shop.test:8080", &port]
    );
    assert_eq!(removed.map(seen), [""; 20]);
    assert_eq!(
        ["host", "connection", "kept"].map(seen),
        ["Shop.test:8080", "", "1"]
    );
}

#[tokio::test]
async fn follows_rfc_9112_for_unusual_requests() {
    let proxy = Proxy::start(&table(&[echo_server("a").address])).await;
    let large = |kib: usize| {
        format!(
            "GET / HTTP/1.1\r\nHost: a\r\nLarge: {}\r\n\r\n",
            "x".repeat(kib << 10)
        )
    };
    for (request, expected) in [
        ("GET / HTTP/1.1\r\n\r\n", " 400 "),
        ("GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", " 400 "),
        ("GET / HTTP/1.0\r\n\r\n", " 200 "),
        (
            "GET http://a.test?q HTTP/1.1\r\nHost: b\r\n\r\n",
            "seen-host: a.test\r\n",
        ),
        (
            "GET http://a.test?q HTTP/1.1\r\nHost: b\r\n\r\n",
            "target: /?q\r\n",
        ),
        (
            "CONNECT a.test:443 HTTP/1.1\r\nHost: a.test\r\n\r\n",
            " 501 ",
        ),
        (
            "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
            " 501 ",
        ),
        (
            "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nz\r\n",
            " 400 ",
        ),
        (
            "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
            "\ncontent-length: 2\r\n",
        ),
        (&large(60), " 200 "),
        (&large(65), " 431 "),
    ] {
        let head = proxy.send_raw(request).await;
        assert!(head.contains(expected), "{request:.100} got {head:.300}");
    }
    let upgrade = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n";
    let head = proxy.send_raw(upgrade).await;
    assert!(
        head.contains(" 200 ") && !head.contains("seen-upgrade"),
        "{head}"
    );
    assert_eq!(proxy.counters("web").await.errors, 0);
}

#[tokio::test]
async fn relays_responses_without_a_body_or_a_length() {
    let port = ReservedPort::new();
    let proxy = Proxy::start(&table(&[port.address])).await;
    let listener = port.listen();
    for (method, response, status, length, body) in [
        (
            "HEAD",
            "HTTP/1.1 200 OK\r\nConnection: close, x\r\nX: 1\r\nContent-Length: 7\r\n\r\n",
            200,
            "7",
            "",
        ),
        (
            "GET",
            "HTTP/1.0 200 OK\r\n\r\nuntil the end",
            200,
            "",
            "until the end",
        ),
        (
            "GET",
            "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n",
            204,
            "",
            "",
        ),
    ] {
        let reply = proxy
            .send_in_background(request(method, "/", &[], full("")))
            .await;
        let (mut stream, _) = with_timeout(listener.accept()).await.unwrap();
        read_head(&mut stream).await;
        stream.write_all(response.as_bytes()).await.unwrap();
        drop(stream);
        let reply = reply.await.unwrap();
        assert_eq!(
            (reply.status, &*reply.header("content-length"), &*reply.body),
            (status, length, body)
        );
        assert_eq!(reply.header("connection") + &reply.header("x"), "");
    }
}

#[tokio::test]
async fn translates_between_http1_and_http2() {
    let mut table = table(&[echo_server("a").address]);
    let proxy = Proxy::start(&table).await;
    let body = "x".repeat(1 << 20);
    let cookies = [("cookie", "a=1"), ("cookie", "b=2")];
    let mut client = proxy.connect(true).await;
    let reply = client
        .send(request(
            "POST",
            "http://shop.test:81/p",
            &cookies,
            full(body.clone()),
        ))
        .await;
    let seen = ["version", "target", "seen-host", "seen-cookie"].map(|name| reply.header(name));
    assert_eq!(seen, ["HTTP/1.1", "/p", "shop.test:81", "a=1; b=2"]);
    assert!(reply.body == body);

    web_upstream(&mut table).h2c = true;
    proxy.configure(&table).await;
    let reply = proxy.post(&body).await;
    assert_eq!(
        ["version", "target"].map(|name| reply.header(name)),
        ["HTTP/2.0", "http://shop.test/"]
    );
    assert!(reply.body == body);
}

#[tokio::test]
async fn streams_in_both_directions() {
    let (server, mut calls) = manual_server();
    let proxy = Proxy::start(&table(&[server.address])).await;
    let grpc = [
        ("content-type", "application/grpc+proto"),
        ("te", "trailers"),
    ];
    for (h2, target, headers) in [
        (false, "/", &[][..]),
        (true, "http://shop.test/a.B/C", &grpc[..]),
    ] {
        let (upload, body) = stream();
        let (mut client, request) = (
            proxy.connect(h2).await,
            request("POST", target, headers, body),
        );
        let opened = tokio::spawn(async move { (client.open(request).await.unwrap(), client) });
        let (mut request, respond) = with_timeout(calls.recv()).await.unwrap();
        let (download, body) = stream();
        respond.send(Response::new(body)).unwrap();
        let (mut response, _client) = opened.await.unwrap();
        for message in ["one", "two"] {
            for (sender, body) in [
                (&upload, request.body_mut()),
                (&download, response.body_mut()),
            ] {
                sender.send(Frame::data(message.into())).unwrap();
                assert_eq!(next_frame(body).await.into_data().unwrap(), message);
            }
        }
        assert_eq!(proxy.counters("web").await.active, 1);
        drop(upload);
        assert_eq!(
            with_timeout(request.body_mut().collect())
                .await
                .unwrap()
                .to_bytes(),
            ""
        );
        if h2 {
            assert_eq!(
                (request.version(), request.headers()["te"].as_bytes()),
                (Version::HTTP_2, &b"trailers"[..])
            );
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 5.into())]);
            download.send(Frame::trailers(trailers.clone())).unwrap();
            assert_eq!(
                next_frame(response.body_mut())
                    .await
                    .into_trailers()
                    .unwrap(),
                trailers
            );
        }
        drop(download);
        wait_until(async || proxy.counters("web").await.active == 0).await;
    }
}

#[tokio::test]
async fn a_cancelled_upload_does_not_look_complete() {
    let (server, mut calls) = manual_server();
    let proxy = Proxy::start(&table(&[server.address])).await;
    for reason in [h2::Reason::CANCEL, h2::Reason::NO_ERROR] {
        let socket = TcpStream::connect(proxy.http).await.unwrap();
        let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let head = request("POST", "http://shop.test/", &[], full("")).map(drop);
        let (_response, mut upload) = client.send_request(head, false).unwrap();
        upload.send_data("half".into(), false).unwrap();
        let (mut request, _respond) = with_timeout(calls.recv()).await.unwrap();
        next_frame(request.body_mut()).await;
        upload.send_reset(reason);
        assert!(with_timeout(request.collect()).await.is_err(), "{reason}");
    }
}

#[tokio::test]
async fn sends_100_continue() {
    let proxy = Proxy::start(&table(&[echo_server("a").address])).await;
    let mut stream = TcpStream::connect(proxy.http).await.unwrap();
    let head = "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(
        read_head(&mut stream).await,
        "HTTP/1.1 100 Continue\r\n\r\n"
    );
    stream.write_all(b"ab").await.unwrap();
    assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 200 "));
    assert_eq!(stream.read_u16().await.unwrap().to_be_bytes(), *b"ab");
}

#[tokio::test]
async fn websocket_survives_endpoint_removal() {
    let (server, mut calls) = manual_server();
    let proxy = Proxy::start(&table(&[server.address])).await;
    let mut client = TcpStream::connect(proxy.http).await.unwrap();
    let head = "GET / HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    let (request, respond) = with_timeout(calls.recv()).await.unwrap();
    assert_eq!(request.headers()["upgrade"], "websocket");
    let response = Response::builder()
        .status(101)
        .header("connection", "upgrade")
        .header("upgrade", "websocket");
    respond.send(response.body(full("")).unwrap()).unwrap();
    let mut server = TokioIo::new(with_timeout(hyper::upgrade::on(request)).await.unwrap());
    server.write_u8(1).await.unwrap();
    let head = read_head(&mut client).await;
    assert!(
        ["HTTP/1.1 101 ", "upgrade: websocket", "connection: Upgrade"]
            .iter()
            .all(|part| head.contains(part)),
        "{head}"
    );

    let traffic = proxy.configure(&table(&[])).await;
    assert_eq!(
        (traffic.draining.len(), traffic.upstreams["web"].active),
        (0, 1)
    );
    assert_eq!(with_timeout(client.read_u8()).await.unwrap(), 1);
    client.write_u8(2).await.unwrap();
    assert_eq!(with_timeout(server.read_u8()).await.unwrap(), 2);
    drop(client);
    assert!(with_timeout(server.read_u8()).await.is_err());
    drop(server);
    wait_until(async || proxy.counters("web").await.active == 0).await;
}

/// A client that trusts only `pair`.
async fn connect_tls(
    proxy: &Proxy,
    name: &'static str,
    pair: &KeyPair,
    h2: bool,
) -> std::io::Result<Client> {
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(pair.chain.as_bytes()).unwrap())
        .unwrap();
    let (version, protocol) = if h2 {
        (&rustls::version::TLS13, "h2")
    } else {
        (&rustls::version::TLS12, "http/1.1")
    };
    let builder = rustls::ClientConfig::builder_with_provider(orc_tls::provider().into());
    let mut config = builder
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = with_timeout(connector.connect(
        name.try_into().unwrap(),
        TcpStream::connect(proxy.https).await?,
    ))
    .await?;
    assert_eq!(
        stream.get_ref().1.alpn_protocol(),
        Some(protocol.as_bytes())
    );
    Ok(Client::new(stream, h2).await)
}

#[tokio::test]
async fn selects_certificates_by_server_name() {
    let mut table = table(&[echo_server("a").address]);
    table.routes[0].matcher.listener = ListenerKind::Https;
    let [exact, wildcard, default, renewed] =
        ["a.shop.test", "*.shop.test", "x.y.shop.test", "a.shop.test"].map(key_pair);
    table.certificates = [
        ("a.shop.test".into(), exact.clone()),
        ("*.shop.test".into(), wildcard.clone()),
    ]
    .into();
    let proxy = Proxy::start(&table).await;
    assert!(
        connect_tls(&proxy, "x.y.shop.test", &default, true)
            .await
            .is_err()
    );
    table.certificates.insert(String::new(), default.clone());
    proxy.configure(&table).await;
    for (name, pair, h2) in [
        ("A.shop.test", &exact, true),
        ("b.shop.test", &wildcard, false),
        ("x.y.shop.test", &default, true),
    ] {
        let mut client = connect_tls(&proxy, name, pair, h2).await.unwrap();
        let reply = client.send(get("https://shop.test/", &[])).await;
        assert_eq!(reply.header("seen-x-forwarded-proto"), "https");
    }
    table
        .certificates
        .insert("a.shop.test".into(), renewed.clone());
    proxy.configure(&table).await;
    assert!(
        connect_tls(&proxy, "a.shop.test", &renewed, true)
            .await
            .is_ok()
    );
}

#[test]
fn checks_certificates() {
    let (good, other) = (key_pair("a.test"), key_pair("a.test"));
    let pem = |label| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
    check_certificate(&good).unwrap();
    for (chain, key, expected) in [
        (
            &good.chain,
            &other.key,
            "does not belong to the first certificate",
        ),
        (&good.key, &good.key, "no PEM certificate"),
        (&good.chain, &good.chain, "no unencrypted PEM private key"),
        (&good.chain, &pem("PRIVATE KEY"), "unsupported private key"),
        (&pem("CERTIFICATE"), &good.key, "not a valid X.509"),
    ] {
        let error = check_certificate(&KeyPair {
            chain: chain.clone(),
            key: key.clone(),
        })
        .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
