//! Classifies every ingress-nginx annotation by how orc handles it, and parses annotation values.

use std::fmt::Display;
use std::str::FromStr;

use orc_base::{Error, Result};
use orc_kube::Object;

use crate::foreign;

const PREFIX: &str = "nginx.ingress.kubernetes.io/";

const SUPPORTED: &str = "allowlist-source-range whitelist-source-range denylist-source-range satisfy \
    auth-type auth-secret auth-secret-type auth-realm auth-url auth-method auth-signin auth-signin-redirect-param \
    auth-response-headers auth-tls-secret auth-tls-verify-client auth-tls-verify-depth \
    auth-tls-pass-certificate-to-upstream limit-rps limit-rpm limit-burst-multiplier proxy-body-size \
    backend-protocol proxy-ssl-secret proxy-ssl-verify proxy-ssl-name proxy-ssl-server-name \
    use-regex rewrite-target app-root ssl-redirect force-ssl-redirect from-to-www-redirect server-alias \
    permanent-redirect permanent-redirect-code temporal-redirect temporal-redirect-code upstream-vhost \
    x-forwarded-prefix proxy-read-timeout default-backend enable-access-log enable-cors cors-allow-origin \
    cors-allow-methods cors-allow-headers cors-expose-headers cors-allow-credentials cors-max-age \
    canary canary-weight canary-weight-total canary-by-header canary-by-header-value canary-by-header-pattern \
    canary-by-cookie affinity session-cookie-domain session-cookie-expires session-cookie-max-age \
    session-cookie-name session-cookie-path session-cookie-samesite session-cookie-secure";

/// These tune nginx itself, or only qualify another annotation that is already reported.
const TUNING: &str = "client-body-buffer-size connection-proxy-header disable-proxy-intercept-errors \
    enable-global-auth auth-cache-duration auth-cache-key auth-keepalive auth-keepalive-requests \
    auth-keepalive-share-vars auth-keepalive-timeout fastcgi-index fastcgi-params-configmap http2-push-preload \
    load-balance enable-rewrite-log mirror-host mirror-request-body modsecurity-transaction-id \
    opentelemetry-operation-name proxy-buffer-size proxy-buffering proxy-buffers-number proxy-busy-buffers-size \
    proxy-connect-timeout proxy-http-version proxy-max-temp-file-size proxy-next-upstream \
    proxy-next-upstream-timeout proxy-next-upstream-tries proxy-request-buffering proxy-send-timeout \
    limit-rate-after relative-redirects preserve-trailing-slash ssl-prefer-server-ciphers service-upstream \
    affinity-canary-behavior affinity-mode session-cookie-change-on-failure \
    session-cookie-conditional-samesite-none upstream-hash-by-subset \
    upstream-hash-by-subset-size use-port-in-redirects";

/// Ignoring these is visible to users, but does not grant any access.
const IGNORED: &str = "upstream-hash-by auth-always-set-cookie auth-request-redirect auth-tls-error-page \
    custom-http-errors custom-headers mirror-target enable-opentelemetry opentelemetry-trust-incoming-span \
    proxy-cookie-domain proxy-cookie-path proxy-redirect-from proxy-redirect-to limit-allowlist limit-whitelist";

/// These restrict access, or may do so, so they cannot be ignored.
const REJECTED: &str = "configuration-snippet auth-snippet stream-snippet auth-proxy-set-headers enable-modsecurity \
    enable-owasp-core-rules modsecurity-snippet limit-connections limit-rate proxy-ssl-ciphers proxy-ssl-protocols \
    proxy-ssl-verify-depth";

/// Like `REJECTED`, but they affect all Ingresses of the host.
const REJECTED_FOR_HOST: &str = "server-snippet ssl-passthrough ssl-ciphers auth-tls-match-cn";

fn is_in(lists: &[&str], key: &str) -> bool {
    key.strip_prefix(PREFIX).is_some_and(|name| {
        lists
            .iter()
            .flat_map(|list| list.split(' '))
            .any(|listed| listed == name)
    })
}

pub(crate) fn is_known(key: &str) -> bool {
    is_in(
        &[SUPPORTED, TUNING, IGNORED, REJECTED, REJECTED_FOR_HOST],
        key,
    )
}

pub(super) fn invalid(name: &str, reason: impl Display) -> Error {
    Error::invalid(format!("annotation {PREFIX}{name}: {reason}"))
}

/// The annotations of one Ingress, looked up by name without the prefix.
#[derive(Clone, Copy)]
pub(crate) struct Annotations<'a>(pub(crate) &'a Object);

impl<'a> Annotations<'a> {
    /// As in ingress-nginx, an empty value counts as unset.
    pub(super) fn get(self, name: &str) -> Option<&'a str> {
        self.0
            .annotation(&format!("{PREFIX}{name}"))
            .map(str::trim)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn parse<T: FromStr<Err: Display>>(self, name: &str) -> Result<Option<T>> {
        self.get(name)
            .map(str::parse::<T>)
            .transpose()
            .map_err(|error| invalid(name, error))
    }

    /// Parses a boolean like Go's `strconv.ParseBool`.
    pub(super) fn flag(self, name: &str) -> Result<Option<bool>> {
        match self.get(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("true" | "t" | "1") => Ok(Some(true)),
            Some("false" | "f" | "0") => Ok(Some(false)),
            Some(_) => Err(invalid(name, "expected true or false")),
        }
    }

