//! Decides which URLs may be requested on behalf of a registry, and which may receive its credentials.
//!
//! Registries point to other URLs for blob storage, upload locations and token services. These must not
//! downgrade from HTTPS to plain HTTP, and must not be loopback or link-local unless the registry is too.
//! Credentials go only to their intended origin (CVE-2020-15157, CVE-2019-10214, GO-2026-5884). This module
//! does no I/O.

use reqwest::Url;

use orc_base::{Error, Result};
use orc_notation::reference::DEFAULT_REGISTRY;

use crate::client::address::{AddressScope, ip_literal, is_loopback, origin, url_scope};
use crate::client::config::{HostConfig, Mirror, RegistryConfig};

pub(crate) const MAX_REDIRECTS: usize = 5;
/// The actual host of Docker Hub's registry.
const HUB_HOST: &str = "registry-1.docker.io";
/// Pairs of a well-known registry and the separate host of its token service.
const KNOWN_TOKEN_HOSTS: [(&str, &str); 2] = [
    (DEFAULT_REGISTRY, "auth.docker.io"),
    ("registry.gitlab.com", "gitlab.com"),
];

/// The base URL of a registry or mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BaseUrl {
    /// Scheme, host and port.
    pub(crate) url: Url,
    /// Whether its TLS certificate is verified.
    pub(crate) verify: bool,
}

/// Whether a URL belongs to the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostKind {
    /// The registry's own origin, which may receive credentials.
    Registry,
    /// Any other origin. It receives no credentials, and its name must not resolve to a local address.
    Foreign,
}

/// The candidate base URLs of a registry, in the order to try. There are several only if plain HTTP is
/// allowed.
pub(crate) fn base_urls(registry: &str, config: &RegistryConfig) -> Result<Vec<BaseUrl>> {
    let host = match registry {
        DEFAULT_REGISTRY => HUB_HOST,
        other => other,
    };
    let base = |scheme: &str, verify: bool| -> Result<BaseUrl> {
        let url = Url::parse(&format!("{scheme}://{host}/")).map_err(|error| {
            Error::invalid(format!("invalid registry address `{registry}`: {error}"))
        })?;
        Ok(BaseUrl { url, verify })
    };
    let secure = base("https", true)?;
    if requires_tls(&secure.url, config) {
        return Ok(vec![secure]);
    }
    let unverified = BaseUrl {
        verify: false,
        ..secure.clone()
    };
    let listed = is_insecure(&secure.url, config);
    match (is_loopback(&secure.url), listed) {
        (true, _) => Ok(vec![base("http", false)?, unverified]),
        (false, true) => Ok(vec![unverified, base("http", false)?]),
        (false, false) => Ok(vec![secure]),
    }
}

/// The candidate base URLs of a mirror, in the order to try.
pub(crate) fn mirror_base_urls(mirror: &Mirror, config: &RegistryConfig) -> Result<Vec<BaseUrl>> {
    let candidates = base_urls(mirror.host(), config)?;
    let Some(scheme) = mirror.scheme() else {
        return Ok(candidates);
    };
    let url = Url::parse(&format!(
        "{scheme}://{}/{}",
        mirror.host(),
        mirror.base_path()
    ))
    .map_err(|error| Error::invalid(format!("invalid mirror `{mirror}`: {error}")))?;
    let verify = scheme == "https" && must_verify_tls(&url, config);
    Ok(vec![BaseUrl { url, verify }])
}

/// The name and settings of the host at `url`, if it has its own CA or client certificate.
pub(crate) fn host_tls_config<'a>(
    url: &Url,
    config: &'a RegistryConfig,
) -> Option<(&'a str, &'a HostConfig)> {
    let mut hosts = config.hosts.iter();
    let (name, host) = hosts.find(|(name, host)| {
        let has_tls_files = !host.ca_files.is_empty() || host.client.is_some();
        has_tls_files && is_same_host(url, name)
    })?;
    Some((name, host))
}

/// A host with certificates of its own must use verified TLS, unless it is listed as insecure
/// under the same name.
fn requires_tls(url: &Url, config: &RegistryConfig) -> bool {
    host_tls_config(url, config)
        .is_some_and(|(name, _)| !config.insecure.iter().any(|entry| entry == name))
}

/// [`check_url`] for a blob download. A blob is verified by its digest, so an HTTPS registry may redirect to
/// plain HTTP storage that is listed as insecure.
pub(crate) fn check_blob_url(
    base: &BaseUrl,
    target: &Url,
    config: &RegistryConfig,
) -> Result<HostKind> {
    let mut plain = base.clone();
    let is_downgrade = base.url.scheme() == "https" && target.scheme() == "http";
    if !is_downgrade || plain.url.set_scheme("http").is_err() {
        return check_url(base, target, config);
    }
    if !is_insecure(target, config) {
        return Err(Error::invalid(format!(
            "the registry redirects from HTTPS to plain HTTP storage at `{}`: add that host to `insecure-registries` to allow it",
            origin(target)
        )));
    }
    check_url(&plain, target, config).map(|_| HostKind::Foreign)
}

