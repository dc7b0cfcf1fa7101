//! The Gateway API's filters: header edits, rewrites, redirects and the selection of mirrors.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::HeaderMap;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use orc_base::error::excerpt;
use orc_base::{Error, Result};
use orc_host::ingress::table::{self as spec, HeaderEdits, Mirror};

use crate::headers;
use crate::path::Path;

pub(crate) struct Filters {
    pub(crate) request: Edits,
    pub(crate) response: Edits,
    /// The redirect's rewrite, if the route has a redirect.
    pub(crate) rewrite: Rewrite,
    mirrors: Vec<(Mirror, AtomicU64)>,
}

impl Filters {
    /// `prefix` is the part of the path that the route matches literally.
    pub(crate) fn new(spec: &spec::Filters, prefix: Option<&str>) -> Result<Self> {
        if let Some(redirect) = &spec.redirect {
            if !matches!(redirect.status, 301..=303 | 307 | 308) {
                return Err(invalid("redirect status", &redirect.status.to_string()));
            }
            match redirect.scheme.as_deref() {
                None | Some("http" | "https") => {}
                Some(scheme) => return Err(invalid("redirect scheme", scheme)),
            }
        }
        let rewrite = spec
            .redirect
            .as_ref()
            .map_or(&spec.rewrite, |redirect| &redirect.to);
        let counted = |mirror: &Mirror| (mirror.clone(), AtomicU64::new(0));
        Ok(Self {
            request: Edits::new(&spec.request_headers)?,
            response: Edits::new(&spec.response_headers)?,
            rewrite: Rewrite::new(rewrite, prefix)?,
            mirrors: spec.mirrors.iter().map(counted).collect(),
        })
    }

    /// The upstreams that receive a copy of the next request. Mirrored requests are evenly spaced.
    pub(crate) fn next_mirrors(&self) -> impl Iterator<Item = &str> {
        self.mirrors.iter().filter_map(|(mirror, requests)| {
            let count = requests.fetch_add(1, Ordering::Relaxed) as f64;
            let is_due = ((count + 1.0) * mirror.share).floor() > (count * mirror.share).floor();
            is_due.then_some(mirror.upstream.as_str())
        })
    }
}

pub(crate) fn invalid(field: &str, text: &str) -> Error {
    Error::invalid(format!("invalid {field} \"{}\"", excerpt(text)))
}

pub(crate) fn header_name(name: &str) -> Result<HeaderName> {
    name.parse().map_err(|_| invalid("header name", name))
}

/// Users' text is sent as UTF-8, which the conversions of [`HeaderValue`] from strings refuse.
pub(crate) fn header_value(value: &str) -> Result<HeaderValue> {
    HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid("header value", value))
}

pub(crate) struct Edits {
    remove: Vec<HeaderName>,
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
}

impl Edits {
    fn new(spec: &HeaderEdits) -> Result<Self> {
        let pair = |(name, value): &(String, String)| {
            let name = header_name(name)?;
            if name == header::CONTENT_LENGTH || name == header::TRANSFER_ENCODING {
                return Err(Error::invalid(format!("the header {name} cannot be set")));
            }
            Ok((name, header_value(value)?))
        };
        Ok(Self {
            remove: spec
                .remove
                .iter()
                .map(|name| header_name(name))
                .collect::<Result<_>>()?,
            set: spec.set.iter().map(pair).collect::<Result<_>>()?,
            add: spec.add.iter().map(pair).collect::<Result<_>>()?,
        })
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
    }
}

pub(crate) struct Rewrite {
    pub(crate) host: Option<HeaderValue>,
    path: Option<String>,
    /// The matched prefix and its replacement, without trailing slashes.
    prefix: Option<(String, String)>,
    /// The value of `X-Forwarded-Prefix`, if the prefix is removed.
    pub(crate) stripped: Option<HeaderValue>,
    pub(crate) template: Option<String>,
}

impl Rewrite {
    fn new(spec: &spec::Rewrite, matched: Option<&str>) -> Result<Self> {
        let host = |host: &String| match headers::split_host(host) {
            Some(_) => header_value(host),
            None => Err(invalid("host", host)),
        };
        let path = |text: &String| {
            let path = format!("/{}", text.trim_start_matches('/'));
            match path.parse::<PathAndQuery>() {
                Ok(parsed) if parsed.path() == path => Ok(path),
                _ => Err(invalid("path", text)),
            }
        };
        let prefix = |text| {
            let unknown = || {
                Error::invalid("a route that matches a regular expression has no prefix to replace")
            };
            let replacement = path(text)?.trim_end_matches('/').to_owned();
            Ok::<_, Error>((matched.ok_or_else(unknown)?.to_owned(), replacement))
        };
        let template = |text: &String| {
            let target = format!("/{}", text.trim_start_matches('/'));
            target
                .parse::<PathAndQuery>()
                .map(|_| target)
                .map_err(|_| invalid("rewrite target", text))
        };
        let strips = matches!(spec.prefix.as_deref(), Some("" | "/"));
        Ok(Self {
            stripped: matched
                .filter(|prefix| strips && !prefix.is_empty())
                .map(header_value)
                .transpose()?,
            template: spec.template.as_ref().map(template).transpose()?,
            host: spec.host.as_ref().map(host).transpose()?,
            path: spec.path.as_ref().map(path).transpose()?,
            prefix: spec.prefix.as_ref().map(prefix).transpose()?,
        })
    }

    /// `None` if the path is not rewritten.
    pub(crate) fn path(&self, path: &Path<'_>) -> Option<Cow<'_, str>> {
        Some(match (&self.path, &self.prefix) {
            (Some(whole), _) => whole.into(),
            (None, Some((matched, replacement))) => match path.strip_prefix(matched) {
                "" if replacement.is_empty() => "/".into(),
                rest => format!("{replacement}{rest}").into(),
            },
            (None, None) => return None,
        })
    }
}
