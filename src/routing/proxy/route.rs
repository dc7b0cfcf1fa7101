//! A validated route: its match conditions, and backend selection.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use hyper::header::HeaderName;
use hyper::{HeaderMap, Method};
use orc_base::error::excerpt;
use orc_base::{Error, Result};
use orc_host::ingress::access::Access;
use orc_host::ingress::table::{self as spec, Backend, Fallback, PathMatch, TextMatch};
use parking_lot::Mutex;
use regex_lite::Regex;

use crate::auth::RouteAuth;
use crate::filters::{self, Filters};
use crate::limit::Limiter;
use crate::metrics::Metrics;
use crate::path::{Path, strip_segments};
use crate::readings::{Folded, FoldedPattern};

/// The state shared by all routes with the same name.
#[derive(Default)]
pub(crate) struct SharedRouteState {
    pub(crate) metrics: Metrics,
    pub(crate) limiter: Limiter,
}

pub(crate) struct Route {
    pub(crate) spec: spec::Route,
    pub(crate) shared: Arc<SharedRouteState>,
    pub(crate) filters: Filters,
    pub(crate) auth: Option<RouteAuth>,
    /// Whether it restricts who may send a request.
    pub(crate) is_protected: bool,
    path: Pattern,
    /// `None` if only the literal path can match.
    folded_path: Option<FoldedPattern>,
    headers: Vec<(HeaderName, Pattern)>,
    query: Vec<(String, Pattern)>,
    /// The current weights of the smooth weighted round robin.
    current_weights: Mutex<Vec<i64>>,
}

/// The parts of a request that routes match on, other than the host.
pub(crate) struct RequestAttributes<'a> {
    pub(crate) local: IpAddr,
    pub(crate) method: &'a Method,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
    pub(crate) headers: &'a HeaderMap,
}

enum Pattern {
    Exact(String),
    /// Without a trailing slash.
    Prefix(String),
    Regex(Regex),
}

impl Pattern {
    fn regex(source: &str) -> Result<Self> {
        // Compile it unwrapped first, because `a)|(b` would be valid inside the group.
        let regex = Regex::new(source).and_then(|_| Regex::new(&format!("^(?:{source})$")));
        regex.map(Self::Regex).map_err(|error| {
            Error::invalid(format!(
                "invalid regular expression \"{}\": {error}",
                excerpt(source)
            ))
        })
    }

    fn text(condition: &TextMatch) -> Result<Self> {
        match condition {
            TextMatch::Exact(text) => Ok(Self::Exact(text.clone())),
            TextMatch::Regex(source) => Self::regex(source),
        }
    }

    fn path(condition: &PathMatch) -> Result<Self> {
        let normal = |path: &str| match Path::new(path) {
            Some(path) => Ok(path.for_matching().to_owned()),
            None => Err(filters::invalid("path", path)),
        };
        match condition {
            PathMatch::Exact(path) => normal(path).map(Self::Exact),
            PathMatch::Prefix(path) if path.is_empty() => Ok(Self::Prefix(String::new())),
            PathMatch::Prefix(path) => Ok(Self::Prefix(normal(path)?.trim_end_matches('/').into())),
            PathMatch::Regex(source) => Self::regex(source),
        }
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(exact) => text == exact,
            Self::Prefix(prefix) => strip_segments(text, prefix).is_some(),
            Self::Regex(regex) => regex.is_match(text),
        }
    }
}

/// Checks that the proxy can serve a route. An invalid route responds with 503.
pub fn check_route(route: &spec::Route) -> Result<()> {
    Route::new(route, Arc::default()).map(drop)
}

/// A regular expression that matches at least the paths that an invalid pattern was meant to match.
fn superset_regex(pattern: &str) -> String {
    let pattern = pattern
        .trim_start_matches("(?i)")
        .trim_start_matches("(?:")
        .trim_start_matches('^');
    let is_special =
        |character: char| !character.is_ascii_alphanumeric() && !"/-_".contains(character);
    let end = match pattern.find(is_special) {
        // Another alternative may have a different prefix.
        _ if pattern.replace("|$", "").contains('|') => 0,
        Some(end) if pattern[end..].starts_with(['?', '*', '{']) => end.saturating_sub(1),
        end => end.unwrap_or(pattern.len()),
    };
    format!("(?i){}.*", &pattern[..end])
}

