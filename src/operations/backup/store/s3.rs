//! A repository in an S3 bucket.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::TryStreamExt;
use md5::{Digest as _, Md5};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutOptions,
    PutPayload, RetryConfig,
};
use orc_base::{Error, Kind, Result};
use orc_host::backup::Repository;
use parking_lot::RwLock;
use reqwest::header::HeaderValue;
use tokio::runtime::Handle;

use crate::progress::Reporter;
use crate::store::api::Store;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For one request. A pack takes this long at 0.3 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(10);
/// For the first request, so that a server that accepts connections but does not respond is reported soon.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(30);
const CONFIG_RETRIES: usize = 4;
/// A retry reuses the request's signature, which is valid for 15 minutes.
const RETRY_TIMEOUT: Duration = Duration::from_mins(10);
const MAX_BACKOFF: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 15_000 });
/// For the requests that clean up after a cancellation.
const CANCELLED_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Bucket {
    builder: AmazonS3Builder,
    /// Replaced if the server names another region.
    client: RwLock<AmazonS3>,
    is_reachable: AtomicBool,
    reporter: Reporter,
    prefix: String,
    runtime: Handle,
}

/// The `Content-MD5` of a request. A bucket with Object Lock needs a checksum, and every server knows this one.
#[derive(Clone)]
struct ContentMd5(HeaderValue);

impl ContentMd5 {
    fn of(parts: &[Bytes]) -> Result<Self> {
        let digest = parts.iter().fold(Md5::new(), Md5::chain_update).finalize();
        let value = HeaderValue::try_from(BASE64_STANDARD.encode(digest));
        value
            .map(Self)
            .map_err(|error| Error::internal(error.to_string()))
    }
}

/// Gives `object_store` a client with orc's TLS configuration.
#[derive(Debug, Clone)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[upstream_async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(ContentMd5(value)) = request.extensions_mut().remove() {
            request.headers_mut().insert("content-md5", value);
        }
        self.0.call(request).await
    }
}

/// The region in an endpoint of AWS, such as `s3.dualstack.eu-west-1.amazonaws.com` or `s3-eu-west-1.amazonaws.com`.
fn named_region(endpoint: &str) -> Option<&str> {
    let host = endpoint.strip_prefix("https://")?.trim_end_matches(".cn");
    let host = host
        .strip_suffix(".amazonaws.com")?
        .trim_end_matches(".vpce");
    let label = host.rsplit('.').next()?;
    let region = label.trim_start_matches("s3-").trim_start_matches("fips-");
    (region.matches('-').count() >= 2).then_some(region)
}

/// The text of an element in a server's XML error.
fn element<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>"))
        .map(|(inner, _)| inner)
}

impl Bucket {
    pub(crate) fn new(
        endpoint: &str,
        bucket: &str,
        prefix: &str,
        repository: &Repository,
        reporter: Reporter,
    ) -> Result<Self> {
        let trust = orc_tls::Trust::Roots(orc_tls::system_roots());
        let http = orc_tls::http::client(orc_tls::client(trust, None))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .build()
            .map_err(|error| Error::internal(error.to_string()))?;
        let credentials = repository.credentials.as_ref();
        // Always static, so that the instance metadata service is never asked.
        let mut builder = AmazonS3Builder::new()
            .with_access_key_id(credentials.map_or("", |keys| &keys.key_id))
            .with_secret_access_key(credentials.map_or("", |keys| &keys.secret))
            .with_skip_signature(credentials.is_none())
            .with_endpoint(endpoint)
            .with_bucket_name(bucket)
            .with_region(
                repository
                    .region
                    .as_deref()
                    .or(named_region(endpoint))
                    .unwrap_or("us-east-1"),
            )
            .with_allow_http(true)
            // Google Cloud Storage and Alibaba OSS lack it.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: usize::MAX,
                retry_timeout: RETRY_TIMEOUT,
                backoff: BackoffConfig {
                    max_backoff: MAX_BACKOFF,
                    ..BackoffConfig::default()
                },
            })
            .with_http_connector(Connector(http));
        if let Some(token) = credentials.and_then(|keys| keys.token.as_ref()) {
            builder = builder.with_token(token);
        }
        Ok(Self {
            client: RwLock::new(build(builder.clone())?),
            builder,
            is_reachable: AtomicBool::new(false),
            reporter,
            prefix: prefix.to_owned(),
            runtime: Handle::current(),
        })
    }

    fn client(&self) -> AmazonS3 {
        self.client.read().clone()
    }

    /// Makes the first request with few retries, so that a wrong address is reported soon, and learns the region.
    fn probe(&self, key: &Path) -> Result<()> {
        let probe = build(self.builder.clone().with_retry(RetryConfig {
            max_retries: CONFIG_RETRIES,
            ..RetryConfig::default()
        }))?;
        let refusal = self.run(CONFIG_TIMEOUT, async {
            match probe.get(key).await {
                Err(error) if causes(&error).any(|cause| cause.is::<HttpError>()) => Err(error),
                response => Ok(response.err().map(|error| innermost(&error))),
            }
        })?;
        if let Some(region) = refusal.as_deref().and_then(|text| element(text, "Region")) {
            *self.client.write() = build(self.builder.clone().with_region(region))?;
        }
        Ok(())
    }

    fn key(&self, path: &str) -> Result<Path> {
        Path::parse(format!("{}/{path}", self.prefix))
            .map_err(|error| Error::invalid(error.to_string()))
    }

    fn run<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let cancelled = async {
            self.reporter.cancelled().await;
            tokio::time::sleep(CANCELLED_TIMEOUT).await;
        };
        let response = self.runtime.block_on(async {
            tokio::select! {
                response = tokio::time::timeout(timeout, request) => Ok(response),
                () = cancelled => Err(Error::unavailable("the client disconnected")),
            }
        })?;
        response
            .map_err(|_| Error::timeout(format!("no response from the server within {timeout:?}")))?
            .map_err(|error| convert(&error))
    }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &dyn std::error::Error), |error| {
        error.source()
    })
}

