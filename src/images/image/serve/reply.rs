//! Helpers that build the built-in registry's HTTP responses.

use std::io;

use bytes::Bytes;
use futures_util::TryStreamExt;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

use crate::serve::error::RegistryError;

/// A response body. An error in the body aborts the connection.
pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;
pub(super) type Reply = Response<Body>;

/// The read size when streaming a blob.
const CHUNK_BYTES: usize = 256 << 10;

pub(super) fn empty(status: StatusCode) -> Reply {
    with_body(status, Bytes::new())
}

/// A response with an in-memory body.
pub(super) fn with_body(status: StatusCode, bytes: impl Into<Bytes>) -> Reply {
    let bytes = bytes.into();
    let length = bytes.len() as u64;
    let body = Full::new(bytes).map_err(|never| match never {});
    let mut reply = Response::new(body.boxed_unsync());
    *reply.status_mut() = status;
    reply
        .headers_mut()
        .insert(CONTENT_LENGTH, HeaderValue::from(length));
    reply
}

pub(super) fn json(status: StatusCode, text: impl Into<Bytes>) -> Reply {
    let reply = with_body(status, text);
    with_header(reply, CONTENT_TYPE.as_str(), "application/json")
}

/// A response that streams `length` bytes from `source`.
pub(super) fn stream(
    status: StatusCode,
    length: u64,
    source: impl AsyncRead + Send + 'static,
) -> Reply {
    let chunks = ReaderStream::with_capacity(source, CHUNK_BYTES).map_ok(Frame::data);
    let mut reply = Response::new(StreamBody::new(chunks).boxed_unsync());
    *reply.status_mut() = status;
    reply
        .headers_mut()
        .insert(CONTENT_LENGTH, HeaderValue::from(length));
    reply
}

/// An error response in the distribution specification's format.
pub(super) fn error(error: &RegistryError) -> Reply {
    let reply = json(error.status, error.json());
    error.headers.iter().fold(reply, |reply, (name, value)| {
        with_header(reply, name, value)
    })
}

/// Adds a header. An invalid name or value is skipped.
pub(super) fn with_header(mut reply: Reply, name: &str, value: &str) -> Reply {
    let name = HeaderName::from_bytes(name.as_bytes());
    if let (Ok(name), Ok(value)) = (name, HeaderValue::from_str(value)) {
        reply.headers_mut().insert(name, value);
    }
    reply
}
