//! One request to a registry, or to where it sends us: redirects by hand, bounded bodies, and what went
//! wrong in words.
//!
//! Never waits longer than [`Limits`] and never reads more than it is told. Credentials only leave
//! through the `authorize` of [`Http::ask`], which is asked anew for every hop. Knows nothing of the
//! distribution API; logins and retries are `session`'s.

use std::collections::HashMap;
use std::io::SeekFrom;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER};
use reqwest::{Body, Client, Method, Request, Response, StatusCode, Url};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::time::{Instant, timeout};
use tokio_util::io::ReaderStream;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Context, Error, Result};

use crate::client::address::origin;
use crate::client::config::{Limits, RegistryConfig};
use crate::client::hops::{self, Home, MAX_HOPS, Whose};
use crate::client::realms::Realms;
use crate::client::retry::Failure;
use crate::client::transport::{Route, explain};

const MAX_LOCATION_BYTES: usize = 16 << 10;
const UPLOAD_CHUNK_BYTES: usize = 256 << 10;

/// A request that can be made again.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: HeaderMap,
    pub(crate) payload: Payload,
    /// It reads a blob, which may be slow to start and may be on plain HTTP storage.
    pub(crate) reads_blob: bool,
}

/// What a request carries.
#[derive(Debug)]
pub(crate) enum Payload {
    Nothing,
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

/// The head of an answer, whatever its status.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) response: Response,
    pub(crate) whose: Whose,
    /// Names the proxy that it came through, for error messages.
    pub(crate) via: String,
}

/// The clients behind all requests. Each is built when it is first needed.
#[derive(Debug)]
pub struct Http {
    /// Registry, TLS and proxy settings.
    pub config: RegistryConfig,
    /// The token service that each registry has used.
    pub realms: Realms,
    clients: Mutex<HashMap<Route, Client>>,
}

impl Ask {
    pub(crate) fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            payload: Payload::Nothing,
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
    fn follows(&self, status: StatusCode) -> bool {
        match self.payload {
            Payload::Nothing => true,
            Payload::Secret(_) => false,
            Payload::Bytes(_) | Payload::File { .. } => matches!(status.as_u16(), 307 | 308),
        }
    }

