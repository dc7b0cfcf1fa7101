//! Blocking calls to a plugin: JSON over HTTP on its Unix socket.
//!
//! The error kind shows how far the request got: `Unavailable` means that it was not sent, `Timeout` that its
//! outcome is unknown, and `Internal` that the plugin rejected it.

use std::path::PathBuf;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use orc_base::error::excerpt;
use orc_base::{Context, Error, Kind, Result};
use serde_json::Value;
use tokio::net::UnixStream;

use crate::volume::rpc::{CHANGE_TIMEOUT, QUERY_TIMEOUT, block_on};

const MAX_RESPONSE_BYTES: usize = 16 << 20;
const MAX_ERROR_CHARS: usize = 1000;
const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";

/// A client for one plugin.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) name: String,
    pub(super) socket: PathBuf,
}

impl Client {
    /// Calls a method that changes nothing, such as `VolumeDriver.Get`.
    pub(super) fn query(&self, method: &str, arguments: &Value) -> Result<Value> {
        self.call(method, arguments, QUERY_TIMEOUT)
    }

    /// Calls a method that changes a volume.
    pub(super) fn change(&self, method: &str, arguments: &Value) -> Result<Value> {
        self.call(method, arguments, CHANGE_TIMEOUT)
    }

    fn call(&self, method: &str, arguments: &Value, timeout: Duration) -> Result<Value> {
        block_on(timeout, self.post(method, arguments))
            .and_then(|(status, body)| parse(status, &body))
            .context(|| format!("plugin {}: {method}", self.name))
    }

    async fn post(&self, method: &str, arguments: &Value) -> Result<(StatusCode, Bytes)> {
        let request = Request::post(format!("/{method}"))
            .header(HOST, "plugin.moby.localhost")
            .header(ACCEPT, MEDIA_TYPE)
            .header(CONTENT_TYPE, MEDIA_TYPE)
            .body(Full::new(Bytes::from(arguments.to_string())))
            .map_err(|error| Error::internal(error.to_string()))?;
        let stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|error| Error::from(error).with_kind(Kind::Unavailable))
            .context(|| format!("connect to {}", self.socket.display()))?;
        let (mut sender, connection) = http1::Builder::new()
            .title_case_headers(true)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(incomplete_response)?;
        tokio::spawn(connection);
        let response = sender
            .send_request(request)
            .await
            .map_err(incomplete_response)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
        Ok((status, body.await.map_err(incomplete_response)?.to_bytes()))
    }
}

fn incomplete_response(error: impl std::fmt::Display) -> Error {
    Error::timeout(format!("incomplete response: {error}"))
}

fn parse(status: StatusCode, body: &[u8]) -> Result<Value> {
    let json = serde_json::from_slice::<Value>(body);
    let reported = json.as_ref().map_or("", |json| json_str(json, "Err"));
    if !reported.is_empty() {
        let message: String = reported.chars().take(MAX_ERROR_CHARS).collect();
        return Err(Error::internal(message.replace(char::is_control, " ")));
    }
    if status != StatusCode::OK {
        let body = excerpt(String::from_utf8_lossy(body).trim());
        return Err(Error::internal(format!("status {status}: {body}")));
    }
    json.map_err(incomplete_response)
}

/// A member of a JSON object, or `null`. Names match in any case, as in Go.
pub(super) fn json_field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut members = object.as_object().into_iter().flatten();
    let found = members.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

/// A string member, or the empty string.
pub(super) fn json_str<'a>(object: &'a Value, name: &str) -> &'a str {
    json_field(object, name).as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn error_kind_shows_whether_request_was_sent() {
        let directory = tempfile::tempdir().unwrap();
        let client = Client {
            name: "slow".into(),
            socket: directory.path().join("slow.sock"),
        };
        let call = |timeout| {
            client
                .call("VolumeDriver.Mount", &Value::Null, timeout)
                .unwrap_err()
        };
        let listener = UnixListener::bind(&client.socket).unwrap();
        let hung = call(Duration::from_millis(50));
        assert_eq!(hung.kind(), Kind::Timeout, "{hung}");
        assert!(
            hung.to_string()
                .starts_with("plugin slow: VolumeDriver.Mount")
        );
        drop(listener);
        assert_eq!(call(QUERY_TIMEOUT).kind(), Kind::Unavailable);

        let kind = |status, body: &str| parse(status, body.as_bytes()).unwrap_err().kind();
        assert_eq!(kind(StatusCode::OK, r#"{"err":"full"}"#), Kind::Internal);
        assert_eq!(kind(StatusCode::NOT_FOUND, "no such page"), Kind::Internal);
        assert_eq!(kind(StatusCode::OK, r#"{"Mountp"#), Kind::Timeout);
    }
}