/// Validates a URL that the registry at `base` pointed to.
pub(crate) fn check_url(base: &BaseUrl, target: &Url, config: &RegistryConfig) -> Result<HostKind> {
    let reject = |reason: &str| {
        Err(Error::invalid(format!(
            "refusing to follow the registry's redirect to `{}`: {reason}",
            origin(target)
        )))
    };
    if !matches!(target.scheme(), "http" | "https") {
        return reject("not an HTTP or HTTPS URL");
    }
    if !target.username().is_empty() || target.password().is_some() {
        return reject("the URL contains credentials");
    }
    if target.origin() == base.url.origin() {
        return Ok(HostKind::Registry);
    }
    let same_host = target.host_str() == base.url.host_str();
    let scope = url_scope(target);
    if scope != AddressScope::Routable && !same_host && scope != url_scope(&base.url) {
        return reject("the target is a loopback or link-local address, unlike the registry");
    }
    if target.scheme() == "http" {
        if base.url.scheme() == "https" {
            return reject("downgrade from HTTPS to plain HTTP");
        }
        if !same_host && !is_loopback(target) && !is_insecure(target, config) {
            return reject("the target uses plain HTTP and is not listed as an insecure registry");
        }
    }
    Ok(HostKind::Foreign)
}

/// Whether the token service at `realm` may receive the credentials for `registry`.
pub(crate) fn is_trusted_realm(
    registry: &str,
    base: &BaseUrl,
    realm: &Url,
    config: &RegistryConfig,
) -> bool {
    let known = KNOWN_TOKEN_HOSTS
        .iter()
        .any(|(owner, host)| *owner == registry && origin(realm) == format!("https://{host}"));
    let configured = config
        .token_hosts
        .iter()
        .any(|(owner, host)| owner == registry && matches_host(realm, host));
    realm.origin() == base.url.origin() || known || configured
}

pub(crate) fn must_verify_tls(url: &Url, config: &RegistryConfig) -> bool {
    requires_tls(url, config) || (!is_loopback(url) && !is_insecure(url, config))
}

/// Whether `url` is an HTTPS URL on `host[:port]`. The port defaults to 443.
fn is_same_host(url: &Url, host: &str) -> bool {
    let host = match host {
        DEFAULT_REGISTRY => HUB_HOST,
        other => other,
    };
    Url::parse(&format!("https://{host}/")).is_ok_and(|parsed| parsed.origin() == url.origin())
}

fn is_insecure(url: &Url, config: &RegistryConfig) -> bool {
    let in_range = ip_literal(url).is_some_and(|address| {
        config
            .insecure_ranges()
            .any(|range| range.contains(&address))
    });
    in_range || config.insecure.iter().any(|entry| matches_host(url, entry))
}

/// Whether `url` is on `entry`, a `host` (any port) or `host:port`.
fn matches_host(url: &Url, entry: &str) -> bool {
    let Ok(parsed) = Url::parse(&format!("{}://{entry}/", url.scheme())) else {
        return false;
    };
    let same_port = || parsed.port_or_known_default() == url.port_or_known_default();
    parsed.host_str() == url.host_str() && (!has_port(entry) || same_port())
}

