//! Container logs over WebSocket, with the subprotocol `binary.k8s.io` or `base64.binary.k8s.io`.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use orc_base::Result;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::server::streams::websocket;

pub(in crate::server) const PROTOCOLS: &[&str] = &["binary.k8s.io", "base64.binary.k8s.io", ""];

pub(in crate::server) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    io: S,
    protocol: &str,
    log: impl Stream<Item = Bytes>,
) -> Result<()> {
    let (mut writer, mut reader) = websocket::open(io).await;
    let mut log = std::pin::pin!(log);
    loop {
        tokio::select! {
            bytes = log.next() => match bytes {
                Some(bytes) if protocol.contains("base64") => websocket::send_text(&mut writer, BASE64_STANDARD.encode(bytes)).await?,
                Some(bytes) => websocket::send(&mut writer, &[&bytes]).await?,
                None => return websocket::close(writer, reader).await,
            },
            message = websocket::receive(&mut reader) => if message?.is_none() {
                return Ok(());
            },
        }
    }
}
