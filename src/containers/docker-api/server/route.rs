//! Matches a request's method and path against the route table.

use futures_util::future::BoxFuture;
use orc_base::Result;

use crate::server::call::Call;
use crate::server::reply::Reply;

pub(crate) type Handler = fn(Call) -> BoxFuture<'static, Result<Reply>>;

pub(crate) struct Route {
    /// A `GET` route also serves `HEAD`.
    pub(crate) method: &'static str,
    /// The path. `{}` matches a name without slashes, and `{..}` a name that may contain them.
    pub(crate) pattern: &'static str,
    pub(crate) handler: Handler,
}

/// The result of a route lookup.
pub(crate) enum Match {
    /// The route, and the name from the path, still percent-encoded.
    Route(&'static Route, String),
    /// The path matches only routes for other methods.
    MethodNotAllowed,
    NotFound,
}

/// Returns the first matching route.
pub(crate) fn find(routes: &'static [Route], method: &str, path: &str) -> Match {
    let mut found = Match::NotFound;
    for route in routes {
        let Some(name) = match_path(route.pattern, path) else {
            continue;
        };
        if route.method == method || (route.method == "GET" && method == "HEAD") {
            return Match::Route(route, name.to_owned());
        }
        found = Match::MethodNotAllowed;
    }
    found
}

/// If `path` matches `pattern`, returns the text that the placeholder matched.
fn match_path<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let Some((before, rest)) = pattern.split_once('{') else {
        return (pattern == path).then_some("");
    };
    let (kind, after) = rest.split_once('}')?;
    let name = path.strip_prefix(before)?.strip_suffix(after)?;
    (kind == ".." || !name.contains('/')).then_some(name)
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
    fn patterns_capture_the_name() {
        assert_eq!(match_path("/info", "/info"), Some(""));
        assert_eq!(match_path("/info", "/info/"), None);
        assert_eq!(
            match_path("/containers/{}/json", "/containers/web/json"),
            Some("web")
        );
        assert_eq!(
            match_path("/containers/{}/json", "/containers/a/b/json"),
            None
        );
        assert_eq!(
            match_path("/images/{..}/json", "/images/a/b/c:1/json"),
            Some("a/b/c:1")
        );
        assert_eq!(match_path("/networks/{}", "/networks/"), Some(""));
        // The pattern's prefix and suffix must not overlap.
        assert_eq!(match_path("/images/{..}/json", "/images/json"), None);
    }

    #[test]
    fn versions_are_split_off() {
        assert_eq!(split_version("/v1.24/info"), (Some((1, 24)), "/info"));
        assert_eq!(split_version("/info"), (None, "/info"));
        assert_eq!(split_version("/volumes"), (None, "/volumes"));
        assert_eq!(split_version("/v1/info"), (None, "/v1/info"));
        assert_eq!(split_version("/v1.x/info"), (None, "/v1.x/info"));
    }
}
