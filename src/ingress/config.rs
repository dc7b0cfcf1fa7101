//! The settings that all routes of a host or of a cluster share.

use orc_base::{Error, Result};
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
}

impl Default for Config {
    fn default() -> Self {
        Self {
            acme_directory: LETS_ENCRYPT.into(),
            acme_email: None,
            acme_ca: None,
            otlp_endpoint: None,
        }
    }
}

impl Config {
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
