//! Traffic splits, retries, timeouts, rate limits, circuit breakers, fallbacks, mirrors and waiting for
//! endpoints.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Frame;
use orc_host::ingress::table::{Breaker, Fallback, Mirror, RateLimit, RouteTable};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::support::{
    LONG_TIMEOUT, Proxy, ReservedPort, SHORT_TIMEOUT, backend, echo_response, echo_server, full,
    get, manual_server, read_head, request, stream, switchable_server, table, upstream, wait_until,
    web_upstream, with_timeout,
};
use crate::limit::{Limiter, MAX_BUCKETS};
use crate::replay::MAX_REPLAY_BYTES;
use crate::upstream::MAX_WAITING;

async fn outcomes(proxy: &Proxy, count: usize) -> Vec<String> {
    let (mut client, mut outcomes) = (proxy.connect(false).await, Vec::new());
    for _ in 0..count {
        outcomes.push(client.send(get("/", &[])).await.outcome());
    }
    outcomes
}

/// A server that reads each request's head and then closes the connection.
fn closing_server() -> SocketAddr {
    let port = ReservedPort::new();
    let (address, listener) = (port.address, port.listen());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            read_head(&mut stream).await;
        }
    });
    address
}

fn with_upstream(mut table: RouteTable, name: &str, endpoints: &[SocketAddr]) -> RouteTable {
    table.upstreams.insert(name.into(), upstream(endpoints));
    table
}

#[tokio::test]
async fn traffic_split_is_smooth_across_table_updates() {
    let mut table = table(&[echo_server("a").address]);
    for name in ["b", "c", "never"] {
        table = with_upstream(table, name, &[echo_server(name).address]);
    }
    table.routes[0].backends = vec![
        backend("never", 0),
        backend("web", 5),
        backend("b", 1),
        backend("c", 1),
    ];
    let proxy = Proxy::start(&table).await;
    let mut order = String::new();
    for _ in 0..7 {
        proxy.configure(&table).await;
        order += &proxy.get("/").await.header("backend");
    }
    // The example from the nginx commit that introduced the algorithm.
    assert_eq!(order, "aabacaa");
    for backends in [vec![], vec![backend("web", 0)], vec![backend("missing", 1)]] {
        table.routes[0].backends = backends;
        proxy.configure(&table).await;
        assert_eq!(proxy.get("/").await.status, 500);
    }
}

#[tokio::test]
async fn an_unsent_request_goes_to_another_endpoint() {
    let (refusing, a, b) = (ReservedPort::new(), echo_server("a"), echo_server("b"));
    let proxy = Proxy::start(&table(&[refusing.address, a.address, b.address])).await;
    let body = "x".repeat(2 * MAX_REPLAY_BYTES);
    for _ in 0..6 {
        assert!(proxy.post(&body).await.body == body);
    }
    assert!(a.requests() >= 2 && b.requests() >= 2);
    for (endpoints, status) in [(&[refusing.address][..], 502), (&[], 503)] {
        proxy.configure(&table(endpoints)).await;
        assert_eq!(proxy.get("/").await.status, status);
    }
}

#[tokio::test]
async fn only_an_idempotent_request_survives_a_closed_connection() {
    let (closing, good) = (closing_server(), echo_server("a"));
    let proxy = Proxy::start(&table(&[closing, good.address])).await;
    assert_eq!(outcomes(&proxy, 4).await, ["200 a"; 4]);
    assert_eq!(
        [proxy.post("a").await.status, proxy.post("a").await.status],
        [502, 200]
    );
    assert_eq!(proxy.counters("web").await.errors, 3);
    proxy.configure(&table(&[closing])).await;
    assert_eq!(proxy.get("/").await.status, 502);
}

#[tokio::test]
async fn a_stale_connection_is_not_an_error() {
    let port = ReservedPort::new();
    let proxy = Proxy::start(&table(&[port.address])).await;
    let listener = port.listen();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                read_head(&mut stream).await;
                stream
                    .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                    .await
                    .unwrap();
                let _ = stream.peek(&mut [0]).await;
            });
        }
    });
    assert_eq!(outcomes(&proxy, 4).await, ["204"; 4]);
    assert_eq!(proxy.counters("web").await.errors, 0);
}

