//! Registry settings: trust, mirrors, timeouts and retries.
//!
//! The defaults suit public registries. [`Limits`] bounds every wait and retry, so a registry cannot stall an
//! operation indefinitely. Tests set small limits instead of sleeping.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use reqwest::Url;

use orc_base::{Error, Result};
use orc_host::system::proxy::{Proxies, mask};
use orc_notation::reference::{DEFAULT_REGISTRY, Reference};

/// Settings for all registries.
#[derive(Debug, Clone, Default)]
pub struct RegistryConfig {
    /// Registries (`host`, `host:port` or a CIDR range) that may use plain HTTP or an untrusted
    /// certificate. Loopback addresses always may.
    pub insecure: Vec<String>,
    /// PEM CA certificates to trust in addition to the system store.
    pub certificates: Vec<PathBuf>,
    /// Directories laid out like Docker's `certs.d`, read at the start of each operation.
    pub certificate_directories: Vec<PathBuf>,
    /// The proxies for registries and downloads.
    pub proxies: Proxies,
    /// Docker's `config.json`, used when a request carries no credentials.
    pub credentials_file: Option<PathBuf>,
    /// Pairs of a registry and the `host[:port]` of a token service that may receive its credentials. The
    /// registry itself always may.
    pub token_hosts: Vec<(String, String)>,
    /// Per-registry settings, keyed by `host` or `host:port` as written in image references.
    pub hosts: BTreeMap<String, HostConfig>,
    pub limits: Limits,
}

/// Settings for one registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostConfig {
    /// Mirrors to try, in order, before the registry itself.
    pub mirrors: Vec<Mirror>,
    /// PEM CA certificates to trust for this registry, in addition to the system store. If any are set, the
    /// registry must use verified TLS, even on loopback.
    pub ca_files: Vec<PathBuf>,
    /// The client certificate for mutual TLS.
    pub client: Option<ClientCertificate>,
    /// The credential helper for this registry.
    pub helper: Option<PathBuf>,
}

/// Paths of a PEM certificate and its private key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClientCertificate {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// A mirror's address. `host[:port]` is contacted like a registry of that name; `https://host[:port]` and
/// `http://host[:port]` use only the given scheme. A URL may have a path: `/BASE`, `/v2/NAMESPACE` or
/// `/BASE/v2/NAMESPACE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    scheme: Option<&'static str>,
    host: String,
    /// Begins and ends with a slash.
    path: String,
}

impl Mirror {
    /// Parses and validates a mirror address.
    pub fn parse(text: &str) -> Result<Self> {
        let (scheme, host) = match (text.strip_prefix("https://"), text.strip_prefix("http://")) {
            (Some(host), _) => (Some("https"), host),
            (_, Some(host)) => (Some("http"), host),
            _ => (None, text),
        };
        let (host, path) = host.split_once('/').unwrap_or((host, ""));
        let path = format!("/{path}/").replace("//", "/");
        let url = Url::parse(&format!("https://{host}{path}"));
        let valid = match scheme {
            Some(_) => is_authority(host),
            None => check_host(host).is_ok() && path == "/",
        };
        if !valid || !url.is_ok_and(|url| url.path() == path) {
            return Err(Error::invalid(format!(
                "invalid mirror address `{}`: use host[:port] or http[s]://host[:port][/path]",
                mask(text).escape_debug().take(100).collect::<String>()
            )));
        }
        Ok(Self {
            scheme,
            host: host.to_owned(),
            path,
        })
    }

    /// The part of the path before `v2/`: empty, or ending in a slash.
    pub(crate) fn base_path(&self) -> &str {
        &self.path[1..self
            .path
            .find("/v2/")
            .map_or(self.path.len(), |index| index + 1)]
    }

    /// The name that `repository` has on this mirror.
    pub(crate) fn repository(&self, repository: &str) -> String {
        let (_, namespace) = self.path.split_once("/v2/").unwrap_or_default();
        format!("{namespace}{repository}")
    }

    /// `https` or `http`, if the address specified one.
    pub(crate) fn scheme(&self) -> Option<&'static str> {
        self.scheme
    }

    /// `host[:port]`.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }
}

impl fmt::Display for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.scheme {
            Some(scheme) => write!(
                f,
                "{scheme}://{}{}",
                self.host,
                self.path.trim_end_matches('/')
            ),
            None => f.write_str(&self.host),
        }
    }
}

/// Checks that `host` is a valid registry `host[:port]`.
pub fn check_host(host: &str) -> Result<()> {
    let reference = Reference::parse(&format!("{host}/x"));
    match reference {
        Ok(reference) if reference.registry() == host => Ok(()),
        _ => Err(Error::invalid(format!(
            "invalid registry `{}`: use host or host:port as in image references; it must contain a dot or a port",
            mask(host).escape_debug().take(100).collect::<String>()
        ))),
    }
}

/// `host[:port]`, including a host name without a dot.
fn is_authority(text: &str) -> bool {
    check_host(text).is_ok() || check_host(&format!("{text}:443")).is_ok()
}

