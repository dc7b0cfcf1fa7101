//! Selects the HTTP proxy for a URL, by the rules of Go's `httpproxy` package, which dockerd uses.
//!
//! reqwest's matcher knows neither `host:port` nor `*.domain` in `NO_PROXY`, and ignores a proxy
//! that it cannot parse. Here that is an error, but only for a request that would use the proxy.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use reqwest::Url;
use serde::Deserialize;

use orc_base::{Context, Error, Result};

use crate::registry::address::{is_loopback, literal};

/// Proxy settings, with the key names of Docker's `daemon.json`. An empty value is unset.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Proxies {
    /// The proxy for `http` URLs.
    pub http_proxy: String,
    /// The proxy for `https` URLs.
    pub https_proxy: String,
    /// Comma-separated hosts, domains and CIDR ranges that are reached directly.
    pub no_proxy: String,
}

impl Proxies {
    /// The settings in this process's environment.
    pub fn from_env() -> Self {
        let variable = |name: &str| {
            let spellings = [name.to_owned(), name.to_ascii_lowercase()];
            let mut values = spellings.iter().filter_map(|name| std::env::var(name).ok());
            values.find(|value| !value.is_empty())
        };
        let proxy = |name| variable(name).or_else(|| variable("ALL_PROXY"));
        Self {
            http_proxy: proxy("HTTP_PROXY").unwrap_or_default(),
            https_proxy: proxy("HTTPS_PROXY").unwrap_or_default(),
            no_proxy: variable("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Takes each unset value from `fallback`.
    #[must_use]
    pub fn or(self, fallback: &Self) -> Self {
        let pick = |own: String, other: &str| if own.is_empty() { other.into() } else { own };
        Self {
            http_proxy: pick(self.http_proxy, &fallback.http_proxy),
            https_proxy: pick(self.https_proxy, &fallback.https_proxy),
            no_proxy: pick(self.no_proxy, &fallback.no_proxy),
        }
    }

    /// Applies a client's settings. Both `no_proxy` lists hold: a shell's `NO_PROXY=localhost` must
    /// not send an internal registry to the daemon's proxy.
    pub(crate) fn overridden_by(&self, mut client: Self) -> Self {
        if !client.no_proxy.is_empty() && !self.no_proxy.is_empty() {
            client.no_proxy = format!("{},{}", client.no_proxy, self.no_proxy);
        }
        client.or(self)
    }

    /// Checks that the proxy URLs are usable.
    pub fn check(&self) -> Result<()> {
        parse(&self.http_proxy).context(|| "http-proxy")?;
        parse(&self.https_proxy).context(|| "https-proxy")?;
        Ok(())
    }

    /// A copy without user names and passwords, for display.
    #[must_use]
    pub fn masked(&self) -> Self {
        Self {
            http_proxy: mask(&self.http_proxy),
            https_proxy: mask(&self.https_proxy),
            no_proxy: self.no_proxy.clone(),
        }
    }

    /// The proxy for `url`, or `None` for a direct connection.
    pub(crate) fn select(&self, url: &Url) -> Result<Option<Url>> {
        let mut exceptions = self.no_proxy.split([',', ' ']);
        if is_loopback(url) || exceptions.any(|entry| is_exempt(url, entry)) {
            Ok(None)
        } else if url.scheme() == "https" {
            parse(&self.https_proxy).context(|| "HTTPS_PROXY")
        } else {
            parse(&self.http_proxy).context(|| "HTTP_PROXY")
        }
    }
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (http, https) = (mask(&self.http_proxy), mask(&self.https_proxy));
        write!(f, "Proxies({http:?}, {https:?}, {:?})", self.no_proxy)
    }
}

fn parse(text: &str) -> Result<Option<Url>> {
    let url = match text.trim() {
        "" => return Ok(None),
        url if url.contains("://") => Url::parse(url),
        host => Url::parse(&format!("http://{host}")),
    };
    match url {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
        _ => Err(Error::invalid(format!(
            "`{}` is not a supported proxy URL: use http[s]://[user:password@]host[:port], and percent-encode special characters in the password",
            mask(text).escape_debug().take(200).collect::<String>()
        ))),
    }
}

/// Works on text, so that the password of a malformed URL is hidden too.
fn mask(text: &str) -> String {
    let Some((before, host)) = text.rsplit_once('@') else {
        return text.to_owned();
    };
    let scheme = before.find("://").map_or("", |end| &before[..end + 3]);
    format!("{scheme}xxxxx:xxxxx@{host}")
}

/// Whether one entry of `NO_PROXY` matches `url`.
fn is_exempt(url: &Url, entry: &str) -> bool {
    let entry = entry.trim().to_ascii_lowercase();
    let range = entry.parse::<IpNet>();
    if let Ok(range) = range.or_else(|_| entry.parse::<IpAddr>().map(IpNet::from)) {
        return literal(url).is_some_and(|address| range.contains(&address));
    }
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    let name = entry.strip_suffix(&port).unwrap_or(&entry);
    let domain = name.trim_start_matches("*.").trim_start_matches('.');
    let host = url.host_str().unwrap_or_default();
    let is_subdomain = url.domain().is_some() && host.ends_with(&format!(".{domain}"));
    name == "*" || (!domain.is_empty() && (host == domain || is_subdomain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(https_proxy: &str, no_proxy: &str) -> Proxies {
        Proxies {
            http_proxy: String::new(),
            https_proxy: https_proxy.into(),
            no_proxy: no_proxy.into(),
        }
    }

    #[test]
    fn no_proxy_matches_hosts_domains_ports_and_ranges() {
        for (no_proxy, host, direct) in [
            ("", "reg.example", false),
            ("", "localhost:5000", true),
            ("*", "10.1.2.3", true),
            ("a.test, REG.example", "reg.example:5000", true),
            ("example", "reg.example", true),
            (".example", "reg.example", true),
            ("*.example", "reg.example", true),
            ("eg.example", "reg.example", false),
            ("reg.example:443", "reg.example", true),
            ("reg.example:5000", "reg.example", false),
            ("10.0.0.0/8", "10.1.2.3:5000", true),
            ("10.1.2.3:5000", "10.1.2.3:5000", true),
            ("2.3", "10.1.2.3", false),
            ("fd00::1", "[fd00::1]:5000", true),
        ] {
            let url = Url::parse(&format!("https://{host}/")).unwrap();
            let proxy = proxies("proxy:3128", no_proxy).select(&url).unwrap();
            assert_eq!(proxy.is_none(), direct, "{no_proxy} {host}");
        }
    }

    #[test]
    fn a_client_replaces_the_proxy_and_adds_exceptions() {
        let daemon = proxies("daemon:1", "a.test");
        assert_eq!(daemon.overridden_by(Proxies::default()), daemon);
        let both = daemon.overridden_by(proxies("client:1", "b.test"));
        assert_eq!(both, proxies("client:1", "b.test,a.test"));
    }

    #[test]
    fn a_bad_url_is_reported_without_its_password() {
        for url in [
            "ftp://ann:s3cr3t@proxy",
            "http://ann:s3cr3t#@proxy",
            "ann:s3cr3t@proxy:x",
        ] {
            let error = proxies(url, "").check().unwrap_err().to_string();
            assert!(
                error.contains("xxxxx@proxy") && !error.contains("s3cr3t"),
                "{error}"
            );
        }
    }
}