    async fn request(&self, url: &Url, authorization: Option<HeaderValue>) -> Result<Request> {
        let mut request = Request::new(self.method.clone(), url.clone());
        request.headers_mut().extend(self.headers.clone());
        if let Some(value) = authorization {
            request
                .headers_mut()
                .insert(reqwest::header::AUTHORIZATION, value);
        }
        let (length, body) = match &self.payload {
            Payload::Nothing => return Ok(request),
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
    let what = || format!("open {}", path.display());
    let mut file = tokio::fs::File::open(path).await.context(what)?;
    file.seek(SeekFrom::Start(range.start))
        .await
        .context(what)?;
    let file = file.take(range.end - range.start);
    let chunks = ReaderStream::with_capacity(file, UPLOAD_CHUNK_BYTES).inspect(move |chunk| {
        if let Ok(chunk) = chunk {
            sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        }
    });
    Ok(Body::wrap_stream(chunks))
}

impl Http {
    /// Connects to nothing yet.
    pub fn new(config: RegistryConfig, realms: Realms) -> Self {
        Self {
            config,
            realms,
            clients: Mutex::default(),
        }
    }

    /// A client for one operation on `registries`, with their current certificates and addresses.
    pub(crate) async fn prepare(&self, registries: &[&str]) -> Result<Self> {
        let mut config = self.config.clone();
        config.scan(registries)?;
        for registry in registries {
            config.resolve_insecure(registry).await;
        }
        Ok(Self::new(config, self.realms.clone()))
    }

    /// The bounds of the configuration.
    pub fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// Makes a request for the registry at `home`, whose name is `registry`, and follows redirects.
    /// `authorize` gives each URL what it may see.
    pub(crate) async fn ask(
        &self,
        registry: &str,
        home: &Home,
        ask: &Ask,
        authorize: impl Fn(&Url) -> Option<HeaderValue>,
    ) -> Result<Answer, Failure> {
        let mut url = ask.url.clone();
        for _ in 0..=MAX_HOPS {
            let judge = if ask.reads_blob {
                hops::judge_blob
            } else {
                hops::judge
            };
            let whose = judge(home, &url, &self.config)?;
            let route = Route::new(&self.config, home, &url, whose)?;
            let via = route.via();
            let who = match whose {
                Whose::Home => format!("registry {registry}{via}"),
                Whose::Foreign => format!(
                    "redirect target `{}` of registry {registry}{via}",
                    origin(&url)
                ),
            };
            let client = self.client(route)?;
            let request = ask.request(&url, authorize(&url)).await?;
            tracing::debug!(method = %ask.method, host = %origin(&url), path = url.path(), "request");
            let patience = if ask.method == Method::PUT {
                // What ends an upload: the registry hashes, moves or unpacks it first.
                self.limits().commit
            } else if ask.reads_blob {
                self.limits().blob_answer
            } else {
                self.limits().answer
            };
            let answered = self.execute(&client, request, &ask.payload, patience);
            let response = match answered.await {
                Some(result) => result.map_err(|error| explain(&error, &who))?,
                None => {
                    return Err(Failure::passing(Error::timeout(format!(
                        "timed out waiting for a response from {who}"
                    ))));
                }
            };
            match next_hop(&url, &response)? {
                Some(next) if ask.follows(response.status()) => url = next,
                _ => {
                    return Ok(Answer {
                        response,
                        whose,
                        via,
                    });
                }
            }
        }
        Err(Failure::last(Error::invalid(format!(
            "registry {registry} redirected more than {MAX_HOPS} times"
        ))))
    }

    /// None when there is no answer in time.
    async fn execute(
        &self,
        client: &Client,
        request: Request,
        payload: &Payload,
        patience: Duration,
    ) -> Option<reqwest::Result<Response>> {
        let answer = client.execute(request);
        match payload {
            Payload::File { range, sent, .. } => self.watch(answer, range.end, sent).await,
            _ => timeout(patience, answer).await.ok(),
        }
    }

    /// Waits for the answer to an upload as long as bytes leave, and then for the commit. None when
    /// that takes too long.
    async fn watch<T>(
        &self,
        answer: impl Future<Output = T>,
        size: u64,
        sent: &AtomicU64,
    ) -> Option<T> {
        tokio::pin!(answer);
        loop {
            let before = sent.load(Ordering::Relaxed);
            let patience = match before >= size {
                true => self.limits().commit,
                false => self.limits().stall,
            };
            match timeout(patience, &mut answer).await {
                Ok(answer) => return Some(answer),
                Err(_) if sent.load(Ordering::Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    fn client(&self, route: Route) -> Result<Client> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&route) {
            return Ok(client.clone());
        }
        let client = route.client(self.limits().connect)?;
        clients.insert(route, client.clone());
        Ok(client)
    }
}

/// Where a redirect leads; none when the answer is not one.
fn next_hop(url: &Url, response: &Response) -> Result<Option<Url>> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    match response.headers().get(LOCATION) {
        Some(location) if is_redirect => Ok(Some(locate(url, location)?)),
        _ => Ok(None),
    }
}

/// The URL in a `Location` header, which may be relative to the one that was asked.
pub(crate) fn locate(url: &Url, location: &HeaderValue) -> Result<Url> {
    let text = location
        .to_str()
        .ok()
        .filter(|text| text.len() <= MAX_LOCATION_BYTES);
    let next = text.and_then(|text| url.join(text).ok());
    next.ok_or_else(|| Error::invalid(format!("`{}` redirected to an invalid URL", origin(url))))
}

impl Answer {
    pub(crate) fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// A header as text.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// When the other side wants to be asked again.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        orc_base::http_time::retry_after(self.header(RETRY_AFTER.as_str())?, SystemClock.now())
    }

    /// The whole body of a small document of at most `limit` bytes, within the time for one.
    pub(crate) async fn whole(
        mut self,
        limit: u64,
        who: &str,
        limits: &Limits,
    ) -> Result<Bytes, Failure> {
        let too_large = || {
            Failure::last(Error::exhausted(format!(
                "the response from {who} exceeds {limit} bytes"
            )))
        };
        if self
            .response
            .content_length()
            .is_some_and(|length| length > limit)
        {
            return Err(too_large());
        }
        let mut body = Vec::new();
        let read = async {
            while let Some(chunk) = self.response.chunk().await.map_err(|e| explain(&e, who))? {
                if (body.len() + chunk.len()) as u64 > limit {
                    return Err(too_large());
                }
                body.extend_from_slice(&chunk);
            }
            Ok(())
        };
        match timeout(limits.document, read).await {
            Ok(read) => read.map(|()| body.into()),
            Err(_) => Err(Failure::passing(Error::timeout(format!(
                "timed out reading the response from {who}"
            )))),
        }
    }

    /// As much of an error's body as comes soon, for its words.
    pub(crate) async fn beginning(mut self, limit: usize, limits: &Limits) -> Vec<u8> {
        let mut body = Vec::new();
        let deadline = Instant::now() + limits.answer;
        while body.len() < limit {
            match tokio::time::timeout_at(deadline, self.response.chunk()).await {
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
        let join = |text: &str| locate(&url, &HeaderValue::from_str(text).unwrap());
        assert_eq!(join("/x?y").unwrap().as_str(), "https://reg.example/x?y");
        assert_eq!(join("//b/x").unwrap().as_str(), "https://b/x");
        for bad in ["http://", "https://[", &format!("/{}", "x".repeat(20_000))] {
            assert!(join(bad).is_err(), "{bad}");
        }
    }
}