    pub(super) fn is_true(self, name: &str) -> bool {
        matches!(self.flag(name), Ok(Some(true)))
    }

    /// Returns one of `choices`. The first is the default.
    pub(super) fn choice(self, name: &str, choices: &[&'static str]) -> Result<&'static str> {
        let value = self.get(name);
        let found = choices
            .iter()
            .find(|choice| value.is_none_or(|value| value.eq_ignore_ascii_case(choice)));
        found.copied().ok_or_else(|| {
            invalid(
                name,
                format!("the supported values are {}", choices.join(", ")),
            )
        })
    }

    pub(crate) fn list(self, name: &str, default: &str) -> Vec<String> {
        let items = self.get(name).unwrap_or(default).split(',').map(str::trim);
        items
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// Parses a Secret reference: `NAME` or `NAMESPACE/NAME`.
    pub(super) fn secret(self, name: &str) -> Result<Option<&'a str>> {
        match self.get(name).and_then(|value| value.split_once('/')) {
            None => Ok(self.get(name)),
            Some((namespace, secret)) if namespace == self.0.namespace() => Ok(Some(secret)),
            Some(_) => Err(invalid(
                name,
                "the secret must be in the namespace of the Ingress",
            )),
        }
    }

    /// Fails if one of `names` is set without `required`, which is then probably misspelled.
    pub(super) fn require(self, required: &str, names: &[&str]) -> Result<()> {
        match names.iter().find(|name| self.is_set(name)) {
            Some(name) if self.get(required).is_none() => {
                Err(invalid(name, format!("requires {required}")))
            }
            _ => Ok(()),
        }
    }

    fn is_set(self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|value| !matches!(value, "false" | "off" | "0"))
    }

    /// Fails if an unsupported access restriction is set: one on paths or, with `for_host`, one on hosts.
    pub(super) fn check_supported(self, for_host: bool) -> Result<()> {
        let mut names = if for_host {
            REJECTED_FOR_HOST
        } else {
            REJECTED
        }
        .split(' ');
        names.find(|name| self.is_set(name)).map_or(Ok(()), |name| {
            Err(foreign::unsupported_annotation(&format!("{PREFIX}{name}")))
        })
    }

    pub(crate) fn warnings(self) -> Vec<String> {
        let keys = self.0.annotations().into_keys();
        let ignored =
            keys.filter(|key| is_in(&[IGNORED], key) || key.starts_with(PREFIX) && !is_known(key));
        let satisfy_any = (self.get("satisfy") == Some("any")
            && self.is_set("auth-secret")
            && self.is_set("auth-url"))
        .then(|| {
            invalid(
                "satisfy",
                "a client still needs both the password and auth-url",
            )
            .to_string()
        });
        ignored
            .map(|key| format!("annotation {key} has no effect"))
            .chain(satisfy_any)
            .collect()
    }

    pub(crate) fn uses_regex(self) -> bool {
        self.is_true("use-regex") || self.get("rewrite-target").is_some()
    }

    pub(crate) fn is_canary(self) -> bool {
        self.is_true("canary")
    }

    /// Additional names for each of the Ingress's hosts.
    pub(crate) fn aliases(self) -> Vec<&'a str> {
        let names = self
            .get("server-alias")
            .unwrap_or_default()
            .split([',', ' ']);
        names
            .filter(|name| {
                orc_kube::names::subdomain(name.strip_prefix("*.").unwrap_or(name)).is_empty()
            })
            .collect()
    }

    /// The name that redirects to `host`.
    pub(crate) fn www_alias(self, host: &str) -> Option<String> {
        let applies =
            self.is_true("from-to-www-redirect") && !host.is_empty() && !host.starts_with('*');
        applies.then(|| {
            host.strip_prefix("www.")
                .map_or_else(|| format!("www.{host}"), str::to_owned)
        })
    }
}

/// A URL that may contain nginx variables.
pub(super) struct Url<'a> {
    pub(super) scheme: &'a str,
    pub(super) host: &'a str,
    pub(super) port: Option<u16>,
    /// Includes the query. May be empty.
    pub(super) path: &'a str,
}

impl<'a> Url<'a> {
    pub(super) fn parse(name: &str, text: &'a str) -> Result<Self> {
        let parse = || {
            let (scheme, rest) = text
                .split_once("://")
                .filter(|(scheme, _)| ["http", "https", "$scheme"].contains(scheme))?;
            let (authority, path) = rest.split_at(
                rest.find(['/', '?'])
                    .or(rest.find("$request_uri"))
                    .unwrap_or(rest.len()),
            );
            let (host, port) = match authority.split_once(':') {
                Some((host, port)) => (host, Some(port.parse().ok()?)),
                None => (authority, None),
            };
            (!host.is_empty()).then_some(Self {
                scheme,
                host,
                port,
                path,
            })
        };
        parse().ok_or_else(|| invalid(name, "expected an http or https URL"))
    }

    /// `None` if the URL uses the host of the request.
    pub(super) fn fixed_host(&self) -> Option<&'a str> {
        Some(self.host).filter(|host| !["$host", "$http_host", "$best_http_host"].contains(host))
    }
}
