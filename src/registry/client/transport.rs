//! Builds the HTTP client for one route to a host, and explains connection errors.

use std::error::Error as _;
use std::net::SocketAddr;
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, Url};

use orc_base::{Error, Kind, Result};

use crate::client::config::RegistryConfig;
use crate::client::hops::{self, Home, Whose};
use crate::client::retry::{Failure, Hope};
use crate::client::tls::Tls;
use crate::client::{address, proxy, refusal};

/// How a host is reached.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Route {
    tls: Tls,
    proxy: Option<Url>,
    /// The host name must not resolve to a loopback or link-local address.
    guarded: bool,
}

impl Route {
    /// The route to `url` for the registry at `home`. The registry's CAs also apply to its token
    /// service and storage; its client certificate does not.
    pub(crate) fn new(
        config: &RegistryConfig,
        home: &Home,
        url: &Url,
        whose: Whose,
    ) -> Result<Self> {
        let proxy = proxy::select(&config.proxies, url)?;
        let settings = |url| hops::own_tls(url, config).map(|(_, host)| host);
        let own = settings(url);
        let hosts = own.into_iter().chain(settings(&home.url));
        let mut authorities = config.certificates.clone();
        authorities.extend(hosts.flat_map(|host| host.authorities.clone()));
        let insecure = if url.scheme() == "https" {
            let on_insecure_host = !home.verify && own.is_none() && url.host() == home.url.host();
            on_insecure_host || !hops::is_verified(url, config)
        } else {
            // Only the proxy can speak TLS; otherwise there is no need to load the trust store.
            proxy.as_ref().is_none_or(|proxy| proxy.scheme() == "http")
        };
        let client = own.and_then(|host| host.client.clone());
        Ok(Self {
            tls: Tls {
                insecure,
                authorities,
                client,
            },
            // With a proxy, the only name resolved here is the proxy's.
            guarded: whose == Whose::Foreign && proxy.is_none() && !address::is_loopback(&home.url),
            proxy,
        })
    }

    /// ` (through proxy URL)` for error messages, or nothing.
    pub(crate) fn via(&self) -> String {
        via(self.proxy.as_ref())
    }

    pub(crate) fn client(&self, connect_timeout: Duration) -> Result<Client> {
        let failed =
            |error| Error::internal(format!("set up the HTTP client: {}", last_cause(&error)));
        // One connection for each layer beats HTTP/2's one window for all.
        let mut builder = Client::builder()
            .user_agent(concat!("orc/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .referer(false)
            .http1_only()
            .connect_timeout(connect_timeout)
            .pool_idle_timeout(Duration::from_secs(1))
            .tls_backend_preconfigured(self.tls.load()?)
            .no_proxy();
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).map_err(failed)?);
        }
        if self.guarded {
            builder = builder.dns_resolver(Guarded);
        }
        builder.build().map_err(failed)
    }
}

/// Names a proxy in an error message, without its password.
pub(crate) fn via(proxy: Option<&Url>) -> String {
    proxy.map_or_else(String::new, |proxy| {
        format!(" (through proxy {})", address::origin(proxy))
    })
}

/// Looks up names for hosts that a registry sends us to: what leads into this machine is left out.
#[derive(Debug)]
struct Guarded;

impl Resolve for Guarded {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let outside: Vec<SocketAddr> = found
                .filter(|address| address::is_outside(address.ip()))
                .collect();
            if outside.is_empty() {
                return Err(
                    "the hostname resolves only to loopback or link-local addresses".into(),
                );
            }
            Ok(Box::new(outside.into_iter()) as Addrs)
        })
    }
}

/// What went wrong on the way to `who`, without any URL.
pub(crate) fn explain(error: &reqwest::Error, who: &str) -> Failure {
    let hope = match error.is_connect() {
        true => Hope::NoConnection,
        false => Hope::Soon,
    };
    if let Some(tls) = find_cause(error, tls_error) {
        return Failure::last(tls_words(tls, who));
    }
    if error.is_timeout() {
        let error = Error::timeout(format!("connection to {who} timed out"));
        return Failure { error, hope };
    }
    if let Some(system) = find_cause(error, system_error) {
        let error = Error::from(system);
        let kind = match error.kind() {
            Kind::Timeout => Kind::Timeout,
            _ => Kind::Unavailable,
        };
        let error = error
            .with_kind(kind)
            .within(format!("no response from {who}"));
        return Failure { error, hope };
    }
    let cause = last_cause(error);
    let text = match error.is_connect() {
        true => format!("cannot connect to {who}: {cause}"),
        false => format!("lost connection to {who}: {cause}"),
    };
    Failure {
        error: Error::unavailable(text),
        hope,
    }
}

fn tls_words(error: &rustls::Error, who: &str) -> Error {
    let text = match error {
        rustls::Error::InvalidCertificate(why) => format!(
            "{who} presented an untrusted certificate ({why}): copy its CA certificate to /etc/docker/certs.d/HOST[:PORT]/ca.crt, or add the registry to `insecure-registries`"
        ),
        rustls::Error::InvalidMessage(_) => format!(
            "{who} did not respond with TLS: add the registry to `insecure-registries` if it uses plain HTTP"
        ),
        other => format!("TLS connection to {who} failed: {other}"),
    };
    Error::invalid(text)
}

type Cause<'a> = &'a (dyn std::error::Error + 'static);

fn find_cause<'a, T>(
    error: &'a reqwest::Error,
    find: impl Fn(Cause<'a>) -> Option<T>,
) -> Option<T> {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(found) = find(error) {
            return Some(found);
        }
        cause = error.source();
    }
    None
}

/// A TLS error, which usually hides inside `io::Error`s that do not give it as their source.
fn tls_error(cause: Cause<'_>) -> Option<&rustls::Error> {
    let hidden = cause
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref);
    match hidden {
        Some(hidden) => tls_error(hidden),
        None => cause.downcast_ref::<rustls::Error>(),
    }
}

fn system_error(cause: Cause<'_>) -> Option<std::io::Error> {
    let code = cause.downcast_ref::<std::io::Error>()?.raw_os_error()?;
    Some(std::io::Error::from_raw_os_error(code))
}

/// The innermost words.
pub(crate) fn last_cause(error: &reqwest::Error) -> String {
    let mut cause = error.source();
    let mut text = "no response".to_owned();
    while let Some(error) = cause {
        text = error.to_string();
        cause = error.source();
    }
    refusal::clean(&text, &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_that_lead_inside_are_not_followed() {
        let name = "localhost".parse::<Name>().unwrap();
        let Err(error) = Guarded.resolve(name).await else {
            panic!("resolved");
        };
        assert!(
            error.to_string().contains("resolves only to loopback"),
            "{error}"
        );
    }

    #[test]
    fn a_malformed_certificate_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        std::fs::write(&file, "-----BEGIN CERTIFICATE-----\nnonsense").unwrap();
        let tls = Tls {
            authorities: vec![file],
            ..Tls::default()
        };
        let error = tls.load().unwrap_err().to_string();
        assert!(error.contains("ca.pem"), "{error}");
    }
}