impl RegistryConfig {
    /// Adds an entry of `insecure-registries`. A scheme is ignored, as dockerd ignores it.
    pub fn add_insecure(&mut self, entry: &str) -> Result<()> {
        let bare = entry
            .trim_start_matches("http://")
            .trim_start_matches("https://")
            .trim_end_matches('/');
        if bare.parse::<IpNet>().is_err() && !is_authority(bare) {
            return Err(Error::invalid(format!(
                "invalid registry `{}`: use host, host:port or a CIDR range such as 10.0.0.0/24",
                mask(entry).escape_debug().take(100).collect::<String>()
            )));
        }
        self.insecure.push(bare.to_owned());
        Ok(())
    }

    /// Adds an entry of `registry-mirrors`, which is a mirror of Docker Hub.
    pub fn add_hub_mirror(&mut self, address: &str) -> Result<()> {
        let hub = self.hosts.entry(DEFAULT_REGISTRY.into()).or_default();
        hub.mirrors.push(Mirror::parse(address)?);
        Ok(())
    }

    pub(crate) fn insecure_ranges(&self) -> impl Iterator<Item = IpNet> {
        self.insecure.iter().filter_map(|entry| entry.parse().ok())
    }

    /// Marks `registry` as insecure if its name resolves into an insecure range, as dockerd does.
    pub(crate) async fn resolve_insecure(&mut self, registry: &str) {
        let ranges: Vec<_> = self.insecure_ranges().collect();
        let has_ca = self
            .host(registry)
            .is_some_and(|host| !host.ca_files.is_empty());
        if ranges.is_empty() || has_ca || registry == DEFAULT_REGISTRY {
            return;
        }
        let name = registry.split(':').next().unwrap_or_default();
        let lookup = tokio::time::timeout(
            self.limits.connect_timeout,
            tokio::net::lookup_host((name, 0)),
        );
        // A name that only the proxy can resolve stays secure.
        if let Ok(Ok(mut found)) = lookup.await
            && found.any(|address| ranges.iter().any(|range| range.contains(&address.ip())))
        {
            self.insecure.push(registry.to_owned());
        }
    }

    pub(crate) fn host(&self, registry: &str) -> Option<&HostConfig> {
        self.hosts.get(registry)
    }

    pub(crate) fn mirrors(&self, registry: &str) -> &[Mirror] {
        self.host(registry).map_or(&[], |host| &host.mirrors)
    }
}

/// Timeouts, retry counts and transfer limits.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Timeout for response headers.
    pub response_timeout: Duration,
    /// Timeout for the response headers of a blob, which a cache or scanning proxy may first fetch in full.
    pub blob_response_timeout: Duration,
    /// Timeout for the entire body of a manifest, config or token response.
    pub document_timeout: Duration,
    /// How long a layer transfer may make no progress.
    pub stall_timeout: Duration,
    /// Timeout for the response after the last byte of an upload, while the registry hashes and moves the
    /// blob.
    pub commit_timeout: Duration,
    /// Attempts per request.
    pub max_attempts: u32,
    /// How often a transfer that keeps making progress is resumed.
    pub max_resumes: u32,
    /// Delay before the first retry. It doubles with each further retry.
    pub backoff: Duration,
    /// The longest delay between attempts, and the longest `Retry-After` that is honoured.
    pub max_backoff: Duration,
    /// A download that receives fewer bytes than this per `slow_window` is treated as a dead connection.
    pub slow_bytes: u64,
    /// The period over which `slow_bytes` is measured.
    pub slow_window: Duration,
    /// Concurrent layer transfers per image.
    pub parallel: usize,
    /// Chunk size of a chunked upload.
    pub chunk_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(15),
            response_timeout: Duration::from_secs(30),
            blob_response_timeout: Duration::from_secs(300),
            document_timeout: Duration::from_secs(60),
            stall_timeout: Duration::from_secs(30),
            commit_timeout: Duration::from_secs(300),
            max_attempts: 5,
            max_resumes: 100,
            backoff: Duration::from_millis(300),
            max_backoff: Duration::from_secs(60),
            slow_bytes: 16 << 10,
            slow_window: Duration::from_secs(60),
            parallel: 4,
            // Above every registry's minimum chunk size, and below proxies' body size limits.
            chunk_bytes: 16 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mirror_addresses() {
        for (text, expected) in [
            ("mirror.example", "mirror.example"),
            ("mirror.example:5000", "mirror.example:5000"),
            ("https://mirror.example/", "https://mirror.example"),
            ("http://10.0.0.1:5000", "http://10.0.0.1:5000"),
            ("https://mirror/v2/cache/", "https://mirror/v2/cache"),
            ("localhost:5000", "localhost:5000"),
            ("[::1]:5000", "[::1]:5000"),
        ] {
            assert_eq!(Mirror::parse(text).unwrap().to_string(), expected);
        }
        for bad in [
            "",
            "mirror",
            "mirror.example/path",
            "https://mirror.example/a/../b",
            "https://mirror.example/a?b",
            "https://..",
            "ftp://mirror.example",
            "https://user@mirror.example",
            "https://",
            "mirror.example:0",
            "mirror.example:99999",
            "a b.example",
            "../x",
        ] {
            assert!(Mirror::parse(bad).is_err(), "{bad}");
        }
    }
}