#[tokio::test]
async fn refused_stream_is_retried_for_any_method() {
    let port = ReservedPort::new();
    let mut table = table(&[port.address, echo_server("a").address]);
    web_upstream(&mut table).h2c = true;
    let (proxy, listener) = (Proxy::start(&table).await, port.listen());
    let reply = proxy
        .send_in_background(request("POST", "/", &[], full("body")))
        .await;
    let (stream, _) = with_timeout(listener.accept()).await.unwrap();
    let mut connection = h2::server::handshake(stream).await.unwrap();
    let (_request, mut respond) = with_timeout(connection.accept()).await.unwrap().unwrap();
    respond.send_reset(h2::Reason::REFUSED_STREAM);
    tokio::spawn(async move { connection.accept().await.is_none() });
    assert_eq!(reply.await.unwrap().body, "body");
    assert_eq!(proxy.counters("web").await.errors, 0);
}

#[tokio::test]
async fn retries_idempotent_requests_with_buffered_bodies() {
    let (bad, status) = switchable_server("bad", 503);
    let mut table = table(&[bad.address]);
    table.routes[0].policy.retries = 2;
    let proxy = Proxy::start(&table).await;
    for (method, size, code, attempts) in [
        ("GET", 0, 503, 3),
        ("PUT", MAX_REPLAY_BYTES, 502, 3),
        ("PUT", MAX_REPLAY_BYTES + 1, 503, 1),
        ("POST", 1, 503, 1),
        ("GET", 0, 500, 1),
    ] {
        status.store(code, SeqCst);
        let (before, body) = (bad.requests(), "x".repeat(size));
        let reply = proxy
            .send(request(method, "/", &[], full(body.clone())))
            .await;
        assert_eq!(
            (reply.status, bad.requests() - before),
            (code, attempts),
            "{method} {size}"
        );
        assert!(reply.body == body);
    }
    status.store(503, SeqCst);
    web_upstream(&mut table)
        .endpoints
        .push(echo_server("good").address);
    proxy.configure(&table).await;
    assert_eq!(outcomes(&proxy, 4).await, ["200 good"; 4]);
}

#[tokio::test]
async fn a_retry_continues_an_unfinished_upload() {
    let (server, mut calls) = manual_server();
    let mut table = table(&[server.address]);
    table.routes[0].policy.retries = 1;
    let proxy = Proxy::start(&table).await;
    let (upload, body) = stream();
    upload.send(Frame::data("one ".into())).unwrap();
    let reply = proxy
        .send_in_background(request("PUT", "/", &[], body))
        .await;
    let (mut first, respond) = with_timeout(calls.recv()).await.unwrap();
    with_timeout(first.frame()).await.unwrap().unwrap();
    respond
        .send(Response::builder().status(503).body(full("")).unwrap())
        .unwrap();
    let (second, respond) = with_timeout(calls.recv()).await.unwrap();
    upload.send(Frame::data("two".into())).unwrap();
    drop(upload);
    respond
        .send(with_timeout(echo_response("a", 200, second)).await)
        .unwrap();
    assert_eq!(reply.await.unwrap().body, "one two");
    assert!(with_timeout(first.collect()).await.is_err());
}

#[tokio::test]
async fn an_upload_outlasts_the_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let (server, mut calls) = manual_server();
    let mut table = table(&[server.address]);
    table.routes[0].policy.timeout = Some(TIMEOUT);
    let proxy = Proxy::start(&table).await;
    let (upload, body) = stream();
    upload.send(Frame::data("a".into())).unwrap();
    let reply = proxy
        .send_in_background(request("PUT", "/", &[], body))
        .await;
    let (received, respond) = with_timeout(calls.recv()).await.unwrap();
    for _ in 0..25 {
        tokio::time::sleep(TIMEOUT / 20).await;
        upload.send(Frame::data("a".into())).unwrap();
    }
    drop(upload);
    respond
        .send(with_timeout(echo_response("a", 200, received)).await)
        .unwrap();
    assert_eq!(reply.await.unwrap().body, "a".repeat(26));
}

#[tokio::test]
async fn times_out() {
    let (silent, _calls) = manual_server();
    let mut table = table(&[silent.address]);
    table.routes[0].policy.timeout = Some(SHORT_TIMEOUT);
    table.routes[0].policy.retries = 200;
    let proxy = Proxy::start(&table).await;
    assert_eq!(proxy.get("/").await.status, 504);
    assert_eq!(proxy.counters("web").await.errors, 1);

    table.routes[0].policy.timeout = Some(Duration::MAX);
    table.routes[0].policy.attempt_timeout = Some(4 * SHORT_TIMEOUT);
    web_upstream(&mut table)
        .endpoints
        .push(echo_server("a").address);
    proxy.configure(&table).await;
    assert_eq!(outcomes(&proxy, 2).await, ["200 a"; 2]);
    assert!(proxy.counters("web").await.errors > 1);
}

