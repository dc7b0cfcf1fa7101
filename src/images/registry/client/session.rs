//! A session with one repository: authenticates on demand, retries transient failures and converts error
//! responses.
//!
//! ```text
//! request ── 401 with a challenge ──► authenticate (shared by all waiters) ──► resend
//!    │                                   └─ rejected ──► Denied
//!    ├── 429, 5xx, broken connection ──► back off ──► resend, up to `limits.max_attempts`
//!    └── any other error status ──► error
//! ```
//!
//! Pulls try the mirrors first. When a mirror fails, this and all later requests move to the next mirror and
//! finally to the registry itself. A mirror only receives its own credentials.
//!
//! The session authenticates only when challenged, and at most twice per request. `documents`, `blobs` and
//! `upload` interpret the responses.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use reqwest::header::HeaderMap;
use reqwest::{Method, Url};
use tokio::sync::Mutex;

use orc_base::{Error, Kind, Result, id};
use orc_host::image::Credentials;
use orc_notation::reference::Reference;

use crate::client::address::origin;
use crate::client::auth::{Auth, AuthTarget};
use crate::client::config::{Mirror, RegistryConfig};
use crate::client::errors::{ErrorResponse, Operation};
use crate::client::http::{HttpClient, RegistryResponse, RequestSpec};
use crate::client::proxy;
use crate::client::redirects::{self, BaseUrl, HostKind};
use crate::client::retry::{Attempts, Failure};

const MAX_ERROR_BYTES: usize = 64 << 10;
const MAX_AUTH_ATTEMPTS: usize = 2;
/// Lower than for the registry, because a mirror has a fallback.
const MAX_MIRROR_ATTEMPTS: u32 = 2;

/// The access requested to a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read access.
    Pull,
    /// Read and write access.
    Push,
}

/// A session with one repository on a registry and its mirrors.
#[derive(Debug)]
pub struct Session {
    http: HttpClient,
    repository: String,
    /// The mirrors in order, then the registry itself.
    endpoints: Vec<Endpoint>,
    /// Index of the endpoint in use. It never decreases.
    current: AtomicUsize,
}

/// The registry or one of its mirrors.
#[derive(Debug)]
pub(crate) struct Endpoint {
    /// The host of the registry or mirror, as the user wrote it.
    registry: String,
    repository: String,
    /// The upstream registry, if this is a mirror.
    mirror_of: Option<String>,
    base_urls: Vec<BaseUrl>,
    /// The entry of `base_urls` that responded.
    base: OnceLock<BaseUrl>,
    scopes: Vec<String>,
    auth: Mutex<Auth>,
    /// Whether the endpoint has ever responded. If so, connection failures get more retries.
    reached: AtomicBool,
}

/// Builds the request for an endpoint.
pub(crate) type BuildRequest<'a> = &'a (dyn Fn(&Endpoint) -> Result<RequestSpec> + Send + Sync);

impl Endpoint {
    fn new(
        registry: &str,
        repository: &str,
        base_urls: Vec<BaseUrl>,
        scopes: Vec<String>,
        credentials: Option<Credentials>,
    ) -> Self {
        Self {
            registry: registry.to_owned(),
            repository: repository.to_owned(),
            mirror_of: None,
            base_urls,
            base: OnceLock::new(),
            scopes,
            auth: Mutex::new(Auth::new(credentials)),
            reached: AtomicBool::new(false),
        }
    }

    fn mirror(mirror: &Mirror, reference: &Reference, config: &RegistryConfig) -> Result<Self> {
        let base_urls = redirects::mirror_base_urls(mirror, config)?;
        let repository = mirror.repository(reference.repository());
        let scopes = scopes(&repository, Access::Pull, &[]);
        // The caller's credentials are for the upstream registry and never go to a mirror.
        let endpoint = Self::new(mirror.host(), &repository, base_urls, scopes, None);
        Ok(Self {
            mirror_of: Some(reference.registry().to_owned()),
            ..endpoint
        })
    }

    /// The base URL that responded, or the first candidate until one has.
    fn base(&self) -> &BaseUrl {
        self.base.get().unwrap_or(&self.base_urls[0])
    }

    /// The URL of a path in the repository, such as `manifests/latest`.
    pub(crate) fn url(&self, path: &str) -> Result<Url> {
        let mut url = join(&self.base().url, &format!("v2/{}/{path}", self.repository))?;
        if let Some(registry) = &self.mirror_of {
            url.query_pairs_mut().append_pair("ns", registry);
        }
        Ok(url)
    }

    /// The API version check, `/v2/`.
    pub(crate) fn ping_url(&self) -> Result<Url> {
        join(&self.base().url, "v2/")
    }

