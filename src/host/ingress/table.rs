//! The route table: all that one node's proxy needs to know. Compose routes, Ingresses and HTTPRoutes compile to it.
//!
//! A proxy may be older or newer than its daemon, so every member has a default.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A complete configuration, which replaces the previous one.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteTable {
    /// The most specific host wins: an exact one, the longest wildcard, then none. Among the routes of one host
    /// the first match wins. If none of them matches, the next less specific host is tried.
    pub routes: Vec<Route>,
    /// By name.
    pub upstreams: BTreeMap<String, Upstream>,
    /// By server name: exact, `*.example.com` for one label, or empty for all others.
    pub certificates: BTreeMap<String, KeyPair>,
    /// Key authorizations by token, served below `/.well-known/acme-challenge/` before any route.
    pub challenges: BTreeMap<String, String>,
    /// The service that each container or pod belongs to, for internal routes.
    pub callers: BTreeMap<IpAddr, String>,
    /// Which clients the NetworkPolicies of a cluster let reach which endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<super::policies::RoutePolicies>,
    /// The URL to which spans are posted as OTLP/HTTP.
    pub otlp_endpoint: Option<String>,
}

/// Which requests go where.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Route {
    /// Routes of one name share their metrics and their rate limit.
    pub name: String,
    /// Which requests.
    pub matcher: Matcher,
    /// One is chosen by weight. Without any weight, the response is 500.
    pub backends: Vec<Backend>,
    /// Changes to requests and responses.
    pub filters: Filters,
    /// Timeouts, retries and limits.
    pub policy: Policy,
}

/// Conditions that must all hold.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Matcher {
    /// Where the request arrives.
    pub entry: Entry,
    /// In lower case: exact, `*.example.com`, or empty for all.
    pub host: String,
    /// Whether a wildcard matches several labels, as in the Gateway API. In an Ingress it matches one.
    pub deep_wildcard: bool,
    /// Compared with the normalized path.
    pub path: PathMatch,
    /// In upper case.
    pub method: Option<String>,
    /// By name, in lower case.
    pub headers: BTreeMap<String, TextMatch>,
    /// Query parameters by name.
    pub query: BTreeMap<String, TextMatch>,
}

/// A listener of the proxy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Entry {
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
    /// The whole path.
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

/// A share of a route's requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backend {
    /// If the table has no such upstream, the response is 500.
    pub upstream: String,
    /// Relative to the route's other backends.
    pub weight: u32,
    /// For a canary: the upstream that repeats a request which failed here, if it can be repeated.
    pub stable: Option<String>,
}

/// The replicas of a service on one port.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Upstream {
    /// Those that are ready. Without any, the response is 503.
    pub endpoints: Vec<SocketAddr>,
    /// Whether all requests use HTTP/2 without TLS. Those of gRPC always do.
    pub h2c: bool,
    /// How long a request waits while no endpoint accepts a connection, because the service is starting or idle.
    pub wait: Duration,
    /// The addresses at which other services call this one.
    pub intercept: Vec<SocketAddr>,
}

/// The filters of the Gateway API.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Filters {
    /// For the request.
    pub request_headers: HeaderEdits,
    /// For the response.
    pub response_headers: HeaderEdits,
    /// Responds with a redirect, and calls no backend.
    pub redirect: Option<Redirect>,
    /// Changes the host and path that the backend gets.
    pub rewrite: Rewrite,
    /// Upstreams that get a copy, whose response is ignored.
    pub mirrors: Vec<Mirror>,
}

/// Changes to headers.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderEdits {
    /// Replace all values.
    pub set: Vec<(String, String)>,
    /// Append a value.
    pub add: Vec<(String, String)>,
    /// By name.
    pub remove: Vec<String>,
}

/// Another host or path.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rewrite {
    /// Replaces the host.
    pub host: Option<String>,
    /// Replaces the whole path.
    pub path: Option<String>,
    /// Replaces the prefix that the route matched.
    pub prefix: Option<String>,
}

/// A redirect. What it does not name comes from the request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Redirect {
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
    /// `http` or `https`. Without `port`, it implies the proxy's port for that scheme.
    pub scheme: Option<String>,
    /// Left out of the URL if it is the scheme's default.
    pub port: Option<u16>,
    /// The host and path.
    pub to: Rewrite,
}

/// A copy of requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Mirror {
    /// Its name in the table.
    pub upstream: String,
    /// From 0 to 1.
    pub share: f64,
}

/// How a route deals with load and failures.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Policy {
    /// The time until the response's headers, over all attempts. The response is then 504.
    pub timeout: Option<Duration>,
    /// The same for each attempt.
    pub attempt_timeout: Option<Duration>,
    /// How often an idempotent request is repeated after 502, 503, 504 or a timeout. Regardless of this, another
    /// endpoint gets any request that was not sent, and an idempotent one whose connection closed without a response.
    pub retries: u8,
    /// For this node.
    pub rate_limit: Option<RateLimit>,
    /// For each endpoint.
    pub breaker: Option<Breaker>,
    /// Responds in place of the proxy's own 502, 503 and 504.
    pub fallback: Option<Fallback>,
    /// For an internal route: the [`RouteTable::callers`] that may use it. Others get 403.
    pub allow: Option<Vec<String>>,
}

/// A token bucket. Requests beyond it get 429.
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

/// What a client gets when no endpoint can respond.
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
        /// The `Content-Type`.
        content_type: String,
        /// The body.
        body: String,
    },
}

/// A certificate chain and its private key, in PEM.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyPair {
    /// The leaf first.
    pub chain: String,
    /// PKCS #8, PKCS #1 or SEC 1.
    pub key: String,
}

impl KeyPair {
    /// Sorts the PEM blocks of a text into certificates and the rest.
    pub fn from_bundle(text: &str) -> Self {
        let mut pair = Self::default();
        for block in text.split("-----BEGIN ").skip(1) {
            let is_certificate = block.starts_with("CERTIFICATE-");
            let part = if is_certificate {
                &mut pair.chain
            } else {
                &mut pair.key
            };
            *part += &format!("-----BEGIN {}\n", block.trim_end());
        }
        pair
    }
}

impl std::fmt::Debug for KeyPair {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("KeyPair").finish_non_exhaustive()
    }
}
