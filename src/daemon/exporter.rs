//! Serves `/metrics` over plain HTTP on the `metrics-addr` of the configuration, as dockerd does.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use orc_base::{metrics, server};
use orc_host::ingress::LocalIngress;
use orc_membership::Member;
use tokio::net::TcpListener;

const MAX_CONNECTIONS: usize = 32;
/// Also serves as the idle timeout of a connection.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A port that is in use only logs a warning, because the configuration may have been copied from a running
/// dockerd.
pub(crate) async fn serve(
    address: SocketAddr,
    member: Arc<Member>,
    ingress: Arc<dyn LocalIngress>,
) {
    let listener = match TcpListener::bind(address).await {
        Ok(listener) => listener,
        Err(error) => return tracing::warn!(%error, %address, "cannot listen on `metrics-addr`"),
    };
    let handle = |(stream, _)| {
        let (member, ingress) = (member.clone(), ingress.clone());
        let service = service_fn(move |request| {
            let (member, ingress) = (member.clone(), ingress.clone());
            let is_scrape = request.uri().path() == "/metrics";
            async move { Ok::<_, Infallible>(respond(&member, &*ingress, is_scrape).await) }
        });
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_READ_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
    };
    server::serve(
        "metrics-exporter",
        listener,
        MAX_CONNECTIONS,
        std::future::pending(),
        handle,
    )
    .await;
}

async fn respond(
    member: &Member,
    ingress: &dyn LocalIngress,
    is_scrape: bool,
) -> Response<Full<Bytes>> {
    let (status, text) = if is_scrape {
        match member.encode_metrics().await {
            Ok(text) => (StatusCode::OK, text + &ingress.metrics().await),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    } else {
        (
            StatusCode::NOT_FOUND,
            "not found: metrics are at /metrics\n".into(),
        )
    };
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static(metrics::CONTENT_TYPE),
    );
    response
}
