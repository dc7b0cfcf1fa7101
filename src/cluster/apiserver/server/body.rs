//! Reads request bodies and decodes JSON, YAML or protobuf to JSON. A body is limited to 3 MiB and one
//! minute.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::protobuf;
use orc_kube::MAX_BYTES;
use orc_kube::Patch;
use orc_kube::json::{from_yaml, from_yaml_without_anchors};
use orc_kube::{Reason, Result, Status};

const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// JSON objects and values. A schema of 3 MiB without descriptions has about 100,000 objects. The YAML and
/// protobuf decoders have their own bounds.
const MAX_ITEMS: (usize, usize) = (150_000, 600_000);

/// Every user may review their own access. The other reviews carry a token or a user's groups.
pub(super) fn review_limit(kind: &str) -> usize {
    if kind.starts_with("SelfSubject") {
        32 << 10
    } else {
        256 << 10
    }
}

/// Reads the whole body. Fails with 413 if it is too large, and with 504, in place of 408, on a timeout.
pub(super) async fn read<B>(body: B) -> Result<Bytes>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    read_up_to(body, MAX_BYTES).await
}

pub(super) async fn read_up_to<B>(body: B, limit: usize) -> Result<Bytes>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let collected = tokio::time::timeout(READ_TIMEOUT, Limited::new(body, limit).collect())
        .await
        .map_err(|_| Status::new(Reason::Timeout, "timed out reading the request body"))?;
    match collected {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(Status::new(
            Reason::RequestEntityTooLarge,
            format!("Request entity too large: limit is {limit}"),
        )),
        Err(error) => Err(Status::bad_request(format!(
            "failed to read the request body: {error}"
        ))),
    }
}

/// Decodes the object in a body. Fails with 415 for an unsupported media type.
pub(super) fn object(content_type: &str, body: &[u8]) -> Result<Value> {
    match media_type(content_type) {
        "" | "application/json" => json(body),
        "application/yaml" => yaml(body, from_yaml),
        "application/vnd.kubernetes.protobuf" => Ok(protobuf::decode::object(body)?),
        other => Err(unsupported(
            other,
            &[
                "application/json",
                "application/yaml",
                "application/vnd.kubernetes.protobuf",
            ],
        )),
    }
}

/// Like [`object`], without YAML aliases, which would expand beyond [`review_limit`].
pub(super) fn review(content_type: &str, body: &[u8]) -> Result<Value> {
    match media_type(content_type) {
        "application/yaml" => yaml(body, from_yaml_without_anchors),
        _ => object(content_type, body),
    }
}

/// Decodes the patch in a body. The content type selects the patch type.
pub(super) fn patch(content_type: &str, body: &[u8]) -> Result<Patch> {
    match media_type(content_type) {
        "application/json-patch+json" => Ok(Patch::Json(json(body)?)),
        "application/merge-patch+json" => Ok(Patch::Merge(json(body)?)),
        "application/strategic-merge-patch+json" => Ok(Patch::Strategic(json(body)?)),
        "application/apply-patch+yaml" => Ok(Patch::Apply(yaml(body, from_yaml)?)),
        other => Err(unsupported(
            other,
            &[
                "application/json-patch+json",
                "application/merge-patch+json",
                "application/strategic-merge-patch+json",
                "application/apply-patch+yaml",
            ],
        )),
    }
}

fn media_type(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}

fn unsupported(media: &str, supported: &[&str]) -> Status {
    let supported = supported.join(", ");
    Status::new(
        Reason::UnsupportedMediaType,
        format!(
            "the body of the request was in an unknown format - accepted media types include: {supported}, not {media:?}"
        ),
    )
}

/// serde_json bounds the nesting at 128.
fn json(body: &[u8]) -> Result<Value> {
    orc_base::route::check_items(body, MAX_ITEMS)?;
    serde_json::from_slice(body).map_err(|error| {
        // Report only the position, because the text could be a secret.
        Status::bad_request(format!(
            "the request body is not valid JSON at line {} column {}",
            error.line(),
            error.column()
        ))
    })
}

/// Clients often send JSON as YAML, so JSON is tried first: it parses a hundred times faster.
fn yaml(body: &[u8], parse: fn(&str) -> std::result::Result<Value, String>) -> Result<Value> {
    if serde_json::from_slice::<IgnoredAny>(body).is_ok() {
        return json(body);
    }
    let text = std::str::from_utf8(body)
        .map_err(|_| Status::bad_request("the request body is not valid UTF-8"))?;
    parse(text).map_err(|reason| Status::bad_request(format!("the request body is {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::Full;
    use serde_json::json;

    #[test]
    fn reads_each_encoding() {
        let object = |media, text: &str| super::object(media, text.as_bytes());
        assert_eq!(
            object("application/json", r#"{"a":1}"#).unwrap(),
            json!({ "a": 1 })
        );
        assert_eq!(
            object("application/json; charset=utf-8", "{}").unwrap(),
            json!({})
        );
        let yaml = object("application/yaml", "a: [1, 'x']\nb: yes\nc: 0644").unwrap();
        assert_eq!(yaml, json!({ "a": [1, "x"], "b": true, "c": 420 }));
        assert_eq!(object("text/plain", "{}").unwrap_err().code(), 415);
        assert_eq!(
            object("application/vnd.kubernetes.protobuf", "x")
                .unwrap_err()
                .code(),
            400
        );
        assert!(matches!(
            patch("application/apply-patch+yaml", b"a: 1").unwrap(),
            Patch::Apply(_)
        ));
        assert_eq!(patch("application/json", b"{}").unwrap_err().code(), 415);
    }

    #[test]
    fn errors_do_not_echo_the_body() {
        for media in ["application/json", "application/yaml"] {
            let error = object(media, b"{\"password\": hunter2 } [").unwrap_err();
            assert!(!error.message().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn rejects_deep_nesting_and_alias_bombs() {
        let deep = "[".repeat(100_000);
        let mut laughs = "a: &a [x,x,x,x,x,x,x,x,x]\n".to_owned();
        for pair in "abcdefghi".as_bytes().windows(2) {
            let (from, to) = (char::from(pair[0]), char::from(pair[1]));
            let alias = format!("*{from},").repeat(9);
            laughs += &format!("{to}: &{to} [{}]\n", alias.trim_end_matches(','));
        }
        for text in [deep.as_str(), laughs.as_str()] {
            for media in ["application/json", "application/yaml"] {
                assert_eq!(object(media, text.as_bytes()).unwrap_err().code(), 400);
            }
        }
    }

    #[test]
    fn bounds_what_a_body_expands_to() {
        let many = format!("[{}0]", "{},".repeat(MAX_ITEMS.0 + 1));
        for media in ["application/json", "application/yaml"] {
            let error = object(media, many.as_bytes()).unwrap_err();
            assert!(error.message().contains("too many items"), "{error}");
        }
        let aliased = b"a: &a [1]\nb: *a";
        assert!(object("application/yaml", aliased).is_ok());
        assert!(review("application/yaml", aliased).is_err());
        assert!(review("application/yaml", b"a: [1]").is_ok());
    }

    #[tokio::test]
    async fn enforces_the_size_limit() {
        let fits = Full::new(Bytes::from(vec![b' '; MAX_BYTES]));
        assert_eq!(read(fits).await.unwrap().len(), MAX_BYTES);
        let large = Full::new(Bytes::from(vec![b' '; MAX_BYTES + 1]));
        assert_eq!(read(large).await.unwrap_err().code(), 413);
    }
}
