//! Parses and validates route settings: `x-orc-route` in a Compose file, and the [`ROUTE`] label or
//! annotation.

mod checks;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use orc_base::error::excerpt;
use orc_base::units::{parse_bytes, parse_duration};
use orc_base::{Error, Result};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::ingress::access::{self, AddressRange};
use crate::ingress::{hosts, htpasswd};

/// The label of a Swarm service, and the annotation of a Service, Ingress or HTTPRoute, with route settings.
pub const ROUTE: &str = "orc.dev/route";
/// The annotation of a Deployment with [`Canary`] settings.
pub const CANARY: &str = "orc.dev/canary";
/// The annotation of a Deployment with the time after which it is scaled to zero.
pub const IDLE_TIMEOUT: &str = "orc.dev/idle-timeout";

/// The keys that restrict access. An empty value is an error, since it would silently leave the route open.
const ACCESS_CONTROL_KEYS: [&str; 6] = [
    "basic_auth",
    "forward_auth",
    "allow_from",
    "deny_from",
    "client_certificate",
    "backend_tls",
];

/// One route to the service that declares it.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RouteSettings {
    /// Exact, or `*.example.com`.
    pub host: Option<String>,
    /// Never set after parsing: see [`hosts::one_per_host`].
    pub redirect_from: Option<Value>,
    /// Responds with a redirect instead of calling the service.
    pub redirect: Option<Scalar<RedirectTarget>>,
    pub redirect_status: Option<Scalar<u16>>,
    /// They replace the service's. An empty value removes the header.
    pub response_headers: BTreeMap<String, Scalar<String>>,
    /// Session affinity by cookie: a boolean, or a mapping.
    #[serde(deserialize_with = "sticky")]
    pub sticky: Option<Sticky>,
    /// Makes this a route for service-to-service calls: to this service (`true`) or to the named one.
    pub internal: Option<Scalar<String>>,
    /// The container's port.
    pub port: Option<Scalar<u16>>,
    /// A path prefix, matched on whole segments.
    pub path: Option<String>,
    /// Headers that the request must have.
    pub headers: BTreeMap<String, Scalar<String>>,
    /// Relative weight among routes with the same match conditions.
    pub weight: Option<Scalar<u16>>,
    /// Whether to strip the path prefix before forwarding.
    pub strip_prefix: Scalar<bool>,
    /// Whether the service speaks only HTTP/2.
    pub h2c: Scalar<bool>,
    pub tls: Option<Tls>,
    /// Overrides the default of [`Self::redirects_to_https`].
    pub https_redirect: Option<Scalar<bool>>,
    /// Maximum time until the response headers arrive.
    pub timeout: Option<Scalar<PositiveDuration>>,
    /// How often an idempotent request is retried.
    pub retries: Scalar<u8>,
    /// A service that gets a copy of each request.
    pub mirror: Option<Scalar<Target>>,
    /// Requests per second, or a mapping.
    #[serde(deserialize_with = "rate_limit")]
    pub rate_limit: Option<RateLimit>,
    pub breaker: Option<Breaker>,
    /// Serves requests when the service is unavailable.
    pub fallback: Option<Fallback>,
    /// Whether other members of the federation serve requests while the service is unavailable.
    pub failover: Scalar<bool>,
    /// The services that may call it: `NAME`, or `PROJECT/NAME`.
    pub allow: Option<Vec<String>>,
    /// Canary settings for new versions.
    pub canary: Option<Canary>,
    /// Stop the service after this long without requests.
    pub idle_timeout: Option<Scalar<PositiveDuration>>,
    pub basic_auth: Option<BasicAuth>,
    /// A service that authorizes each request.
    pub forward_auth: Option<ForwardAuth>,
    /// The other projects whose `forward_auth` may name this service, or `*`.
    pub share_auth: Vec<String>,
    /// The only client addresses that are served.
    pub allow_from: Option<Vec<AddressRange>>,
    /// Client addresses that are never served.
    pub deny_from: Vec<AddressRange>,
    /// Mutual TLS with clients.
    pub client_certificate: Option<ClientCertificate>,
    /// TLS to the service.
    pub backend_tls: Option<BackendTls>,
    /// Maximum size of a request body.
    pub max_body_size: Option<Scalar<Size>>,
    /// Cross-origin resource sharing.
    pub cors: Option<Cors>,
    /// Whether text responses are compressed.
    pub compress: Scalar<bool>,
    /// Overrides the `access-log` of the ingress.
    pub access_log: Option<Scalar<bool>>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "{secret: NAME}")]
