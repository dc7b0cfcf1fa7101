//! Derives the resource and verb of a request from its method, path and query.
//!
//! A path is split before it is percent-decoded. A segment that decodes to `.`, `..` or anything with a slash
//! is rejected here, before the store is consulted.

use hyper::Method;
use orc_base::url;

use orc_kube::{Reason, Result, Status};

/// Decoded query parameters, in their original order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let parameters = url::parameters(text).collect::<orc_base::Result<_>>();
        parameters.map(Self).map_err(|_| invalid_encoding(text))
    }

    /// Restricts a list or watch to the object with this name.
    pub(super) fn select_name(&mut self, name: &str) {
        let name = name
            .replace('\\', "\\\\")
            .replace(',', "\\,")
            .replace('=', "\\=");
        self.0.insert(
            0,
            ("fieldSelector".to_owned(), format!("metadata.name={name}")),
        );
    }

    /// The first value of `key`, or an empty string.
    pub(super) fn text(&self, key: &str) -> &str {
        self.all(key).next().unwrap_or_default()
    }

    pub(super) fn all<'q, 'k>(
        &'q self,
        key: &'k str,
    ) -> impl Iterator<Item = &'q str> + use<'q, 'k> {
        let value_if_key =
            move |(name, value): &'q (String, String)| (name == key).then_some(value);
        self.0.iter().filter_map(value_if_key).map(String::as_str)
    }

    /// Parses a boolean like Go's `strconv.ParseBool`. A missing parameter is `false`; an invalid one yields
    /// 400.
    pub(super) fn flag(&self, key: &str) -> Result<bool> {
        Ok(self.optional_flag(key)?.unwrap_or_default())
    }

    pub(super) fn optional_flag(&self, key: &str) -> Result<Option<bool>> {
        let Some(text) = self.all(key).next() else {
            return Ok(None);
        };
        match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Some(true)),
            // Kubernetes treats an empty value as true.
            "" => Ok(Some(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Some(false)),
            _ => Err(Status::bad_request(format!(
                "parameter {key:?} must be true or false, not {text:?}"
            ))),
        }
    }

    /// Parses a non-negative integer. A missing parameter is `None`; an invalid one yields 400.
    pub(super) fn number(&self, key: &str) -> Result<Option<u64>> {
        match self.text(key) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                Status::bad_request(format!(
                    "parameter {key:?} must be a non-negative integer, not {text:?}"
                ))
            }),
        }
    }
}

/// The components of a resource path.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Resource {
    pub(super) group: String,
    pub(super) version: String,
    /// Empty for all namespaces and for cluster-scoped kinds.
    pub(super) namespace: String,
    /// For example `pods`.
    pub(super) plural: String,
    /// Empty for a collection.
    pub(super) name: String,
    /// For example `log`. A node's `proxy` includes the kubelet's path, as in `proxy/metrics`.
    pub(super) subresource: String,
    /// The part of a pod or service path after `proxy`, not decoded.
    pub(super) proxy_path: String,
    /// Whether the path has the legacy prefix `watch`.
    pub(super) is_watch: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestTarget {
    Resource(Resource),
    /// Discovery, health, OpenAPI and the like, as decoded path segments.
    NonResource(Vec<String>),
}

/// Fails with 400 for an ambiguous segment, and with 404 for more segments than a resource path can have.
pub(super) fn parse_path(path: &str) -> Result<RequestTarget> {
    let rest = match path.splitn(9, '/').collect::<Vec<_>>()[..] {
        [
            "",
            "api",
            "v1",
            "namespaces",
            _,
            "pods" | "services",
            _,
            "proxy",
            rest,
        ] => format!("/{rest}"),
        _ => String::new(),
    };
    let (path, proxy_path) = (&path[..path.len() - rest.len()], rest);
    let segments: Vec<String> = path
        .trim_matches('/')
        .split('/')
        .map(decode_segment)
        .collect::<Result<_>>()?;
    let names: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (group, version, rest) = match &names[..] {
        ["api", version, rest @ ..] if !rest.is_empty() => ("", *version, rest),
        ["apis", group, version, rest @ ..] if !rest.is_empty() => (*group, *version, rest),
        _ => return Ok(RequestTarget::NonResource(segments)),
    };
    let is_watch = matches!(rest, ["watch", _, ..]);
    let rest = &rest[usize::from(is_watch)..];
    let (namespace, rest) = match rest {
        // A Namespace and its subresources are cluster-scoped.
        ["namespaces"] | ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => ("", rest),
        ["namespaces", namespace, rest @ ..] => (*namespace, rest),
        _ => ("", rest),
    };
    let mut rest = rest.iter().copied();
    let mut next = || rest.next().unwrap_or_default().to_owned();
    let resource = Resource {
        group: group.to_owned(),
        version: version.to_owned(),
        namespace: namespace.to_owned(),
        plural: next(),
        name: next(),
        subresource: next(),
        proxy_path,
        is_watch,
    };
    match &Vec::from_iter(rest)[..] {
        [] => Ok(RequestTarget::Resource(resource)),
        path if resource.plural == "nodes"
            && resource.subresource == "proxy"
            && resource.namespace.is_empty() =>
        {
            Ok(RequestTarget::Resource(Resource {
                subresource: format!("proxy/{}", path.join("/")),
                ..resource
            }))
        }
        _ => Err(not_found()),
    }
}

/// The 404 for an unknown path, worded as in kube-apiserver.
pub(super) fn not_found() -> Status {
    Status::new(
        Reason::NotFound,
        "the server could not find the requested resource",
    )
}