/// Checks the raw entry, because `Url` drops a port that is the scheme's default.
fn has_port(entry: &str) -> bool {
    entry.rsplit(']').next().unwrap_or(entry).contains(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> RegistryConfig {
        RegistryConfig {
            insecure: vec![
                "lab.example:5000".into(),
                "10.1.2.3".into(),
                "10.77.0.0/24".into(),
            ],
            token_hosts: vec![("reg.example".into(), "login.example:8443".into())],
            ..RegistryConfig::default()
        }
    }

    fn base_url(registry: &str) -> BaseUrl {
        base_urls(registry, &config()).unwrap().remove(0)
    }

    fn candidates(registry: &str) -> Vec<String> {
        base_urls(registry, &config())
            .unwrap()
            .iter()
            .map(|base| format!("{} {}", base.url, base.verify))
            .collect()
    }

    #[test]
    fn plain_http_is_only_tried_where_it_is_allowed() {
        for (registry, expected) in [
            ("docker.io", &["https://registry-1.docker.io/ true"][..]),
            ("reg.example", &["https://reg.example/ true"]),
            ("reg.example:5000", &["https://reg.example:5000/ true"]),
            ("localhost.example", &["https://localhost.example/ true"]),
            ("192.168.0.1:5000", &["https://192.168.0.1:5000/ true"]),
            (
                "localhost:5000",
                &[
                    "http://localhost:5000/ false",
                    "https://localhost:5000/ false",
                ],
            ),
            (
                "127.9.9.9",
                &["http://127.9.9.9/ false", "https://127.9.9.9/ false"],
            ),
            (
                "[::1]:5000",
                &["http://[::1]:5000/ false", "https://[::1]:5000/ false"],
            ),
            (
                "lab.example:5000",
                &[
                    "https://lab.example:5000/ false",
                    "http://lab.example:5000/ false",
                ],
            ),
            (
                "10.77.0.9",
                &["https://10.77.0.9/ false", "http://10.77.0.9/ false"],
            ),
            ("10.77.1.9", &["https://10.77.1.9/ true"]),
            ("lab.example", &["https://lab.example/ true"]),
            (
                "10.1.2.3:80",
                &["https://10.1.2.3:80/ false", "http://10.1.2.3/ false"],
            ),
        ] {
            assert_eq!(candidates(registry), expected, "{registry}");
        }
    }

    /// `None` means that the target is rejected.
    #[test]
    fn validates_redirect_targets() {
        use HostKind::{Foreign, Registry};
        for (registry, target, expected) in [
            ("reg.example", "https://reg.example/v2/x", Some(Registry)),
            (
                "reg.example",
                "https://reg.example:443/v2/x",
                Some(Registry),
            ),
            ("reg.example", "https://reg.example:444/v2/x", Some(Foreign)),
            ("reg.example", "https://cdn.example/x?sig=1", Some(Foreign)),
            ("reg.example", "https://10.0.0.1/x", Some(Foreign)),
            ("reg.example", "http://reg.example/v2/x", None),
            ("reg.example", "http://cdn.example/x", None),
            ("reg.example", "http://lab.example:5000/x", None),
            ("reg.example", "https://localhost/x", None),
            ("reg.example", "https://x.localhost/x", None),
            ("reg.example", "https://127.0.0.1/x", None),
            ("reg.example", "https://127.1/x", None),
            ("reg.example", "https://0x7f000001/x", None),
            ("reg.example", "https://2130706433/x", None),
            ("reg.example", "https://0.0.0.0/x", None),
            ("reg.example", "https://[::1]/x", None),
            ("reg.example", "https://[::]/x", None),
            ("reg.example", "https://[::ffff:127.0.0.1]/x", None),
            ("reg.example", "https://169.254.169.254/latest", None),
            ("reg.example", "https://[fe80::1]/x", None),
            ("reg.example", "https://[fd00:ec2::254]/x", None),
            ("reg.example", "https://100.100.100.200/x", None),
            ("reg.example", "https://[::ffff:169.254.169.254]/x", None),
            ("reg.example", "https://user@reg.example/x", None),
            ("reg.example", "https://u:p@cdn.example/x", None),
            ("reg.example", "file:///etc/passwd", None),
            ("reg.example", "unix:/run/orc.sock", None),
            ("reg.example", "ftp://reg.example/x", None),
            ("localhost:5000", "http://localhost:5000/x", Some(Registry)),
            ("localhost:5000", "http://localhost:5001/x", Some(Foreign)),
            ("localhost:5000", "http://127.0.0.1:5000/x", Some(Foreign)),
            ("localhost:5000", "https://cdn.example/x", Some(Foreign)),
            ("localhost:5000", "http://cdn.example/x", None),
            ("localhost:5000", "http://lab.example:5000/x", Some(Foreign)),
            ("localhost:5000", "http://169.254.169.254/x", None),
            ("169.254.1.1", "https://169.254.1.1:8443/x", Some(Foreign)),
        ] {
            let target = Url::parse(target).unwrap();
            let found = check_url(&base_url(registry), &target, &config());
            assert_eq!(found.ok(), expected, "{registry} to {target}");
        }
    }

    #[test]
    fn error_omits_url_signature() {
        let target = Url::parse("http://cdn.example:81/x?X-Signature=s3cr3t").unwrap();
        let error = check_url(&base_url("reg.example"), &target, &config()).unwrap_err();
        assert!(error.to_string().contains("`http://cdn.example:81`"));
        assert!(!error.to_string().contains("s3cr3t"));
    }

    #[test]
    fn only_known_realms_are_trusted() {
        for (registry, realm, allowed) in [
            ("reg.example", "https://reg.example/token", true),
            ("reg.example", "https://reg.example:444/token", false),
            ("reg.example", "https://login.example:8443/token", true),
            ("reg.example", "https://login.example/token", false),
            ("reg.example", "https://auth.docker.io/token", false),
            ("docker.io", "https://auth.docker.io/token", true),
            ("docker.io", "https://auth.docker.io:444/token", false),
            ("docker.io", "http://auth.docker.io/token", false),
            (
                "docker.io",
                "https://auth.docker.io.evil.example/token",
                false,
            ),
            ("docker.io", "https://registry-1.docker.io/token", true),
            ("registry.gitlab.com", "https://gitlab.com/jwt/auth", true),
            ("localhost:5000", "http://localhost:5000/token", true),
            ("localhost:5000", "http://localhost:5001/token", false),
        ] {
            let url = Url::parse(realm).unwrap();
            let found = is_trusted_realm(registry, &base_url(registry), &url, &config());
            assert_eq!(found, allowed, "{registry} {realm}");
        }
    }
}