impl Route {
    pub(crate) fn new(spec: &spec::Route, shared: Arc<SharedRouteState>) -> Result<Self> {
        if let Some(limit) = spec.policy.rate_limit
            && !(limit.rate.is_normal() && limit.rate > 0.0)
        {
            return Err(Error::invalid("the rate limit must be greater than 0"));
        }
        if let Some(Fallback::Response {
            status,
            content_type,
            ..
        }) = &spec.policy.fallback
        {
            filters::header_value(content_type)?;
            if !(200..600).contains(status) {
                return Err(filters::invalid("fallback status", &status.to_string()));
            }
        }
        let path = Pattern::path(&spec.matcher.path)?;
        let prefix = match &path {
            Pattern::Exact(prefix) | Pattern::Prefix(prefix) => Some(prefix.trim_end_matches('/')),
            Pattern::Regex(_) => None,
        };
        let restrictions = Access {
            max_body_bytes: None,
            ..spec.access.clone()
        };
        Ok(Self {
            spec: spec.clone(),
            shared,
            filters: Filters::new(&spec.filters, prefix)?,
            auth: RouteAuth::new(&spec.access)?,
            is_protected: !restrictions.is_open() || spec.policy.allow.is_some(),
            path,
            folded_path: FoldedPattern::new(&spec.matcher.path),
            headers: (spec.matcher.headers.iter())
                .map(|(name, value)| Ok((filters::header_name(name)?, Pattern::text(value)?)))
                .collect::<Result<_>>()?,
            query: (spec.matcher.query.iter())
                .map(|(name, value)| Ok((name.clone(), Pattern::text(value)?)))
                .collect::<Result<_>>()?,
            current_weights: Mutex::new(vec![0; spec.backends.len()]),
        })
    }

    /// A replacement for an invalid route, so that its requests do not fall through to a broader one. Invalid
    /// conditions match nothing, unless the route has access controls.
    pub(crate) fn deny_all(invalid: &spec::Route, shared: Arc<SharedRouteState>) -> Option<Self> {
        let mut matcher = invalid.matcher.clone();
        if !invalid.access.is_open() || invalid.policy.allow.is_some() {
            let (PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::Regex(path)) =
                &invalid.matcher.path;
            if Pattern::path(&matcher.path).is_err() {
                matcher.path = PathMatch::Regex(superset_regex(path));
            }
            matcher.headers.retain(|name, value| {
                filters::header_name(name).is_ok() && Pattern::text(value).is_ok()
            });
            matcher
                .query
                .retain(|_, value| Pattern::text(value).is_ok());
        }
        let mut spec = spec::Route {
            name: invalid.name.clone(),
            matcher,
            except_hosts: invalid.except_hosts.clone(),
            ..spec::Route::default()
        };
        spec.access.blocked = true;
        Self::new(&spec, shared).ok()
    }

    pub(crate) fn listens_on(&self, local: IpAddr) -> bool {
        let addresses = &self.spec.matcher.addresses;
        addresses.is_empty() || addresses.contains(&local)
    }

    /// Whether it matches every request for its host.
    pub(crate) fn matches_everything(&self) -> bool {
        matches!(&self.path, Pattern::Prefix(prefix) if prefix.is_empty())
            && self.spec.matcher.method.is_none()
            && self.headers.is_empty()
            && self.query.is_empty()
    }

    pub(crate) fn has_checks_of(&self, other: &Self) -> bool {
        self.spec.access == other.spec.access && self.spec.policy.allow == other.spec.policy.allow
    }

    /// Whether it only redirects to the same URL with HTTPS.
    pub(crate) fn upgrades_to_https(&self) -> bool {
        self.spec.filters.redirect.as_ref().is_some_and(|redirect| {
            redirect.scheme.as_deref() == Some("https") && redirect.to == spec::Rewrite::default()
        })
    }

