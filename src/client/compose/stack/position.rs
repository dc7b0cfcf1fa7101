//! Adds the file and line to messages about deploying a project to a cluster.

use orc_base::Error;

use crate::model::Project;
use crate::yaml::node::{Node, Span};

/// Returns an `Unsupported` error for a key of a service. The key may be a path, such as `volumes.2`.
pub fn unsupported(project: &Project, service: &str, key: &str, text: &str) -> Error {
    Error::unsupported(locate(
        project,
        &format!("services.{service}.{key}: {text}"),
    ))
}

/// Adds the position of a service to an error, or that of the key with which the message begins.
pub fn locate_error(project: &Project, service: &str, error: &Error) -> Error {
    let (path, text) = (format!("services.{service}"), error.to_string());
    if text.contains(&format!(": {path}.")) {
        return error.clone();
    }
    let key = text.split([':', '.']).next().unwrap_or_default();
    let is_key = project.tree.at(&["services", service, key]).is_some();
    let separator = if is_key { "." } else { ": " };
    Error::new(
        error.kind(),
        locate(project, &format!("{path}{separator}{text}")),
    )
}

/// Whether a service sets a key, which may be a path such as `logging.driver`.
pub fn has_key(project: &Project, service: &str, key: &str) -> bool {
    let path = Vec::from_iter(["services", service].into_iter().chain(key.split('.')));
    project.tree.at(&path).is_some()
}

/// Prefixes `PATH: TEXT` with the position of the path. Any other message is unchanged.
pub fn locate(project: &Project, message: &str) -> String {
    let path = message.split_once(": ").map_or("", |(path, _)| path);
    match span(&project.tree, path) {
        Some(span) => format!("{span}: {message}"),
        None => message.to_owned(),
    }
}

/// Returns the position of the longest prefix of a dotted path that is in a file. Keys may contain dots.
fn span<'n>(node: &'n Node, path: &str) -> Option<&'n Span> {
    let dots = path
        .rmatch_indices('.')
        .map(|(at, _)| (&path[..at], &path[at + 1..]));
    std::iter::once((path, ""))
        .chain(dots)
        .find_map(|(key, rest)| {
            let (key_span, child) = if let Some(items) = node.list() {
                let item = items.get(key.parse::<usize>().ok()?)?;
                (&item.span, item)
            } else {
                let entry = node.map()?.entry(key)?;
                (&entry.key, &entry.node)
            };
            span(child, rest).or(key_span.file.is_some().then_some(key_span))
        })
}
