//! Sends a single registry request, following redirects manually.
//!
//! Every wait is bounded by [`Limits`] and every buffered body by a size limit. The `Authorization` header
//! comes only from the `authorize` callback of `HttpClient::send`, which is called again for each redirect.
//! Authentication and retries are handled by `session`.

use std::collections::HashMap;
use std::io::SeekFrom;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER};
use reqwest::{Body, Client, Method, Request, Response, StatusCode, Url};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::time::{Instant, timeout};
use tokio_util::io::ReaderStream;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Context, Error, Result};

use crate::client::address::origin;
use crate::client::config::{Limits, RegistryConfig};
use crate::client::realms::Realms;
use crate::client::redirects::{self, BaseUrl, HostKind, MAX_REDIRECTS};
use crate::client::retry::Failure;
use crate::client::transport::{Route, classify_error};

const MAX_LOCATION_BYTES: usize = 16 << 10;
const UPLOAD_CHUNK_BYTES: usize = 256 << 10;

/// A request that can be rebuilt for retries and redirects.
#[derive(Debug)]
pub(crate) struct RequestSpec {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: HeaderMap,
    pub(crate) payload: Payload,
    /// True for blob downloads, which may be slow to start and may be served from plain HTTP storage.
    pub(crate) reads_blob: bool,
}

/// A request body.
#[derive(Debug)]
pub(crate) enum Payload {
    Empty,
    Bytes(Bytes),
    /// A body with credentials, which never follows a redirect.
    Secret(Bytes),
    /// Part of a file; `sent` is the offset reached.
    File {
        path: PathBuf,
        range: Range<u64>,
        sent: Arc<AtomicU64>,
    },
}

/// A response of any status whose body has not been read yet.
#[derive(Debug)]
pub(crate) struct RegistryResponse {
    pub(crate) inner: Response,
    pub(crate) host_kind: HostKind,
    /// Names the proxy that was used, for error messages.
    pub(crate) via: String,
}

/// A pool of HTTP clients, one per route, built on first use.
#[derive(Debug)]
pub struct HttpClient {
    /// Registry, TLS and proxy settings.
    pub config: RegistryConfig,
    /// The token service that each registry has used.
    pub realms: Realms,
    clients: Mutex<HashMap<Route, Client>>,
}

impl RequestSpec {
    pub(crate) fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            payload: Payload::Empty,
            reads_blob: false,
        }
    }

    /// A GET or HEAD of a blob.
    pub(crate) fn blob(method: Method, url: Url) -> Self {
        Self {
            reads_blob: true,
            ..Self::new(method, url)
        }
    }

    /// Only 307 and 308 preserve the method and the body (RFC 9110, 15.4).
    fn can_follow_redirect(&self, status: StatusCode) -> bool {
        match self.payload {
            Payload::Empty => true,
            Payload::Secret(_) => false,
            Payload::Bytes(_) | Payload::File { .. } => matches!(status.as_u16(), 307 | 308),
        }
    }

    async fn build(&self, url: &Url, authorization: Option<HeaderValue>) -> Result<Request> {
        let mut request = Request::new(self.method.clone(), url.clone());
        request.headers_mut().extend(self.headers.clone());
        if let Some(value) = authorization {
            request
                .headers_mut()
                .insert(reqwest::header::AUTHORIZATION, value);
        }
        let (length, body) = match &self.payload {
            Payload::Empty => return Ok(request),
            Payload::Bytes(bytes) | Payload::Secret(bytes) => {
                (bytes.len() as u64, bytes.clone().into())
            }
            Payload::File { path, range, sent } => (
                range.end - range.start,
                file_body(path, range, Arc::clone(sent)).await?,
            ),
        };
        // hyper omits the length of an empty body, which Google's registries answer with 411.
        request.headers_mut().insert(CONTENT_LENGTH, length.into());
        *request.body_mut() = Some(body);
        Ok(request)
    }
}

