//! The declaration of an HTTP route: its path, who may call it, and how large its body may be.
//!
//! Every listener checks [`Route::access`] before it reads a body, and [`Route::check_items`] before it parses one.

use crate::error::{Error, Result};

/// Declares a [`Route`], as in `route!(POST "/v2/apps" (Can("create", "deployments.apps"), Json))`.
#[macro_export]
macro_rules! route {
    ($method:ident $pattern:literal
        ($access:ident $(($verb:literal, $resource:literal))?, $body:ident $(($limit:expr))?)
    ) => {
        $crate::route::Route {
            method: stringify!($method),
            pattern: $pattern,
            access: $crate::route::Access::$access $(($verb, $resource))?,
            body: $crate::route::Body::$body $(($limit))?,
        }
    };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    pub method: &'static str,
    /// The path. `{}` matches a name without slashes, and `{..}` a name that may contain them. A second
    /// placeholder must be a final `/{}`.
    pub pattern: &'static str,
    pub access: Access,
    pub body: Body,
}

/// Who may call a route. Its handler may require more, depending on the objects that it touches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Only those who can open the daemon's socket.
    Admin,
    /// Only nodes.
    Node,
    /// Anyone who signs the request with a source's webhook secret.
    Signed,
    /// A user who can open a session in the namespace, which requires permission to list its pods.
    Session,
    /// Such a user, with this RBAC verb on some `RESOURCE[.GROUP]` there. Any write counts for another, and so does
    /// any kind of workload.
    Can(&'static str, &'static str),
}

/// What a request may carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    Empty,
    /// JSON of up to 4 MiB.
    Json,
    /// JSON of up to this many bytes.
    JsonUpTo(usize),
    /// Data that is processed as it arrives, within the limits of its format.
    Stream,
    /// One line of JSON of up to this many bytes, followed by a stream.
    LineUpTo(usize),
}

impl Route {
    /// If `path` matches, returns the text of the first placeholder.
    pub fn capture<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, rest)) = self.pattern.split_once('{') else {
            return (self.pattern == path).then_some("");
        };
        let (kind, after) = rest.split_once('}')?;
        let (path, after) = match after.strip_suffix("/{}") {
            Some(after) => (path.rsplit_once('/')?.0, after),
            None => (path, after),
        };
        let name = path.strip_prefix(before)?.strip_suffix(after)?;
        (kind == ".." || !name.contains('/')).then_some(name)
    }

    /// The path, with `name` in each placeholder.
    pub fn path(&self, name: &str) -> String {
        let name = crate::url::encode(name).to_string();
        self.pattern.replace("{..}", "{}").replace("{}", &name)
    }

    /// How many bytes of the body may be buffered.
    pub fn max_bytes(&self) -> usize {
        match self.body {
            Body::Empty | Body::Stream => 0,
            Body::Json => 4 << 20,
            Body::JsonUpTo(bytes) | Body::LineUpTo(bytes) => bytes,
        }
    }

    /// How many JSON objects, and how many array elements and object members, a body may have. An
    /// administrator's container may publish all ports, with two objects each, and a binary build secret is an
    /// array of bytes.
    pub fn max_items(&self) -> (usize, usize) {
        if self.access == Access::Admin {
            (250_000, 5_000_000)
        } else {
            (50_000, 400_000)
        }
    }

    /// Counts the items of a UTF-8 body without allocating. Its size does not bound the memory that parsing
    /// takes: the two bytes `{}` can become a struct of kilobytes.
    pub fn check_items(&self, json: &[u8]) -> Result<()> {
        check_items(json, self.max_items())
    }
}

/// Like [`Route::check_items`], with other limits.
pub fn check_items(json: &[u8], (max_objects, max_values): (usize, usize)) -> Result<()> {
    let (objects, values) = count_items(json);
    if objects > max_objects || values > max_values {
        return Err(Error::invalid(format!(
            "the request body has too many items: the limit is {max_objects} JSON objects and {max_values} values"
        )));
    }
    Ok(())
}

/// The number of objects, and that of array elements and object members.
pub fn count_items(json: &[u8]) -> (usize, usize) {
    let (mut objects, mut values, mut in_string) = (0, 0, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (in_string, *byte) {
            (true, b'\\') => _ = bytes.next(),
            (_, b'"') => in_string = !in_string,
            (false, b'{') => (objects, values) = (objects + 1, values + 1),
            (false, b'[' | b',') => values += 1,
            _ => {}
        }
    }
    (objects, values)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTE: Route = route!(POST "/" (Session, Json));

    #[test]
    fn patterns_capture_the_name() {
        for (pattern, path, name) in [
            ("/info", "/info", Some("")),
            ("/info", "/info/", None),
            ("/containers/{}/json", "/containers/web/json", Some("web")),
            ("/containers/{}/json", "/containers/a/b/json", None),
            ("/images/{..}/json", "/images/a/b/c:1/json", Some("a/b/c:1")),
            ("/networks/{}", "/networks/", Some("")),
            // The pattern's prefix and suffix must not overlap.
            ("/images/{..}/json", "/images/json", None),
            ("/apps/{..}/tasks/{}", "/apps/a/b/tasks/c", Some("a/b")),
            ("/apps/{..}/tasks/{}", "/apps/a/b/tasks", None),
        ] {
            assert_eq!(Route { pattern, ..ROUTE }.capture(path), name, "{path}");
        }
    }

    #[test]
    fn items_are_counted_outside_strings() {
        let fits = |item: &str, count| {
            let list = format!("[{}]", vec![item; count].join(","));
            ROUTE.check_items(list.as_bytes()).is_ok()
        };
        for (item, most) in [
            ("{}", 50_000),
            (r#"{"\\":{}}"#, 25_000),
            ("[0]", 200_000),
            (r#""\"{[,""#, 400_000),
        ] {
            assert!(fits(item, most) && !fits(item, most + 1), "{item}");
        }
    }
}