pub struct BasicAuth {
    /// A secret with an htpasswd file.
    pub secret: String,
    /// Shown in the browser's prompt.
    pub realm: Option<String>,
}

/// Forward authentication. See [`access::ForwardAuth`].
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "{service: NAME, path: PATH}")]
pub struct ForwardAuth {
    /// The authorization service.
    pub service: Scalar<Target>,
    /// Has no default, because the root path of most services would admit every request.
    pub path: String,
    /// Headers copied from the authorization response to the request.
    #[serde(default)]
    pub response_headers: Vec<String>,
    /// The URL to which the client is redirected instead of getting 401.
    pub sign_in: Option<String>,
}

/// Mutual TLS with clients.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "{ca: SECRET}")]
pub struct ClientCertificate {
    /// A secret with the trusted CAs.
    pub ca: String,
    /// Whether a client without a certificate is served.
    #[serde(default)]
    pub optional: Scalar<bool>,
}

/// TLS to the service.
#[derive(Debug, Clone, PartialEq)]
pub enum BackendTls {
    /// `identity`: mutual TLS with the service's SPIFFE certificate.
    Identity,
    /// Trust settings given as a mapping.
    Declared(BackendTrust),
    /// Converted from another configuration format, with its secrets already read.
    Resolved(access::BackendTls),
}

impl<'de> Deserialize<'de> for BackendTls {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        if value == "identity" {
            return Ok(Self::Identity);
        }
        BackendTrust::deserialize(value)
            .map(Self::Declared)
            .map_err(serde::de::Error::custom)
    }
}

/// How the service's certificate is verified.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "`identity` or {ca: SECRET, name: NAME}"
)]
pub struct BackendTrust {
    /// A secret with the trusted CAs. Defaults to the node's trust store.
    pub ca: Option<String>,
    /// The DNS name or URI that the certificate must have.
    pub name: Option<String>,
    /// Accepts any certificate.
    pub insecure: Scalar<bool>,
}

/// Cross-origin resource sharing.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "{origins: [ORIGIN]}")]
pub struct Cors {
    /// `*`, or origins such as `https://*.example.com`.
    pub origins: Vec<String>,
    /// The allowed methods. Defaults to all.
    pub methods: Option<Vec<String>>,
    /// The allowed request headers. Defaults to all.
    pub headers: Option<Vec<String>>,
    /// The response headers that scripts may read.
    pub expose: Vec<String>,
    /// Whether requests may carry cookies.
    pub credentials: Scalar<bool>,
    /// How long a preflight may be cached.
    pub max_age: Option<Scalar<PositiveDuration>>,
}

impl Cors {
    fn check(&self) -> Result<()> {
        let is_origin = |origin: &String| match origin.split_once("://") {
            Some((scheme, host)) => {
                is_name(scheme) && host.trim_start_matches("*.").splitn(2, ':').all(is_name)
            }
            None => origin == "*" && !self.credentials.0,
        };
        require(
            !self.origins.is_empty() && self.origins.iter().all(is_origin),
            "cors.origins: expected origins such as https://example.com, or `*` without `credentials`",
        )?;
        let mut names = self
            .methods
            .iter()
            .chain(&self.headers)
            .flatten()
            .chain(&self.expose);
        require(
            names.all(|name| name == "*" || is_name(name)),
            "cors: invalid method or header name",
        )
    }
}

