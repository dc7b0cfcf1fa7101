//! Selects the HTTP proxy for a URL, by the rules of Go's `httpproxy` package, which dockerd uses.
//!
//! reqwest's matcher knows neither `host:port` nor `*.domain` in `NO_PROXY`, and ignores a proxy
//! that it cannot parse. Here that is an error, but only for a request that would use the proxy.

use std::net::IpAddr;

use ipnet::IpNet;
use reqwest::Url;
use serde::Deserialize;

use orc_base::{Context, Error, Result};
use orc_host::system::proxy::Proxies;
use orc_host::system::proxy::mask;

use crate::client::address::{ip_literal, is_loopback};

/// The `proxies` object of Docker's `daemon.json`.
#[derive(Deserialize)]
#[serde(remote = "Proxies", default = "Proxies::default")]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct DaemonJson {
    http_proxy: String,
    https_proxy: String,
    no_proxy: String,
}

/// Reads the `proxies` object of `daemon.json` and checks that its URLs are usable.
pub fn from_json(value: &serde_json::Value) -> Result<Proxies> {
    let proxies =
        DaemonJson::deserialize(value).map_err(|error| Error::invalid(error.to_string()))?;
    parse(&proxies.http_proxy).context(|| "http-proxy")?;
    parse(&proxies.https_proxy).context(|| "https-proxy")?;
    Ok(proxies)
}

/// The proxy for `url`, or `None` for a direct connection.
pub fn select(proxies: &Proxies, url: &Url) -> Result<Option<Url>> {
    let mut exceptions = proxies.no_proxy.split([',', ' ']);
    if is_loopback(url) || exceptions.any(|entry| is_exempt(url, entry)) {
        Ok(None)
    } else if url.scheme() == "https" {
        parse(&proxies.https_proxy).context(|| "HTTPS_PROXY")
    } else {
        parse(&proxies.http_proxy).context(|| "HTTP_PROXY")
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

/// Whether one entry of `NO_PROXY` matches `url`.
fn is_exempt(url: &Url, entry: &str) -> bool {
    let entry = entry.trim().to_ascii_lowercase();
    let range = entry.parse::<IpNet>();
    if let Ok(range) = range.or_else(|_| entry.parse::<IpAddr>().map(IpNet::from)) {
        return ip_literal(url).is_some_and(|address| range.contains(&address));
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
    use serde_json::json;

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
            let proxy = select(&proxies("proxy:3128", no_proxy), &url).unwrap();
            assert_eq!(proxy.is_none(), direct, "{no_proxy} {host}");
        }
    }

    #[test]
    fn daemon_json_has_dockers_keys() {
        let read = from_json(&json!({"https-proxy": "proxy:3128", "no-proxy": "a.test"}));
        assert_eq!(read.unwrap(), proxies("proxy:3128", "a.test"));
        assert!(from_json(&json!({"https_proxy": "proxy:3128"})).is_err());
    }

    #[test]
    fn a_bad_url_is_reported_without_its_password() {
        for url in [
            "ftp://ann:s3cr3t@proxy",
            "http://ann:s3cr3t#@proxy",
            "ann:s3cr3t@proxy:x",
        ] {
            let error = from_json(&json!({"https-proxy": url}))
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("xxxxx@proxy") && !error.contains("s3cr3t"),
                "{error}"
            );
        }
    }
}