    fn display_name(&self) -> String {
        match &self.mirror_of {
            None => format!("registry {}", self.registry),
            Some(upstream) => format!("mirror {} of registry {upstream}", self.registry),
        }
    }
}

impl Session {
    /// Opens a session with the repository of `reference`, using mirrors for [`Access::Pull`]. Pull access is
    /// also requested to `extra_repositories` on the same registry. Without `credentials`, they are looked up
    /// at the first challenge.
    pub async fn open(
        http: &HttpClient,
        reference: &Reference,
        access: Access,
        extra_repositories: &[&str],
        credentials: Option<Credentials>,
    ) -> Result<Self> {
        let (registry, repository) = (reference.registry(), reference.repository());
        let mirrors = match access {
            Access::Pull => http.config.mirrors(registry),
            Access::Push => &[],
        };
        let hosts: Vec<_> = mirrors.iter().map(Mirror::host).chain([registry]).collect();
        let http = http.prepare(&hosts).await?;
        let mut endpoints = Vec::new();
        for mirror in mirrors {
            endpoints.push(Endpoint::mirror(mirror, reference, &http.config)?);
        }
        let scopes = scopes(repository, access, extra_repositories);
        let base_urls = redirects::base_urls(registry, &http.config)?;
        endpoints.push(Endpoint::new(
            registry,
            repository,
            base_urls,
            scopes,
            credentials,
        ));
        Self::connect(Self {
            http,
            repository: repository.to_owned(),
            endpoints,
            current: AtomicUsize::new(0),
        })
        .await
    }

    /// Opens a session without a repository, for `login`.
    pub async fn with_registry(
        http: &HttpClient,
        registry: &str,
        credentials: Credentials,
    ) -> Result<Self> {
        let http = http.prepare(&[registry]).await?;
        let base_urls = redirects::base_urls(registry, &http.config)?;
        Self::connect(Self {
            http,
            repository: String::new(),
            endpoints: vec![Endpoint::new(
                registry,
                "",
                base_urls,
                Vec::new(),
                Some(credentials),
            )],
            current: AtomicUsize::new(0),
        })
        .await
    }

    /// Selects the first endpoint that responds.
    async fn connect(self) -> Result<Self> {
        if let Err(error) = self.resolve_base_url(self.endpoint()).await {
            self.fail_over(0, error).await?;
        }
        Ok(self)
    }

    fn endpoint(&self) -> &Endpoint {
        &self.endpoints[self.current.load(Ordering::Relaxed)]
    }