/// A positive number of bytes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Size(pub u64);

impl FromStr for Size {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let bytes = parse_bytes(text)?;
        require(bytes > 0, "must be more than 0")?;
        Ok(Self(bytes))
    }
}

/// The kind of content that a route expects in a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretUse {
    /// A chain and its key.
    Certificate,
    /// An htpasswd file.
    Passwords,
    /// CA certificates.
    CaCertificates,
}

impl SecretUse {
    /// Performs the checks that need no cryptography, so that a client can reject a bad secret before it
    /// changes anything.
    pub fn check(self, text: &str) -> Result<()> {
        match self {
            Self::Certificate => Ok(()),
            Self::Passwords => htpasswd::parse(text).map(drop),
            Self::CaCertificates => require(
                text.contains("-----END CERTIFICATE-----"),
                "no CA certificate in PEM found",
            ),
        }
    }
}

/// A scalar that may also be written as a string, as it is after interpolation.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Scalar<T>(pub T);

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Scalar<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = match Value::deserialize(deserializer)? {
            Value::String(text) => text,
            scalar @ (Value::Number(_) | Value::Bool(_)) => scalar.to_string(),
            _ => return Err(D::Error::custom("expected a single value")),
        };
        let invalid =
            |error| D::Error::custom(format!("invalid value `{}`: {error}", excerpt(&text)));
        text.parse().map(Self).map_err(invalid)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PositiveDuration(pub Duration);

impl FromStr for PositiveDuration {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let duration = parse_duration(text)?;
        require(!duration.is_zero(), "must be more than 0s")?;
        Ok(Self(duration))
    }
}

/// `[PROJECT/]SERVICE[:PORT]`.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    /// Defaults to the route's project or namespace. Only `forward_auth` may set it.
    pub project: Option<String>,
    pub service: String,
    /// Defaults to the route's port.
    pub port: Option<u16>,
}

impl FromStr for Target {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || Error::invalid("expected SERVICE or SERVICE:PORT");
        let (service, port) = match text.split_once(':') {
            Some((service, port)) => (service, Some(port.parse().map_err(|_| invalid())?)),
            None => (text, None),
        };
        let (project, service) = match service.split_once('/') {
            Some((project, service)) => (Some(project.to_owned()), service),
            None => (None, service),
        };
        if !is_name(service) || project.as_deref().is_some_and(|name| !is_name(name)) {
            return Err(invalid());
        }
        let service = service.to_owned();
        Ok(Self {
            project,
            service,
            port,
        })
    }
}

/// `[SCHEME://]HOST[:PORT][/PATH]` or `/PATH`. What is left out comes from the request.
#[derive(Debug, Clone, PartialEq)]
pub struct RedirectTarget {
    pub scheme: Option<&'static str>,
    pub host: Option<String>,
    pub port: Option<u16>,
    /// Replaces the route's `path`.
    pub prefix: Option<String>,
}

