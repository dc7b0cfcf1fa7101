//! Serves the API over HTTP/1.1 or HTTP/2, as negotiated by ALPN.
//!
//! Header size, header read time and concurrent requests per connection are bounded.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use orc_base::server::graceful;
use orc_base::{Error, Result};
use orc_kube::pki::peer::Peer;
use rustix::net::sockopt;

use crate::port::{Client, ConnectionHandler, Stop};
use crate::server::response::{Reply, without_body};
use crate::server::service::Service;

/// Per HTTP/2 connection. Each open watch counts as one stream.
const MAX_CONCURRENT_STREAMS: u32 = 1000;
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// As in kube-apiserver.
const MAX_HEADER_BYTES: usize = 1 << 20;

/// HTTP/1.1 has no pings, and a dead client must not hold on to a stream or a project lock.
fn enable_keepalive(socket: &tokio::net::TcpStream) -> std::io::Result<()> {
    sockopt::set_tcp_keepidle(socket, Duration::from_secs(30))?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(5))?;
    Ok(sockopt::set_socket_keepalive(socket, true)?)
}

/// The connection handler for the Kubernetes API.
pub struct Api(pub Arc<Service>);

#[async_trait]
impl ConnectionHandler for Api {
    async fn serve_connection(&self, client: Client, stop: Stop) -> Result<()> {
        let service = self.0.clone();
        serve_http(client, stop, move |request, peer| {
            let service = service.clone();
            async move { service.handle(request, peer).await }
        })
        .await
    }

    /// Closes watches and streams immediately. Other requests are allowed to finish.
    fn close(&self) {
        self.0.stop();
    }
}

pub(super) async fn serve_http<F: Future<Output = Reply> + Send + 'static>(
    client: Client,
    mut stop: Stop,
    handle: impl Fn(Request<Incoming>, Option<Peer>) -> F + Send + 'static,
) -> Result<()> {
    let Client { stream, peer } = client;
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    if !is_http2 {
        enable_keepalive(stream.get_ref().0)?;
    }
    let handler = service_fn(move |request: Request<Incoming>| {
        let is_head = request.method() == hyper::Method::HEAD;
        let reply = handle(request, peer.clone());
        async move {
            let reply = reply.await;
            // hyper drops the body itself only in HTTP/1.1.
            Ok::<_, Infallible>(if is_head && is_http2 {
                without_body(reply)
            } else {
                reply
            })
        }
    });
    let io = TokioIo::new(stream);
    let result = if is_http2 {
        let mut server = http2::Builder::new(TokioExecutor::new());
        server
            .timer(TokioTimer::new())
            .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
            .max_header_list_size(MAX_HEADER_BYTES as u32)
            .keep_alive_interval(Duration::from_secs(30))
            .keep_alive_timeout(Duration::from_secs(20));
        let connection = server.serve_connection(io, handler);
        graceful(connection, stop.wait(), |connection| {
            connection.graceful_shutdown();
        })
        .await
    } else {
        let mut server = http1::Builder::new();
        server
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_READ_TIMEOUT)
            .max_buf_size(MAX_HEADER_BYTES);
        let connection = server.serve_connection(io, handler).with_upgrades();
        graceful(connection, stop.wait(), |connection| {
            connection.graceful_shutdown();
        })
        .await
    };
    result.map_err(|error| Error::unavailable(error.to_string()))
}
