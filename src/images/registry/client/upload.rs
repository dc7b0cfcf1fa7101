//! Pushes blobs: existence check, cross-repository mount and upload.
//!
//! A blob is uploaded in a single request, which is fastest and works with every registry. If a proxy rejects
//! the body as too large, or two attempts fail, the upload switches to chunks and resumes from the offset
//! that the registry reports. Not every registry supports chunks (GitHub's rejects large ones), so a rejected
//! chunk switches back. The registry verifies the digest, so a partial upload is never visible.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use reqwest::header::{CONTENT_RANGE, CONTENT_TYPE, HeaderValue, LOCATION, RANGE};
use reqwest::{Method, StatusCode, Url};

use orc_base::{Error, Kind, Result};
use orc_notation::digest::Digest;

use crate::client::errors::Operation;
use crate::client::http::{self, Payload, RegistryResponse, RequestSpec};
use crate::client::retry::{Attempts, Failure, Retry};
use crate::client::session::{Endpoint, Session};

const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");
/// Failed single-request uploads before switching to chunks.
const MAX_MONOLITHIC_ATTEMPTS: u32 = 2;

/// The registry's response to starting an upload.
enum UploadStart {
    /// The blob was mounted from the other repository.
    Mounted,
    /// The upload URL and the minimum chunk size.
    Location(Url, u64),
}

/// A blob on disk.
#[derive(Debug, Clone)]
pub struct LocalBlob<'a> {
    pub digest: &'a Digest,
    pub path: &'a Path,
    /// In bytes.
    pub size: u64,
}

/// The progress of a chunked upload.
struct ChunkedUpload {
    /// The URL for the next request. `None` until the upload has started.
    location: Option<Url>,
    /// The number of bytes that the registry has acknowledged.
    offset: u64,
    chunk_bytes: u64,
    /// Whether a request may have failed since the registry last reported the offset.
    offset_uncertain: bool,
}

impl Session {
    /// Whether the registry has a blob of this digest and size.
    pub async fn has_blob(&self, digest: &Digest, size: u64) -> Result<bool> {
        let build = |endpoint: &Endpoint| {
            let url = endpoint.url(&format!("blobs/{digest}"))?;
            Ok(RequestSpec::blob(Method::HEAD, url))
        };
        let response = self.request(&build, Operation::Blob, &[404]).await?;
        let length = response.header("content-length").map(str::parse::<u64>);
        let same_size = !matches!(length, Some(Ok(other)) if other != size);
        Ok(response.status().is_success() && same_size)
    }

