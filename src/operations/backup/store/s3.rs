//! A repository in an S3 bucket.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector, HttpError};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
    RetryConfig,
};
use orc_base::{Error, Kind, Result};
use orc_host::backup::Repository;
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
    client: AmazonS3,
    /// For the first request, so that a wrong address is reported soon.
    probe: AmazonS3,
    is_reachable: AtomicBool,
    reporter: Reporter,
    prefix: String,
    runtime: Handle,
}

/// Gives `object_store` a client with orc's TLS configuration.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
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
        // As in s3.eu-west-1.amazonaws.com.
        let named_region = endpoint
            .strip_prefix("https://s3.")
            .and_then(|rest| rest.strip_suffix(".amazonaws.com"));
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
                    .or(named_region)
                    .unwrap_or("us-east-1"),
            )
            .with_allow_http(true)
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
        let probe = builder.clone().with_retry(RetryConfig {
            max_retries: CONFIG_RETRIES,
            ..RetryConfig::default()
        });
        Ok(Self {
            probe: probe.build().map_err(|error| convert(&error))?,
            is_reachable: AtomicBool::new(false),
            reporter,
            client: builder.build().map_err(|error| convert(&error))?,
            prefix: prefix.to_owned(),
            runtime: Handle::current(),
        })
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

/// Keeps the innermost cause, and of an XML error only its message.
fn convert(error: &object_store::Error) -> Error {
    use object_store::Error as S3;

    let text = causes(error).last().unwrap_or(error).to_string();
    let message = text
        .split_once("<Message>")
        .and_then(|(_, rest)| rest.split_once("</Message>"));
    let message = message.map_or(text.as_str(), |(message, _)| message);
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
            .client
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
            self.run(CONFIG_TIMEOUT, async {
                match self.probe.head(&key).await {
                    Err(error) if causes(&error).any(|cause| cause.is::<HttpError>()) => Err(error),
                    _ => Ok(()),
                }
            })?;
            self.is_reachable.store(true, Ordering::Relaxed);
        }
        self.run(2 * REQUEST_TIMEOUT, async {
            self.client.get_opts(&key, options).await?.bytes().await
        })
    }

    fn write(&self, path: &str, parts: Vec<Bytes>, is_exclusive: bool) -> Result<()> {
        let (key, payload) = (self.key(path)?, PutPayload::from_iter(parts));
        let put = |mode: PutMode| {
            self.run(
                2 * REQUEST_TIMEOUT,
                self.client.put_opts(&key, payload.clone(), mode.into()),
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
        match self.run(REQUEST_TIMEOUT, self.client.delete(&self.key(path)?)) {
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            result => result,
        }
    }

    fn create(&self) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use orc_host::backup::Location;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// More than the 10 retries that `object_store` makes by default.
    const REFUSALS: usize = 12;

    async fn serve(listener: TcpListener) {
        let refusal = ("503 Slow Down", "<Error><Code>SlowDown</Code></Error>");
        for (status, body) in std::iter::repeat_n(refusal, REFUSALS).chain([("200 OK", "")]) {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            let response = format!(
                "HTTP/1.1 {status}\r\nETag: \"1\"\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            lines
                .get_mut()
                .write_all(response.as_bytes())
                .await
                .unwrap();
        }
    }

    #[test]
    fn a_write_outlasts_slow_down() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = runtime.spawn(serve(listener));
        let repository = Repository {
            location: Location::S3 {
                endpoint: endpoint.clone(),
                bucket: "b".into(),
                prefix: "p".into(),
            },
            password: String::new(),
            region: None,
            credentials: None,
        };
        let _context = runtime.enter();
        let bucket = Bucket::new(&endpoint, "b", "p", &repository, Reporter::default()).unwrap();
        bucket.write("data/pack", Vec::new(), false).unwrap();
        runtime.block_on(server).unwrap();
    }
}