    /// The path for the backend or the redirect. A template may add a query. `None` if the captures form a
    /// dot segment.
    pub(crate) fn target<'a>(&'a self, path: &'a Path<'_>) -> Option<Cow<'a, str>> {
        // A backend that does not decode escapes must also see a path that matches this route.
        let original = path.original();
        let written = if original == path.normalized || self.path.matches(original) {
            original
        } else {
            &*path.normalized
        };
        let Some(template) = &self.filters.rewrite.template else {
            return Some(self.filters.rewrite.path(path).unwrap_or(written.into()));
        };
        let captures = match &self.path {
            Pattern::Regex(regex) => regex
                .captures(written)
                .or_else(|| regex.captures(path.for_matching())),
            Pattern::Exact(_) | Pattern::Prefix(_) => None,
        };
        let mut parts = template.split('$');
        let mut target = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let Some(digit @ b'1'..=b'9') = part.bytes().next() else {
                target.extend(["$", part]);
                continue;
            };
            let group = captures
                .as_ref()
                .and_then(|captures| captures.get(usize::from(digit - b'0')));
            let text = group.map_or("", |group| group.as_str());
            if target.contains('?') {
                target += &text.replace('&', "%26").replace('+', "%2B");
            } else if target == "/" {
                target += text.trim_start_matches('/');
            } else {
                target += text;
            }
            target += &part[1..];
        }
        // `/files(.*)` to `/public/$1` must not turn `/files../key` into `/public/../key`.
        let rewritten = target.split('?').next()?;
        let is_safe = Path::new(rewritten)?.original() == rewritten;
        is_safe.then_some(target.into())
    }

    pub(crate) fn matches(&self, request: &RequestAttributes<'_>) -> bool {
        self.path.matches(request.path) && self.matches_except_path(request)
    }

    pub(crate) fn matches_some_reading(&self, path: &Path<'_>, folded: &Folded) -> bool {
        let pattern = self.folded_path.as_ref();
        pattern.is_some_and(|pattern| pattern.may_match(path, folded))
    }

    pub(crate) fn matches_every_reading(&self, path: &Path<'_>, folded: &Folded) -> bool {
        let pattern = self.folded_path.as_ref();
        self.path.matches(&path.normalized)
            && self.path.matches(path.for_matching())
            && pattern.is_some_and(|pattern| pattern.matches(folded))
    }

    pub(crate) fn matches_except_path(&self, request: &RequestAttributes<'_>) -> bool {
        let has_header = |(name, pattern): &(HeaderName, Pattern)| {
            let mut values = request.headers.get_all(name).iter();
            values.any(|value| pattern.matches(&String::from_utf8_lossy(value.as_bytes())))
        };
        // For a repeated parameter, the Gateway API recommends matching the first value.
        let has_parameter = |(name, pattern): &(String, Pattern)| {
            let mut parameters = orc_base::url::parameters(request.query).flatten();
            let first = parameters.find(|(key, _)| key == name);
            first.is_some_and(|(_, value)| pattern.matches(&value))
        };
        let method = self.spec.matcher.method.as_deref();
        self.listens_on(request.local)
            && method.is_none_or(|method| method == request.method)
            && self.headers.iter().all(has_header)
            && self.query.iter().all(has_parameter)
    }

    /// nginx's smooth weighted round robin.
    pub(crate) fn next_backend(&self) -> Option<&Backend> {
        let backends = &self.spec.backends;
        if let [only] = &backends[..] {
            return (only.weight > 0).then_some(only);
        }
        let mut credits = self.current_weights.lock();
        let mut total = 0;
        for (credit, backend) in credits.iter_mut().zip(backends) {
            *credit += i64::from(backend.weight);
            total += i64::from(backend.weight);
        }
        let weighted = (0..backends.len())
            .rev()
            .filter(|&index| backends[index].weight > 0);
        let best = weighted.max_by_key(|&index| credits[index])?;
        credits[best] -= total;
        Some(&backends[best])
    }
}
