//! Checks the values of a route's settings, and their combinations.

use orc_base::Result;
use orc_base::error::excerpt;

use super::{
    BackendTls, BackendTrust, BasicAuth, Canary, Cors, RouteSettings, Scalar, is_name, is_path,
    require,
};

const MAX_RETRIES: u8 = 10;
/// They describe the connection or the framing of the body, which the proxy decides.
const RESERVED_HEADERS: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const MAX_HEADER_BYTES: usize = 8192;

impl RouteSettings {
    pub(super) fn check_access_control(&self) -> Result<()> {
        let is_url = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        if let Some(BasicAuth {
            realm: Some(realm), ..
        }) = &self.basic_auth
        {
            require(
                !realm.contains(char::is_control),
                "basic_auth.realm: must be one line",
            )?;
        }
        if let Some(auth) = &self.forward_auth {
            require(
                auth.path.starts_with('/') && is_url(&auth.path),
                "forward_auth.path: must start with `/` and have no spaces",
            )?;
            require(
                auth.sign_in.as_deref().is_none_or(is_url),
                "forward_auth.sign_in: expected a URL",
            )?;
            require(
                auth.response_headers.iter().all(|name| is_name(name)),
                "forward_auth.response_headers: invalid header name",
            )?;
        }
        require(
            self.share_auth
                .iter()
                .all(|name| name == "*" || is_name(name)),
            "share_auth: expected project names, or `*`",
        )?;
        // For an annotation, TLS is configured in the object's spec instead.
        let is_plain = self.tls.is_none() && (self.host.is_some() || self.internal.is_some());
        require(
            self.client_certificate.is_none() || !is_plain,
            "client_certificate: requires `tls`",
        )?;
        if let Some(BackendTls::Declared(BackendTrust { ca, name, insecure })) = &self.backend_tls {
            require(
                if insecure.0 {
                    ca.is_none()
                } else {
                    name.is_some()
                },
                "backend_tls: set `name` to a name in the service's certificate, or `insecure: true` without `ca`",
            )?;
            require(
                name.as_deref()
                    .is_none_or(|name| is_name(name) || name.contains("://")),
                "backend_tls.name: expected a DNS name or a URI",
            )?;
        }
        self.cors.as_ref().map_or(Ok(()), Cors::check)
    }

    pub(super) fn check_conditions(&self) -> Result<()> {
        if let Some(host) = &self.host {
            let label = |label: &str| {
                label.len() < 64
                    && is_name(label)
                    && !label.contains('_')
                    && label.trim_matches('-') == label
            };
            require(
                host.is_ascii(),
                "host: write an international name in its ASCII form, such as xn--bcher-kva.example",
            )?;
            let name = host.strip_prefix("*.").unwrap_or(host);
            require(
                name.len() < 254 && name.split('.').all(label),
                &format!(
                    "host: `{}` is not a host name: leave out scheme, port and path",
                    excerpt(host)
                ),
            )?;
        }
        require(
            self.port != Some(Scalar(0)),
            "port: must be from 1 to 65535",
        )?;
        require(
            self.path.as_deref().is_none_or(is_path),
            "path: must start with `/` and have no spaces, query or fragment",
        )?;
        for (name, value) in &self.headers {
            require(
                is_name(name) && !value.0.contains(char::is_control),
                &format!("headers: `{}` is not a valid header", excerpt(name)),
            )?;
        }
        require(
            self.internal.is_none() || self.tls.is_none(),
            "tls: an internal route has no certificate",
        )?;
        require(
            self.host.is_none() || self.tls.is_some() || !self.redirects_to_https(),
            "https_redirect: requires `tls`",
        )?;
        require(
            self.allow.is_none() || self.host.is_none(),
            "allow: only an internal route knows the calling service",
        )
    }

    pub(super) fn check_redirect(&self) -> Result<()> {
        require(
            self.redirect_from.is_none(),
            "redirect_from: requires `host`",
        )?;
        let Some(Scalar(target)) = &self.redirect else {
            return require(
                self.redirect_status.is_none(),
                "redirect_status: requires `redirect` or `redirect_from`",
            );
        };
        require(
            self.redirect_status
                .is_none_or(|status| matches!(status.0, 301..=303 | 307 | 308)),
            "redirect_status: must be 301, 302, 303, 307 or 308",
        )?;
        require(
            self.internal.is_none() && !self.strip_prefix.0,
            "redirect: cannot be combined with `internal` or `strip_prefix`",
        )?;
        let own = format!(
            "{}/",
            self.path
                .as_deref()
                .unwrap_or_default()
                .trim_end_matches('/')
        );
        let is_loop = self.host.is_some()
            && (target.host.is_none() || target.host == self.host)
            && matches!(target.port, None | Some(80 | 443))
            && target
                .prefix
                .as_ref()
                .is_none_or(|prefix| format!("{prefix}/").starts_with(&own));
        require(
            !is_loop,
            "redirect: leads back to this route: use another host or path; `tls` alone redirects to HTTPS",
        )
    }

    pub(super) fn check_response(&self) -> Result<()> {
        for (name, Scalar(value)) in &self.response_headers {
            let shown = excerpt(name);
            require(
                is_name(name) && !RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()),
                &format!("response_headers: `{shown}` cannot be set"),
            )?;
            require(
                self.sticky.is_none() || !name.eq_ignore_ascii_case("set-cookie"),
                "response_headers: `Set-Cookie` would replace the cookie of `sticky`",
            )?;
            require(
                !value.contains(char::is_control) && name.len() + value.len() <= MAX_HEADER_BYTES,
                &format!(
                    "response_headers: `{shown}` must be one line of at most {MAX_HEADER_BYTES} bytes"
                ),
            )?;
        }
        let cookie = self
            .sticky
            .as_ref()
            .and_then(|sticky| sticky.cookie.as_deref());
        require(
            cookie.is_none_or(is_name),
            "sticky.cookie: use only letters, digits, `-`, `_` and `.`",
        )
    }

    pub(super) fn check_policy(&self) -> Result<()> {
        let fallback = self
            .fallback
            .as_ref()
            .and_then(|fallback| fallback.service.as_ref());
        for (key, target) in [
            ("mirror", self.mirror.as_ref()),
            ("fallback.service", fallback),
        ] {
            require(
                target.is_none_or(|target| target.0.project.is_none()),
                &format!("{key}: must be a service of this project"),
            )?;
        }
        require(
            self.retries.0 <= MAX_RETRIES,
            &format!("retries: at most {MAX_RETRIES}"),
        )?;
        if let Some(limit) = self.rate_limit {
            require(
                limit.rate.0 > 0.0 && limit.rate.0.is_finite() && limit.burst != Some(Scalar(0)),
                "rate_limit: rate and burst must be more than 0",
            )?;
        }
        require(
            self.breaker.is_none_or(|breaker| breaker.failures.0 > 0),
            "breaker.failures: must be more than 0",
        )?;
        require(
            !self.failover.0 || self.internal.is_none(),
            "failover: an internal route stays in its cluster",
        )?;
        require(
            !self.failover.0 || self.client_certificate.is_none(),
            "failover: another cluster cannot verify the `client_certificate`",
        )?;
        if let Some(fallback) = &self.fallback {
            let is_fixed = fallback.status.is_some() || fallback.body.is_some();
            require(
                is_fixed != fallback.service.is_some(),
                "fallback: set either `service`, or `status` and `body`",
            )?;
            require(
                fallback
                    .status
                    .is_none_or(|status| (200..600).contains(&status.0)),
                "fallback.status: must be from 200 to 599",
            )?;
        }
        self.canary.map_or(Ok(()), Canary::check)
    }
}
