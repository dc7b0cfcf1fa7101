//! The server side of a WebSocket (RFC 6455) on a connection that hyper has upgraded.
//!
//! tungstenite does the framing and answers pings. Messages and buffers are bounded; no extensions are offered.

use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use orc_base::{Error, Result};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error as WsError, Message};

/// Maximum size of a message in bytes. kubectl sends up to 32 KiB at a time.
pub(super) const MAX_MESSAGE: usize = 1 << 20;

pub(super) type Reader<S> = SplitStream<WebSocketStream<S>>;
pub(super) type Writer<S> = SplitSink<WebSocketStream<S>, Message>;

/// Starts the protocol after the HTTP handshake.
pub(super) async fn open<S: AsyncRead + AsyncWrite + Unpin>(io: S) -> (Writer<S>, Reader<S>) {
    let config = WebSocketConfig::default()
        .read_buffer_size(32 << 10)
        .max_frame_size(Some(MAX_MESSAGE))
        .max_message_size(Some(MAX_MESSAGE))
        // Pongs queue up here when a client pings and does not read.
        .max_write_buffer_size(2 * MAX_MESSAGE);
    WebSocketStream::from_raw_socket(io, Role::Server, Some(config))
        .await
        .split()
}

/// The next data message, or `None` once the client has closed or dropped the connection.
pub(super) async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
    reader: &mut Reader<S>,
) -> Result<Option<Bytes>> {
    loop {
        match reader.next().await {
            Some(Ok(message @ (Message::Binary(_) | Message::Text(_)))) => {
                return Ok(Some(message.into_data()));
            }
            Some(Ok(_)) => {}
            None
            | Some(Err(
                WsError::Io(_) | WsError::Protocol(ProtocolError::ResetWithoutClosingHandshake),
            )) => return Ok(None),
            Some(Err(error)) => return Err(Error::invalid(format!("WebSocket: {error}"))),
        }
    }
}

/// Sends one binary message made of `parts`.
pub(super) async fn send<S: AsyncRead + AsyncWrite + Unpin>(
    writer: &mut Writer<S>,
    parts: &[&[u8]],
) -> Result<()> {
    write(writer, Message::binary(parts.concat())).await
}

pub(super) async fn send_text<S: AsyncRead + AsyncWrite + Unpin>(
    writer: &mut Writer<S>,
    text: String,
) -> Result<()> {
    write(writer, Message::text(text)).await
}

/// Sends an unsolicited pong, the one-way heartbeat of section 5.5.3.
pub(super) async fn heartbeat<S: AsyncRead + AsyncWrite + Unpin>(
    writer: &mut Writer<S>,
) -> Result<()> {
    write(writer, Message::Pong(Bytes::new())).await
}

/// Sends a normal close frame and shuts the connection down.
pub(super) async fn close<S: AsyncRead + AsyncWrite + Unpin>(
    mut writer: Writer<S>,
    reader: Reader<S>,
) -> Result<()> {
    let frame = CloseFrame {
        code: CloseCode::Normal,
        reason: "".into(),
    };
    write(&mut writer, Message::Close(Some(frame))).await?;
    let mut socket = writer
        .reunite(reader)
        .map_err(|error| Error::internal(error.to_string()))?;
    Ok(socket.get_mut().shutdown().await?)
}

async fn write<S: AsyncRead + AsyncWrite + Unpin>(
    writer: &mut Writer<S>,
    message: Message,
) -> Result<()> {
    let sent = writer.send(message).await;
    sent.map_err(|error| Error::unavailable(format!("WebSocket: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first message in the client's `bytes`, and what the server wrote back meanwhile.
    async fn read(bytes: &[u8]) -> Result<(Option<Bytes>, Vec<u8>)> {
        let mut written = Vec::new();
        let message = receive(&mut open(tokio::io::join(bytes, &mut written)).await.1).await?;
        Ok((message, written))
    }

    #[tokio::test]
    async fn accepts_the_examples_of_the_rfc() {
        // Section 5.7: a single-frame masked text message.
        let hello = [
            0x81, 0x85, 0x37, 0xfa, 0x21, 0x3d, 0x7f, 0x9f, 0x4d, 0x51, 0x58,
        ];
        assert_eq!(read(&hello).await.unwrap().0.unwrap(), "Hello");
        assert_eq!(read(&[]).await.unwrap().0, None);
    }

    #[tokio::test]
    async fn answers_a_ping_between_fragments() {
        let mut bytes = vec![0x02, 0x81, 0, 0, 0, 0, b'a'];
        bytes.extend([0x89, 0x80, 0, 0, 0, 0]);
        bytes.extend([0x80, 0x81, 0, 0, 0, 0, b'b']);
        let (message, written) = read(&bytes).await.unwrap();
        assert_eq!(message.unwrap(), "ab");
        assert_eq!(written, [0x8a, 0]);
    }

    #[tokio::test]
    async fn rejects_oversized_and_unmasked_frames() {
        let header = |first: u8, length: usize| {
            [&[first, 0xff][..], &(length as u64).to_be_bytes(), &[0; 4]].concat()
        };
        assert!(read(&header(0x82, MAX_MESSAGE + 1)).await.is_err());
        let fragments = [
            header(0x02, MAX_MESSAGE),
            vec![0; MAX_MESSAGE],
            vec![0x80, 0x81, 0, 0, 0, 0, 0],
        ];
        assert!(read(&fragments.concat()).await.is_err());
        assert!(read(&[0x82, 0x01, 0x00]).await.is_err());
        assert!(read(&[0xc2, 0x80, 0, 0, 0, 0]).await.is_err());
    }
}
