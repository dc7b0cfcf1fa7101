//! WebSockets carry all streams, because a browser opens only six HTTP/1.1 connections to a host.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use hyper::body::Incoming;
use hyper::header::{
    CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    UPGRADE,
};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use orc_base::{Error, Result};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::auth::header;
use crate::reply::{self, Reply};

pub(crate) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// The largest message from the page: text that is pasted into a terminal.
const MAX_MESSAGE: usize = 1 << 20;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits the number of open WebSockets. A browser tab uses about ten.
static OPEN_SOCKETS: Semaphore = Semaphore::const_new(512);

pub(crate) fn is_requested(request: &Request<Incoming>) -> bool {
    header(request.headers(), UPGRADE).eq_ignore_ascii_case("websocket")
}

/// Accepts the handshake, and runs `serve` on the connection.
pub(crate) fn accept<F>(
    request: &mut Request<Incoming>,
    serve: impl FnOnce(Socket) -> F + Send + 'static,
) -> Result<Reply>
where
    F: Future<Output = ()> + Send,
{
    let invalid = || Error::invalid("this endpoint requires a WebSocket handshake");
    let key = is_requested(request).then_some(header(request.headers(), SEC_WEBSOCKET_KEY));
    let accept = derive_accept_key(key.ok_or_else(invalid)?.as_bytes())
        .parse()
        .map_err(|_| invalid())?;
    let permit = OPEN_SOCKETS
        .try_acquire()
        .map_err(|_| Error::exhausted("too many open streams: close some tabs"))?;
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(async move {
        let config = WebSocketConfig::default()
            .max_message_size(Some(MAX_MESSAGE))
            .max_frame_size(Some(MAX_MESSAGE));
        if let Ok(connection) = upgrade.await {
            serve(
                WebSocketStream::from_raw_socket(
                    TokioIo::new(connection),
                    Role::Server,
                    Some(config),
                )
                .await,
            )
            .await;
        }
        drop(permit);
    });
    let mut reply = reply::new(StatusCode::SWITCHING_PROTOCOLS, reply::JSON, "");
    let headers = reply.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("orc"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    Ok(reply)
}

/// Closes a socket. An error is sent as the last message, because a page cannot read the status of a
/// handshake.
pub(crate) async fn close(mut socket: Socket, result: Result<()>) {
    let close = async {
        if let Err(error) = result {
            let text = json!({ "message": error.to_string() }).to_string();
            socket.send(Message::text(text)).await?;
        }
        socket.close(None).await?;
        // Dropping a socket with unread data resets the connection, which the page would treat as a lost
        // connection.
        while socket.next().await.transpose()?.is_some() {}
        Ok::<_, tokio_tungstenite::tungstenite::Error>(())
    };
    // The page may be gone.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
}

pub(crate) fn closed_error(error: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the page closed the connection: {error}"))
}
