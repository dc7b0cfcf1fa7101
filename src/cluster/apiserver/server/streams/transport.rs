//! The transport for SPDY frames: a WebSocket or the raw upgraded connection.

use bytes::{Bytes, BytesMut};
use orc_base::Result;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf,
};

use crate::server::streams::websocket;

pub(super) enum Reader<S> {
    WebSocket(websocket::Reader<S>),
    Raw(ReadHalf<S>),
}

pub(super) enum Writer<S> {
    WebSocket(websocket::Writer<S>),
    Raw(WriteHalf<S>),
}

pub(super) async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    io: S,
    is_websocket: bool,
) -> (Writer<S>, Reader<S>) {
    if is_websocket {
        let (writer, reader) = websocket::open(io).await;
        return (Writer::WebSocket(writer), Reader::WebSocket(reader));
    }
    let (reader, writer) = tokio::io::split(io);
    (Writer::Raw(writer), Reader::Raw(reader))
}

impl<S: AsyncRead + AsyncWrite + Unpin> Reader<S> {
    /// Returns `None` when the client has disconnected.
    pub(super) async fn receive(&mut self) -> Result<Option<Bytes>> {
        match self {
            Self::WebSocket(reader) => websocket::receive(reader).await,
            Self::Raw(reader) => {
                let mut buffer = BytesMut::with_capacity(32 << 10);
                Ok(matches!(reader.read_buf(&mut buffer).await, Ok(1..)).then(|| buffer.freeze()))
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Writer<S> {
    pub(super) async fn send(&mut self, frame: &[u8]) -> Result<()> {
        match self {
            Self::WebSocket(writer) => websocket::send(writer, &[frame]).await,
            Self::Raw(writer) => {
                writer.write_all(frame).await?;
                Ok(writer.flush().await?)
            }
        }
    }
}
