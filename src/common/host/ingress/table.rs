//! The route table, which is the complete configuration of one node's proxy. Compose routes, Ingresses and
//! HTTPRoutes compile to it.
//!
//! A proxy may be older or newer than its daemon, so every field has a default. Ignoring a security setting
//! would be unsafe, so a route or upstream that has one is serialized inside a placeholder that serves
//! nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use crate::ingress::access::KeyPair;
use crate::ingress::access::{Access, AddressRange, BackendTls};

/// A complete configuration, which replaces the previous one.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteTable {
    /// The most specific host wins: an exact one, the longest wildcard, then none. Among the routes of one host
    /// the first match wins. If none of them matches, the next less specific host is tried.
    #[serde(deserialize_with = "wire::read_routes")]
    pub routes: Vec<Route>,
    /// Keyed by name.
    #[serde(deserialize_with = "wire::read_upstreams")]
    pub upstreams: BTreeMap<String, Upstream>,
    /// Keyed by server name: exact, `*.example.com` (matches one label), or empty for the default
    /// certificate.
    pub certificates: BTreeMap<String, KeyPair>,
    /// ACME key authorizations by token, served under `/.well-known/acme-challenge/` before any route.
    pub challenges: BTreeMap<String, String>,
    /// The service that each container or pod belongs to, for internal routes.
    pub callers: BTreeMap<IpAddr, String>,
    /// The cluster's NetworkPolicies, which restrict the endpoints that each client may reach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<super::policies::RoutePolicies>,
    /// The URL to which spans are posted as OTLP/HTTP.
    pub otlp_endpoint: Option<String>,
    /// Peers whose `X-Forwarded-*` headers are trusted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<AddressRange>,
    /// The peers whose connections start with a PROXY protocol header.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_protocol: Vec<AddressRange>,
    /// Whether requests are logged. A route can override this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub access_log: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federation: Option<super::federation::Federation>,
    /// For each entry, the proxy also listens on loopback, on the first of these ports that is free.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loopback_ports: Vec<(ListenerKind, Vec<u16>)>,
}

/// Maps matching requests to backends.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Route {
    /// Routes with the same name share metrics and a rate limit.
    pub name: String,
    pub matcher: Matcher,
    /// Hosts excluded from the match: exact, or `*.example.com` at any depth.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except_hosts: Vec<String>,
    /// One backend is chosen by weight. If all weights are zero, the response is 500.
    pub backends: Vec<Backend>,
    /// Changes to requests and responses.
    pub filters: Filters,
    /// Timeouts, retries and limits.
    pub policy: Policy,
    #[serde(skip_serializing_if = "Access::is_open")]
    pub access: Access,
    /// Marks the route of a service's name, which nobody has declared. It opens no port to other hosts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_implicit: bool,
}

impl Route {
    /// Whether `except_hosts` matches `host`.
    pub fn excludes_host(&self, host: &str) -> bool {
        self.except_hosts.iter().any(|name| {
            name.strip_prefix('*')
                .map_or(name == host, |domain| host.ends_with(domain))
        })
    }

    /// The namespace of a cluster's route, or the project of a host's.
    pub fn scope(&self) -> &str {
        self.name.rsplit('/').nth(1).unwrap_or_default()
    }
}

/// Conditions that must all hold.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Matcher {
    /// The listener on which the request arrives.
    #[serde(rename = "entry")]
    pub listener: ListenerKind,
    /// Lowercase. Exact, `*.example.com`, or empty for all hosts.
    pub host: String,
    /// Whether a wildcard matches several labels, as in the Gateway API. In an Ingress it matches one.
    pub deep_wildcard: bool,
    /// Compared with the normalized path.
    pub path: PathMatch,
    /// In upper case.
    pub method: Option<String>,
    /// Keyed by lowercase header name.
    pub headers: BTreeMap<String, TextMatch>,
    /// Query parameters by name.
    pub query: BTreeMap<String, TextMatch>,
    /// The node addresses on which the route is served. Empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Gives a regular expression the precedence of a prefix of this length. Otherwise it precedes all prefixes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rank: Option<usize>,
}

