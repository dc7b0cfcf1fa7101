//! Settings for ACME challenges and accounts. They refer to keys but never contain them, because many users
//! can read a cluster's settings.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use orc_base::error::excerpt;
use orc_base::name::dns_label;
use orc_base::{Error, Result};
use orc_host::ingress::settings::{PositiveDuration, Scalar};
use serde::Deserialize;

const DEFAULT_DELAY: Duration = Duration::from_secs(60);
const MAX_DELAY: Duration = Duration::from_secs(3600);

/// A domain name in lower case, without the final dot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Domain(pub(crate) String);

impl TryFrom<String> for Domain {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        if name
            .split('.')
            .all(|label| !label.is_empty() && dns_label(label) == label)
        {
            Ok(Self(name))
        } else {
            Err(format!(
                "`{}` is not a domain, such as example.com",
                excerpt(&text)
            ))
        }
    }
}

/// Whether `host` is `domain` or one of its subdomains.
pub(super) fn is_in_domain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// A challenge that the proxy answers.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub(crate) enum ProxyChallenge {
    #[serde(rename = "http-01")]
    Http,
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
}

/// External account binding (RFC 8555, 7.3.4).
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct ExternalAccount {
    pub(crate) key_id: String,
    pub(crate) key_from: String,
}

/// A zone whose hosts are validated with DNS-01.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct DnsZone {
    pub(crate) zone: Domain,
    pub(crate) rfc2136: Option<Rfc2136>,
    pub(crate) hook: Option<String>,
    propagation_delay: Option<Scalar<PositiveDuration>>,
}

impl DnsZone {
    /// How long to wait for a new record to reach all of the zone's servers.
    pub(crate) fn delay(&self) -> Duration {
        self.propagation_delay
            .map_or(DEFAULT_DELAY, |delay| delay.0.0)
    }

    pub(super) fn check(&self) -> Result<()> {
        let problem = if self.rfc2136.is_some() == self.hook.is_some() {
            "set either `rfc2136` or `hook`"
        } else if self.delay() > MAX_DELAY {
            "propagation-delay: at most 1h"
        } else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "acme-dns: zone {}: {problem}",
            self.zone.0
        )))
    }
}

/// A DNS server that accepts TSIG-signed updates.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Rfc2136 {
    server: String,
    pub(crate) key_name: String,
    pub(crate) key_from: String,
    #[serde(default)]
    pub(crate) algorithm: Algorithm,
}

impl Rfc2136 {
    /// `HOST:PORT`.
    pub(crate) fn address(&self) -> String {
        match self.server.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => SocketAddr::new(address, 53).to_string(),
            Err(_) if self.server.contains(':') => self.server.clone(),
            Err(_) => format!("{}:53", self.server),
        }
    }
}

/// The algorithm of a TSIG key.
#[derive(Debug, Clone, Copy, PartialEq, Default, Deserialize)]
pub(crate) enum Algorithm {
    #[default]
    #[serde(rename = "hmac-sha256")]
    Sha256,
    #[serde(rename = "hmac-sha384")]
    Sha384,
    #[serde(rename = "hmac-sha512")]
    Sha512,
}
