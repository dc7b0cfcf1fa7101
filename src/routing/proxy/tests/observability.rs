//! Metrics, traffic reports and traces.

use http_body_util::BodyExt;
use hyper::Response;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::support::{
    Proxy, ReservedPort, full, get, manual_server, request, switchable_server, table, with_timeout,
};
use crate::metrics::Metrics;

/// The example IDs from the W3C Trace Context specification.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

#[tokio::test]
async fn counts_requests_by_route_name() {
    let (server, status) = switchable_server("a", 200);
    let mut table = table(&[server.address]);
    table.routes[0].name = "a\"b".into();
    let proxy = Proxy::start(&table).await;
    for code in [200, 200, 500] {
        status.store(code, std::sync::atomic::Ordering::SeqCst);
        proxy.get("/").await;
    }
    table.routes[0].policy.retries = 1;
    let traffic = proxy.configure(&table).await;
    assert_eq!(
        (
            traffic.upstreams["web"].requests,
            traffic.upstreams["web"].errors
        ),
        (3, 1)
    );
    assert_eq!(traffic.routes["a\"b"].latency.iter().sum::<u64>(), 3);
    let text = proxy.control.metrics().await.unwrap();
    for line in [
        r#"orc_route_requests_total{route="a\"b",code="200"} 2"#,
        r#"orc_route_requests_total{route="a\"b",code="500"} 1"#,
        r#"orc_route_request_duration_seconds_count{route="a\"b"} 3"#,
        r#"le="+Inf""#,
        "# TYPE orc_route_active_requests gauge",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
    table.routes.clear();
    proxy.configure(&table).await;
    assert!(!proxy.control.metrics().await.unwrap().contains("route="));
}

#[test]
fn rates_cover_the_last_minute() {
    let (metrics, start) = (Metrics::default(), Instant::now());
    let at = |seconds| start + std::time::Duration::from_secs(seconds);
    for second in 1..=200 {
        for code in [200, 200, 503]
            .into_iter()
            .take(if second > 100 { 3 } else { 1 })
        {
            metrics.record(code, std::time::Duration::from_millis(1));
        }
        metrics.sample(at(second));
    }
    let traffic = metrics.traffic(at(200));
    assert_eq!((traffic.requests, traffic.errors), (3.0, 1.0));
    // A bucket includes its upper bound.
    assert!((150..=180).contains(&traffic.latency[1]), "{traffic:?}");
}

#[tokio::test]
async fn grpc_server_errors_count_as_errors() {
    let server = ReservedPort::new().serve(|request| async move {
        let response = Response::builder().header("grpc-status", &request.uri().path()[1..]);
        response.body(full("")).unwrap()
    });
    let proxy = Proxy::start(&table(&[server.address])).await;
    let mut client = proxy.connect(true).await;
    for (status, errors) in [("0", 0), ("5", 0), ("13", 1), ("14", 2)] {
        let call = request(
            "POST",
            &format!("http://a/{status}"),
            &[("content-type", "application/grpc")],
            full(""),
        );
        assert_eq!(client.send(call).await.header("grpc-status"), status);
        assert_eq!(proxy.counters("web").await.errors, errors);
    }
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn continues_only_valid_traces() {
    let proxy = Proxy::start(&table(&[switchable_server("a", 200).0.address])).await;
    for (header, is_valid) in [
        (format!("00-{TRACE}-{PARENT}-01"), true),
        (format!("00-{TRACE}-{PARENT}-00"), true),
        (format!("cc-{TRACE}-{PARENT}-01-more"), true),
        (format!("00-{TRACE}-{PARENT}-01-more"), false),
        (format!("ff-{TRACE}-{PARENT}-01"), false),
        (format!("00-{}-{PARENT}-01", TRACE.to_uppercase()), false),
        (format!("00-{:032}-{PARENT}-01", 0), false),
        (format!("00-{TRACE}-{:016}-01", 0), false),
    ] {
        let reply = proxy
            .send(get(
                "/",
                &[
                    ("traceparent", &header),
                    ("tracestate", "congo=t61rcWkgMzE"),
                ],
            ))
            .await;
        let seen = reply.header("seen-traceparent");
        assert_eq!(
            (
                seen == header,
                reply.headers.contains_key("seen-tracestate")
            ),
            (is_valid, is_valid),
            "{header}"
        );
        assert!(
            is_valid || seen.len() == 55 && !seen.contains(TRACE),
            "{seen}"
        );
    }
}

#[tokio::test]
async fn exports_a_span_for_each_sampled_request() {
    let (collector, mut calls) = manual_server();
    let mut table = table(&[switchable_server("a", 500).0.address]);
    table.otlp_endpoint = Some(format!("http://{}/v1/traces", collector.address));
    let proxy = Proxy::start(&table).await;
    let traced = async |path, flags| {
        let header = format!("00-{TRACE}-{PARENT}-{flags}");
        proxy
            .send(get(path, &[("traceparent", &header)]))
            .await
            .header("seen-traceparent")
    };
    traced("/unsampled", "00").await;
    let seen = traced("/cart?secret", "01").await;
    let (export, _unanswered) = with_timeout(calls.recv()).await.unwrap();
    assert_eq!(
        (
            export.uri().path(),
            export.headers()["content-type"].to_str().unwrap()
        ),
        ("/v1/traces", "application/json")
    );
    let body: Value = serde_json::from_slice(&export.collect().await.unwrap().to_bytes()).unwrap();
    let resource = &body["resourceSpans"][0];
    let attribute = |key, value: Value| json!({"key": key, "value": value});
    assert_eq!(
        resource["resource"]["attributes"][0],
        attribute("service.name", json!({"stringValue": "orc-proxy"}))
    );
    let [span] = &resource["scopeSpans"][0]["spans"].as_array().unwrap()[..] else {
        panic!("{body}");
    };
    assert_eq!(
        seen,
        format!("00-{TRACE}-{}-01", span["spanId"].as_str().unwrap())
    );
    let fields = json!([
        span["traceId"],
        span["parentSpanId"],
        span["kind"],
        span["name"],
        span["status"]["code"]
    ]);
    assert_eq!(fields, json!([TRACE, PARENT, 2, "GET /", 2]));
    for expected in [
        attribute("url.path", json!({"stringValue": "/cart"})),
        attribute("http.response.status_code", json!({"intValue": "500"})),
    ] {
        assert!(
            span["attributes"].as_array().unwrap().contains(&expected),
            "{span}"
        );
    }
    assert_eq!(proxy.get("/").await.outcome(), "500 a");
}
