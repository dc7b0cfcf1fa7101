//! The annotations that rewrite, redirect or time out requests.

use std::time::Duration;

use orc_base::Result;
use orc_host::ingress::table::{Affinity, Cors, Filters, Redirect, Rewrite};

use crate::nginx::annotations::{Annotations, Url, invalid};

const CORS_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_MAX_AGE: u64 = 1_728_000;

pub(crate) struct Routing<'a> {
    pub(crate) filters: Filters,
    pub(crate) timeout: Option<Duration>,
    /// Whether to redirect HTTP to HTTPS once the host has a certificate.
    pub(crate) ssl_redirect: Option<bool>,
    /// Whether to redirect to HTTPS even without a certificate.
    pub(crate) force_ssl_redirect: bool,
    /// The redirect for the path `/`.
    pub(crate) app_root: Option<Redirect>,
    /// The Service that responds when the backend cannot.
    pub(crate) default_backend: Option<&'a str>,
    /// Warnings about invalid values that are not security relevant. As in ingress-nginx, the defaults apply
    /// instead.
    pub(crate) warnings: Vec<String>,
}

impl<'a> Routing<'a> {
    pub(crate) fn parse(annotations: Annotations<'a>) -> Result<Self> {
        let owned = |name| annotations.get(name).map(str::to_owned);
        annotations.flag("use-regex")?;
        let mut filters = Filters::default();
        filters.rewrite.host = owned("upstream-vhost")
            .filter(|host| !["$host", "$http_host"].contains(&host.as_str()));
        filters.request_headers.set.extend(
            owned("x-forwarded-prefix").map(|prefix| ("x-forwarded-prefix".into(), prefix)),
        );
        match annotations.get("rewrite-target") {
            Some(target) if target.contains("://") && !target.starts_with('/') => {
                filters.redirect = Some(redirect_to_url("rewrite-target", target, 302)?);
            }
            target => {
                filters.rewrite.template = target
                    .map(|target| template("rewrite-target", target))
                    .transpose()?;
            }
        }
        for (name, status) in [("permanent-redirect", 301), ("temporal-redirect", 302)] {
            if let Some(target) = annotations.get(name) {
                let status = annotations
                    .parse(&format!("{name}-code"))?
                    .unwrap_or(status);
                filters.redirect = Some(redirect_to_url(name, target, status)?);
            }
        }
        if annotations.flag("enable-cors")? == Some(true) {
            filters.cors = Some(Cors {
                origins: annotations.list("cors-allow-origin", "*"),
                methods: annotations.list("cors-allow-methods", CORS_METHODS),
                headers: annotations.list("cors-allow-headers", CORS_HEADERS),
                expose: annotations.list("cors-expose-headers", ""),
                credentials: annotations.flag("cors-allow-credentials")?.unwrap_or(true),
                max_age: annotations.parse("cors-max-age")?.or(Some(CORS_MAX_AGE)),
            });
        }
        let (timeout, log) = (
            annotations.parse::<u32>("proxy-read-timeout"),
            annotations.flag("enable-access-log"),
        );
        let warnings = timeout
            .as_ref()
            .err()
            .into_iter()
            .chain(log.as_ref().err())
            .map(ToString::to_string)
            .collect();
        filters.access_log = log.unwrap_or_default();
        Ok(Self {
            filters,
            timeout: timeout
                .unwrap_or_default()
                .map(|seconds| Duration::from_secs(seconds.into())),
            ssl_redirect: annotations.flag("ssl-redirect")?,
            force_ssl_redirect: annotations.flag("force-ssl-redirect")? == Some(true),
            app_root: owned("app-root").map(|path| redirect(302, None, Some(path))),
            default_backend: annotations.get("default-backend"),
            warnings,
        })
    }
}

/// The session cookie for one of the Ingress's paths.
pub(crate) fn affinity(annotations: Annotations<'_>, path: &str) -> Option<Affinity> {
    annotations
        .get("affinity")
        .filter(|kind| *kind == "cookie")?;
    let get = |name| annotations.get(&format!("session-cookie-{name}"));
    let path = Some(path.trim_end_matches(['/', '*']))
        .filter(|path| !path.is_empty() && !annotations.uses_regex());
    let pairs = [
        ("Path", get("path").or(path).or(Some("/"))),
        ("Domain", get("domain")),
        ("Max-Age", get("max-age").or(get("expires"))),
        ("SameSite", get("samesite")),
    ];
    let pairs: String = pairs
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}; ", value?)))
        .collect();
    // Browsers drop a cookie with `SameSite=None` unless it is `Secure`.
    let is_secure = annotations.is_true("session-cookie-secure") || get("samesite") == Some("None");
    Some(Affinity {
        cookie: get("name").unwrap_or("INGRESSCOOKIE").to_owned(),
        attributes: pairs
            + if is_secure {
                "Secure; HttpOnly"
            } else {
                "HttpOnly"
            },
    })
}

pub(crate) fn redirect(status: u16, host: Option<&str>, path: Option<String>) -> Redirect {
    let to = Rewrite {
        host: host.map(str::to_owned),
        path,
        ..Rewrite::default()
    };
    Redirect {
        status,
        to,
        ..Redirect::default()
    }
}

fn template(name: &str, text: &str) -> Result<String> {
    if text
        .split('$')
        .skip(1)
        .any(|rest| !rest.starts_with(|next: char| ('1'..='9').contains(&next)))
    {
        return Err(invalid(name, "the only supported variables are $1 to $9"));
    }
    Ok(text.to_owned())
}

fn redirect_to_url(name: &str, target: &str, status: u16) -> Result<Redirect> {
    let url = Url::parse(name, target)?;
    let mut redirect = redirect(status, url.fixed_host(), None);
    redirect.scheme = Some(url.scheme.to_owned()).filter(|scheme| scheme != "$scheme");
    redirect.port = url.port.or(match url.scheme {
        "http" => Some(80),
        "https" => Some(443),
        _ => None,
    });
    match url.path {
        "$request_uri" | "/$request_uri" => {}
        path if path.contains(['$', '?']) => redirect.to.template = Some(template(name, path)?),
        path => redirect.to.path = Some(path.to_owned()),
    }
    Ok(redirect)
}
