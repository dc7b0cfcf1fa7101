//! Multiplexes connections over one byte stream, such as the stdio of `ssh`.
//!
//! The stream carries HTTP/2, and each connection is a `CONNECT` request: to `orc:0` for the daemon's socket,
//! or to an `IP:PORT` that the remote end can reach. `OPTIONS` serves as a ping.

mod compression;

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::service::service_fn;
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use orc_base::{Context, Error, Result};
use orc_host::container::sandbox::Connection;
use tokio::io::{AsyncWriteExt, BufReader, copy, split};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::client::connection::read_body;
use crate::forward::splice;

const DAEMON: &str = "orc:0";
const MAX_STREAMS: u32 = 1000;
/// The HTTP/2 flow-control window of one tunneled connection. It is renewed when half of it is used, and that half must
/// not be less than the 2 MiB of OpenSSH's own window.
const STREAM_WINDOW: u32 = 4 << 20;
/// The most that HTTP/2 allows, so that unread streams do not stall the others.
const TOTAL_WINDOW: u32 = i32::MAX.unsigned_abs();
const READ_BYTES: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The client's end. Clones share the stream.
#[derive(Clone)]
pub struct Tunnel(SendRequest<Full<Bytes>>);

impl Tunnel {
    /// Returns once [`serve`] has responded at the other end of `stream`. The same round trip connects to the
    /// daemon, if that is possible.
    pub async fn open(
        stream: impl Connection + 'static,
    ) -> Result<(Self, Option<Box<dyn Connection>>)> {
        let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(TOTAL_WINDOW)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| connection_error(&error))?;
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "tunnel closed");
            }
        });
        let tunnel = Self(sender);
        let ping = tunnel.request(Method::OPTIONS, "http://orc/");
        let (ping, connection) = tokio::join!(ping, tunnel.connect(None));
        ping.map(|_| (tunnel, connection.ok()))
    }

    /// Whether the stream has ended.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Connects from the remote end to `address`, or to the remote daemon if it is `None`.
    pub async fn connect(&self, address: Option<SocketAddr>) -> Result<Box<dyn Connection>> {
        let target = address.map_or(DAEMON.to_owned(), |address| address.to_string());
        let response = self.request(Method::CONNECT, &target).await?;
        let is_framed = response.headers().contains_key(compression::HEADER);
        let upgraded = hyper::upgrade::on(response).await;
        let upgraded = upgraded.map_err(|error| connection_error(&error))?;
        Ok(connection(upgraded, is_framed))
    }

    async fn request(&self, method: Method, target: &str) -> Result<Response<Incoming>> {
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header(compression::HEADER, 1)
            .body(Full::default());
        let request = request.map_err(|error| Error::invalid(error.to_string()))?;
        let response = self.0.clone().send_request(request).await;
        let response = response.map_err(|error| connection_error(&error))?;
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        let reason = read_body(response.into_body()).await?;
        Err(Error::unavailable(String::from_utf8_lossy(&reason)))
    }
}

fn connection(upgraded: Upgraded, is_framed: bool) -> Box<dyn Connection> {
    let stream = TokioIo::new(upgraded);
    if is_framed {
        Box::new(compression::wrap(stream))
    } else {
        Box::new(stream)
    }
}

fn connection_error(error: &hyper::Error) -> Error {
    Error::unavailable(error.to_string())
}

/// Serves a [`Tunnel`] on `stream` until the client disconnects.
pub async fn serve(stream: impl Connection + 'static, daemon: Client) {
    let service = service_fn(move |request: Request<Incoming>| {
        let daemon = daemon.clone();
        async move {
            let mut response = Response::new(Full::<Bytes>::default());
            let offer = request.headers().get(compression::HEADER).cloned();
            let is_framed = offer.is_some();
            if let Some(offer) = offer {
                response.headers_mut().insert(compression::HEADER, offer);
            }
            if let Err(error) = accept(request, &daemon, is_framed).await {
                *response.status_mut() = StatusCode::BAD_GATEWAY;
                *response.body_mut() = error.to_string().into();
            }
            Ok::<_, !>(response)
        }
    });
    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(TOTAL_WINDOW)
        .serve_connection(TokioIo::new(stream), service);
    // A client ends the tunnel by exiting, which hyper may report as an error.
    if let Err(error) = connection.await {
        tracing::debug!(%error, "tunnel closed");
    }
}

async fn accept(request: Request<Incoming>, daemon: &Client, is_framed: bool) -> Result<()> {
    if request.method() != Method::CONNECT {
        return Ok(());
    }
    let target = request.uri().to_string();
    let server: Box<dyn Connection> = if target == DAEMON {
        daemon.dial().await?
    } else {
        let address = target.parse::<SocketAddr>();
        let address = address.map_err(|_| Error::invalid(format!("invalid address `{target}`")))?;
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = stream.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        let stream = stream.context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        Box::new(stream)
    };
    let server = BufReader::with_capacity(READ_BYTES, server);
    tokio::spawn(async move {
        if let Ok(client) = hyper::upgrade::on(request).await
            && let Err(error) = splice(connection(client, is_framed), server).await
        {
            tracing::debug!(%error, "tunneled connection failed");
        }
    });
    Ok(())
}

/// Copies both directions until the server's EOF. The client's half-close is propagated.
pub async fn relay(client: impl Connection, server: impl Connection) -> Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let send = async {
        // A server may respond and close before it has read the whole request.
        let _ = copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        std::future::pending::<Result<()>>().await
    };
    let receive = async {
        copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await.map_err(Error::from)
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}
