//! Orders one certificate with the HTTP-01 challenge (RFC 8555), and asks when to renew it (RFC 9773).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeType,
    HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Context as _, Error, Result};
use orc_host::ingress::table::KeyPair;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use x509_parser::extensions::ParsedExtension;

use crate::certificates::renewal::{Period, with_leaf};
use crate::certificates::vault::{Vault, digest};
use crate::config::Config;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(60));
const MAX_RESPONSE: usize = 1 << 20;

/// The `Retry-After` with which the server refused a request of an order. instant-acme's errors have no headers.
pub(super) type RetryAfter = Arc<OnceLock<Duration>>;

/// `publish` gets a token and its key authorization, and returns when the proxies serve it.
pub(super) async fn order<F: Future<Output = ()>>(
    config: &Config,
    vault: &dyn Vault,
    host: &str,
    replaces: Option<&KeyPair>,
    retry_after: &RetryAfter,
    publish: impl Fn(String, String) -> F,
) -> Result<KeyPair> {
    let mut order = new_order(config, vault, host, replaces, retry_after).await?;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.map_err(failed)?;
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge
            .ok_or_else(|| Error::unsupported("the server offers no HTTP-01 challenge"))?;
        publish(
            challenge.token.clone(),
            challenge.key_authorization().as_str().to_owned(),
        )
        .await;
        challenge.set_ready().await.map_err(failed)?;
    }
    let status = order.poll_ready(&POLLING).await;
    if !matches!(status, Ok(OrderStatus::Ready)) {
        let reason = match refusal(&mut order).await {
            Some(reason) => reason,
            None => format!("the order is {:?}", status.map_err(failed)?),
        };
        return Err(Error::denied(format!(
            "{reason}; the host must resolve to this server, with port 80 open"
        )));
    }
    let key = order.finalize().await.map_err(failed)?;
    let chain = order.poll_certificate(&POLLING).await.map_err(failed)?;
    Ok(KeyPair { chain, key })
}

/// Why the server could not validate the challenge.
async fn refusal(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges
        .iter()
        .find_map(|challenge| challenge.error.as_ref()?.detail.clone())
}

/// Registers an account first, if there is none that the server knows.
async fn new_order(
    config: &Config,
    vault: &dyn Vault,
    host: &str,
    replaces: Option<&KeyPair>,
    retry_after: &RetryAfter,
) -> Result<Order> {
    let client = client(config)?;
    let builder =
        || Account::builder_with_http(Box::new(Http(client.clone(), retry_after.clone())));
    let identifiers = [Identifier::Dns(host.to_owned())];
    let wanted = NewOrder::new(&identifiers);
    let name = format!("account-{}", digest(&config.acme_directory));
    if let Some(saved) = vault.load(&name).await? {
        let account = builder()
            .from_credentials(serde_json::from_str(&saved)?)
            .await
            .map_err(failed)?;
        // This exempts a renewal from rate limits. It is refused if an earlier order already named the certificate.
        if let Some(id) = replaces.and_then(certificate_id) {
            let order = account
                .new_order(&NewOrder::new(&identifiers).replaces(id))
                .await;
            if order.is_ok() || retry_after.get().is_some() {
                return order.map_err(failed);
            }
        }
        match account.new_order(&wanted).await {
            Err(instant_acme::Error::Api(problem))
                if problem.r#type.as_deref()
                    == Some("urn:ietf:params:acme:error:accountDoesNotExist") => {}
            order => return order.map_err(failed),
        }
    }
    let contact = config
        .acme_email
        .as_ref()
        .map(|email| format!("mailto:{email}"));
    let contact = contact.as_deref();
    let new = NewAccount {
        contact: contact.as_slice(),
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let created = builder()
        .create(&new, config.acme_directory.clone(), None)
        .await;
    let (account, credentials) = created.map_err(failed).context(|| "register an account")?;
    vault
        .save(&name, &serde_json::to_string(&credentials)?)
        .await?;
    account.new_order(&wanted).await.map_err(failed)
}

/// The window in which the server wants a certificate renewed, and when to ask again. `None` if it does not say.
pub(super) async fn renewal_window(
    config: &Config,
    pair: &KeyPair,
) -> Result<Option<(Period, Option<Duration>)>> {
    let client = client(config)?;
    let (directory, _) = get(&client, &config.acme_directory).await?;
    let (Some(url), Some(id)) = (directory["renewalInfo"].as_str(), certificate_id(pair)) else {
        return Ok(None);
    };
    let (info, again) = get(&client, &format!("{}/{id}", url.trim_end_matches('/'))).await?;
    let window: Period = serde_json::from_value(info["suggestedWindow"].clone())?;
    if window.end <= window.start {
        return Err(Error::invalid("the suggested renewal window is empty"));
    }
    Ok(Some((window, again)))
}

async fn get(client: &reqwest::Client, url: &str) -> Result<(Value, Option<Duration>)> {
    let response = client
        .get(url)
        .send()
        .await
        .and_then(reqwest::Response::error_for_status);
    let mut response = response.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE {
            return Err(Error::invalid(format!(
                "the response from {url} exceeds {MAX_RESPONSE} bytes"
            )));
        }
    }
    Ok((
        serde_json::from_slice(&body)?,
        retry_after(response.headers()),
    ))
}

fn certificate_id(pair: &KeyPair) -> Option<CertificateIdentifier<'static>> {
    let id = with_leaf(pair, |leaf| {
        let authority =
            leaf.iter_extensions()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::AuthorityKeyIdentifier(key) => key.key_identifier.as_ref(),
                    _ => None,
                })?;
        Some(CertificateIdentifier::new(
            authority.0.into(),
            leaf.raw_serial().into(),
        ))
    });
    id.ok()?
}

fn retry_after(headers: &hyper::HeaderMap) -> Option<Duration> {
    let header = headers.get(hyper::header::RETRY_AFTER)?.to_str().ok()?;
    orc_base::http_time::retry_after(header, SystemClock.now())
}

fn client(config: &Config) -> Result<reqwest::Client> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if let Some(pem) = &config.acme_ca
        && roots
            .add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten())
            .0
            == 0
    {
        return Err(Error::invalid("acme-ca has no certificate in PEM"));
    }
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ))
    .with_safe_default_protocol_versions()
    .map_err(failed)?
    .with_root_certificates(roots)
    .with_no_client_auth();
    reqwest::Client::builder()
        .user_agent(concat!("orc/", env!("CARGO_PKG_VERSION")))
        .timeout(REQUEST_TIMEOUT)
        .tls_backend_preconfigured(tls)
        .build()
        .map_err(failed)
}

struct Http(reqwest::Client, RetryAfter);

impl HttpClient for Http {
    fn request(
        &self,
        request: hyper::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let (client, refused) = (self.0.clone(), self.1.clone());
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
                refused.get_or_init(|| delay);
            }
            Ok(response.map(|body| Limited::new(body, MAX_RESPONSE)).into())
        })
    }
}

/// With the innermost cause, since that of a failed request says what happened.
fn failed(error: impl std::error::Error) -> Error {
    let cause = std::iter::successors(error.source(), |cause| cause.source()).last();
    Error::unavailable(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
}
