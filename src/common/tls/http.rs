//! HTTP clients: for URLs, and for a connection that the caller has opened.

use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};

/// A client that uses HTTP/1.1 and follows no redirect. Unless the caller sets a proxy or none, the
/// environment chooses it.
pub fn client(tls: ClientConfig) -> ClientBuilder {
    Client::builder()
        .tls_backend_preconfigured(tls)
        .http1_only()
        .redirect(Policy::none())
        .user_agent(concat!("orc/", env!("CARGO_PKG_VERSION")))
}

/// Sends one HTTP/1.1 request, which may ask for an upgrade. The connection ends with the response.
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<String>,
) -> hyper::Result<Response<Incoming>> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = sender.send_request(request);
    tokio::spawn(connection.with_upgrades());
    response.await
}