impl Matcher {
    /// Sort key among the routes of a host; the greatest wins. This is the Gateway API's order, which
    /// subsumes that of Ingress.
    pub fn precedence(&self) -> impl Ord + use<> {
        let path = match &self.path {
            PathMatch::Exact(_) => (2, 0, 0),
            PathMatch::Regex(pattern) => self
                .rank
                .map_or((1, 0, pattern.len()), |rank| (0, rank, pattern.len())),
            PathMatch::Prefix(prefix) => (0, prefix.trim_end_matches('/').len(), 0),
        };
        (
            path,
            self.method.is_some(),
            self.headers.len(),
            self.query.len(),
            !self.addresses.is_empty(),
        )
    }
}

/// A listener of the proxy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ListenerKind {
    /// Port 80.
    #[default]
    Http,
    /// Port 443.
    Https,
    /// Calls to the [`Upstream::intercept`] addresses of the named upstream, which the node redirects to the proxy.
    Internal(String),
}

/// A condition on the path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathMatch {
    /// Matches the whole path.
    Exact(String),
    /// A regular expression for the whole path.
    Regex(String),
    /// Whole segments: `/a` and `/a/` match `/a` and `/a/b`, but not `/ab`.
    Prefix(String),
}

impl Default for PathMatch {
    fn default() -> Self {
        Self::Prefix("/".into())
    }
}

/// A condition on a value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TextMatch {
    /// Case-sensitive.
    Exact(String),
    /// A regular expression for the whole value.
    Regex(String),
}

/// A weighted destination for a route's requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backend {
    /// If the table has no such upstream, the response is 500.
    pub upstream: String,
    /// Relative to the route's other backends.
    pub weight: u32,
    /// For a canary: the upstream on which a failed request is retried, if it is safe to retry.
    pub stable: Option<String>,
}

/// The replicas of a service on one port.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Upstream {
    /// The ready endpoints. If there are none, the response is 503.
    pub endpoints: Vec<SocketAddr>,
    /// Whether all requests use HTTP/2. gRPC requests always do.
    pub h2c: bool,
    /// How long a request waits while no endpoint accepts a connection, because the service is starting or idle.
    pub wait: Duration,
    /// The addresses at which other services call this one.
    pub intercept: Vec<SocketAddr>,
    /// `None` means plaintext connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<BackendTls>,
}

/// The filters of the Gateway API.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Filters {
    pub request_headers: HeaderEdits,
    pub response_headers: HeaderEdits,
    /// Responds with a redirect, and calls no backend.
    pub redirect: Option<Redirect>,
    /// Rewrites the host and path sent to the backend.
    pub rewrite: Rewrite,
    /// Upstreams that get a copy, whose response is ignored.
    pub mirrors: Vec<Mirror>,
    /// Answers preflight requests, and replaces the backend's CORS headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cors: Option<Cors>,
    /// Whether text responses are compressed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub compress: bool,
    /// Overrides [`RouteTable::access_log`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log: Option<bool>,
}

/// Cross-origin resource sharing. In each list, `*` matches everything.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Cors {
    /// Such as `https://example.com` or `https://*.example.com:8443`.
    pub origins: Vec<String>,
    /// The allowed methods.
    pub methods: Vec<String>,
    /// The allowed request headers.
    pub headers: Vec<String>,
    /// The response headers that scripts may read.
    pub expose: Vec<String>,
    /// Whether requests may carry cookies. Browsers ignore it for the origin `*`.
    pub credentials: bool,
    /// How long a preflight may be cached, in seconds.
    pub max_age: Option<u64>,
}

/// Changes to headers.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderEdits {
    /// Replace all existing values.
    pub set: Vec<(String, String)>,
    /// Append a value.
    pub add: Vec<(String, String)>,
    /// Header names.
    pub remove: Vec<String>,
}

