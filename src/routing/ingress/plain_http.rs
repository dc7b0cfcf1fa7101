//! Decides which routes redirect plain HTTP to HTTPS. No I/O.

use orc_host::ingress::settings::RouteSettings;
use orc_host::ingress::table::Route;

/// What a route does with requests over plain HTTP. Among routes that share their requests, the greatest applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlainHttp {
    Serve,
    /// Serves them, unless it would ask for credentials that it can ask for over HTTPS.
    ServeWithoutCredentials,
    /// The same, and redirects once the host has a certificate.
    RedirectWithCertificate,
    /// Redirects even while the certificate is missing, so that nothing is ever sent in plain text.
    Redirect,
}

impl PlainHttp {
    /// The choice of a route's own settings.
    pub fn of(settings: &RouteSettings) -> Self {
        if settings.redirects_to_https() {
            Self::Redirect
        } else if settings.https_redirect.is_some() {
            Self::Serve
        } else {
            Self::ServeWithoutCredentials
        }
    }

    /// `has_https` says that the same route is served on HTTPS.
    pub(crate) fn redirects(self, route: &Route, has_https: bool, has_certificate: bool) -> bool {
        let protects_credentials = has_https && asks_for_credentials(route);
        match self {
            Self::Serve => false,
            Self::ServeWithoutCredentials => protects_credentials,
            Self::RedirectWithCertificate => protects_credentials || has_certificate,
            Self::Redirect => true,
        }
    }
}

pub(crate) fn asks_for_credentials(route: &Route) -> bool {
    route.access.basic_auth.is_some() || route.access.forward_auth.is_some()
}

#[cfg(test)]
mod tests {
    use orc_host::ingress::table::ListenerKind;
    use serde_json::{Value, json};

    use crate::fixture::{Compiled, compile};

    /// The scheme and host that plain HTTP is redirected to.
    fn target(compiled: &Compiled, path: &str) -> Option<String> {
        let route = compiled.route(&ListenerKind::Http, path).unwrap();
        let redirect = route.filters.redirect.clone()?;
        let scheme = redirect.scheme.unwrap_or_default();
        Some(format!("{scheme}:{}", redirect.to.host.unwrap_or_default()))
    }

    fn login() -> Value {
        json!({ "service": "auth", "path": "/" })
    }

    #[test]
    fn a_route_with_tls_redirects_unless_it_opts_out() {
        for (route, expected) in [
            (json!({}), None),
            (json!({ "forward_auth": login() }), None),
            (json!({ "tls": { "secret": "a" } }), Some("https:")),
            // Neither has a certificate yet.
            (json!({ "tls": "auto" }), Some("https:")),
            (json!({ "tls": { "secret": "missing" } }), Some("https:")),
            (json!({ "tls": "auto", "https_redirect": false }), None),
            (
                json!({ "tls": "auto", "https_redirect": false, "forward_auth": login() }),
                None,
            ),
            (
                json!({ "tls": "auto", "redirect": "b.test" }),
                Some("https:b.test"),
            ),
            (
                json!({ "tls": "auto", "redirect": "b.test", "forward_auth": login() }),
                Some("https:"),
            ),
        ] {
            let compiled = compile(&[("shop/web", route.clone())]);
            assert_eq!(target(&compiled, "/").as_deref(), expected, "{route}");
        }
    }

    #[test]
    fn credentials_are_requested_over_https_if_the_host_has_it() {
        for service in ["shop/web", "shop/admin"] {
            let compiled = compile(&[
                ("shop/web", json!({ "tls": "auto" })),
                (service, json!({ "path": "/a", "forward_auth": login() })),
            ]);
            assert_eq!(target(&compiled, "/a").as_deref(), Some("https:"));
            let secure = compiled.route(&ListenerKind::Https, "/a").unwrap();
            assert!(secure.access.forward_auth.is_some() && secure.filters.redirect.is_none());
        }
    }

    #[test]
    fn an_older_share_without_tls_does_not_prevent_the_redirect() {
        let compiled = compile(&[
            ("shop/next", json!({ "weight": 1 })),
            ("shop/web", json!({ "weight": 9, "tls": "auto" })),
        ]);
        assert_eq!(target(&compiled, "/").as_deref(), Some("https:"));
    }
}
