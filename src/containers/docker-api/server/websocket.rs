//! A container's stdio over a WebSocket (RFC 6455). Output is sent as binary messages; input may be text or
//! binary.

use futures_util::{SinkExt, StreamExt};
use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use orc_base::{Error, Result};
use tokio::io::AsyncWriteExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::server::call::Call;
use crate::server::hijack::{self, CloseStdin, Stdio};
use crate::server::reply::{self, Reply};

/// The largest message that a client may send.
const MAX_MESSAGE: usize = 1 << 20;

/// A valid request to open a WebSocket.
pub(crate) struct Handshake {
    upgrade: OnUpgrade,
    accept: HeaderValue,
}

impl Handshake {
    /// Takes the pending upgrade out of `call`.
    pub(crate) fn from_call(call: &mut Call) -> Result<Self> {
        let missing = || Error::invalid("this endpoint requires a WebSocket handshake");
        let key = call.header("sec-websocket-key").ok_or_else(missing)?;
        Ok(Self {
            accept: HeaderValue::from_str(&derive_accept_key(key.as_bytes()))
                .map_err(|_| missing())?,
            upgrade: call.upgrade.take().ok_or_else(missing)?,
        })
    }

    /// Accepts the request and connects the socket to `stdio`.
    pub(crate) fn reply(self, stdio: Stdio) -> Reply {
        tokio::spawn(relay(self.upgrade, stdio));
        let mut reply = reply::empty(StatusCode::SWITCHING_PROTOCOLS);
        let headers = reply.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        reply
    }
}

/// Runs until the process exits, or the client disconnects or detaches.
async fn relay(upgrade: OnUpgrade, stdio: Stdio) {
    let Ok(connection) = upgrade.await else {
        return;
    };
    let config = WebSocketConfig::default()
        .max_message_size(Some(MAX_MESSAGE))
        .max_frame_size(Some(MAX_MESSAGE));
    let socket =
        WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config));
    let (mut sender, mut messages) = socket.await.split();
    let (mut input, mut output, mut keys) = (stdio.input, stdio.output, stdio.detach_keys);
    let closes_input = stdio.close_stdin == CloseStdin::OnEofOrDisconnect;
    let send = async {
        while let Some(bytes) = output.next().await {
            let failure = CloseFrame {
                code: CloseCode::Error,
                reason: "the output is incomplete".into(),
            };
            let message = bytes.map_or(Message::Close(Some(failure)), Message::Binary);
            if sender.send(message).await.is_err() {
                return;
            }
        }
    };
    let receive = async {
        while let Some(Ok(message)) = messages.next().await {
            if (message.is_binary() || message.is_text())
                && hijack::forward(&message.into_data(), &mut input, keys.as_mut())
                    .await
                    .is_break()
            {
                return;
            }
        }
        if closes_input && let Some(stdin) = &mut input {
            let _ = stdin.shutdown().await;
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
    // The client answers the close frame, and may take a broken pipe for an error.
    let closed = async {
        let _ = sender.close().await;
        while let Some(Ok(_)) = messages.next().await {}
    };
    let _ = tokio::time::timeout(hijack::LINGER, closed).await;
}
