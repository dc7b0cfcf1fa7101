//! The rules in the spec of an Ingress, and what their paths match. Pure.

use orc_base::{Error, Result};
use orc_host::ingress::table::PathMatch;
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

/// The name and port. `None` for a resource backend.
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
        .flat_map(|one| {
            METACHARACTERS
                .contains(one)
                .then_some('\\')
                .into_iter()
                .chain([one])
        })
        .collect()
}

/// How a path is compared. The proxy tries expressions before prefixes, so `/(.*)` would take the requests of a
/// protected `/admin`. As in ingress-nginx, one expression therefore makes expressions of all prefixes of its host.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Syntax {
    Plain,
    BesideRegex,
    /// Also beside an expression. The first group is what follows the prefix.
    Stripped,
    Regex,
}

/// Longer expressions take precedence, so each form adds ten characters.
pub(super) fn path_match(path: &Value, syntax: Syntax) -> PathMatch {
    let (value, kind) = (text(path, "path"), text(path, "pathType"));
    let is_specific = kind == "ImplementationSpecific";
    let literal = value
        .strip_suffix("/*")
        .filter(|_| is_specific)
        .unwrap_or(value);
    let prefix = format!("/{}", literal.trim_matches('/'));
    PathMatch::Regex(match syntax {
        Syntax::Regex if kind == "Exact" => format!("(?i)(?:{value})$$"),
        Syntax::Regex if !path.is_null() => format!("(?i)(?:{value}).*"),
        _ if kind == "Exact" => return PathMatch::Exact(value.to_owned()),
        _ if check_literal(path).is_err() => format!("(?i)(?:{value}).*"),
        Syntax::BesideRegex if prefix != "/" && is_specific && literal == value => {
            format!("(?i)(?:{}).*", escape(value))
        }
        Syntax::BesideRegex if prefix != "/" => format!("(?i){}(/.*)?", escape(&prefix)),
        Syntax::Stripped => format!("{}(?:/(.*))?", escape(&prefix)),
        _ => return PathMatch::Prefix(prefix),
    })
}

/// Fails for a path that was meant as a regular expression. A final `/*` is the notation of cloud load balancers.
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
