//! Parses YAML other than Compose files, such as Kubernetes manifests, into JSON values with source
//! positions.
//!
//! As for Compose files, size is limited, aliases are expanded and all errors are reported together. The
//! caller interprets the values and reports its own errors with [`Document::field_error`].

use std::sync::Arc;

use orc_base::{Error, Result};
use serde_json::Value as Json;

use crate::load::context::LoadContext;
use crate::output::render;
use crate::yaml;
use crate::yaml::node::{FieldPath, Node, Span, Value};
use crate::yaml::source::Source;

/// One document of a file, or a part of one.
#[derive(Debug, Clone)]
pub struct Document(Node);

/// Parses all non-empty documents of a file. `name` is used in error messages.
pub fn read(name: &str, text: &str) -> Result<Vec<Document>> {
    let source = Arc::new(Source::new(name, text));
    let mut context = LoadContext::default();
    let documents = yaml::parse(&source, &mut context);
    let documents = documents
        .map_err(|error| std::mem::take(&mut context.diagnostics).into_error_with(error))?;
    context.diagnostics.into_result()?;
    let non_empty = documents.into_iter().filter(|node| !node.is_null());
    Ok(non_empty.map(Document).collect())
}

impl Document {
    pub fn json(&self) -> Json {
        render::json(&self.0)
    }

    /// The items of the list at `key`, each as its own document. Returns `None` if the value is not a list.
    pub fn items(&self, key: &str) -> Option<Vec<Self>> {
        let items = self.0.get(key)?.list()?;
        Some(items.iter().cloned().map(Self).collect())
    }

    /// The start of the document, such as `deploy.yaml:12`.
    pub fn location(&self) -> String {
        let span = &self.0.span;
        format!("{}:{}", span.file_name().unwrap_or_default(), span.line)
    }

    /// Builds an error for a field such as `spec.containers[0].image`, with its source line. For a missing
    /// field, the line of its nearest ancestor is shown.
    pub fn field_error(&self, field: &str, message: &str) -> Error {
        let span = nearest_span(&self.0, &self.0.span, field);
        match field {
            "" => FieldPath::ROOT.error(span, message),
            field => FieldPath::ROOT.error(span, format!("{field}: {message}")),
        }
    }
}

/// The span of `field`, or of its nearest existing ancestor. Keys may contain dots.
fn nearest_span<'n>(node: &'n Node, fallback: &'n Span, field: &str) -> &'n Span {
    let field = field.trim_start_matches('.');
    let found = match &node.value {
        Value::Map(map) => map
            .iter()
            .filter_map(|(key, entry)| Some((key, entry, strip_key(key, field)?)))
            .max_by_key(|(key, ..)| key.len())
            .map(|(_, entry, rest)| (&entry.node, &entry.key, rest)),
        Value::List(items) => {
            select_item(items, field).map(|(item, rest)| (item, &item.span, rest))
        }
        _ => None,
    };
    match found {
        Some((node, span, rest)) => nearest_span(node, span, rest),
        None => fallback,
    }
}

/// Strips a leading `key` or `[key]` from `field`.
fn strip_key<'f>(key: &str, field: &'f str) -> Option<&'f str> {
    if let Some(rest) = field.strip_prefix('[') {
        return rest.strip_prefix(key)?.strip_prefix(']');
    }
    let rest = field.strip_prefix(key)?;
    (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
}

/// Resolves a leading `[0]` or `[name="web"]` in `field`. Returns the item and the rest of the path.
fn select_item<'n, 'f>(items: &'n [Node], field: &'f str) -> Option<(&'n Node, &'f str)> {
    let (selector, rest) = field.strip_prefix('[')?.split_once(']')?;
    if let Ok(index) = selector.parse::<usize>() {
        return Some((items.get(index)?, rest));
    }
    let wanted: Vec<(&str, &str)> = selector
        .split(',')
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key, value.trim_matches('"')))
        .collect();
    let is_wanted = |item: &&Node| {
        let has = |(key, value): &(&str, &str)| {
            let found = item.get(key).and_then(Node::scalar);
            // An omitted key may have this value as its default.
            found.is_none_or(|found| found == *value)
        };
        !wanted.is_empty() && wanted.iter().all(has)
    };
    Some((items.iter().find(is_wanted)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "# A pod.\n---\nkind: Pod\nmetadata:\n  labels: {app.kubernetes.io/name: a}\nspec:\n  containers:\n    - name: one\n      image: x\n    - name: two\n      ports: [{containerPort: 80}]\n---\n---\nkind: List\nitems:\n  - kind: A\n  - kind: B\n";

    #[test]
    fn documents_have_locations() {
        let all = read("pod.yaml", POD).unwrap();
        assert_eq!(all.len(), 2);
        assert_eq!(all[0].location(), "pod.yaml:3");
        assert_eq!(all[0].json()["spec"]["containers"][1]["name"], "two");
        assert!(all[0].items("kind").is_none() && all[0].items("items").is_none());
        let items = all[1].items("items").unwrap();
        assert_eq!(items[1].location(), "pod.yaml:17");
        assert_eq!(items[1].json()["kind"], "B");
    }

    #[test]
    fn fields_are_found_by_their_paths() {
        let all = read("pod.yaml", POD).unwrap();
        for (field, location) in [
            ("", "pod.yaml:3:1: no"),
            ("spec.containers[0].image", "pod.yaml:9:7"),
            (".spec.containers[name=\"two\"].image", "pod.yaml:10:7"),
            (
                "spec.containers[1].ports[0].containerPort",
                "pod.yaml:11:16",
            ),
            (
                "spec.containers[name=\"two\"].ports[containerPort=80,protocol=\"TCP\"]",
                "pod.yaml:11:15",
            ),
            ("metadata.labels.app.kubernetes.io/name", "pod.yaml:5:12"),
            ("metadata.labels[app.kubernetes.io/name]", "pod.yaml:5:12"),
            ("metadata.name", "pod.yaml:4:1"),
            ("spec.containers[7]", "pod.yaml:7:3"),
        ] {
            let text = all[0].field_error(field, "no").to_string();
            assert!(text.starts_with(location), "{field}: {text}");
        }
        let text = all[0].field_error("spec.containers[0].image", "is bad");
        assert_eq!(
            text.to_string(),
            "pod.yaml:9:7: spec.containers[0].image: is bad\n   9 |       image: x\n     |       ^^^^^"
        );
    }

    #[test]
    fn all_errors_are_reported_together() {
        let error = read("x.yaml", "a: 1\na: 2\nb: 1\nb: 2\n").unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains("x.yaml:2:1") && text.contains("x.yaml:4:1"),
            "{text}"
        );
        assert!(read("x.yaml", "a: [").is_err());
        assert!(read("x.yaml", "").unwrap().is_empty());
    }
}