impl FromStr for RedirectTarget {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        const EXPECTED: &str = "expected a host name, a path or an HTTP URL, without a query";
        let (scheme, port, rest) = match text.split_once("://") {
            Some(("http", rest)) => (Some("http"), Some(80), rest),
            Some(("https", rest)) => (Some("https"), Some(443), rest),
            _ => (None, None, text),
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (
                host,
                Some(port.parse().map_err(|_| Error::invalid(EXPECTED))?),
            ),
            None => (authority, port),
        };
        let host = hosts::normalize(host);
        require(
            (is_name(&host) || text.starts_with('/'))
                && (path.is_empty() || is_path(path))
                && port != Some(0),
            EXPECTED,
        )?;
        let [host, prefix] =
            [host, path.to_owned()].map(|part| Some(part).filter(|part| !part.is_empty()));
        Ok(Self {
            scheme,
            host,
            port,
            prefix,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Sticky {
    /// The cookie's name.
    pub cookie: Option<String>,
    /// Defaults to the browser's session.
    pub max_age: Option<Scalar<PositiveDuration>>,
}

fn sticky<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Sticky>, D::Error> {
    match Value::deserialize(deserializer)? {
        value @ (Value::Object(_) | Value::Null) => serde_json::from_value(value),
        flag => Scalar::<bool>::deserialize(flag).map(|flag| flag.0.then(Sticky::default)),
    }
    .map_err(D::Error::custom)
}

/// The source of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tls {
    /// The local CA for private names, and ACME for other hosts.
    Auto,
    /// A secret with the chain and the key in PEM.
    Secret(String),
}

impl<'de> Deserialize<'de> for Tls {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let is_one_key = value.as_object().is_some_and(|keys| keys.len() == 1);
        match value["secret"].as_str() {
            Some(name) if is_one_key => Ok(Self::Secret(name.to_owned())),
            _ if value == "auto" => Ok(Self::Auto),
            _ => Err(D::Error::custom("expected `auto` or {secret: NAME}")),
        }
    }
}

/// A token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RateLimit {
    /// Requests per second.
    pub rate: Scalar<f64>,
    /// Defaults to one second's worth of requests.
    pub burst: Option<Scalar<u32>>,
    /// Whether each client address has its own bucket.
    pub per_client: Scalar<bool>,
}

fn rate_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<RateLimit>, D::Error> {
    let value = match Value::deserialize(deserializer)? {
        mapping @ Value::Object(_) => mapping,
        rate => serde_json::json!({ "rate": rate }),
    };
    serde_json::from_value(value).map_err(D::Error::custom)
}

/// A circuit breaker.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Breaker {
    /// Consecutive failures that open the breaker.
    pub failures: Scalar<u32>,
    /// Time until the next attempt.
    pub cooldown: Scalar<PositiveDuration>,
}

impl Default for Breaker {
    fn default() -> Self {
        Self {
            failures: Scalar(5),
            cooldown: Scalar(PositiveDuration(Duration::from_secs(10))),
        }
    }
}

/// Another service, or a fixed response.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Fallback {
    /// Mutually exclusive with the other keys.
    pub service: Option<Scalar<Target>>,
    /// Defaults to 503.
    pub status: Option<Scalar<u16>>,
    /// Defaults to plain text.
    pub content_type: Option<String>,
    /// Defaults to an empty body.
    pub body: Option<String>,
}

/// Settings for testing a new version on a share of the requests.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Canary {
    /// The canary's share of requests, in percent.
    pub weight: Scalar<u8>,
    /// Time until the canary is promoted.
    pub duration: Scalar<PositiveDuration>,
    /// From 0 to 1.
    pub max_error_rate: Scalar<f64>,
    /// Minimum number of requests before the canary can fail early.
    pub min_requests: Scalar<u64>,
}

impl Default for Canary {
    fn default() -> Self {
        Self {
            weight: Scalar(10),
            duration: Scalar(PositiveDuration(Duration::from_secs(60))),
            max_error_rate: Scalar(0.05),
            min_requests: Scalar(20),
        }
    }
}

impl Canary {
    /// Parses and validates a mapping.
    pub fn parse(value: &Value) -> Result<Self> {
        let canary: Self = decode(value)?;
        canary.check().map(|()| canary)
    }

    fn check(self) -> Result<()> {
        require(
            (1..100).contains(&self.weight.0),
            "canary.weight: must be from 1 to 99",
        )?;
        require(
            (0.0..=1.0).contains(&self.max_error_rate.0),
            "canary.max_error_rate: must be from 0 to 1",
        )
    }
}

impl RouteSettings {
    /// Parses a service's routes: one mapping or a list of mappings. Each result has at most one host.
    pub fn parse_all(value: &Value) -> Result<Vec<Self>> {
        let parse = |value: &Value| {
            let route = Self::parse(value)?;
            require(
                route.host.is_some() != route.internal.is_some(),
                "set either `host` or `internal`",
            )?;
            require(
                route.port.is_some(),
                "`port` is required: the port that the service listens on",
            )?;
            Ok(route)
        };
        hosts::one_per_host(entries(value))?
            .iter()
            .map(parse)
            .collect()
    }