/// A rewrite of the host or path.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rewrite {
    /// Replaces the host.
    pub host: Option<String>,
    /// Replaces the whole path.
    pub path: Option<String>,
    /// Replaces the prefix that the route matched.
    pub prefix: Option<String>,
    /// Replaces the whole path, and may add a query. `$1` to `$9` are the groups of a [`PathMatch::Regex`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
}

/// A redirect. Unset parts of the URL are taken from the request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Redirect {
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
    /// `http` or `https`. Without `port`, it implies the proxy's port for that scheme.
    pub scheme: Option<String>,
    /// Left out of the URL if it is the scheme's default.
    pub port: Option<u16>,
    /// The target host and path.
    pub to: Rewrite,
}

/// Sends a copy of requests to another upstream.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Mirror {
    /// The upstream's name in the table.
    pub upstream: String,
    /// The fraction of requests to mirror, from 0 to 1.
    pub share: f64,
}

/// How a route handles load and failures.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Policy {
    /// Maximum time from the request's last byte to the response headers, across all attempts. On expiry the
    /// response is 504.
    pub timeout: Option<Duration>,
    /// Like `timeout`, but per attempt.
    pub attempt_timeout: Option<Duration>,
    /// How often an idempotent request is retried after 502, 503, 504 or a timeout. Independently of this, a
    /// request moves to another endpoint if it was never sent, or if it is idempotent and its connection
    /// closed without a response.
    pub retries: u8,
    /// Enforced per node.
    pub rate_limit: Option<RateLimit>,
    /// Tracked per endpoint.
    pub breaker: Option<Breaker>,
    /// Responds in place of the proxy's own 502, 503 and 504.
    pub fallback: Option<Fallback>,
    /// Whether to try the [`RouteTable::federation`] before the fallback, and to serve its requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failover: bool,
    /// For an internal route: the [`RouteTable::callers`] that may use it. Others get 403.
    pub allow: Option<Vec<String>>,
    /// Pins a client to one endpoint of a backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
}

/// Session affinity by cookie.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Affinity {
    /// The cookie's name.
    pub cookie: String,
    /// Such as `Path=/; HttpOnly`.
    pub attributes: String,
}

/// A token bucket. Requests over the limit get 429.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RateLimit {
    /// Requests per second.
    pub rate: f64,
    /// The size of the bucket.
    pub burst: u32,
    /// Whether each client address has its own bucket.
    pub per_client: bool,
}

/// A circuit breaker: ejects a failing endpoint, and later lets one request probe it.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Breaker {
    /// Consecutive 5xx responses, timeouts and connection errors.
    pub failures: u32,
    /// The time until the probe.
    pub cooldown: Duration,
}

/// The response used when no endpoint is available.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fallback {
    /// The response of another upstream.
    Upstream(String),
    /// A fixed response.
    #[serde(rename_all = "camelCase")]
    Response {
        /// From 200 to 599.
        status: u16,
        content_type: String,
        body: String,
    },
}

/// Release 0.4.0 sends and stores a protected route or upstream inside a placeholder that serves nothing.
mod wire {
    use std::collections::BTreeMap;

    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer};
    use serde_json::Value;

    use super::{Route, Upstream};

    #[derive(Deserialize)]
    struct Decoded<T> {
        #[serde(flatten)]
        outer: T,
        protected: Option<Value>,
    }

    impl<T: DeserializeOwned> Decoded<T> {
        /// If the protected value cannot be decoded, the placeholder stays in effect.
        fn into_inner(self) -> T {
            let inner = self
                .protected
                .and_then(|value| serde_json::from_value(value).ok());
            inner.unwrap_or(self.outer)
        }
    }

    pub(super) fn read_routes<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Route>, D::Error> {
        let routes = Vec::<Decoded<Route>>::deserialize(deserializer)?;
        Ok(routes.into_iter().map(Decoded::into_inner).collect())
    }

    pub(super) fn read_upstreams<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BTreeMap<String, Upstream>, D::Error> {
        let upstreams = BTreeMap::<String, Decoded<Upstream>>::deserialize(deserializer)?;
        Ok(upstreams
            .into_iter()
            .map(|(name, decoded)| (name, decoded.into_inner()))
            .collect())
    }
}
