//! Converts JSON responses for clients that accept only protobuf or YAML.
//!
//! Objects are stored as JSON, so a client that accepts JSON at all gets that.

use std::future::ready;

use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use orc_base::Kind;
use orc_base::task::blocking;
use orc_kube::Result;

use crate::protobuf::encode;
use crate::server::negotiate::{Encoding, PROTOBUF, YAML, not_acceptable};
use crate::server::response::{self, Reply};

/// Converts a response with a single JSON document, or an error.
pub(super) async fn document(encoding: Encoding, result: Result<Reply>) -> Result<Reply> {
    let media_type = match encoding {
        Encoding::Json => return result,
        Encoding::Protobuf => PROTOBUF,
        Encoding::Yaml => YAML,
    };
    let (mut head, body) = result
        .unwrap_or_else(|status| response::failure(&status))
        .into_parts();
    let Ok(body) = body.collect().await;
    let encoded = blocking(move || {
        let value = serde_json::from_slice(&body.to_bytes())?;
        if encoding == Encoding::Yaml {
            orc_kube::json::to_yaml(&value).map(String::into_bytes)
        } else {
            encode::object(&value)
        }
    });
    let bytes = match encoded.await {
        Err(error) if error.kind() == Kind::Unsupported => return Err(not_acceptable()),
        other => other?,
    };
    head.headers
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    Ok(Reply::from_parts(head, Full::from(bytes).boxed_unsync()))
}

/// Converts a watch, each of whose frames has one or more events. As in Kubernetes, YAML cannot be streamed.
pub(super) fn watch(encoding: Encoding, reply: Reply) -> Result<Reply> {
    let (mut head, body) = match encoding {
        Encoding::Json => return Ok(reply),
        Encoding::Protobuf => reply.into_parts(),
        Encoding::Yaml => return Err(not_acceptable()),
    };
    let encode = |lines: Bytes| -> orc_base::Result<Vec<u8>> {
        let mut frame = Vec::new();
        for event in serde_json::Deserializer::from_slice(&lines).into_iter() {
            frame.extend(encode::watch_event(&event?)?);
        }
        Ok(frame)
    };
    // The watch ends rather than skip an event.
    let frames = body.into_data_stream().scan((), move |(), Ok(line)| {
        let frame =
            encode(line).inspect_err(|error| tracing::error!(%error, "encode a watch event"));
        ready(frame.ok().map(|frame| Ok(Frame::data(Bytes::from(frame)))))
    });
    let media_type = HeaderValue::from_static("application/vnd.kubernetes.protobuf;stream=watch");
    head.headers.insert(CONTENT_TYPE, media_type);
    Ok(Reply::from_parts(
        head,
        StreamBody::new(frames).boxed_unsync(),
    ))
}