async fn file_body(
    path: &std::path::Path,
    range: &Range<u64>,
    sent: Arc<AtomicU64>,
) -> Result<Body> {
    sent.store(range.start, Ordering::Relaxed);
    let context = || format!("open {}", path.display());
    let mut file = tokio::fs::File::open(path).await.context(context)?;
    file.seek(SeekFrom::Start(range.start))
        .await
        .context(context)?;
    let file = file.take(range.end - range.start);
    let chunks = ReaderStream::with_capacity(file, UPLOAD_CHUNK_BYTES).inspect(move |chunk| {
        if let Ok(chunk) = chunk {
            sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        }
    });
    Ok(Body::wrap_stream(chunks))
}

impl HttpClient {
    /// Does not open any connections.
    pub fn new(config: RegistryConfig, realms: Realms) -> Self {
        Self {
            config,
            realms,
            clients: Mutex::default(),
        }
    }

    /// Returns a client for one operation on `registries`, with their certificates reloaded and their
    /// addresses resolved.
    pub(crate) async fn prepare(&self, registries: &[&str]) -> Result<Self> {
        let mut config = self.config.clone();
        config.scan_certificate_dirs(registries)?;
        for registry in registries {
            config.resolve_insecure(registry).await;
        }
        Ok(Self::new(config, self.realms.clone()))
    }

    /// The configured timeouts and retry limits.
    pub fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// Sends a request for `registry` and follows redirects. `authorize` returns the `Authorization` header
    /// for each URL, if any.
    pub(crate) async fn send(
        &self,
        registry: &str,
        base: &BaseUrl,
        spec: &RequestSpec,
        authorize: impl Fn(&Url) -> Option<HeaderValue>,
    ) -> Result<RegistryResponse, Failure> {
        let mut url = spec.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let check_url = if spec.reads_blob {
                redirects::check_blob_url
            } else {
                redirects::check_url
            };
            let host_kind = check_url(base, &url, &self.config)?;
            let route = Route::new(&self.config, base, &url, host_kind)?;
            let via = route.via();
            let peer = match host_kind {
                HostKind::Registry => format!("registry {registry}{via}"),
                HostKind::Foreign => format!(
                    "redirect target `{}` of registry {registry}{via}",
                    origin(&url)
                ),
            };
            let client = self.client(route)?;
            let request = spec.build(&url, authorize(&url)).await?;
            tracing::debug!(method = %spec.method, host = %origin(&url), path = url.path(), "request");
            let max_wait = if spec.method == Method::PUT {
                // A PUT completes an upload, and the registry hashes, moves or unpacks the content before
                // responding.
                self.limits().commit_timeout
            } else if spec.reads_blob {
                self.limits().blob_response_timeout
            } else {
                self.limits().response_timeout
            };
            let pending = self.execute(&client, request, &spec.payload, max_wait);
            let response = match pending.await {
                Some(result) => result.map_err(|error| classify_error(&error, &peer))?,
                None => {
                    return Err(Failure::transient(Error::timeout(format!(
                        "timed out waiting for a response from {peer}"
                    ))));
                }
            };
            match redirect_target(&url, &response)? {
                Some(next) if spec.can_follow_redirect(response.status()) => url = next,
                _ => {
                    return Ok(RegistryResponse {
                        inner: response,
                        host_kind,
                        via,
                    });
                }
            }
        }
        Err(Failure::permanent(Error::invalid(format!(
            "registry {registry} redirected more than {MAX_REDIRECTS} times"
        ))))
    }

    /// Returns `None` on timeout.
    async fn execute(
        &self,
        client: &Client,
        request: Request,
        payload: &Payload,
        max_wait: Duration,
    ) -> Option<reqwest::Result<Response>> {
        let response = client.execute(request);
        match payload {
            Payload::File { range, sent, .. } => {
                self.wait_for_upload(response, range.end, sent).await
            }
            _ => timeout(max_wait, response).await.ok(),
        }
    }

    /// Waits for the response while the upload makes progress, and then for the commit timeout. Returns
    /// `None` on timeout.
    async fn wait_for_upload<T>(
        &self,
        response: impl Future<Output = T>,
        size: u64,
        sent: &AtomicU64,
    ) -> Option<T> {
        tokio::pin!(response);
        loop {
            let before = sent.load(Ordering::Relaxed);
            let max_wait = match before >= size {
                true => self.limits().commit_timeout,
                false => self.limits().stall_timeout,
            };
            match timeout(max_wait, &mut response).await {
                Ok(response) => return Some(response),
                Err(_) if sent.load(Ordering::Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    fn client(&self, route: Route) -> Result<Client> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&route) {
            return Ok(client.clone());
        }
        let client = route.client(self.limits().connect_timeout)?;
        clients.insert(route, client.clone());
        Ok(client)
    }
}

/// Returns `None` if the response is not a redirect.
fn redirect_target(url: &Url, response: &Response) -> Result<Option<Url>> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    match response.headers().get(LOCATION) {
        Some(location) if is_redirect => Ok(Some(resolve_location(url, location)?)),
        _ => Ok(None),
    }
}

