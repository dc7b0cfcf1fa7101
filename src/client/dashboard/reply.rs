//! HTTP responses and the static files of the web app.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use orc_base::{Error, Kind};
use serde_json::{Value, json};

pub(crate) type Reply = Response<Full<Bytes>>;

pub(crate) const JSON: &str = "application/json";

/// Security headers for every response.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

pub(crate) fn new(status: StatusCode, media_type: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Full::new(body.into()));
    *reply.status_mut() = status;
    for (name, value) in HEADERS
        .into_iter()
        .chain([(CONTENT_TYPE.as_str(), media_type)])
    {
        reply
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    reply
}

pub(crate) fn json(value: &Value) -> Reply {
    new(StatusCode::OK, JSON, value.to_string())
}

pub(crate) fn message(status: StatusCode, message: &str) -> Reply {
    new(status, JSON, json!({ "message": message }).to_string())
}

pub(crate) fn error(error: &Error) -> Reply {
    let status = match error.kind() {
        Kind::NotFound => StatusCode::NOT_FOUND,
        Kind::Invalid => StatusCode::BAD_REQUEST,
        Kind::Denied => StatusCode::FORBIDDEN,
        Kind::Conflict => StatusCode::CONFLICT,
        _ => StatusCode::BAD_GATEWAY,
    };
    message(status, &error.to_string())
}

/// Serves a static file. Any other path is a deep link and gets `index.html`.
pub(crate) fn file(path: &str) -> Reply {
    let (media_type, text) = match path {
        "/app.js" => (
            "text/javascript; charset=utf-8",
            include_str!("dist/app.js"),
        ),
        "/app.css" => ("text/css; charset=utf-8", include_str!("dist/app.css")),
        "/licenses.txt" => (
            "text/plain; charset=utf-8",
            include_str!("dist/licenses.txt"),
        ),
        "/icon.svg" => ("image/svg+xml", include_str!("web/icon.svg")),
        _ => ("text/html; charset=utf-8", include_str!("web/index.html")),
    };
    new(StatusCode::OK, media_type, text)
}
