//! The rules in an Ingress spec, and how their paths are matched. Performs no I/O.

use orc_base::{Error, Result};
use orc_host::ingress::table::{Matcher, PathMatch};
use orc_kube::Object;
use orc_kube::json::{items, text};
use serde_json::Value;

const METACHARACTERS: &str = r"\.+*?()|[]{}^$";

/// Each path with its host.
pub(super) fn paths(ingress: &Object) -> impl Iterator<Item = (&str, &Value)> {
    let rules = ingress.list(&["spec", "rules"]).iter();
    rules.flat_map(|rule| {
        items(&rule["http"], "paths")
            .iter()
            .map(|path| (text(rule, "host"), path))
    })
}

/// The Service name and port. `None` for a resource backend.
pub(super) fn backend_service(backend: &Value) -> Option<(&str, String)> {
    let service = backend.get("service")?;
    let port = service["port"]["name"]
        .as_str()
        .map_or_else(|| service["port"]["number"].to_string(), str::to_owned);
    Some((text(service, "name"), port))
}

pub(super) fn escape(literal: &str) -> String {
    literal
        .chars()
        .flat_map(|c| {
            METACHARACTERS
                .contains(c)
                .then_some('\\')
                .into_iter()
                .chain([c])
        })
        .collect()
}

/// How a path is matched.
#[derive(Clone, Copy)]
pub(super) enum PathSyntax {
    Plain,
    /// For protected paths, which must match everything they match in nginx: any letter case, and
    /// `/admin.php` for an `ImplementationSpecific` `/admin`.
    Broad,
    Regex,
}

/// The longest path wins. A trailing wildcard does not count towards the length, or `/(.*)` would take the
/// requests for `/api`.
pub(super) fn matcher(host: &str, path: &Value, syntax: PathSyntax) -> Matcher {
    let (value, kind) = (text(path, "path"), text(path, "pathType"));
    let is_specific = kind == "ImplementationSpecific";
    let literal = value
        .strip_suffix("/*")
        .filter(|_| is_specific)
        .unwrap_or(value);
    let prefix = format!("/{}", literal.trim_matches('/'));
    let regex = |start: &str, rest: &str| PathMatch::Regex(format!("(?i)(?:{start}){rest}"));
    let path = match syntax {
        PathSyntax::Regex if kind == "Exact" => regex(value, "(?:$)"),
        PathSyntax::Regex if !path.is_null() => regex(value, ".*"),
        _ if kind == "Exact" => PathMatch::Exact(value.to_owned()),
        _ if check_literal(path).is_err() => regex(value, ".*"),
        PathSyntax::Broad if prefix != "/" => {
            let is_partial = is_specific && prefix == value;
            regex(&escape(&prefix), if is_partial { ".*" } else { "(/.*)?" })
        }
        _ => PathMatch::Prefix(prefix),
    };
    let rank = matches!(path, PathMatch::Regex(_)).then(|| {
        value
            .trim_end_matches(|c: char| "/.*+?()|$".contains(c))
            .len()
    });
    Matcher {
        host: host.to_owned(),
        path,
        rank,
        ..Matcher::default()
    }
}

/// Fails for a path that looks like a regular expression. A trailing `/*` is allowed, since cloud load
/// balancers use that notation.
pub(super) fn check_literal(path: &Value) -> Result<()> {
    let value = text(path, "path");
    if path["pathType"] == "ImplementationSpecific"
        && value
            .strip_suffix("/*")
            .unwrap_or(value)
            .contains(['*', '(', '[', '|', '?', '^'])
    {
        return Err(Error::invalid(format!(
            "the path {value} is a regular expression: set the annotation nginx.ingress.kubernetes.io/use-regex to \"true\""
        )));
    }
    Ok(())
}
