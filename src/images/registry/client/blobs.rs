//! Streams blobs from a registry, with resumption and stall detection.
//!
//! Streamed bytes are not verified here; `transfer/download.rs` hashes them while writing.

use bytes::Bytes;
use reqwest::header::{CONTENT_RANGE, CONTENT_TYPE, HeaderMap, HeaderValue, RANGE};
use reqwest::{Method, StatusCode};
use tokio::time::{Instant, timeout};

use orc_base::{Context, Error, Result};
use orc_notation::digest::Digest;

use crate::client::config::Limits;
use crate::client::errors::Operation;
use crate::client::http::{RegistryResponse, RequestSpec};
use crate::client::retry::Failure;
use crate::client::session::{Endpoint, Session};
use crate::client::transport;
use crate::oci::manifest::Descriptor;

/// A blob's content from offset `start`.
#[derive(Debug)]
pub struct BlobStream {
    response: RegistryResponse,
    peer: String,
    limits: Limits,
    rate: RateMonitor,
    /// The offset of the first byte: the requested offset, or 0 if the registry ignores `Range`.
    pub start: u64,
}

impl Session {
    /// Opens a blob at `offset`. Makes one attempt, because only the caller knows where to resume.
    pub async fn open_blob(&self, blob: &Descriptor, offset: u64) -> Result<BlobStream, Failure> {
        let build = |endpoint: &Endpoint| {
            let mut request = RequestSpec::blob(
                Method::GET,
                endpoint.url(&format!("blobs/{}", blob.digest))?,
            );
            if offset > 0 {
                let range = format!("bytes={offset}-");
                let range = HeaderValue::from_str(&range)
                    .map_err(|_| Error::internal("invalid Range header value"))?;
                request.headers.insert(RANGE, range);
            }
            Ok(request)
        };
        let response = self.request_once(&build, Operation::Blob, &[416]).await?;
        let start = start_offset(&response, offset, blob.size)?;
        check_length(&response, blob, start)?;
        Ok(BlobStream {
            response,
            peer: self.display_name(),
            limits: self.http().limits().clone(),
            rate: RateMonitor::new(Instant::now()),
            start,
        })
    }

    /// Downloads a blob of at most `limit` bytes into memory and verifies its size and digest.
    pub async fn fetch_small_blob(&self, blob: &Descriptor, limit: u64) -> Result<Bytes> {
        if blob.size > limit {
            return Err(Error::exhausted(format!(
                "blob {} is too large: declared size is {} bytes (limit {limit})",
                blob.digest, blob.size
            )));
        }
        let build = |endpoint: &Endpoint| {
            let url = endpoint.url(&format!("blobs/{}", blob.digest))?;
            Ok(RequestSpec::blob(Method::GET, url))
        };
        let verify = |_: &HeaderMap, bytes: Bytes| verify_blob(blob, bytes);
        self.request_body(&build, Operation::Blob, blob.size, verify)
            .await
            .context(|| format!("blob {}", blob.digest))
    }
}

fn verify_blob(blob: &Descriptor, bytes: Bytes) -> Result<Bytes> {
    if bytes.len() as u64 != blob.size {
        return Err(Error::invalid(format!(
            "size mismatch: got {} bytes, expected {}",
            bytes.len(),
            blob.size
        )));
    }
    if !blob.digest.matches(&bytes) {
        return Err(Error::invalid(format!(
            "digest mismatch: got {}",
            Digest::of(&bytes)
        )));
    }
    Ok(bytes)
}

/// The offset at which the response body starts, for a request from `offset`.
fn start_offset(response: &RegistryResponse, offset: u64, size: u64) -> Result<u64, Failure> {
    match response.status() {
        StatusCode::PARTIAL_CONTENT => {
            let range = response
                .header(CONTENT_RANGE.as_str())
                .and_then(parse_content_range);
            match range {
                Some((start, total)) if start == offset && total.is_none_or(|t| t == size) => {
                    Ok(start)
                }
                _ => Err(range_mismatch()),
            }
        }
        StatusCode::RANGE_NOT_SATISFIABLE => Err(range_mismatch()),
        _ => Ok(0),
    }
}

/// The registry did not serve the requested range. This is transient, because the caller restarts from offset
/// 0.
fn range_mismatch() -> Failure {
    Failure::transient(Error::conflict(
        "the registry did not resume the download at the requested offset",
    ))
}

