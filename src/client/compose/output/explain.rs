//! Shows where each value of a project comes from: its file and line, and its text before interpolation.
//!
//! Spans survive merging, includes and short-syntax expansion. The original text comes from a second load
//! without interpolation, and values of the two trees are matched by span.

use crate::model::Project;
use crate::yaml::node::{FieldPath, Node, Span, Value};

/// Returns one line per value: its path, the value, and its origin as a comment. `raw` is the same project
/// loaded without interpolation.
pub fn explain(project: &Project, raw: &Project) -> String {
    let mut text = String::new();
    walk(&project.tree, Some(&raw.tree), &FieldPath::ROOT, &mut text);
    text
}

fn walk(node: &Node, raw: Option<&Node>, field_path: &FieldPath<'_>, text: &mut String) {
    match &node.value {
        Value::Map(map) if map.iter().next().is_some() => {
            for (key, entry) in map.iter() {
                let raw = raw.and_then(|raw| raw.get(key));
                walk(&entry.node, raw, &field_path.key(key), text);
            }
        }
        Value::List(items) if !items.is_empty() => {
            let raw_items = raw.and_then(Node::list).unwrap_or_default();
            for (index, item) in items.iter().enumerate() {
                // Items may have been reordered, so match them by span.
                let raw = raw_items
                    .iter()
                    .find(|other| is_same_location(&item.span, &other.span));
                walk(item, raw, &field_path.index(index), text);
            }
        }
        _ => {
            let raw = raw.filter(|raw| is_same_location(&node.span, &raw.span));
            text.push_str(&format!(
                "{field_path}: {}  # {}\n",
                format_value(node),
                origin(node, raw)
            ));
        }
    }
}

fn format_value(node: &Node) -> String {
    match &node.value {
        Value::Map(_) => "{}".to_owned(),
        Value::List(_) => "[]".to_owned(),
        Value::Null => "null".to_owned(),
        Value::Text(text) => {
            crate::output::render::json(&Node::new(text.as_str(), &node.span)).to_string()
        }
        _ => node.scalar().unwrap_or_default(),
    }
}

fn origin(node: &Node, raw: Option<&Node>) -> String {
    if node.span.file_name().is_none() {
        return "a default".to_owned();
    }
    let location = node.span.to_string();
    match raw.and_then(Node::text).filter(|text| text.contains('$')) {
        // An escaped `$$` is not a variable.
        Some(text) if node.text() != Some(text.replace("$$", "$").as_str()) => {
            format!("{location}: {}", text.escape_debug())
        }
        _ => location,
    }
}

fn is_same_location(a: &Span, b: &Span) -> bool {
    let location = |span: &Span| (span.line, span.column);
    a.file_name() == b.file_name() && location(a) == location(b)
}
