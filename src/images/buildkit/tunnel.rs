//! A connection inside a gRPC stream. `bake` opens its shared sessions this way, not with `/session`.

use std::io;

use bytes::Bytes;
use futures_util::StreamExt;
use orc_docker_api::buildkit::Connection;
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::Status;

use crate::proto::session::BytesMessage;
use orc_grpc::{Messages, decode, encode, status};

const CHUNK_BYTES: usize = 32 << 10;

/// Returns a connection that reads from `incoming`, and the stream of messages written to it.
pub(crate) fn open(incoming: Messages) -> (Box<dyn Connection>, Messages) {
    let (reader, writer) = tokio::io::duplex(4 * CHUNK_BYTES);
    let connection = tokio::io::join(StreamReader::new(incoming.map(payload)), writer);
    let outgoing = ReaderStream::with_capacity(reader, CHUNK_BYTES).map(message);
    (Box::new(connection), outgoing.boxed())
}

fn payload(message: Result<Bytes, Status>) -> io::Result<Bytes> {
    let bytes = message.map_err(io::Error::other)?;
    let message: BytesMessage = decode(bytes).map_err(io::Error::other)?;
    Ok(message.data)
}

fn message(chunk: io::Result<Bytes>) -> Result<Bytes, Status> {
    let data = chunk.map_err(status)?;
    Ok(encode(&BytesMessage { data }))
}
