//! The settings that all routes of a host or of a cluster share.

use orc_base::{Error, Result};
use orc_host::ingress::access::AddressRange;
use orc_host::ingress::table::RouteTable;
use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The key `ingress` of the daemon's configuration, or the annotation `orc.dev/ingress` of the IngressClass.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// The ACME server.
    pub acme_directory: String,
    /// The contact of the ACME account.
    pub acme_email: Option<String>,
    /// Further roots in PEM, for a private ACME server.
    pub acme_ca: Option<String>,
    /// The URL to which spans are posted.
    pub otlp_endpoint: Option<String>,
    /// See [`RouteTable::trusted_proxies`].
    pub trusted_proxies: Option<Vec<AddressRange>>,
    /// See [`RouteTable::proxy_protocol`].
    pub proxy_protocol: Option<Vec<AddressRange>>,
    /// See [`RouteTable::access_log`].
    pub access_log: Option<bool>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            acme_directory: LETS_ENCRYPT.into(),
            acme_email: None,
            acme_ca: None,
            otlp_endpoint: None,
            trusted_proxies: None,
            proxy_protocol: None,
            access_log: None,
        }
    }
}

impl Config {
    /// Overrides the table's settings with those that are set here.
    pub fn configure(&self, table: &mut RouteTable) {
        table.otlp_endpoint = self.otlp_endpoint.clone().or(table.otlp_endpoint.take());
        if let Some(ranges) = &self.trusted_proxies {
            table.trusted_proxies.clone_from(ranges);
        }
        if let Some(ranges) = &self.proxy_protocol {
            table.proxy_protocol.clone_from(ranges);
        }
        table.access_log = self.access_log.unwrap_or(table.access_log);
    }

    /// Reads and checks a mapping.
    pub fn parse(value: &Value) -> Result<Self> {
        let config = Self::deserialize(value).map_err(|error| Error::invalid(error.to_string()))?;
        let has_scheme =
            |url: &str, scheme| Url::parse(url).is_ok_and(|url| url.scheme() == scheme);
        if !has_scheme(&config.acme_directory, "https") {
            return Err(Error::invalid("acme-directory: expected an https URL"));
        }
        if config
            .otlp_endpoint
            .as_ref()
            .is_some_and(|url| !has_scheme(url, "http"))
        {
            return Err(Error::invalid(
                "otlp-endpoint: expected an http URL, such as http://127.0.0.1:4318/v1/traces",
            ));
        }
        Ok(config)
    }
}