    /// Parses one mapping. Unlike [`Self::parse_all`], does not require `host`, `internal` or `port`.
    pub fn parse(value: &Value) -> Result<Self> {
        require(
            value.is_object(),
            "expected a mapping, such as {host: shop.localhost, port: 8000}",
        )?;
        for key in ACCESS_CONTROL_KEYS {
            require(
                !value.get(key).is_some_and(Value::is_null),
                &format!("{key}: needs a value"),
            )?;
        }
        let mut route: Self = decode(value)?;
        route.internal.take_if(|service| service.0 == "false");
        if let Some(host) = &mut route.host {
            *host = hosts::normalize(host);
        }
        route.check_conditions()?;
        route.check_policy()?;
        route.check_access_control()?;
        route.check_redirect()?;
        route.check_response()?;
        // One redirect does both, unless credentials are requested between the two.
        if route.redirects_to_https()
            && route.basic_auth.is_none()
            && route.forward_auth.is_none()
            && let Some(Scalar(target)) = &mut route.redirect
        {
            target.scheme.get_or_insert("https");
            route.https_redirect = Some(Scalar(false));
        }
        Ok(route)
    }

    /// Whether HTTP redirects to HTTPS. It does by default if the route has a certificate.
    pub fn redirects_to_https(&self) -> bool {
        self.https_redirect
            .map_or(self.tls.is_some(), |redirects| redirects.0)
    }

    /// For an internal route declared by `declaring_service`, returns the service whose calls it intercepts.
    pub fn intercepted_service<'a>(&'a self, declaring_service: &'a str) -> Option<&'a str> {
        let name = self.internal.as_ref()?.0.as_str();
        Some(if name == "true" {
            declaring_service
        } else {
            name
        })
    }

    /// The other services of its project that the route refers to.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        let fallback = self.fallback.iter().flat_map(|fallback| &fallback.service);
        let authorizer = self.forward_auth.iter().map(|auth| &auth.service);
        let targets = self.mirror.iter().chain(fallback).chain(authorizer);
        let intercepted = self.intercepted_service("").filter(|name| !name.is_empty());
        targets
            .filter(|target| target.0.project.is_none())
            .map(|target| target.0.service.as_str())
            .chain(intercepted)
    }

    /// The secrets that the route refers to, each with its settings key.
    pub fn secrets(&self) -> Vec<(&'static str, &str, SecretUse)> {
        let mut all = Vec::new();
        if let Some(Tls::Secret(name)) = &self.tls {
            all.push(("tls", name.as_str(), SecretUse::Certificate));
        }
        if let Some(auth) = &self.basic_auth {
            all.push(("basic_auth", auth.secret.as_str(), SecretUse::Passwords));
        }
        if let Some(client) = &self.client_certificate {
            all.push((
                "client_certificate",
                client.ca.as_str(),
                SecretUse::CaCertificates,
            ));
        }
        if let Some(BackendTls::Declared(BackendTrust { ca: Some(ca), .. })) = &self.backend_tls {
            all.push(("backend_tls", ca.as_str(), SecretUse::CaCertificates));
        }
        all
    }

    /// Whether the route restricts access by external clients.
    pub fn is_protected(&self) -> bool {
        self.basic_auth.is_some()
            || self.forward_auth.is_some()
            || self.allow_from.is_some()
            || !self.deny_from.is_empty()
            || self.client_certificate.is_some()
    }
}