/// Maps an HTTP method to a Kubernetes verb. Unsupported methods yield 405.
pub(super) fn verb(method: &Method, resource: &Resource, query: &Query) -> Result<&'static str> {
    let is_collection = resource.name.is_empty();
    if resource.is_watch {
        let is_valid = method == Method::GET && resource.subresource.is_empty();
        return if is_valid {
            Ok("watch")
        } else {
            Err(not_found())
        };
    }
    Ok(match (method.as_str(), is_collection) {
        // These streams can affect a running pod, whichever method opens them.
        ("GET" | "POST", false)
            if matches!(
                resource.subresource.as_str(),
                "exec" | "attach" | "portforward"
            ) =>
        {
            "create"
        }
        ("HEAD" | "OPTIONS", false) if resource.subresource == "proxy" => "get",
        ("GET", true) if query.flag("watch")? => "watch",
        ("GET", true) => "list",
        ("GET", false) => "get",
        ("POST", _) => "create",
        ("PUT", false) => "update",
        ("PATCH", false) => "patch",
        ("DELETE", true) => "deletecollection",
        ("DELETE", false) => "delete",
        _ => {
            return Err(Status::new(
                Reason::MethodNotAllowed,
                "the server does not allow this method on the requested resource",
            ));
        }
    })
}

fn decode_segment(text: &str) -> Result<String> {
    let decoded = url::decode(text).map_err(|_| invalid_encoding(text))?;
    let is_unsafe = decoded == "."
        || decoded == ".."
        || decoded.contains(['/', '%'])
        || decoded.chars().any(char::is_control);
    if is_unsafe {
        return Err(Status::bad_request(format!(
            "invalid path: segment {text:?} may not contain '/' or '%', or be '.' or '..'"
        )));
    }
    Ok(decoded)
}

fn invalid_encoding(text: &str) -> Status {
    Status::bad_request(format!("invalid URL encoding in {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(path: &str) -> String {
        match parse_path(path).unwrap() {
            RequestTarget::Resource(r) => format!(
                "{}/{} {}/{}/{}/{}",
                r.group, r.version, r.namespace, r.plural, r.name, r.subresource
            ),
            RequestTarget::NonResource(segments) => segments.join(" "),
        }
    }

    #[test]
    fn parses_paths() {
        for (path, expected) in [
            ("/api/v1/pods", "/v1 /pods//"),
            ("/api/v1/namespaces/a/pods/web/log", "/v1 a/pods/web/log"),
            (
                "/apis/apps/v1/namespaces/a/deployments/",
                "apps/v1 a/deployments//",
            ),
            ("/api/v1/namespaces", "/v1 /namespaces//"),
            ("/api/v1/namespaces/a", "/v1 /namespaces/a/"),
            (
                "/api/v1/namespaces/a/finalize",
                "/v1 /namespaces/a/finalize",
            ),
            ("/api/v1/nodes/n1/status", "/v1 /nodes/n1/status"),
            ("/apis/apps/v1", "apis apps v1"),
            ("/api", "api"),
            ("/openapi/v3/api/v1", "openapi v3 api v1"),
            ("/", ""),
        ] {
            assert_eq!(resource(path), expected, "{path}");
        }
    }

    #[test]
    fn rejects_ambiguous_paths() {
        for path in [
            "/api/v1/namespaces/a%2fb/pods",
            "/api/v1/namespaces/../secrets",
            "/api/v1/namespaces/%2e%2e/secrets",
            "/api/v1/namespaces/a/pods/%2F",
            "/api/v1/namespaces/a/pods/a%00",
            "/api/v1/namespaces/a/pods/a%252f",
            "/api/v1/namespaces/a/pods/%ff",
            "/api/v1/namespaces/a/pods/%2",
        ] {
            assert_eq!(parse_path(path).unwrap_err().code(), 400, "{path}");
        }
        let long = parse_path("/api/v1/namespaces/a/pods/web/log/x").unwrap_err();
        assert_eq!(long.code(), 404);
    }

    #[test]
    fn maps_methods_to_verbs() {
        let verb_for = |method: Method, path: &str, query: &str| {
            let RequestTarget::Resource(resource) = parse_path(path).unwrap() else {
                panic!("{path}");
            };
            verb(&method, &resource, &Query::parse(query).unwrap())
        };
        let pods = "/api/v1/namespaces/a/pods";
        assert_eq!(verb_for(Method::GET, pods, "").unwrap(), "list");
        assert_eq!(verb_for(Method::GET, pods, "watch=true").unwrap(), "watch");
        assert_eq!(verb_for(Method::GET, pods, "watch=0").unwrap(), "list");
        assert_eq!(
            verb_for(Method::DELETE, pods, "").unwrap(),
            "deletecollection"
        );
        assert_eq!(verb_for(Method::PUT, pods, "").unwrap_err().code(), 405);
        let exec = format!("{pods}/web/exec");
        assert_eq!(verb_for(Method::GET, &exec, "").unwrap(), "create");
        assert_eq!(
            verb_for(Method::GET, pods, "watch=maybe")
                .unwrap_err()
                .code(),
            400
        );
    }

    #[test]
    fn accepts_a_long_command() {
        let query = Query::parse(&format!("command={}", "%20".repeat(20_000))).unwrap();
        assert_eq!(query.text("command").len(), 20_000);
    }

    #[test]
    fn decodes_queries() {
        let query = Query::parse("command=sh&command=-c&x=a%3Db%2Cc+d&limit=5").unwrap();
        assert_eq!(query.all("command").collect::<Vec<_>>(), ["sh", "-c"]);
        assert_eq!(query.text("x"), "a=b,c d");
        assert_eq!(query.number("limit").unwrap(), Some(5));
        assert_eq!(query.number("none").unwrap(), None);
        assert!(query.number("x").is_err());
    }
}
