//! Builds HTTP responses: JSON, empty, text, streams and Docker-style errors.

use bytes::Bytes;
use futures_util::StreamExt;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use orc_base::{Error, Kind, Result};
use orc_host::stream::Stream;
use serde::Serialize;

use crate::body::{self, Body};
use crate::convert::kind;
use crate::wire::message::ErrorResponse;

pub(crate) type Reply = Response<Body>;

/// A JSON response, with a trailing newline as Go's encoder writes it.
pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> Result<Reply> {
    let mut bytes = serde_json::to_vec(value).map_err(|error| {
        Error::from(error)
            .with_kind(Kind::Internal)
            .within("encode the response")
    })?;
    bytes.push(b'\n');
    Ok(with_type(status, "application/json", body::full(bytes)))
}

/// One line of a JSON stream, terminated by `end`.
pub(crate) fn line(value: &impl Serialize, end: &[u8]) -> Result<Bytes> {
    let mut line = serde_json::to_vec(value)?;
    line.extend_from_slice(end);
    Ok(line.into())
}

/// A 200 response with a JSON body.
pub(crate) fn ok(value: &impl Serialize) -> Result<Reply> {
    json(StatusCode::OK, value)
}

pub(crate) fn empty(status: StatusCode) -> Reply {
    let mut reply = Response::new(body::full(Bytes::new()));
    *reply.status_mut() = status;
    reply
}

pub(crate) fn text(status: StatusCode, text: &'static str) -> Reply {
    with_type(status, "text/plain; charset=utf-8", body::full(text))
}

/// A 200 response with a complete body of the given media type.
pub(crate) fn file(media_type: &'static str, text: String) -> Reply {
    with_type(StatusCode::OK, media_type, body::full(text))
}

/// A 200 response with a streaming body.
pub(crate) fn stream(media_type: &'static str, stream: Stream<Bytes>) -> Reply {
    with_type(StatusCode::OK, media_type, body::streaming(stream))
}

pub(crate) fn binary(bytes: Stream<Bytes>) -> Reply {
    stream("application/octet-stream", bytes)
}

/// A 200 response with one line of JSON for each item.
pub(crate) fn lines<T: Serialize + 'static>(items: Stream<T>) -> Reply {
    stream(
        "application/json",
        Box::pin(items.map(|item| line(&item?, b"\n"))),
    )
}

/// An error response. [`Kind::Unchanged`] has no body, because HTTP forbids one with 304.
pub(crate) fn error(error: &Error) -> Reply {
    let status = kind::status(error.kind());
    error_with_status(
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        error,
    )
}

/// An error response with a status other than the default for its kind.
pub(crate) fn error_with_status(status: StatusCode, error: &Error) -> Reply {
    let message = error.to_string();
    let mut reply = match status {
        StatusCode::NOT_MODIFIED => empty(status),
        _ => json(status, &ErrorResponse { message }).unwrap_or_else(|_| empty(status)),
    };
    reply.headers_mut().insert(
        HeaderName::from_static(kind::HEADER),
        HeaderValue::from_static(kind::name(error.kind())),
    );
    reply
}

fn with_type(status: StatusCode, media_type: &'static str, body: Body) -> Reply {
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    reply
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    reply
}