/// Parses `bytes 5-9/10` into the start offset and the total size, which may be `*`.
fn parse_content_range(text: &str) -> Option<(u64, Option<u64>)> {
    let (range, total) = text.strip_prefix("bytes ")?.split_once('/')?;
    let (start, end) = range.split_once('-')?;
    let (start, end): (u64, u64) = (start.parse().ok()?, end.parse().ok()?);
    let total = match total {
        "*" => None,
        total => Some(total.parse().ok()?),
    };
    (start <= end).then_some((start, total))
}

/// Rejects a response with an unexpected `Content-Length` before any of it is written.
fn check_length(response: &RegistryResponse, blob: &Descriptor, start: u64) -> Result<(), Failure> {
    let expected = blob.size - start.min(blob.size);
    match response.inner.content_length() {
        Some(length) if length > expected => {
            let html_note = match response.header(CONTENT_TYPE.as_str()) {
                Some(content_type) if content_type.starts_with("text/html") => " of HTML",
                _ => "",
            };
            Err(Failure::permanent(Error::invalid(format!(
                "size mismatch for blob {}: got {length} bytes{html_note}, expected {expected}",
                blob.digest
            ))))
        }
        // A short declared length is not a broken connection: the registry has only part of the blob.
        Some(length) if length < expected => Err(Failure::permanent(Error::invalid(format!(
            "blob {} is truncated on the registry: got {} bytes, expected {}",
            blob.digest,
            start + length,
            blob.size
        )))),
        _ => Ok(()),
    }
}

impl BlobStream {
    /// Returns the next chunk, or `None` at the end of the body, which may be truncated.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let chunk = match timeout(self.limits.stall_timeout, self.response.inner.chunk()).await {
            Ok(chunk) => chunk.map_err(|error| transport::classify_error(&error, &self.peer))?,
            Err(_) => {
                return Err(Failure::transient(Error::timeout(format!(
                    "layer download stalled: {} sent no data for {}s",
                    self.peer,
                    self.limits.stall_timeout.as_secs_f32().ceil()
                ))));
            }
        };
        let received = chunk.as_ref().map_or(0, Bytes::len) as u64;
        if self
            .rate
            .is_too_slow(received, Instant::now(), &self.limits)
        {
            return Err(Failure::transient(Error::timeout(format!(
                "download too slow: {} sent fewer than {} bytes in {}s",
                self.peer,
                self.limits.slow_bytes,
                self.limits.slow_window.as_secs_f32().ceil()
            ))));
        }
        Ok(chunk)
    }
}

/// Measures throughput over consecutive time windows.
#[derive(Debug)]
struct RateMonitor {
    window_start: Instant,
    bytes: u64,
}

impl RateMonitor {
    fn new(now: Instant) -> Self {
        Self {
            window_start: now,
            bytes: 0,
        }
    }

    /// Records `received` bytes. Returns true if a window has ended with too few.
    fn is_too_slow(&mut self, received: u64, now: Instant, limits: &Limits) -> bool {
        self.bytes += received;
        if now.duration_since(self.window_start) < limits.slow_window {
            return false;
        }
        let too_slow = self.bytes < limits.slow_bytes;
        *self = Self::new(now);
        too_slow
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn parses_content_range() {
        for (text, expected) in [
            ("bytes 5-9/10", Some((5, Some(10)))),
            ("bytes 0-0/*", Some((0, None))),
            ("bytes 9-5/10", None),
            ("bytes */10", None),
            ("bytes 5-/10", None),
            ("bytes -5-9/10", None),
            ("bytes 5-9", None),
            ("lines 5-9/10", None),
            ("", None),
        ] {
            assert_eq!(parse_content_range(text), expected, "{text}");
        }
    }

    #[test]
    fn detects_slow_download() {
        let limits = Limits::default();
        let start = Instant::now();
        let after_secs = |secs| start + Duration::from_secs(secs);
        let mut rate = RateMonitor::new(start);
        assert!(!rate.is_too_slow(1, after_secs(59), &limits));
        assert!(rate.is_too_slow(1, after_secs(60), &limits));
        assert!(!rate.is_too_slow(limits.slow_bytes, after_secs(120), &limits));
        assert!(rate.is_too_slow(1, after_secs(181), &limits));
    }
}
