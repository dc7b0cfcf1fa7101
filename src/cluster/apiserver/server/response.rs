//! Builds HTTP responses.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WARNING};
use hyper::{Response, StatusCode};
use serde_json::Value;

use orc_kube::Status;

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;
pub(super) type Reply = Response<Body>;

/// The characters of all warnings of a response. If they exceed it, each is cut to `SHORT_WARNING_CHARS`.
const WARNING_CHARS: usize = 4096;
const SHORT_WARNING_CHARS: usize = 256;
/// Clients limit the number of headers.
const MAX_WARNINGS: usize = 80;

pub(super) fn json(code: u16, value: &Value) -> Reply {
    let text = value.to_string();
    bytes(code, "application/json", text.into())
}

/// Serializes `head` with `items` as an array under `field`. Items arrive already serialized, one at a time,
/// so that at most one is held in parsed form.
pub(super) fn list(head: &Value, field: &str, items: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut text = head.to_string().into_bytes();
    text.pop();
    text.extend_from_slice(format!(",\"{field}\":[").as_bytes());
    for (index, item) in items.enumerate() {
        if index > 0 {
            text.push(b',');
        }
        text.extend_from_slice(&item);
    }
    text.extend_from_slice(b"]}");
    text
}

pub(super) fn text(code: u16, text: &str) -> Reply {
    bytes(code, "text/plain; charset=utf-8", text.to_owned().into())
}

/// A response in the Prometheus text format.
pub(super) fn metrics(text: &str) -> Reply {
    bytes(200, orc_base::metrics::CONTENT_TYPE, text.to_owned().into())
}

/// A response of the kubelet API.
pub(super) fn kubelet(path: &str, body: String) -> Reply {
    match path.split('/').next() {
        Some("metrics") => metrics(&body),
        Some("healthz") => text(200, &body),
        _ => bytes(200, "application/json", body.into()),
    }
}

pub(super) fn bytes(code: u16, media_type: &'static str, bytes: Bytes) -> Reply {
    let mut reply = Response::new(Full::new(bytes).boxed_unsync());
    *reply.status_mut() = StatusCode::from_u16(code).expect("the status code is valid");
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(
        "cache-control",
        HeaderValue::from_static("no-cache, private"),
    );
    reply
}

pub(super) fn failure(status: &Status) -> Reply {
    let mut reply = json(status.code(), &status.to_json());
    if status.retry_after_seconds() > 0 {
        let seconds = HeaderValue::from(status.retry_after_seconds());
        reply.headers_mut().insert(RETRY_AFTER, seconds);
    }
    if status.code() == 401 {
        let bearer = HeaderValue::from_static("Bearer");
        reply.headers_mut().insert("www-authenticate", bearer);
    }
    reply
}

/// The response to a `HEAD` request.
pub(super) fn without_body(reply: Reply) -> Reply {
    let (mut head, body) = reply.into_parts();
    if let Some(length) = hyper::body::Body::size_hint(&body).exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    Reply::from_parts(head, Full::default().boxed_unsync())
}

/// Adds a `Warning` header for each distinct warning, which kubectl prints (RFC 7234, section 5.5).
pub(super) fn with_warnings(mut reply: Reply, warnings: &[String]) -> Reply {
    let mut seen = std::collections::HashSet::new();
    let distinct = Vec::from_iter(warnings.iter().filter(|warning| seen.insert(*warning)));
    let total: usize = distinct.iter().map(|warning| warning.chars().count()).sum();
    let length = if total > WARNING_CHARS {
        SHORT_WARNING_CHARS
    } else {
        total
    };
    let mut written = 0;
    for warning in distinct.into_iter().take(MAX_WARNINGS) {
        if written >= WARNING_CHARS {
            break;
        }
        let text: String = warning.chars().take(length).collect();
        written += text.chars().count();
        let escaped = text
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace(char::is_control, "?");
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{escaped}\"").as_bytes()) {
            reply.headers_mut().append(WARNING, value);
        }
    }
    reply
}
