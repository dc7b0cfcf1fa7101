//! Decodes a watch response, which has one line of JSON per event.

use bytes::BytesMut;
use futures_util::stream;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::Value;

use crate::object::Object;
use crate::objects::{Watch, WatchEvent};
use crate::remote::response::{ApiResponse, bad_response};
use crate::status::{Reason, Result, Status};

/// Large enough for the largest object and its event envelope.
const MAX_LINE_BYTES: usize = 8 << 20;

/// Streams the events of a response until it ends or fails.
pub(super) fn watch(response: ApiResponse) -> Watch {
    let lines = Some(Lines {
        body: response.body,
        buffer: BytesMut::new(),
        searched: 0,
    });
    Watch::new(stream::unfold(lines, |lines| async {
        let mut lines = lines?;
        match lines.next().await {
            Ok(None) => None,
            Ok(Some(line)) => match parse_event(&line) {
                Ok(event) => Some((Ok(event), Some(lines))),
                // The certificate of the handshake has expired, and may have been renewed since. If not, the
                // caller's next watch is refused.
                Err(status) if status.reason() == Reason::Unauthorized => None,
                Err(status) => Some((Err(status), None)),
            },
            Err(status) => Some((Err(status), None)),
        }
    }))
}

struct Lines {
    body: Incoming,
    buffer: BytesMut,
    /// The buffer has no newline before this offset.
    searched: usize,
}

impl Lines {
    async fn next(&mut self) -> Result<Option<BytesMut>> {
        loop {
            let end = self.buffer[self.searched..]
                .iter()
                .position(|byte| *byte == b'\n');
            if let Some(end) = end {
                let end = self.searched + end + 1;
                self.searched = 0;
                return Ok(Some(self.buffer.split_to(end)));
            }
            self.searched = self.buffer.len();
            if self.searched > MAX_LINE_BYTES {
                return Err(bad_response(&format!(
                    "watch event exceeds {MAX_LINE_BYTES} bytes"
                )));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                Some(Err(error)) => {
                    return Err(bad_response(&format!("watch interrupted: {error}")));
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(bad_response("watch ended in the middle of an event")),
            }
        }
    }
}

fn parse_event(line: &[u8]) -> Result<WatchEvent> {
    let mut event: Value = serde_json::from_slice(line)
        .map_err(|error| bad_response(&format!("invalid JSON: {error}")))?;
    let object = event["object"].take();
    let kind = event["type"].as_str().unwrap_or_default();
    if kind == "ERROR" {
        return Err(Status::from_json(&object, 500));
    }
    let object = Object::from_value(object)?;
    match kind {
        "ADDED" => Ok(WatchEvent::Added(object)),
        "MODIFIED" => Ok(WatchEvent::Modified(object)),
        "DELETED" => Ok(WatchEvent::Deleted(object)),
        "BOOKMARK" => Ok(WatchEvent::Bookmark(object)),
        other => Err(bad_response(&format!("unknown watch event type {other:?}"))),
    }
}