/// Resolves a `Location` header, which may be relative to the request URL.
pub(crate) fn resolve_location(url: &Url, location: &HeaderValue) -> Result<Url> {
    let text = location
        .to_str()
        .ok()
        .filter(|text| text.len() <= MAX_LOCATION_BYTES);
    let next = text.and_then(|text| url.join(text).ok());
    next.ok_or_else(|| Error::invalid(format!("`{}` redirected to an invalid URL", origin(url))))
}

impl RegistryResponse {
    pub(crate) fn status(&self) -> StatusCode {
        self.inner.status()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.inner.headers().get(name)?.to_str().ok()
    }

    /// The delay from the `Retry-After` header.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        orc_base::http_time::retry_after(self.header(RETRY_AFTER.as_str())?, SystemClock.now())
    }

    /// Reads a body of at most `limit` bytes within the document timeout.
    pub(crate) async fn read_body(
        mut self,
        limit: u64,
        peer: &str,
        limits: &Limits,
    ) -> Result<Bytes, Failure> {
        let too_large = || {
            Failure::permanent(Error::exhausted(format!(
                "the response from {peer} exceeds {limit} bytes"
            )))
        };
        if self
            .inner
            .content_length()
            .is_some_and(|length| length > limit)
        {
            return Err(too_large());
        }
        let mut body = Vec::new();
        let read = async {
            while let Some(chunk) = self
                .inner
                .chunk()
                .await
                .map_err(|e| classify_error(&e, peer))?
            {
                if (body.len() + chunk.len()) as u64 > limit {
                    return Err(too_large());
                }
                body.extend_from_slice(&chunk);
            }
            Ok(())
        };
        match timeout(limits.document_timeout, read).await {
            Ok(read) => read.map(|()| body.into()),
            Err(_) => Err(Failure::transient(Error::timeout(format!(
                "timed out reading the response from {peer}"
            )))),
        }
    }

    /// Reads up to `limit` bytes of an error body. Returns what has arrived if the read fails or times out.
    pub(crate) async fn read_body_prefix(mut self, limit: usize, limits: &Limits) -> Vec<u8> {
        let mut body = Vec::new();
        let deadline = Instant::now() + limits.response_timeout;
        while body.len() < limit {
            match tokio::time::timeout_at(deadline, self.inner.chunk()).await {
                Ok(Ok(Some(chunk))) => body.extend_from_slice(&chunk),
                _ => break,
            }
        }
        body.truncate(limit);
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_joined_and_bounded() {
        let url = Url::parse("https://reg.example/v2/a/blobs/uploads/").unwrap();
        let join = |text: &str| resolve_location(&url, &HeaderValue::from_str(text).unwrap());
        assert_eq!(join("/x?y").unwrap().as_str(), "https://reg.example/x?y");
        assert_eq!(join("//b/x").unwrap().as_str(), "https://b/x");
        for bad in ["http://", "https://[", &format!("/{}", "x".repeat(20_000))] {
            assert!(join(bad).is_err(), "{bad}");
        }
    }
}
