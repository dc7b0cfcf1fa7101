//! Builds the HTTP client for one route to a host, and explains connection errors.

use std::error::Error as _;
use std::net::SocketAddr;
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Proxy, Url};

use orc_base::{Error, Kind, Result};

use crate::client::config::RegistryConfig;
use crate::client::redirects::{self, BaseUrl, HostKind};
use crate::client::retry::{Failure, Retry};
use crate::client::tls::Tls;
use crate::client::{address, errors, proxy};

/// How a host is reached.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Route {
    tls: Tls,
    proxy: Option<Url>,
    /// The host name must not resolve to a loopback or link-local address.
    routable_only: bool,
}

impl Route {
    /// The route to `url` for the registry at `base`. The registry's CAs also apply to its token
    /// service and storage; its client certificate does not.
    pub(crate) fn new(
        config: &RegistryConfig,
        base: &BaseUrl,
        url: &Url,
        host_kind: HostKind,
    ) -> Result<Self> {
        let proxy = proxy::select(&config.proxies, url)?;
        let settings = |url| redirects::host_tls_config(url, config).map(|(_, host)| host);
        let host_config = settings(url);
        let hosts = host_config.into_iter().chain(settings(&base.url));
        let mut authorities = config.certificates.clone();
        authorities.extend(hosts.flat_map(|host| host.ca_files.clone()));
        let insecure = if url.scheme() == "https" {
            let on_insecure_host =
                !base.verify && host_config.is_none() && url.host() == base.url.host();
            on_insecure_host || !redirects::must_verify_tls(url, config)
        } else {
            // For plain HTTP only the proxy can use TLS; otherwise the trust store need not be loaded.
            proxy.as_ref().is_none_or(|proxy| proxy.scheme() == "http")
        };
        let client = host_config.and_then(|host| host.client.clone());
        Ok(Self {
            tls: Tls {
                insecure,
                ca_files: authorities,
                client,
            },
            // With a proxy, the only name resolved here is the proxy's.
            routable_only: host_kind == HostKind::Foreign
                && proxy.is_none()
                && !address::is_loopback(&base.url),
            proxy,
        })
    }

    /// ` (through proxy URL)` for error messages, or nothing.
    pub(crate) fn via(&self) -> String {
        via(self.proxy.as_ref())
    }

    pub(crate) fn client(&self, connect_timeout: Duration) -> Result<Client> {
        let failed =
            |error| Error::internal(format!("set up the HTTP client: {}", root_cause(&error)));
        // One HTTP/1.1 connection per layer is faster than sharing a single HTTP/2 flow-control window.
        let mut builder = orc_tls::http::client(self.tls.load()?)
            .referer(false)
            .connect_timeout(connect_timeout)
            .pool_idle_timeout(Duration::from_secs(1))
            .no_proxy();
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).map_err(failed)?);
        }
        if self.routable_only {
            builder = builder.dns_resolver(RoutableResolver);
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

/// A DNS resolver for redirect targets that drops loopback and link-local addresses.
#[derive(Debug)]
struct RoutableResolver;

impl Resolve for RoutableResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let routable: Vec<SocketAddr> = found
                .filter(|address| address::is_routable(address.ip()))
                .collect();
            if routable.is_empty() {
                return Err(
                    "the hostname resolves only to loopback or link-local addresses".into(),
                );
            }
            Ok(Box::new(routable.into_iter()) as Addrs)
        })
    }
}

/// Converts a transport error into a [`Failure`] that names `peer` and contains no URL.
pub(crate) fn classify_error(error: &reqwest::Error, peer: &str) -> Failure {
    let retry = match error.is_connect() {
        true => Retry::ConnectFailed,
        false => Retry::Backoff,
    };
    if let Some(tls) = find_cause(error, tls_error) {
        return Failure::permanent(describe_tls_error(tls, peer));
    }
    if error.is_timeout() {
        let error = Error::timeout(format!("connection to {peer} timed out"));
        return Failure { error, retry };
    }
    if let Some(system) = find_cause(error, system_error) {
        let error = Error::from(system);
        let kind = match error.kind() {
            Kind::Timeout => Kind::Timeout,
            _ => Kind::Unavailable,
        };
        let error = error
            .with_kind(kind)
            .within(format!("no response from {peer}"));
        return Failure { error, retry };
    }
    let cause = root_cause(error);
    let text = match error.is_connect() {
        true => format!("cannot connect to {peer}: {cause}"),
        false => format!("lost connection to {peer}: {cause}"),
    };
    Failure {
        error: Error::unavailable(text),
        retry,
    }
}

fn describe_tls_error(error: &rustls::Error, peer: &str) -> Error {
    let text = match error {
        rustls::Error::InvalidCertificate(reason) => format!(
            "{peer} presented an untrusted certificate ({reason}): copy its CA certificate to /etc/docker/certs.d/HOST[:PORT]/ca.crt, or add the registry to `insecure-registries`"
        ),
        rustls::Error::InvalidMessage(_) => format!(
            "{peer} did not respond with TLS: add the registry to `insecure-registries` if it uses plain HTTP"
        ),
        other => format!("TLS connection to {peer} failed: {other}"),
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

/// Finds a TLS error, which is usually wrapped in `io::Error`s that do not expose it through `source`.
fn tls_error(cause: Cause<'_>) -> Option<&rustls::Error> {
    let inner = cause
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref);
    match inner {
        Some(inner) => tls_error(inner),
        None => cause.downcast_ref::<rustls::Error>(),
    }
}

fn system_error(cause: Cause<'_>) -> Option<std::io::Error> {
    let code = cause.downcast_ref::<std::io::Error>()?.raw_os_error()?;
    Some(std::io::Error::from_raw_os_error(code))
}

/// The sanitized message of the innermost error.
pub(crate) fn root_cause(error: &reqwest::Error) -> String {
    let mut cause = error.source();
    let mut text = "no response".to_owned();
    while let Some(error) = cause {
        text = error.to_string();
        cause = error.source();
    }
    errors::sanitize(&text, &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn resolver_rejects_loopback_names() {
        let name = "localhost".parse::<Name>().unwrap();
        let Err(error) = RoutableResolver.resolve(name).await else {
            panic!("a loopback name must not resolve");
        };
        assert!(
            error.to_string().contains("resolves only to loopback"),
            "{error}"
        );
    }

    #[test]
    fn error_names_malformed_certificate_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        std::fs::write(&file, "-----BEGIN CERTIFICATE-----\nnonsense").unwrap();
        let tls = Tls {
            ca_files: vec![file],
            ..Tls::default()
        };
        let error = tls.load().unwrap_err().to_string();
        assert!(error.contains("ca.pem"), "{error}");
    }
}
