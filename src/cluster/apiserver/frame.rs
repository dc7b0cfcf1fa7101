//! Length-prefixed, numbered messages over a byte stream. Integers are in network byte order.
//!
//! ```text
//! hello    version u16 | sender's node ID u64
//! message  length u32 | number u64 | bytes
//! ```

use bytes::{Bytes, BytesMut};
use orc_base::{Error, Result};
use orc_store::{MAX_MESSAGE_BYTES, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use orc_kube::pki::tls::handshake_error;

/// The protocol version. Bump it on any incompatible change.
const VERSION: u16 = 1;
/// Smaller messages are copied, so that header and body go out in one write.
const COPY_THRESHOLD: usize = 16 << 10;

/// A request or response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) number: u64,
    pub(crate) bytes: Bytes,
}

/// Sends the protocol version and the sender's node ID.
pub(crate) async fn write_hello(
    writer: &mut (impl AsyncWrite + Unpin),
    node: NodeId,
) -> Result<()> {
    let mut hello = [0; 10];
    hello[..2].copy_from_slice(&VERSION.to_be_bytes());
    hello[2..].copy_from_slice(&node.to_be_bytes());
    writer.write_all(&hello).await?;
    Ok(writer.flush().await?)
}

/// Checks the protocol version and returns the node ID that the peer claims.
pub(crate) async fn read_hello(reader: &mut (impl AsyncRead + Unpin)) -> Result<NodeId> {
    let version = reader.read_u16().await?;
    if version != VERSION {
        return Err(Error::unsupported(format!(
            "the peer uses member protocol version {version}, but this node uses version {VERSION}: upgrade the older node"
        )));
    }
    Ok(reader.read_u64().await?)
}

/// Writes a message without flushing.
pub(crate) async fn write(writer: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> Result<()> {
    let length = u32::try_from(frame.bytes.len())
        .ok()
        .filter(|length| *length as usize <= MAX_MESSAGE_BYTES)
        .ok_or_else(|| {
            Error::exhausted(format!(
                "message too large: {} bytes (limit {MAX_MESSAGE_BYTES})",
                frame.bytes.len()
            ))
        })?;
    let mut header = BytesMut::with_capacity(12 + frame.bytes.len().min(COPY_THRESHOLD));
    header.extend_from_slice(&length.to_be_bytes());
    header.extend_from_slice(&frame.number.to_be_bytes());
    match frame.bytes.len() < COPY_THRESHOLD {
        true => {
            header.extend_from_slice(&frame.bytes);
            writer.write_all(&header).await?;
        }
        false => {
            writer.write_all(&header).await?;
            writer.write_all(&frame.bytes).await?;
        }
    }
    Ok(())
}

/// Writes a message and flushes the stream.
pub(crate) async fn send(writer: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> Result<()> {
    write(writer, frame).await?;
    Ok(writer.flush().await?)
}

/// Reads the next message. Fails with `Unavailable` at the end of the stream.
pub(crate) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> Result<Frame> {
    let length = reader
        .read_u32()
        .await
        .map_err(|error| match error.kind() {
            std::io::ErrorKind::UnexpectedEof => Error::unavailable("connection closed by peer"),
            // With TLS 1.3, a rejected client certificate surfaces at the first read.
            _ => handshake_error(error),
        })?;
    let length = length as usize;
    if length > MAX_MESSAGE_BYTES {
        return Err(Error::exhausted(format!(
            "message too large: {length} bytes (limit {MAX_MESSAGE_BYTES})"
        )));
    }
    let number = reader.read_u64().await?;
    // The buffer grows with the data received, not with the declared length.
    let mut bytes = BytesMut::with_capacity(length.min(COPY_THRESHOLD));
    let mut rest = reader.take(length as u64);
    while bytes.len() < length {
        if rest.read_buf(&mut bytes).await? == 0 {
            return Err(Error::unavailable(
                "connection closed by peer in the middle of a message",
            ));
        }
    }
    Ok(Frame {
        number,
        bytes: bytes.freeze(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_round_trip() {
        let (mut client, mut server) = tokio::io::duplex(64 << 10);
        let sizes = [0, 1, COPY_THRESHOLD - 1, COPY_THRESHOLD, 3 << 20];
        let send = async {
            write_hello(&mut client, 7).await.unwrap();
            for (number, size) in (0_u64..).zip(sizes) {
                let bytes = vec![number as u8; size].into();
                write(&mut client, &Frame { number, bytes }).await.unwrap();
            }
            drop(client);
        };
        let receive = async {
            assert_eq!(read_hello(&mut server).await.unwrap(), 7);
            for (number, size) in (0_u64..).zip(sizes) {
                let frame = read(&mut server).await.unwrap();
                assert_eq!((frame.number, frame.bytes.len()), (number, size));
                assert!(frame.bytes.iter().all(|byte| *byte == number as u8));
            }
            read(&mut server).await.unwrap_err().to_string()
        };
        let ((), end) = tokio::join!(send, receive);
        assert_eq!(end, "connection closed by peer");
    }

    #[tokio::test]
    async fn rejects_malformed_input_before_allocating() {
        let large = (MAX_MESSAGE_BYTES as u32 + 1).to_be_bytes();
        let error = read(&mut &large[..]).await.unwrap_err().to_string();
        assert!(
            error.starts_with("message too large: 41943041 bytes"),
            "{error}"
        );
        let mut short = 9_u32.to_be_bytes().to_vec();
        short.extend_from_slice(&[0; 12]);
        let error = read(&mut &short[..]).await.unwrap_err().to_string();
        assert_eq!(
            error,
            "connection closed by peer in the middle of a message"
        );
        let error = read_hello(&mut &[0, 2, 0][..])
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("uses member protocol version 2"), "{error}");
    }
}
