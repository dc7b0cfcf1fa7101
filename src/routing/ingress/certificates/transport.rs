//! The HTTPS client for the ACME server.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse, HttpClient};
use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Context as _, Error, Result};
use reqwest::Url;
use serde_json::Value;

use crate::config::Config;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Process-wide, like the environment variables that it replaces.
static PROXY: OnceLock<reqwest::Proxy> = OnceLock::new();

/// Sets the function that selects the HTTP proxy for ACME requests. Only the first call has an effect.
pub fn use_proxy(select: impl Fn(&Url) -> Option<Url> + Send + Sync + 'static) {
    PROXY.get_or_init(|| reqwest::Proxy::custom(select));
}

/// Captures the `Retry-After` of a rejected request, because instant-acme's errors do not include headers.
pub(super) type RetryAfter = Arc<OnceLock<Duration>>;

pub(super) fn account_builder(config: &Config, retry_after: &RetryAfter) -> Result<AccountBuilder> {
    Ok(Account::builder_with_http(Box::new(Http(
        client(config)?,
        retry_after.clone(),
    ))))
}

pub(crate) async fn get(client: &reqwest::Client, url: &str) -> Result<(Value, Option<Duration>)> {
    let response = client
        .get(url)
        .send()
        .await
        .and_then(reqwest::Response::error_for_status);
    let mut response = response.map_err(request_error)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(request_error)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE_BYTES {
            return Err(Error::invalid(format!(
                "the response from {url} exceeds {MAX_RESPONSE_BYTES} bytes"
            )));
        }
    }
    Ok((
        serde_json::from_slice(&body)?,
        retry_after(response.headers()),
    ))
}

fn retry_after(headers: &hyper::HeaderMap) -> Option<Duration> {
    let header = headers.get(hyper::header::RETRY_AFTER)?.to_str().ok()?;
    orc_base::http_time::retry_after(header, SystemClock.now())
}

pub(super) fn client(config: &Config) -> Result<reqwest::Client> {
    let mut roots = orc_tls::system_roots();
    if let Some(pem) = &config.acme_ca {
        roots.extend(orc_tls::certificates(pem.as_bytes()).context(|| "acme-ca")?);
    }
    let tls = orc_tls::client(orc_tls::Trust::Roots(roots), None);
    let mut builder = orc_tls::http::client(tls);
    if let Some(proxy) = PROXY.get() {
        builder = builder.proxy(proxy.clone());
    }
    builder
        .redirect(reqwest::redirect::Policy::default())
        .timeout(REQUEST_TIMEOUT)
        .build()
        .map_err(request_error)
}

struct Http(reqwest::Client, RetryAfter);

impl HttpClient for Http {
    fn request(
        &self,
        request: hyper::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let (client, retry_after_slot) = (self.0.clone(), self.1.clone());
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let other = |error| instant_acme::Error::Other(Box::new(error));
            let body = body
                .collect()
                .await
                .map(|body| body.to_bytes())
                .unwrap_or_default();
            let request = hyper::Request::from_parts(parts, body)
                .try_into()
                .map_err(other)?;
            let response = hyper::Response::from(client.execute(request).await.map_err(other)?);
            if matches!(response.status().as_u16(), 429 | 503)
                && let Some(delay) = retry_after(response.headers())
            {
                retry_after_slot.get_or_init(|| delay);
            }
            Ok(response
                .map(|body| Limited::new(body, MAX_RESPONSE_BYTES))
                .into())
        })
    }
}

/// Appends the innermost cause, which for a failed request is the informative one.
pub(crate) fn request_error(error: impl std::error::Error) -> Error {
    let cause = std::iter::successors(error.source(), |cause| cause.source()).last();
    Error::unavailable(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
}
