//! Compresses the bulk data of a tunneled connection. OpenSSH's window limits it to 2 MiB per round trip,
//! and its own zlib is slower than most links.
//!
//! The stream is a sequence of length-prefixed frames, each a tag and a chunk. Chunks are compressed
//! separately and small ones not at all, so the size of a header, a keystroke or a log line says nothing
//! about its content.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use orc_host::container::sandbox::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, join, split};
use tokio_util::codec::{Encoder, FramedRead, LengthDelimitedCodec};
use tokio_util::io::StreamReader;

/// The header with which a `CONNECT` request offers this format, and its response accepts it.
pub(super) const HEADER: &str = "orc-zstd-frames";

const MIN_COMPRESSED: usize = 16 << 10;
const MAX_CHUNK: usize = 256 << 10;
const LEVEL: i32 = 1;
const PLAIN: u8 = 0;
const ZSTD: u8 = 1;

/// The plain side of `wire`. Like a socket, it sends what is written without a flush.
pub(super) fn wrap(wire: impl Connection + 'static) -> impl Connection {
    let (input, output) = split(wire);
    let (writer, written) = duplex(MAX_CHUNK);
    tokio::spawn(async move {
        if let Err(error) = send(written, output).await {
            tracing::debug!(%error, "tunneled connection failed");
        }
    });
    let chunks = FramedRead::new(input, LengthDelimitedCodec::new()).map(|frame| decode(frame?));
    join(StreamReader::new(chunks), writer)
}

async fn send(
    mut plain: impl AsyncRead + Unpin,
    mut wire: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut chunk = Vec::with_capacity(MAX_CHUNK);
    while plain.read_buf(&mut chunk).await? > 0 {
        let mut frame = BytesMut::new();
        LengthDelimitedCodec::new().encode(encode(&chunk)?, &mut frame)?;
        wire.write_all(&frame).await?;
        chunk.clear();
    }
    wire.shutdown().await
}

fn encode(chunk: &[u8]) -> io::Result<Bytes> {
    let mut frame = BytesMut::new();
    if chunk.len() < MIN_COMPRESSED {
        frame.put_u8(PLAIN);
        frame.put_slice(chunk);
    } else {
        frame.put_u8(ZSTD);
        frame.put_slice(&zstd::bulk::compress(chunk, LEVEL)?);
    }
    Ok(frame.freeze())
}

fn decode(mut frame: BytesMut) -> io::Result<Bytes> {
    match frame.try_get_u8()? {
        PLAIN => Ok(frame.freeze()),
        ZSTD => zstd::bulk::decompress(&frame, MAX_CHUNK).map(Bytes::from),
        tag => Err(io::Error::other(format!("unknown frame type {tag}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn frames(plain: &[u8]) -> Vec<u8> {
        let mut wire = Vec::new();
        send(plain, &mut wire).await.unwrap();
        wire
    }

    async fn receive(wire: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        let mut connection = wrap(join(io::Cursor::new(wire), tokio::io::sink()));
        connection.read_to_end(&mut plain).await?;
        Ok(plain)
    }

    #[tokio::test]
    async fn only_bulk_data_is_compressed() {
        assert_eq!(frames(b"aaaa").await, b"\0\0\0\x05\0aaaa");
        let bulk = b"some text ".repeat(MAX_CHUNK);
        let wire = frames(&bulk).await;
        assert!(wire.len() < bulk.len() / 100, "{}", wire.len());
        assert!(receive(wire).await.unwrap() == bulk);
    }

    #[tokio::test]
    async fn damaged_frames_are_errors() {
        let mut truncated = frames(b"aaaa").await;
        truncated.pop();
        let oversized = encode(&vec![0; MAX_CHUNK + 1]).unwrap();
        let length = u32::try_from(oversized.len()).unwrap().to_be_bytes();
        for wire in [
            truncated,
            [&length[..], &oversized].concat(),
            b"\0\0\0\x01\x07".to_vec(),
            b"\0\0\0\0".to_vec(),
        ] {
            assert!(receive(wire.clone()).await.is_err(), "{wire:?}");
        }
    }

    #[tokio::test]
    async fn writes_need_no_flush_and_half_close_is_kept() {
        let (left, right) = duplex(64);
        let (mut left, mut right) = (wrap(left), wrap(right));
        left.write_u8(7).await.unwrap();
        assert_eq!(right.read_u8().await.unwrap(), 7);
        left.shutdown().await.unwrap();
        assert_eq!(right.read(&mut [0]).await.unwrap(), 0);
        right.write_u8(8).await.unwrap();
        drop(right);
        let mut rest = Vec::new();
        left.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, [8]);
    }
}