fn build(builder: AmazonS3Builder) -> Result<AmazonS3> {
    builder.build().map_err(|error| convert(&error))
}

fn innermost(error: &object_store::Error) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

/// Keeps the innermost cause, and of an XML error only its message.
fn convert(error: &object_store::Error) -> Error {
    use object_store::Error as S3;

    let text = innermost(error);
    let message = element(&text, "Message").unwrap_or(&text);
    let message = &message[..message.floor_char_boundary(400)];
    let kind = match error {
        _ if ["QuotaExceeded", "Insufficient Storage"]
            .iter()
            .any(|code| text.contains(code)) =>
        {
            Kind::Exhausted
        }
        S3::NotFound { .. } => Kind::NotFound,
        S3::AlreadyExists { .. } | S3::Precondition { .. } => Kind::Conflict,
        S3::PermissionDenied { .. } | S3::Unauthenticated { .. } => {
            return Error::denied(format!(
                "{message}: check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_DEFAULT_REGION"
            ));
        }
        _ => Kind::Unavailable,
    };
    Error::new(kind, message)
}

impl Store for Bucket {
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let files = self
            .client()
            .list(Some(&self.key(directory)?))
            .map_ok(|file| {
                (
                    file.location.filename().unwrap_or_default().to_owned(),
                    file.size,
                )
            });
        self.run(2 * REQUEST_TIMEOUT, files.try_collect())
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let (key, options) = (
            self.key(path)?,
            GetOptions {
                range: range.map(Into::into),
                ..GetOptions::default()
            },
        );
        if !self.is_reachable.load(Ordering::Relaxed) {
            self.probe(&key)?;
            self.is_reachable.store(true, Ordering::Relaxed);
        }
        self.run(2 * REQUEST_TIMEOUT, async {
            self.client().get_opts(&key, options).await?.bytes().await
        })
    }

    fn write(&self, path: &str, parts: Vec<Bytes>, is_exclusive: bool) -> Result<()> {
        let checksum = ContentMd5::of(&parts)?;
        let (key, payload) = (self.key(path)?, PutPayload::from_iter(parts));
        let put = |mode: PutMode| {
            let mut options = PutOptions::from(mode);
            options.extensions.insert(checksum.clone());
            self.run(
                2 * REQUEST_TIMEOUT,
                self.client().put_opts(&key, payload.clone(), options),
            )
            .map(drop)
        };
        if is_exclusive {
            match put(PutMode::Create) {
                // Not every server has conditional writes.
                Err(_)
                    if self
                        .read(path, None)
                        .is_err_and(|error| error.kind() == Kind::NotFound) => {}
                result => return result,
            }
        }
        put(PutMode::Overwrite)
    }

    fn remove(&self, path: &str) -> Result<()> {
        match self.run(REQUEST_TIMEOUT, self.client().delete(&self.key(path)?)) {
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            result => result,
        }
    }

    fn create(&self) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
