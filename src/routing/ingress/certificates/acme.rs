//! ACME client: orders a certificate (RFC 8555) and fetches its renewal information (RFC 9773).

use std::path::Path;
use std::time::Duration;

use instant_acme::{
    AuthorizationStatus, CertificateIdentifier, ChallengeType, Identifier, KeyAuthorization,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use orc_base::{Context as _, Error, Result};
use orc_host::ingress::table::KeyPair;
use x509_parser::extensions::ParsedExtension;

use crate::certificates::account;
use crate::certificates::dns;
use crate::certificates::renewal::{Period, with_leaf};
use crate::certificates::transport::{RetryAfter, client, get, request_error};
use crate::certificates::vault::Vault;
use crate::config::Config;
use crate::config::acme::ProxyChallenge;

const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(60));

/// Orders a certificate for `host`. `publish` adds a challenge response to the route table and completes once
/// the proxies serve it.
pub(super) async fn order<F: Future<Output = ()>>(
    config: &Config,
    vault: &dyn Vault,
    hooks: Option<&Path>,
    host: &str,
    replaces: Option<&KeyPair>,
    retry_after: &RetryAfter,
    publish: impl Fn(String, String) -> F,
) -> Result<KeyPair> {
    let mut zone = None;
    if let Some(settings) = config.dns_zone(host) {
        let provider = dns::Provider::new(settings, vault, hooks)
            .await
            .context(|| "acme-dns")?;
        zone = Some((provider, settings.delay()));
    }
    let (kind, hint) = match (&zone, config.acme_challenge) {
        (Some(_), _) => (
            ChallengeType::Dns01,
            "all servers of the zone must have the record within `propagation-delay`",
        ),
        (None, ProxyChallenge::Http) => (
            ChallengeType::Http01,
            "the host must resolve to this server, with port 80 open",
        ),
        (None, ProxyChallenge::TlsAlpn) => (
            ChallengeType::TlsAlpn01,
            "the host must resolve to this server, with port 443 open",
        ),
    };
    let mut order = new_order(config, vault, host, replaces, retry_after).await?;
    let mut record = dns::Challenge::default();
    let mut authorizations = order.authorizations();
    // An order for one name has at most one authorization.
    if let Some(mut authorization) = authorizations
        .next()
        .await
        .transpose()
        .map_err(request_error)?
        && authorization.status != AuthorizationStatus::Valid
    {
        let missing = Error::unsupported(format!("the server offers no {kind:?} challenge"));
        let mut challenge = authorization.challenge(kind).ok_or(missing)?;
        let key_authorization = challenge.key_authorization();
        if let Some((provider, delay)) = zone {
            record
                .present(provider, host, key_authorization.dns_value())
                .await?;
            tokio::time::sleep(delay).await;
        } else if config.acme_challenge == ProxyChallenge::TlsAlpn {
            let certificate = alpn_certificate(host, &key_authorization).map_err(request_error)?;
            publish(orc_proxy::alpn_challenge_name(host), certificate).await;
        } else {
            publish(
                challenge.token.clone(),
                key_authorization.as_str().to_owned(),
            )
            .await;
        }
        if let Err(error) = challenge.set_ready().await {
            // A fast server reports the failed validation in this very response.
            return Err(match validation_error(&mut order).await {
                Some(reason) => Error::denied(format!("{reason}; {hint}")),
                None => request_error(error),
            });
        }
    }
    let status = order.poll_ready(&POLLING).await;
    record.clean_up().await;
    if !matches!(status, Ok(OrderStatus::Ready)) {
        let reason = match validation_error(&mut order).await {
            Some(reason) => reason,
            None => format!("the order is {:?}", status.map_err(request_error)?),
        };
        return Err(Error::denied(format!("{reason}; {hint}")));
    }
    let key = order.finalize().await.map_err(request_error)?;
    let chain = order
        .poll_certificate(&POLLING)
        .await
        .map_err(request_error)?;
    Ok(KeyPair { chain, key })
}

/// The self-signed TLS-ALPN-01 certificate (RFC 8737, section 3) and its key, in PEM.
fn alpn_certificate(
    host: &str,
    key_authorization: &KeyAuthorization,
) -> Result<String, rcgen::Error> {
    let key = rcgen::KeyPair::generate()?;
    let mut params = rcgen::CertificateParams::new([host.to_owned()])?;
    params.custom_extensions = vec![rcgen::CustomExtension::new_acme_identifier(
        key_authorization.digest().as_ref(),
    )];
    Ok(params.self_signed(&key)?.pem() + &key.serialize_pem())
}

/// Why the server could not validate the challenge.
async fn validation_error(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges
        .iter()
        .find_map(|challenge| challenge.error.as_ref()?.detail.clone())
}

/// Creates an order, first registering an account if the server knows none.
async fn new_order(
    config: &Config,
    vault: &dyn Vault,
    host: &str,
    replaces: Option<&KeyPair>,
    retry_after: &RetryAfter,
) -> Result<Order> {
    let identifiers = [Identifier::Dns(host.to_owned())];
    let request = NewOrder::new(&identifiers);
    if let Some(account) = account::open(config, vault, retry_after).await? {
        // `replaces` exempts a renewal from rate limits. The server rejects it if an earlier order already
        // replaced the certificate.
        if let Some(id) = replaces.and_then(certificate_id) {
            let order = account
                .new_order(&NewOrder::new(&identifiers).replaces(id))
                .await;
            if order.is_ok() || retry_after.get().is_some() {
                return order.map_err(request_error);
            }
        }
        match account.new_order(&request).await {
            Err(error) if account::is_problem(&error, "accountDoesNotExist") => {}
            order => return order.map_err(request_error),
        }
    }
    let account = account::register(config, vault, retry_after).await?;
    account.new_order(&request).await.map_err(request_error)
}

/// The suggested renewal window and the delay before the next check. `None` if the server offers no renewal
/// information for the certificate.
pub(super) async fn renewal_window(
    config: &Config,
    pair: &KeyPair,
) -> Result<Option<(Period, Option<Duration>)>> {
    let client = client(config)?;
    let (directory, _) = get(&client, &config.acme_directory).await?;
    let (Some(url), Some(id)) = (directory["renewalInfo"].as_str(), certificate_id(pair)) else {
        return Ok(None);
    };
    let (info, retry_after) = get(&client, &format!("{}/{id}", url.trim_end_matches('/'))).await?;
    let window: Period = serde_json::from_value(info["suggestedWindow"].clone())?;
    if window.end <= window.start {
        return Err(Error::invalid("the suggested renewal window is empty"));
    }
    Ok(Some((window, retry_after)))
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