    /// The index of the endpoint in use, for [`Session::skip_corrupt_mirror`].
    pub fn endpoint_index(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    /// Fails over from endpoint `index` if it is a mirror that served corrupt content. Otherwise returns
    /// `error`.
    pub async fn skip_corrupt_mirror(&self, index: usize, error: Error) -> Result<()> {
        let is_mirror = self.endpoints[index].mirror_of.is_some();
        if error.kind() != Kind::Invalid || !is_mirror {
            return Err(error);
        }
        match self.endpoint_index() > index {
            true => Ok(()),
            false => self.fail_over(index, error).await,
        }
    }

    /// Switches to the next usable endpoint after `from`. Returns the last error if there is none.
    async fn fail_over(&self, from: usize, error: Error) -> Result<()> {
        let mut error = error;
        for next in from + 1..self.endpoints.len() {
            tracing::warn!(%error, "{} failed; trying the next endpoint", self.endpoints[next - 1].display_name());
            match self.resolve_base_url(&self.endpoints[next]).await {
                Ok(()) => {
                    self.current.fetch_max(next, Ordering::Relaxed);
                    return Ok(());
                }
                Err(next_error) => error = next_error,
            }
        }
        Err(error)
    }

    /// Finds the base URL at which an endpoint responds. There is a choice only if plain HTTP is allowed.
    async fn resolve_base_url(&self, endpoint: &Endpoint) -> Result<()> {
        if endpoint.base.get().is_some() || endpoint.base_urls.len() < 2 {
            return Ok(());
        }
        let mut first_failure = None;
        let last = endpoint.base_urls.len() - 1;
        for (index, base) in endpoint.base_urls.iter().enumerate() {
            match self.ping(endpoint, base).await {
                // A 400 in response to plain HTTP most likely comes from a TLS port.
                Ok(400) if base.url.scheme() == "http" && index < last => {
                    first_failure.get_or_insert_with(|| {
                        Error::invalid(format!(
                            "{} rejected plain HTTP (400 Bad Request)",
                            endpoint.display_name()
                        ))
                    });
                }
                Ok(_) => {
                    let _ = endpoint.base.set(base.clone());
                    return Ok(());
                }
                // A proxy error is more informative than a failed direct attempt with the other scheme.
                Err(error)
                    if !matches!(
                        proxy::select(&self.http.config.proxies, &base.url),
                        Ok(None)
                    ) =>
                {
                    first_failure = Some(error);
                }
                Err(error) => {
                    first_failure.get_or_insert(error);
                }
            }
        }
        Err(first_failure.unwrap_or_else(|| Error::internal("the registry has no endpoint")))
    }

    async fn ping(&self, endpoint: &Endpoint, base: &BaseUrl) -> Result<u16> {
        let request = RequestSpec::new(Method::GET, join(&base.url, "v2/")?);
        let mut attempts = Attempts::default();
        loop {
            let result = self
                .http
                .send(&endpoint.registry, base, &request, |_| None)
                .await;
            match result {
                Ok(response) => return Ok(response.status().as_u16()),
                Err(failure) => self.back_off(endpoint, &mut attempts, failure).await?,
            }
        }
    }

    /// The repository's path on the registry.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// The HTTP client of this session.
    pub fn http(&self) -> &HttpClient {
        &self.http
    }

    /// Checks the session's credentials and records where they were accepted. Returns the origin
    /// of the token service if it is not the registry's own.
    pub async fn check_login(&self) -> Result<Option<String>> {
        let build = |endpoint: &Endpoint| Ok(RequestSpec::new(Method::GET, endpoint.ping_url()?));
        self.request(&build, Operation::Login, &[]).await?;
        let endpoint = self.endpoint();
        let realm = endpoint.auth.lock().await.realm.clone();
        if let Some(realm) = &realm {
            self.http.realms.record(&endpoint.registry, realm)?;
        }
        Ok(realm.filter(|realm| *realm != origin(&endpoint.base().url)))
    }

    /// The base URL of the endpoint in use.
    pub(crate) fn base(&self) -> &BaseUrl {
        self.endpoint().base()
    }

    /// Names the endpoint in use, for error messages.
    pub fn display_name(&self) -> String {
        self.endpoint().display_name()
    }

    /// Sends a request with retries. The status must be a success or in `allowed_statuses`.
    pub(crate) async fn request(
        &self,
        build: BuildRequest<'_>,
        operation: Operation,
        allowed_statuses: &[u16],
    ) -> Result<RegistryResponse> {
        self.retry(|| self.request_once(build, operation, allowed_statuses))
            .await
    }

    /// Like `request`, but reads a body of at most `limit` bytes and passes it to `parse`. A failed read is
    /// retried; a parse error fails over to the next endpoint.
    pub(crate) async fn request_body<T>(
        &self,
        build: BuildRequest<'_>,
        operation: Operation,
        limit: u64,
        parse: impl Fn(&HeaderMap, Bytes) -> Result<T>,
    ) -> Result<T> {
        self.retry(|| async {
            let response = self.request_once(build, operation, &[]).await?;
            let headers = response.inner.headers().clone();
            let bytes = response
                .read_body(limit, &self.display_name(), self.http.limits())
                .await?;
            Ok(parse(&headers, bytes)?)
        })
        .await
    }

    /// Repeats `attempt` until it succeeds or no retry or endpoint is left.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut attempts = Attempts::default();
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(failure) => self.wait_or_fail_over(&mut attempts, failure).await?,
            }
        }
    }

    /// Waits before the next attempt. If no attempts are left, fails over to the next endpoint or returns the
    /// error.
    pub async fn wait_or_fail_over(&self, attempts: &mut Attempts, failure: Failure) -> Result<()> {
        let current = self.current.load(Ordering::Relaxed);
        if attempts.switch_endpoint(current) {
            // A concurrent request has already failed over.
            return Ok(());
        }
        match self
            .back_off(&self.endpoints[current], attempts, failure)
            .await
        {
            Err(error) if current + 1 < self.endpoints.len() => {
                self.fail_over(current, error).await?;
                attempts.switch_endpoint(self.current.load(Ordering::Relaxed));
                Ok(())
            }
            result => result,
        }
    }

    /// Waits before the next attempt, or returns the error if none is left.
    async fn back_off(
        &self,
        endpoint: &Endpoint,
        attempts: &mut Attempts,
        failure: Failure,
    ) -> Result<()> {
        let reached = endpoint.reached.load(Ordering::Relaxed);
        let [random] = id::random_bytes::<1>();
        let mut limits = self.http.limits().clone();
        if endpoint.mirror_of.is_some() {
            limits.max_attempts = limits.max_attempts.min(MAX_MIRROR_ATTEMPTS);
        }
        let wait = attempts.next_delay(failure.retry, reached, &limits, random);
        let Some(wait) = wait else {
            return Err(failure.error);
        };
        tracing::debug!(error = %failure.error, ?wait, "retrying");
        tokio::time::sleep(wait).await;
        Ok(())
    }

    /// Sends a request without retries, authenticating if challenged.
    pub(crate) async fn request_once(
        &self,
        build: BuildRequest<'_>,
        operation: Operation,
        allowed_statuses: &[u16],
    ) -> Result<RegistryResponse, Failure> {
        let endpoint = self.endpoint();
        let request = build(endpoint)?;
        for _ in 0..MAX_AUTH_ATTEMPTS {
            let (generation, response) = self.send(endpoint, &request).await?;
            if response.status() != 401
                || !self
                    .authenticate(endpoint, &response, operation, generation)
                    .await?
            {
                return self
                    .check_status(endpoint, response, operation, allowed_statuses)
                    .await;
            }
        }
        let (_, response) = self.send(endpoint, &request).await?;
        self.check_status(endpoint, response, operation, allowed_statuses)
            .await
    }

    async fn send(
        &self,
        endpoint: &Endpoint,
        request: &RequestSpec,
    ) -> Result<(u64, RegistryResponse), Failure> {
        let (generation, headers) = {
            let auth = endpoint.auth.lock().await;
            (auth.generation, auth.headers.clone())
        };
        let authorize = |url: &Url| headers.get(&origin(url)).cloned();
        let response = self
            .http
            .send(&endpoint.registry, endpoint.base(), request, authorize)
            .await?;
        endpoint.reached.store(true, Ordering::Relaxed);
        Ok((generation, response))
    }

    async fn check_status(
        &self,
        endpoint: &Endpoint,
        response: RegistryResponse,
        operation: Operation,
        allowed_statuses: &[u16],
    ) -> Result<RegistryResponse, Failure> {
        let status = response.status();
        if status.is_success() || allowed_statuses.contains(&status.as_u16()) {
            return Ok(response);
        }
        Err(self.error_for(endpoint, response, operation).await)
    }

    async fn error_for(
        &self,
        endpoint: &Endpoint,
        response: RegistryResponse,
        operation: Operation,
    ) -> Failure {
        let (status, host_kind, via) =
            (response.status(), response.host_kind, response.via.clone());
        let host = origin(response.inner.url());
        let auth = endpoint.auth.lock().await;
        if let (401 | 403, Some(failure)) =
            (status.as_u16(), auth.withheld_error(&endpoint.registry))
        {
            return failure;
        }
        let (had_credentials, secrets) = auth.secrets();
        let is_registry = auth.headers.contains_key(&host);
        drop(auth);
        let retry_after = response.retry_after();
        let body = response
            .read_body_prefix(MAX_ERROR_BYTES, self.http.limits())
            .await;
        let error_response = ErrorResponse {
            registry: &endpoint.registry,
            repository: &self.repository,
            operation,
            status,
            body: &body,
            retry_after,
            had_credentials,
            secrets: &secrets,
        };
        // A 4xx from blob storage may mean that the presigned URL has expired, so it is retried.
        match (host_kind, status.as_u16()) {
            (HostKind::Foreign, 401 | 403) if is_registry => {
                Failure::permanent(Error::denied(format!(
                    "registry {} redirects to {host}, which denies anonymous access ({status}): check the name, or log in to that host and use it in the image name",
                    endpoint.registry
                )))
            }
            (HostKind::Foreign, 400..=499) if !is_registry => {
                Failure::transient(Error::unavailable(format!(
                    "the storage backend of registry {} rejected the request ({status}){via}",
                    endpoint.registry
                )))
            }
            _ => error_response.to_failure_via(&via),
        }
    }

    /// Responds to a challenge. Returns false if resending would repeat the rejected request.
    async fn authenticate(
        &self,
        endpoint: &Endpoint,
        response: &RegistryResponse,
        operation: Operation,
        sent_generation: u64,
    ) -> Result<bool, Failure> {
        let mut auth = endpoint.auth.lock().await;
        if auth.generation != sent_generation {
            return Ok(true);
        }
        let target = AuthTarget {
            registry: &endpoint.registry,
            repository: &endpoint.repository,
            base: endpoint.base(),
            scopes: &endpoint.scopes,
            is_login: operation == Operation::Login,
        };
        auth.handle_challenge(&self.http, &target, response).await
    }
}

fn scopes(repository: &str, access: Access, extra_repositories: &[&str]) -> Vec<String> {
    let actions = match access {
        Access::Pull => "pull",
        Access::Push => "pull,push",
    };
    let extra = extra_repositories
        .iter()
        .filter(|other| **other != repository)
        .map(|other| format!("repository:{other}:pull"));
    std::iter::once(format!("repository:{repository}:{actions}"))
        .chain(extra)
        .collect()
}

fn join(base: &Url, path: &str) -> Result<Url> {
    base.join(path)
        .map_err(|error| Error::invalid(format!("invalid URL path `{path}`: {error}")))
}
