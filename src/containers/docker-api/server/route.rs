//! Matches a request's method and path against the route table.

use futures_util::future::BoxFuture;
use orc_base::Result;
use orc_base::route::Route;

use crate::server::call::Call;
use crate::server::reply::Reply;

pub(crate) type Handler = fn(Call) -> BoxFuture<'static, Result<Reply>>;

/// A route with its handler. A `GET` route also serves `HEAD`.
pub(crate) struct Endpoint {
    pub(crate) route: Route,
    pub(crate) handler: Handler,
    pub(crate) is_audited: bool,
}

impl Endpoint {
    pub(crate) const fn new(route: Route, handler: Handler) -> Self {
        let is_audited = !matches!(route.method.as_bytes(), b"GET" | b"HEAD");
        Self {
            route,
            handler,
            is_audited,
        }
    }

    /// Includes a `GET` that takes input or issues credentials, or exempts a route that changes nothing or
    /// that the leader calls constantly.
    pub(crate) const fn audit(self, is_audited: bool) -> Self {
        Self { is_audited, ..self }
    }
}

/// The result of a route lookup.
pub(crate) enum Match {
    /// The route, and the name from the path, still percent-encoded.
    Route(&'static Endpoint, String),
    /// The path matches only routes for other methods.
    MethodNotAllowed,
    NotFound,
}

/// Returns the first matching route.
pub(crate) fn find(
    endpoints: impl Iterator<Item = &'static Endpoint>,
    method: &str,
    path: &str,
) -> Match {
    let mut found = Match::NotFound;
    for endpoint in endpoints {
        let route = &endpoint.route;
        let Some(name) = route.capture(path) else {
            continue;
        };
        if route.method == method || (route.method == "GET" && method == "HEAD") {
            return Match::Route(endpoint, name.to_owned());
        }
        found = Match::MethodNotAllowed;
    }
    found
}

/// Splits a path such as `/v1.24/containers/json` into the API version and the rest.
pub(crate) fn split_version(path: &str) -> (Option<(u32, u32)>, &str) {
    let parsed = path.strip_prefix("/v").and_then(|rest| {
        let (version, _) = rest.split_once('/')?;
        let (major, minor) = version.split_once('.')?;
        let number = |text: &str| {
            text.bytes()
                .all(|byte| byte.is_ascii_digit())
                .then(|| text.parse().ok())?
        };
        Some(((number(major)?, number(minor)?), &rest[version.len()..]))
    });
    match parsed {
        Some((version, rest)) => (Some(version), rest),
        None => (None, path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_split_off() {
        assert_eq!(split_version("/v1.24/info"), (Some((1, 24)), "/info"));
        assert_eq!(split_version("/info"), (None, "/info"));
        assert_eq!(split_version("/volumes"), (None, "/volumes"));
        assert_eq!(split_version("/v1/info"), (None, "/v1/info"));
        assert_eq!(split_version("/v1.x/info"), (None, "/v1.x/info"));
    }
}