#[tokio::test]
async fn failed_canary_request_is_retried_on_stable() {
    let (refusing, failing) = (ReservedPort::new(), switchable_server("canary", 500).0);
    let mut table = with_upstream(table(&[]), "stable", &[echo_server("stable").address]);
    table.routes[0].backends[0].stable = Some("stable".into());
    web_upstream(&mut table).wait = LONG_TIMEOUT;
    for (endpoints, post) in [
        (vec![failing.address], "500 canary"),
        (vec![closing_server()], "502"),
        (vec![refusing.address], "200 stable"),
        (vec![], "200 stable"),
    ] {
        web_upstream(&mut table).endpoints = endpoints;
        let proxy = Proxy::start(&table).await;
        let reply = proxy.send(request("PUT", "/", &[], full("body"))).await;
        assert_eq!((&*reply.outcome(), &*reply.body), ("200 stable", "body"));
        assert_eq!(proxy.post("body").await.outcome(), post);
        let (canary, stable) = (proxy.counters("web").await, proxy.counters("stable").await);
        assert_eq!(
            (canary.requests, canary.errors, stable.errors),
            (2, 2, 0),
            "{post}"
        );
    }
}

#[tokio::test]
async fn the_breaker_ejects_probes_and_readmits() {
    let ((flaky, status), good) = (switchable_server("flaky", 500), echo_server("good"));
    let mut table = table(&[flaky.address, good.address]);
    table.routes[0].policy.breaker = Some(Breaker {
        failures: 2,
        cooldown: LONG_TIMEOUT,
    });
    let proxy = Proxy::start(&table).await;
    outcomes(&proxy, 4).await;
    proxy.configure(&table).await;
    assert_eq!(outcomes(&proxy, 4).await, ["200 good"; 4]);

    let mut alone = table.clone();
    web_upstream(&mut alone).endpoints.pop();
    web_upstream(&mut alone).wait = LONG_TIMEOUT;
    proxy.configure(&alone).await;
    assert_eq!((proxy.get("/").await.status, flaky.requests()), (503, 2));

    // A failed probe keeps the endpoint ejected, and a successful one readmits it.
    let mut probing = alone.clone();
    probing.routes[0].policy.breaker = Some(Breaker {
        failures: 100,
        cooldown: Duration::ZERO,
    });
    for (code, afterwards) in [(500, "503"), (200, "200 flaky")] {
        status.store(code, SeqCst);
        proxy.configure(&probing).await;
        assert_eq!(proxy.get("/").await.status, code);
        proxy.configure(&alone).await;
        assert_eq!(proxy.get("/").await.outcome(), afterwards);
    }
}

#[tokio::test]
async fn a_fallback_replaces_only_the_proxys_own_errors() {
    let mut table = with_upstream(table(&[]), "spare", &[echo_server("spare").address]);
    table.routes[0].policy.fallback = Some(Fallback::Upstream("spare".into()));
    web_upstream(&mut table).wait = SHORT_TIMEOUT;
    let proxy = Proxy::start(&table).await;
    for (endpoints, expected) in [
        (vec![], "200 spare"),
        (vec![closing_server()], "200 spare"),
        (vec![switchable_server("own", 503).0.address], "503 own"),
    ] {
        web_upstream(&mut table).endpoints = endpoints;
        proxy.configure(&table).await;
        let reply = proxy.post("body").await;
        assert_eq!((&*reply.outcome(), &*reply.body), (expected, "body"));
    }
}

#[tokio::test]
async fn mirrors_a_percentage_asynchronously() {
    let (shadow, mut calls) = manual_server();
    let mut table = with_upstream(
        table(&[echo_server("a").address]),
        "shadow",
        &[shadow.address],
    );
    table.routes[0].filters.mirrors = vec![Mirror {
        upstream: "shadow".into(),
        share: 0.5,
    }];
    let proxy = Proxy::start(&table).await;
    let large = "x".repeat(MAX_REPLAY_BYTES + 1);
    for (body, is_mirrored) in [
        ("1", false),
        ("2", true),
        ("3", false),
        (&large, false),
        ("5", false),
        ("", true),
    ] {
        assert!(proxy.post(body).await.body == body);
        if is_mirrored {
            let (copy, _) = with_timeout(calls.recv()).await.unwrap();
            assert_eq!(with_timeout(copy.collect()).await.unwrap().to_bytes(), body);
        }
    }
    assert_eq!(shadow.requests(), 2);
}

