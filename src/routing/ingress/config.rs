//! The settings that all routes of a host or of a cluster share.

pub(crate) mod acme;
pub(crate) mod federation;

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::ingress::access::AddressRange;
use orc_host::ingress::table::RouteTable;
use reqwest::Url;
use serde::Deserialize;
use serde_json::{Map, Value};

use self::acme::{DnsZone, Domain, ExternalAccount, ProxyChallenge, is_in_domain};

/// Domains for which no public CA issues certificates (RFC 8375, RFC 6761, and RFC 6762 with its appendix G).
const PRIVATE_DOMAINS: [&str; 7] = [
    "home.arpa",
    "test",
    "local",
    "internal",
    "lan",
    "home",
    "corp",
];
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The key `ingress` of the daemon's configuration, or the annotation `orc.dev/ingress` of the IngressClass.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// The ACME server's directory URL.
    pub acme_directory: String,
    /// The contact of the ACME account.
    pub acme_email: Option<String>,
    /// Additional root certificates in PEM, for a private ACME server.
    pub acme_ca: Option<String>,
    pub(crate) acme_eab: Option<ExternalAccount>,
    pub(crate) acme_dns: Vec<DnsZone>,
    /// The challenge type for hosts outside the `acme-dns` zones.
    pub(crate) acme_challenge: ProxyChallenge,
    local_domains: Option<Vec<Domain>>,
    pub(crate) federation: Option<federation::FederationSettings>,
    /// The OTLP URL to which trace spans are posted.
    pub otlp_endpoint: Option<String>,
    /// See [`RouteTable::trusted_proxies`].
    pub trusted_proxies: Option<Vec<AddressRange>>,
    /// See [`RouteTable::proxy_protocol`].
    pub proxy_protocol: Option<Vec<AddressRange>>,
    /// See [`RouteTable::access_log`].
    pub access_log: Option<bool>,
    /// For each host name of this node's own projects, the cluster namespaces that may also use it.
    pub share_hosts: BTreeMap<String, Vec<String>>,
    /// The keys about certificates that were given, as opposed to their defaults.
    #[serde(skip)]
    pub(crate) certificate_keys: Map<String, Value>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            acme_directory: LETS_ENCRYPT.into(),
            acme_email: None,
            acme_ca: None,
            acme_eab: None,
            acme_dns: Vec::new(),
            acme_challenge: ProxyChallenge::Http,
            local_domains: None,
            federation: None,
            otlp_endpoint: None,
            trusted_proxies: None,
            proxy_protocol: None,
            access_log: None,
            share_hosts: BTreeMap::new(),
            certificate_keys: Map::new(),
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

    /// Only a cluster can be a member.
    pub fn has_federation(&self) -> bool {
        self.federation.is_some()
    }

    /// The most specific `acme-dns` zone that contains `host`.
    pub(crate) fn dns_zone(&self, host: &str) -> Option<&DnsZone> {
        let zones = self
            .acme_dns
            .iter()
            .filter(|zone| is_in_domain(host, &zone.zone.0));
        zones.max_by_key(|zone| zone.zone.0.len())
    }

    /// The domain whose local CA signs for `host`, if any. Private domains are included by default only with
    /// Let's Encrypt, because another ACME server may be able to issue for them.
    pub(crate) fn local_domain(&self, host: &str) -> Option<&str> {
        let mut domains = vec!["localhost"];
        match &self.local_domains {
            Some(listed) => domains.extend(listed.iter().map(|domain| domain.0.as_str())),
            None if self.acme_directory.contains(".api.letsencrypt.org/") => {
                domains.extend(PRIVATE_DOMAINS);
            }
            None => {}
        }
        domains
            .into_iter()
            .find(|domain| is_in_domain(host, domain))
    }

    /// Parses and validates the settings.
    pub fn parse(value: &Value) -> Result<Self> {
        let mut config = serde_path_to_error::deserialize::<_, Self>(value)
            .map_err(|error| Error::invalid(error.to_string()))?;
        config.certificate_keys = value.as_object().cloned().unwrap_or_default();
        config
            .certificate_keys
            .retain(|key, _| key.starts_with("acme-") || key == "local-domains");
        config.acme_dns.iter().try_for_each(DnsZone::check)?;
        let mut dns_hosts = config
            .federation
            .iter()
            .flat_map(|federation| &federation.dns_hosts);
        if let Some(Domain(host)) = dns_hosts.find(|host| config.dns_zone(&host.0).is_none()) {
            return Err(Error::invalid(format!(
                "federation.dns-hosts: {host} is in no zone of `acme-dns`"
            )));
        }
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

#[test]
fn private_domains_use_local_ca_only_with_lets_encrypt() {
    let mut config = Config::default();
    assert_eq!(config.local_domain("nas.home.arpa"), Some("home.arpa"));
    assert_eq!(config.local_domain("*.lab.internal"), Some("internal"));
    assert_eq!(config.local_domain("myhome.arpa"), None);
    config.acme_directory = "https://ca.internal/directory".into();
    assert_eq!(config.local_domain("nas.internal"), None);
    assert_eq!(config.local_domain("a.localhost"), Some("localhost"));
}