/// Treats a single mapping as a list of one.
pub fn entries(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the secret names in a mapping or a list of mappings, for rewriting.
pub fn secret_names(value: &mut Value) -> impl Iterator<Item = &mut String> {
    let entries = match value {
        Value::Array(entries) => entries,
        entry => std::slice::from_mut(entry),
    };
    let keys = entries
        .iter_mut()
        .filter_map(Value::as_object_mut)
        .flatten();
    keys.filter_map(|(key, value)| {
        let member = match key.as_str() {
            "tls" | "basic_auth" => "secret",
            "client_certificate" | "backend_tls" => "ca",
            _ => return None,
        };
        match value.get_mut(member)? {
            Value::String(name) => Some(name),
            _ => None,
        }
    })
}

fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    serde_path_to_error::deserialize(value).map_err(|error| Error::invalid(error.to_string()))
}

fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && text.bytes().all(allowed)
}

fn is_path(text: &str) -> bool {
    text.starts_with('/')
        && text
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte))
}

fn require(condition: bool, message: &str) -> Result<()> {
    if condition {
        Ok(())
    } else {
        Err(Error::invalid(message))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn accepts_interpolated_text_and_short_forms() {
        let typed = json!({ "host": "shop.localhost", "port": 80, "h2c": true, "rate_limit": { "rate": 5 } });
        let texts =
            json!([{ "host": "Shop.Localhost.", "port": "80", "h2c": "true", "rate_limit": "5" }]);
        let routes = RouteSettings::parse_all(&typed).unwrap();
        assert_eq!(routes, RouteSettings::parse_all(&texts).unwrap());
        assert_eq!(routes[0].rate_limit.unwrap().rate.0, 5.0);
    }

    #[test]
    fn errors_name_the_key() {
        for (change, expected) in [
            (
                json!({ "host": "http://a" }),
                "host: `http://a` is not a host name",
            ),
            (json!({ "host": "bücher.test" }), "in its ASCII form"),
            (json!({ "host": "a.*.b" }), "is not a host name"),
            (json!({ "host": null }), "either `host` or `internal`"),
            (json!({ "internal": true }), "either `host` or `internal`"),
            (json!({ "port": null }), "`port` is required"),
            (json!({ "port": 70000 }), "port: invalid value `70000`"),
            (json!({ "prot": 1 }), "unknown field `prot`"),
            (json!({ "path": "api" }), "path: must start with `/`"),
            (
                json!({ "headers": { "a": "b\r\nc: d" } }),
                "not a valid header",
            ),
            (json!({ "tls": "yes" }), "tls: expected `auto`"),
            (json!({ "timeout": "0s" }), "timeout: invalid value"),
            (json!({ "rate_limit": "NaN" }), "more than 0"),
            (json!({ "mirror": "a:b" }), "SERVICE:PORT"),
            (json!({ "mirror": "a/b" }), "of this project"),
            (
                json!({ "fallback": { "service": "a/b" } }),
                "of this project",
            ),
            (json!({ "share_auth": ["a b"] }), "project names"),
            (json!({ "fallback": {} }), "fallback: set either"),
            (json!({ "basic_auth": null }), "basic_auth: needs a value"),
            (json!({ "allow_from": ["10.0.0.0/33"] }), "not an address"),
            (json!({ "deny_from": ["010.0.0.1"] }), "not an address"),
            (json!({ "forward_auth": { "service": "a" } }), "`path`"),
            (
                json!({ "client_certificate": { "ca": "a" } }),
                "requires `tls`",
            ),
            (json!({ "backend_tls": { "ca": "a" } }), "set `name`"),
            (
                json!({ "cors": { "origins": ["https://*a.test"] } }),
                "cors.origins",
            ),
            (json!({ "allow": ["a"] }), "only an internal route"),
            (json!({ "canary": { "weight": 100 } }), "from 1 to 99"),
        ] {
            let mut route = json!({ "host": "a", "port": 80 });
            let keys = change.as_object().unwrap().clone();
            route.as_object_mut().unwrap().extend(keys);
            let error = RouteSettings::parse_all(&route).unwrap_err().to_string();
            assert!(error.contains(expected), "{change}: {error}");
        }
    }
}
