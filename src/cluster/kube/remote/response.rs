//! Decodes the API server's responses into objects, lists and errors.

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, Response};
use serde_json::Value;

use crate::kind::ObjectKind;
use crate::object::Object;
use crate::objects::{Deleted, List, Target};
use crate::status::{Reason, Result, Status};

/// The maximum response size, enough for more than ten thousand pods.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A response whose body has not been read yet.
#[derive(Debug)]
pub(super) struct ApiResponse {
    pub(super) status: u16,
    headers: HeaderMap,
    pub(super) body: Incoming,
}

impl ApiResponse {
    /// Converts a non-2xx response into its `Status` error.
    pub(crate) async fn from_http(response: Response<Incoming>) -> Result<Self> {
        let (head, body) = response.into_parts();
        let api_response = Self {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
        };
        match api_response.status {
            200..300 => Ok(api_response),
            status => Err(api_response
                .json()
                .await
                .map_or_else(|error| error, |body| Status::from_json(&body, status))),
        }
    }

    /// The texts of the `Warning` headers (RFC 7234, section 5.5).
    pub(super) fn warnings(&self) -> Vec<String> {
        let all = self.headers.get_all("warning").into_iter();
        all.filter_map(|value| {
            let text = value.to_str().ok()?.split_once('"')?.1;
            let text = text.strip_suffix('"').unwrap_or(text);
            Some(text.replace("\\\"", "\"").replace("\\\\", "\\"))
        })
        .collect()
    }

    async fn json(self) -> Result<Value> {
        let body = Limited::new(self.body, MAX_RESPONSE_BYTES).collect().await;
        let body = body
            .map_err(|error| bad_response(&error.to_string()))?
            .to_bytes();
        serde_json::from_slice(&body)
            .map_err(|error| bad_response(&format!("invalid JSON: {error}")))
    }

    pub(crate) async fn object(self) -> Result<Object> {
        Ok(Object::from_value(self.json().await?)?)
    }

    pub(super) async fn list(self, kind: &'static ObjectKind) -> Result<List> {
        let mut body = self.json().await?;
        let metadata = body["metadata"].take();
        let text = |key: &str| metadata[key].as_str().unwrap_or_default().to_owned();
        let Value::Array(items) = body["items"].take() else {
            return Err(bad_response("list has no items field"));
        };
        // List items omit `apiVersion` and `kind`.
        let with_type_meta = |mut item: Value| {
            if let Some(item) = item.as_object_mut() {
                item.entry("apiVersion")
                    .or_insert_with(|| kind.api_version().into());
                item.entry("kind").or_insert_with(|| kind.kind.into());
            }
            Ok(Object::from_value(item)?)
        };
        Ok(List {
            items: items
                .into_iter()
                .map(with_type_meta)
                .collect::<Result<_>>()?,
            version: text("resourceVersion"),
            continue_token: text("continue"),
            remaining: metadata["remainingItemCount"]
                .as_u64()
                .and_then(|count| usize::try_from(count).ok()),
        })
    }

    /// The server returns the object while it still exists. Once it is gone, it returns either a success
    /// `Status` or the object's last state.
    pub(super) async fn deleted(self, target: &Target) -> Result<Deleted> {
        let body = self.json().await?;
        if body["kind"] != "Status" {
            let object = Object::from_value(body)?;
            let is_kept = object.number(&["metadata", "deletionGracePeriodSeconds"]) != Some(0)
                || !object.finalizers().is_empty()
                || !(target.kind.can_remove)(&object);
            return Ok(if object.is_being_deleted() && is_kept {
                Deleted::Marked(object)
            } else {
                Deleted::Gone(object)
            });
        }
        let kind = target.kind;
        let mut last = Object::new(
            &kind.api_version(),
            kind.kind,
            &target.namespace,
            &target.name,
        );
        if let Some(uid) = body["details"]["uid"].as_str() {
            last.set(&["metadata", "uid"], uid);
        }
        Ok(Deleted::Gone(last))
    }
}

/// The error for an unusable response. A read can safely be retried after it.
pub(super) fn bad_response(reason: &str) -> Status {
    Status::new(
        Reason::ServiceUnavailable,
        format!("bad response from the API server: {reason}"),
    )
}