    /// Requests a cross-repository mount. Returns false if the registry declines.
    pub async fn mount_blob(&self, digest: &Digest, from: &str) -> Result<bool> {
        let mount = Some((digest, from));
        match self.retry(|| self.start_upload(mount)).await {
            Ok(UploadStart::Mounted) => Ok(true),
            // The caller uploads the blob if the mount is declined.
            Ok(UploadStart::Location(..)) => Ok(false),
            Err(error) if error.kind() == Kind::Unavailable => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// Uploads a blob. `sent` tracks the progress in bytes.
    pub async fn send_blob(&self, blob: &LocalBlob<'_>, sent: &Arc<AtomicU64>) -> Result<()> {
        let limits = self.http().limits();
        let (mut attempts, mut resumes) = (Attempts::default(), 0);
        let mut chunked: Option<ChunkedUpload> = None;
        let (mut monolithic_failures, mut too_large) = (0, false);
        loop {
            let before = chunked.as_ref().map_or(0, |chunked| chunked.offset);
            let result = match &mut chunked {
                None => self.send_monolithic(blob, sent).await,
                Some(chunked) => self.send_chunks(blob, sent, chunked).await,
            };
            let Err(failure) = result else {
                return Ok(());
            };
            let rejected = failure.retry == Retry::Never;
            let after = chunked.as_ref().map_or(0, |chunked| chunked.offset);
            if chunked.is_none() {
                monolithic_failures += 1;
                too_large = failure.error.kind() == Kind::Exhausted;
                let unreliable = !rejected && monolithic_failures == MAX_MONOLITHIC_ATTEMPTS;
                if blob.size > limits.chunk_bytes && (too_large || unreliable) {
                    tracing::debug!(error = %failure.error, "falling back to a chunked upload");
                    chunked = Some(ChunkedUpload::new(limits.chunk_bytes));
                    if too_large {
                        continue;
                    }
                }
            } else if !too_large && (rejected || after == 0) {
                // A rejection in mid-request can look like a broken connection, hence `after == 0`.
                chunked = None;
                if rejected {
                    continue;
                }
            }
            if after > before && resumes < limits.max_resumes {
                resumes += 1;
                attempts.reset();
            }
            self.wait_or_fail_over(&mut attempts, failure).await?;
        }
    }

    /// Uploads a small blob from memory.
    pub async fn send_bytes(&self, digest: &Digest, bytes: &bytes::Bytes) -> Result<()> {
        let send = || async {
            let (url, _) = self.new_upload().await?;
            let payload = || Payload::Bytes(bytes.clone());
            self.finish_upload(&url, digest, &payload).await
        };
        self.retry(send).await
    }

    async fn send_monolithic(
        &self,
        blob: &LocalBlob<'_>,
        sent: &Arc<AtomicU64>,
    ) -> Result<(), Failure> {
        let payload = || blob.range_payload(0..blob.size, sent);
        let (url, _) = self.new_upload().await?;
        self.finish_upload(&url, blob.digest, &payload).await
    }

    /// Uploads the chunks that the registry does not have yet.
    async fn send_chunks(
        &self,
        blob: &LocalBlob<'_>,
        sent: &Arc<AtomicU64>,
        upload: &mut ChunkedUpload,
    ) -> Result<(), Failure> {
        let mut url = self.resume_upload(upload, blob.size).await?;
        sent.store(upload.offset, Ordering::Relaxed);
        upload.offset_uncertain = true;
        while upload.offset < blob.size {
            let length = upload.chunk_bytes.min(blob.size - upload.offset);
            let part = upload.offset..upload.offset + length;
            url = self.send_chunk(&url, blob, part, sent).await?;
            upload.location = Some(url.clone());
            upload.offset += length;
            sent.store(upload.offset, Ordering::Relaxed);
        }
        self.finish_upload(&url, blob.digest, &|| Payload::Bytes(bytes::Bytes::new()))
            .await
    }

    async fn send_chunk(
        &self,
        url: &Url,
        blob: &LocalBlob<'_>,
        part: Range<u64>,
        sent: &Arc<AtomicU64>,
    ) -> Result<Url, Failure> {
        let range = format!("{}-{}", part.start, part.end - 1);
        let range = HeaderValue::from_str(&range)
            .map_err(|_| Error::internal("invalid Content-Range header value"))?;
        let build = |_: &Endpoint| {
            let mut request = RequestSpec::new(Method::PATCH, url.clone());
            request.headers.insert(CONTENT_RANGE, range.clone());
            request.headers.insert(CONTENT_TYPE, OCTET_STREAM);
            request.payload = blob.range_payload(part.clone(), sent);
            Ok(request)
        };
        let response = self.request_once(&build, Operation::Upload, &[]).await?;
        Ok(self.upload_location(&response)?)
    }

    /// Resumes or starts a chunked upload. Updates its offset and returns the upload URL.
    async fn resume_upload(&self, upload: &mut ChunkedUpload, size: u64) -> Result<Url, Failure> {
        if let Some(url) = upload.location.clone().filter(|_| upload.offset_uncertain) {
            match self.upload_status(&url).await? {
                Some((url, offset)) if offset <= size => {
                    upload.offset = offset;
                    upload.location = Some(url.clone());
                    return Ok(url);
                }
                _ => upload.location = None,
            }
        }
        if let Some(url) = upload.location.clone() {
            return Ok(url);
        }
        let (url, min_chunk_bytes) = self.new_upload().await?;
        upload.offset = 0;
        upload.chunk_bytes = upload.chunk_bytes.max(min_chunk_bytes);
        upload.location = Some(url.clone());
        Ok(url)
    }

    /// Queries the upload's URL and offset. Returns `None` if the registry no longer knows the upload.
    async fn upload_status(&self, url: &Url) -> Result<Option<(Url, u64)>, Failure> {
        let build = |_: &Endpoint| Ok(RequestSpec::new(Method::GET, url.clone()));
        let response = self
            .request_once(&build, Operation::Upload, &[400, 404, 416])
            .await?;
        let offset = response.header(RANGE.as_str()).and_then(parse_upload_range);
        match (response.status().is_success(), offset) {
            (true, Some(offset)) => Ok(Some((self.upload_location(&response)?, offset))),
            _ => Ok(None),
        }
    }

    /// Starts an upload and returns its URL and the minimum chunk size.
    async fn new_upload(&self) -> Result<(Url, u64), Failure> {
        match self.start_upload(None).await? {
            UploadStart::Location(url, min_chunk_bytes) => Ok((url, min_chunk_bytes)),
            UploadStart::Mounted => Err(Failure::permanent(Error::invalid(format!(
                "{} reported a blob mount that was not requested",
                self.display_name()
            )))),
        }
    }

    async fn start_upload(&self, mount: Option<(&Digest, &str)>) -> Result<UploadStart, Failure> {
        let build = |endpoint: &Endpoint| {
            let mut url = endpoint.url("blobs/uploads/")?;
            if let Some((digest, from)) = mount {
                url.query_pairs_mut()
                    .append_pair("mount", digest.as_str())
                    .append_pair("from", from);
            }
            let mut request = RequestSpec::new(Method::POST, url);
            request.payload = Payload::Bytes(bytes::Bytes::new());
            Ok(request)
        };
        let response = self.request_once(&build, Operation::Upload, &[]).await?;
        if response.status() == StatusCode::CREATED && mount.is_some() {
            return Ok(UploadStart::Mounted);
        }
        let min_chunk_bytes = response.header("oci-chunk-min-length");
        let min_chunk_bytes = min_chunk_bytes
            .and_then(|min_chunk_bytes| min_chunk_bytes.parse().ok())
            .unwrap_or(0);
        Ok(UploadStart::Location(
            self.upload_location(&response)?,
            min_chunk_bytes,
        ))
    }

    /// Sends the final PUT, which commits the blob.
    async fn finish_upload(
        &self,
        url: &Url,
        digest: &Digest,
        payload: &(dyn Fn() -> Payload + Send + Sync),
    ) -> Result<(), Failure> {
        let mut url = url.clone();
        url.query_pairs_mut().append_pair("digest", digest.as_str());
        let build = |_: &Endpoint| {
            let mut request = RequestSpec::new(Method::PUT, url.clone());
            request.headers.insert(CONTENT_TYPE, OCTET_STREAM);
            request.payload = payload();
            Ok(request)
        };
        self.request_once(&build, Operation::Upload, &[])
            .await
            .map(|_| ())
    }

    /// The upload URL from the `Location` header.
    fn upload_location(&self, response: &RegistryResponse) -> Result<Url> {
        let header = response.inner.headers().get(LOCATION).ok_or_else(|| {
            Error::invalid(format!(
                "{} returned no Location header for the upload",
                self.display_name()
            ))
        })?;
        let mut url = http::resolve_location(response.inner.url(), header)?;
        // A registry behind a TLS-terminating proxy may return a plain HTTP URL for itself.
        let base = &self.base().url;
        if base.scheme() == "https" && url.scheme() == "http" && url.host() == base.host() {
            let port = base.port();
            if url.set_scheme("https").is_err() || url.set_port(port).is_err() {
                return Err(Error::invalid("the upload URL has no host"));
            }
        }
        Ok(url)
    }
}

impl LocalBlob<'_> {
    fn range_payload(&self, range: Range<u64>, sent: &Arc<AtomicU64>) -> Payload {
        Payload::File {
            path: self.path.to_owned(),
            range,
            sent: Arc::clone(sent),
        }
    }
}

impl ChunkedUpload {
    fn new(chunk_bytes: u64) -> Self {
        Self {
            location: None,
            offset: 0,
            chunk_bytes: chunk_bytes.max(1),
            offset_uncertain: false,
        }
    }
}

/// Converts a range such as `0-9` into a byte count. Registries report an empty upload as `0-0`, which is
/// unambiguous because chunks are larger than one byte.
fn parse_upload_range(range: &str) -> Option<u64> {
    let range = range.strip_prefix("bytes=").unwrap_or(range);
    match range.split_once('-')? {
        ("0", "0") => Some(0),
        ("0", last) => last.trim().parse::<u64>().ok()?.checked_add(1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_upload_range() {
        for (range, expected) in [
            ("0-9", Some(10)),
            ("bytes=0-9", Some(10)),
            ("0-0", Some(0)),
            ("0-", None),
            ("5-9", None),
            ("0--1", None),
            ("0-18446744073709551615", None),
            ("", None),
        ] {
            assert_eq!(parse_upload_range(range), expected, "{range}");
        }
    }
}
