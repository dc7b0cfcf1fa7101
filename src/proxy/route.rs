//! One validated route: its conditions, and the choice among its backends.

use std::sync::Arc;

use hyper::header::HeaderName;
use hyper::{HeaderMap, Method};
use orc_base::error::excerpt;
use orc_base::{Error, Result};
use orc_host::ingress::table::{self as spec, Backend, Fallback, PathMatch, TextMatch};
use parking_lot::Mutex;
use regex_lite::Regex;

use crate::filters::{self, Filters};
use crate::limit::Limiter;
use crate::metrics::Metrics;
use crate::path::{Path, strip_segments};

/// What the routes of one name have in common.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) metrics: Metrics,
    pub(crate) limiter: Limiter,
}

pub(crate) struct Route {
    pub(crate) spec: spec::Route,
    pub(crate) shared: Arc<Shared>,
    pub(crate) filters: Filters,
    path: Pattern,
    headers: Vec<(HeaderName, Pattern)>,
    query: Vec<(String, Pattern)>,
    /// The current weights of the smooth weighted round robin.
    credits: Mutex<Vec<i64>>,
}

/// The parts of a request that routes have conditions on, besides the host.
pub(crate) struct Facts<'a> {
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
        // Alone first, because `a)|(b` would be valid inside the group.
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
            Some(path) => Ok(path.matched().to_owned()),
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

impl Route {
    pub(crate) fn new(spec: &spec::Route, shared: Arc<Shared>) -> Result<Self> {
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
        Ok(Self {
            spec: spec.clone(),
            shared,
            filters: Filters::new(&spec.filters, prefix)?,
            path,
            headers: (spec.matcher.headers.iter())
                .map(|(name, value)| Ok((filters::header_name(name)?, Pattern::text(value)?)))
                .collect::<Result<_>>()?,
            query: (spec.matcher.query.iter())
                .map(|(name, value)| Ok((name.clone(), Pattern::text(value)?)))
                .collect::<Result<_>>()?,
            credits: Mutex::new(vec![0; spec.backends.len()]),
        })
    }

    pub(crate) fn matches(&self, facts: &Facts<'_>) -> bool {
        let has_header = |(name, pattern): &(HeaderName, Pattern)| {
            let mut values = facts.headers.get_all(name).iter();
            values.any(|value| pattern.matches(&String::from_utf8_lossy(value.as_bytes())))
        };
        // Of a repeated parameter, the Gateway API recommends the first value.
        let has_parameter = |(name, pattern): &(String, Pattern)| {
            let mut parameters = orc_base::url::parameters(facts.query).flatten();
            let first = parameters.find(|(key, _)| key == name);
            first.is_some_and(|(_, value)| pattern.matches(&value))
        };
        let method = self.spec.matcher.method.as_deref();
        self.path.matches(facts.path)
            && method.is_none_or(|method| method == facts.method)
            && self.headers.iter().all(has_header)
            && self.query.iter().all(has_parameter)
    }

    /// nginx's smooth weighted round robin.
    pub(crate) fn next_backend(&self) -> Option<&Backend> {
        let backends = &self.spec.backends;
        if let [only] = &backends[..] {
            return (only.weight > 0).then_some(only);
        }
        let mut credits = self.credits.lock();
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
