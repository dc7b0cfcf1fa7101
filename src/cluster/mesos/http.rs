//! Request bodies and responses of both APIs.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use orc_kube::adapter::{Request, Response};
use orc_kube::{Reason, Result, Status};
use serde_json::Value;

pub(crate) const JSON: &str = "application/json";

/// Requiring the media type also keeps a web page from posting with its visitor's client certificate.
pub(crate) fn json_body(request: &Request) -> Result<Value> {
    let media_type = request
        .header("content-type")
        .split(';')
        .next()
        .unwrap_or_default();
    if !media_type.trim().eq_ignore_ascii_case(JSON) {
        let message = format!("Content-Type {media_type:?} is not supported: use {JSON}");
        return Err(Status::new(Reason::UnsupportedMediaType, message));
    }
    let text = orc_base::text::decode("the request body", &request.body)?;
    if let Some(route) = request.route {
        route.check_items(text.as_bytes())?;
    }
    serde_json::from_str(&text)
        .map_err(|error| Status::bad_request(format!("Invalid JSON: {error}")))
}

pub(crate) fn streaming(
    code: u16,
    media_type: &str,
    body: impl Stream<Item = Bytes> + Send + 'static,
) -> Response {
    let mut response = Response::new(body.boxed());
    *response.status_mut() =
        StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    with_header(response, "content-type", media_type)
}

pub(crate) fn text(code: u16, text: &str) -> Response {
    streaming(
        code,
        "text/plain; charset=utf-8",
        stream::iter([text.to_owned().into()]),
    )
}

pub(crate) fn json(code: u16, value: &Value) -> Response {
    streaming(code, JSON, stream::iter([value.to_string().into()]))
}

pub(crate) fn with_header(mut response: Response, name: &'static str, value: &str) -> Response {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}