#[tokio::test]
async fn rate_limit_survives_table_updates() {
    let mut table = table(&[echo_server("a").address]);
    table.routes[0].policy.rate_limit = Some(RateLimit {
        rate: 0.001,
        burst: 2,
        per_client: false,
    });
    let proxy = Proxy::start(&table).await;
    assert_eq!(outcomes(&proxy, 3).await, ["200 a", "200 a", "429"]);
    table.routes[0].policy.retries = 1;
    proxy.configure(&table).await;
    let seconds: u32 = proxy.get("/").await.header("retry-after").parse().unwrap();
    assert!((1..=1000).contains(&seconds));
}

#[test]
fn buckets_refill_and_are_bounded() {
    let (limiter, start) = (Limiter::default(), Instant::now());
    let client = |number: usize| IpAddr::from(Ipv4Addr::from(number as u32));
    let limit = RateLimit {
        rate: 100.0,
        burst: 10,
        per_client: true,
    };
    let take =
        |number, millis| limiter.take(limit, client(number), start + Duration::from_millis(millis));
    let allowed = (0..=2000).filter(|step| take(0, step * 5).is_ok()).count();
    assert_eq!(allowed, 10 + 100 * 10);
    assert_eq!(take(0, 10_000), Err(1));
    assert!((1..MAX_BUCKETS).all(|number| take(number, 10_000).is_ok()));
    let overflow = |millis| {
        (0..20)
            .filter(|number| take(MAX_BUCKETS + number, millis).is_ok())
            .count()
    };
    assert_eq!(overflow(10_000), 10);
    limiter.remove_full_buckets(start + Duration::from_secs(11));
    assert_eq!(overflow(11_000), 20);
}

#[tokio::test]
async fn a_request_waits_for_a_service_to_start() {
    let mut table = table(&[]);
    web_upstream(&mut table).wait = LONG_TIMEOUT;
    table.routes[0].policy.breaker = Some(Breaker {
        failures: 1,
        cooldown: LONG_TIMEOUT,
    });
    let proxy = Proxy::start(&table).await;
    assert!(
        tokio::time::timeout(SHORT_TIMEOUT, proxy.control.wait_for_demand())
            .await
            .is_err()
    );
    let reply = proxy
        .send_in_background(request("POST", "/", &[], full("body")))
        .await;
    wait_until(async || proxy.counters("web").await.waiting == 1).await;
    with_timeout(proxy.control.wait_for_demand()).await.unwrap();
    assert!(
        tokio::time::timeout(SHORT_TIMEOUT, proxy.control.wait_for_demand())
            .await
            .is_err()
    );

    let port = ReservedPort::new();
    let mut started = table.upstreams.remove("web").unwrap();
    started.endpoints = vec![port.address];
    table.upstreams.insert("v2".into(), started);
    table.routes[0].backends = vec![backend("v2", 1)];
    proxy.configure(&table).await;
    wait_until(async || proxy.counters("v2").await.waiting == 1).await;
    port.serve(|request| echo_response("v2", 200, request));
    assert_eq!(reply.await.unwrap().body, "body");
    let counters = proxy.counters("v2").await;
    assert_eq!(
        (counters.requests, counters.errors, counters.waiting),
        (1, 0, 0)
    );
}

#[tokio::test]
async fn waiting_requests_are_bounded_and_cancelled_on_disconnect() {
    let mut table = table(&[]);
    web_upstream(&mut table).wait = LONG_TIMEOUT;
    let proxy = Proxy::start(&table).await;
    let mut connections = tokio::task::JoinSet::new();
    for _ in 0..MAX_WAITING / 64 {
        let socket = tokio::net::TcpStream::connect(proxy.http).await.unwrap();
        let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
        connections.spawn(connection);
        for _ in 0..64 {
            client = client.ready().await.unwrap();
            let (response, _) = client
                .send_request(get("http://shop.test/", &[]).map(drop), true)
                .unwrap();
            tokio::spawn(response);
        }
    }
    wait_until(async || proxy.counters("web").await.waiting == MAX_WAITING).await;
    assert_eq!(proxy.get("/").await.status, 503);
    drop(connections);
    wait_until(async || proxy.counters("web").await.active == 0).await;
    assert_eq!(proxy.counters("web").await.waiting, 0);
}
